//! Makes a pass over the quotas of a volume whenever the node asks for one, and `holdfast maintenance reconcile`.
//!
//! The pass is a process of its own, so that the mount helper can end it when the volume moves.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_terminal::node_selector::ConfigFileArgument;
use holdfast_terminal::{CommandResult, block_on};
use tokio::time::sleep;

use crate::local_node::{connect, read_status};
use crate::quota::pass::{self, Caller};
use crate::volume_job::{run_until_terminated, served_epoch};

pub(super) const RECONCILE_HELP: &str = "Make the quotas of this host's volumes match the size limits of the shares.\n\n\
    The maintenance service does that by itself. Run this as root where there is none, as in a container. Quotas that \
    Holdfast has not set stay as they are. See docs/shares.md.";

const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct ReconcileArguments {
    /// For the service: one pass over this volume, if this host is the acting one
    #[arg(long, hide = true, value_name = "ID")]
    acting_for: Option<u64>,
    #[command(flatten)]
    config: ConfigFileArgument,
}

pub(super) fn reconcile(arguments: &ReconcileArguments) -> CommandResult {
    let config = arguments.config.load()?;
    if let Some(volume) = arguments.acting_for {
        return run_until_terminated(move || pass::run(&config, volume, Caller::Service).map(drop));
    }
    let status = block_on(async { Ok(read_status(&config).await?) })?;
    let mut volumes: Vec<u64> = config.volumes.keys().map(|id| id.0).collect();
    volumes.retain(|volume| served_epoch(&config, &status, *volume).is_some());
    if volumes.is_empty() {
        bail!(
            "this host serves no volume: run this on the owner, which `holdfast volume list` shows"
        );
    }
    run_until_terminated(move || {
        let mut problems = Vec::new();
        for volume in volumes {
            let obstacles = pass::run(&config, volume, Caller::Command)?;
            if obstacles.is_empty() {
                println!("The quotas of volume {volume} match the size limits.");
            }
            problems.extend(obstacles.iter().map(|(path, reason)| {
                printable(&format!(
                    "the limit of \"/{path}\" in volume {volume} is NOT enforced: {reason}"
                ))
            }));
        }
        if !problems.is_empty() {
            bail!(problems.join("\n"));
        }
        Ok(())
    })
}

/// A thread for each volume, so that a long walk on one does not delay the others.
#[derive(Default)]
pub(super) struct LimitKeepers(BTreeMap<u64, JoinHandle<()>>);

impl LimitKeepers {
    pub fn poll(&mut self, config_file: &Path, config: &NodeConfig) -> CommandResult {
        // Only root sets quotas.
        if !rustix::process::geteuid().is_root() {
            return Ok(());
        }
        for volume in config.volumes.keys().map(|id| id.0) {
            if self.0.get(&volume).is_none_or(JoinHandle::is_finished) {
                let keeper = LimitKeeper {
                    config_file: config_file.to_owned(),
                    config: config.clone(),
                    volume,
                };
                self.0.insert(
                    volume,
                    thread::Builder::new().name("limits".to_owned()).spawn(move || keeper.run())?,
                );
            }
        }
        Ok(())
    }
}

struct LimitKeeper {
    config_file: PathBuf,
    config: NodeConfig,
    volume: u64,
}

impl LimitKeeper {
    fn run(self) {
        let kept = block_on::<()>(async {
            loop {
                if !self.serve_request().await? {
                    sleep(PAUSE_AFTER_FAILURE).await;
                }
            }
        });
        if let Err(error) = kept {
            tracing::error!(volume = self.volume, "cannot make a pass over the quotas: {error}");
        }
    }

    /// False if the node is down, which the service reports anyway, or if the pass has failed, which has said why.
    async fn serve_request(&self) -> anyhow::Result<bool> {
        match async { connect(&self.config).await?.await_limit_pass(self.volume).await }.await {
            Ok(true) => {
                // After an update of the package, this is still the program of the service.
                let mut command = Command::new("/proc/self/exe");
                command.args([
                    "maintenance",
                    "reconcile",
                    "--acting-for",
                    &self.volume.to_string(),
                ]);
                Ok(command.arg("--config").arg(&self.config_file).status()?.success())
            }
            waited => Ok(waited.is_ok()),
        }
    }
}
