//! `holdfast maintenance`: the service beside each node that sends notifications, sets quotas, and runs scrubs and backups.
//!
//! The service is a separate process, so that it can report the end of its node, and so that the node needs no root.

mod backup;
mod jobs;
mod limits;
mod message;
mod notifier;
mod restores;

use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Subcommand;
use holdfast_admin::pb;
use holdfast_host::config::NodeConfig;
use holdfast_system::input::printable;
use holdfast_terminal::log::log_to_stderr;
use holdfast_terminal::{CommandResult, block_on};
use tokio::time::sleep;

use self::backup::BackupScheduler;
use self::limits::{LimitKeepers, ReconcileArguments};
use self::notifier::Notifier;
use self::restores::RestoreTidier;
use crate::local_node::{MaintenanceArguments, connect, read_status};
use crate::mount_helper;
use crate::scrub::{self, ScrubScheduler};
use crate::state_directory::StateDirectory;

const SERVE_HELP: &str = "Send notifications, set the quotas of shares, and run the scheduled scrubs and backups.\n\n\
    Runs as root beside `holdfast serve`; the package starts it as holdfast-maintenance.service. It also carries out \
    the restores and measurements that other hosts and the console ask for. Its settings are in the \
    section [maintenance], and a change takes effect without a restart. Give all hosts the same ones: they agree on \
    which of them sends a message. See docs/notifications.md, docs/scrubs.md and docs/offsite-backup.md.";

const POLL_INTERVAL_MAX: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub enum MaintenanceCommand {
    /// Send notifications, set the quotas of shares, and run the scheduled scrubs and backups
    #[command(long_about = SERVE_HELP)]
    Serve(MaintenanceArguments),
    /// Make the quotas of this host's volumes match the size limits of the shares
    #[command(long_about = limits::RECONCILE_HELP)]
    Reconcile(ReconcileArguments),
    /// Send a test message from this host, in each way that `[maintenance]` names
    TestNotification(MaintenanceArguments),
    /// What the service runs for each job of its node
    #[command(hide = true)]
    Job(MaintenanceArguments),
}

pub fn run(command: MaintenanceCommand) -> CommandResult {
    match command {
        MaintenanceCommand::Serve(arguments) => {
            log_to_stderr();
            block_on(serve(&arguments.config.path()?, &arguments.state))
        }
        MaintenanceCommand::Job(arguments) => crate::jobs::run_for_service(arguments),
        MaintenanceCommand::Reconcile(arguments) => limits::reconcile(&arguments),
        MaintenanceCommand::TestNotification(arguments) => {
            block_on(test_notification(&arguments.config.path()?, &arguments.state))
        }
    }
}

/// The file names a command, which must not give other users root.
fn load_config(file: &Path) -> anyhow::Result<NodeConfig> {
    let config = NodeConfig::load(file)?;
    if config.maintenance.notify_command.is_some() && rustix::process::geteuid().is_root() {
        mount_helper::check_access(file, &config)?;
    }
    Ok(config)
}

async fn serve(file: &Path, state: &StateDirectory) -> CommandResult {
    let mut config = load_config(file)?;
    state.create()?;
    jobs::spawn_taker(file, &config, state)?;
    let mut notifier = Notifier::resume(state);
    let mut scheduler = ScrubScheduler::default();
    let mut backups = BackupScheduler::default();
    let mut restores = RestoreTidier::default();
    let mut limits = LimitKeepers::default();
    let mut logged_problems = Vec::new();
    loop {
        // A slip in the file must not silence the service, so the last good settings stay in force.
        let reloaded = load_config(file).map(|loaded| config = loaded);
        let kept = limits.poll(file, &config);
        let status = read_status(&config).await;
        notifier.poll(&config, status.as_ref()).await;
        let scheduled = status.as_ref().map_or(Ok(()), |it| scheduler.poll(&config, state, it));
        let copied = status.as_ref().map_or(Ok(()), |it| backups.poll(file, &config, state, it));
        let tidied = status.as_ref().map_or(Ok(()), |status| restores.poll(file, &config, status));
        let has_joined = status.is_ok_and(|status| !status.nodes.is_empty());
        let reported =
            if has_joined { report(&config, state, &notifier, &restores).await } else { Ok(()) };

        let errors = [reloaded, kept, scheduled, copied, tidied, reported]
            .into_iter()
            .filter_map(Result::err);
        let problems: Vec<String> = errors.map(|error| error.to_string()).collect();
        for problem in problems.iter().filter(|problem| !logged_problems.contains(*problem)) {
            tracing::error!("{problem}");
        }
        logged_problems = problems;
        // The hosts must have each other's reports before a message is due.
        sleep(POLL_INTERVAL_MAX.min(config.maintenance.notify_after / 6)).await;
    }
}

async fn report(
    config: &NodeConfig,
    state: &StateDirectory,
    notifier: &Notifier<'_>,
    restores: &RestoreTidier,
) -> CommandResult {
    let report = pb::MaintenanceReport {
        notifier: config.maintenance.notifies().then(|| notifier.candidacy()),
        scrubs: state.scrubs().into_vec(),
        scrub_schedules: scrub::schedules(config, state)?,
        backups: state.backups(),
        restore_failures: restores.failures.clone(),
        is_without_service: false,
    };
    let reported = async { connect(config).await?.report_maintenance(report).await };
    reported.await.map_err(|error| anyhow!("the node does not take this host's report: {error}"))
}

async fn test_notification(file: &Path, state: &StateDirectory) -> CommandResult {
    let config = load_config(file)?;
    if !config.maintenance.notifies() {
        bail!(
            "{} names nobody to notify. Add mail = [\"admin@example.org\"] or a notify_command to its section \
             [maintenance]",
            file.display()
        );
    }
    state.create()?;
    let deliveries = message::test(&config).deliver(&config.maintenance).await;
    for delivery in &deliveries {
        match delivery {
            Ok(done) => println!("{}", printable(done)),
            Err(failure) => eprintln!("FAILED: {}", printable(failure)),
        }
    }
    state.record_deliveries(&deliveries)?;
    if deliveries.iter().any(Result::is_err) {
        bail!("this host cannot send notifications as its settings say");
    }
    println!("Check that the message has arrived, and run this on the other hosts, too.");
    Ok(())
}
