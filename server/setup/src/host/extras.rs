//! What `holdfast setup` offers beside the cluster itself: the console, mail, and a schedule of snapshots.

use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_admin::{AdminClient, pb};
use holdfast_host::config::{NodeConfig, parse_mail_address};
use holdfast_host::data_directory::DataDirectory;
use holdfast_system::duration::format_interval;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::{ask, ask_yes_or_no};
use serde::{Deserialize, Serialize};

use super::console;
use super::plan::{ClusterPlan, VOLUME};

pub const SCHEDULE_DESCRIPTION: &str = "each hour for a day, and each day for 30 days";
const SCHEDULES: [pb::SnapshotRetention; 2] = [
    pb::SnapshotRetention { interval_seconds: 3600, keep: 24 },
    pb::SnapshotRetention { interval_seconds: 24 * 3600, keep: 30 },
];
/// A new schedule is tested with a snapshot.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ExtraOptions {
    /// Serve the console by HTTPS on port 9443 of every server and floating address, and print a token that administers
    #[arg(long)]
    #[serde(default)]
    pub console: bool,
    /// Send notifications of problems to this mail address, through each host's sendmail
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', value_parser = parse_mail_address)]
    #[serde(default)]
    pub mail: Vec<String>,
    /// Keep a snapshot of each hour for a day, and of each day for 30 days. Needs btrfs or CephFS
    #[arg(long)]
    #[serde(default)]
    pub snapshots: bool,
}

impl ExtraOptions {
    /// Asks for what the options leave out. `has_snapshots` is None if the volume's file system is not known yet.
    pub fn complete(
        &self,
        has_snapshots: Option<bool>,
        may_ask: bool,
    ) -> anyhow::Result<ExtraOptions> {
        let mut chosen = self.clone();
        if chosen.snapshots && has_snapshots == Some(false) {
            bail!("--snapshots needs btrfs or CephFS. For other storage, see docs/snapshots.md");
        }
        if !may_ask {
            return Ok(chosen);
        }
        if !chosen.console {
            let question = format!(
                "Serve the console, for administration in a browser, on TCP port {}",
                console::PORT
            );
            chosen.console = ask_yes_or_no(&question, true)?;
        }
        if chosen.mail.is_empty() {
            chosen.mail =
                ask("Mail addresses for notifications of problems", Some("none"), parse_addresses)?
                    .unwrap_or_default();
        }
        if !chosen.snapshots && has_snapshots == Some(true) {
            chosen.snapshots =
                ask_yes_or_no(&format!("Keep a snapshot of {SCHEDULE_DESCRIPTION}"), true)?;
        }
        Ok(chosen)
    }
}

fn parse_addresses(answer: &str) -> anyhow::Result<Vec<String>> {
    let words = answer.split([' ', ',']).filter(|word| !word.is_empty() && answer != "none");
    Ok(words.map(parse_mail_address).collect::<Result<_, _>>()?)
}

/// Does what needs the whole cluster. Once that has a share, its administrator may have undone this on purpose.
pub async fn start(plan: &ClusterPlan, config: &NodeConfig) -> CommandResult {
    let directory = DataDirectory::at(&config.data_directory);
    let mut client = AdminClient::connect_with_timeout(&directory, REPLY_TIMEOUT).await?;
    if client.status().await?.shares > 0 {
        return Ok(());
    }
    if plan.has_console {
        let issued = console::issue_first_token(&mut client, &plan.first_host.address).await;
        print!(
            "{}",
            issued.map_err(|error| anyhow!(
                "the console has no token: {error}. Run this command again"
            ))?
        );
    }
    for schedule in SCHEDULES.into_iter().filter(|_| plan.has_snapshots) {
        let request = pb::ChangeSnapshotsRequest {
            volume: VOLUME.0,
            change: Some(Change::Schedule(schedule)),
        };
        client.change_snapshots(request).await.map_err(|error| {
            anyhow!(
                "`holdfast snapshot schedule --every {} --keep {}` has failed: {error}. Run this command again",
                format_interval(schedule.interval_seconds),
                schedule.keep
            )
        })?;
    }
    if plan.has_snapshots {
        println!("\nThe volume keeps a snapshot of {SCHEDULE_DESCRIPTION}.");
    }
    Ok(())
}
