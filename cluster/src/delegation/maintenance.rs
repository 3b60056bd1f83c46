//! The background tasks of a node that holds delegations.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::machine::DelegatedMachine;
use super::recording;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::{shared_ticks, sometimes, task};

/// Interval of [`run_maintenance`] while delegated files are in use.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(50);
/// Additional pause of [`run_maintenance`] while no delegated file is in use. A delegated decision ends it early.
const IDLE_MAINTENANCE_INTERVAL: Duration = Duration::from_millis(700);

/// Periodically records the files that are due, returns idle delegations, and renews a delegation when its ids run low.
pub async fn run_maintenance(submitter: Arc<CommandSubmitter>) {
    let replica = &submitter.replica;
    loop {
        if !replica.delegated_satisfies(|machine| !machine.is_unused()) {
            // No delegated file is in use, so only idle delegations are left to return. That is not urgent.
            let _ = timeout(IDLE_MAINTENANCE_INTERVAL, replica.maintenance_due()).await;
        }
        shared_ticks::sleep(MAINTENANCE_INTERVAL).await;
        let now = submitter.clock.boot();
        let due = replica.with_delegated(|machine| machine.due_for_recording(now));
        if let Some(files) = due.filter(|files| !files.is_empty()) {
            sometimes!("durable_open_is_recorded_late");
            let submitter = Arc::clone(&submitter);
            // An error means that this incarnation has ended.
            task::spawn(async move { recording::record_files(&submitter, files).await });
        }
        let idle =
            replica.with_delegated(|machine| machine.start_returning_idle(now)).unwrap_or_default();
        sometimes!("idle_directory_is_returned", !idle.is_empty());
        recording::return_in_background(&submitter, idle);
        replica.request_delegations(DelegatedMachine::renew_if_due);
    }
}

/// Submits the requests for delegations, one at a time. If one is refused, commands are still decided in the log. Each is
/// submitted until its outcome is known, because the pins of commands with unknown outcomes rely on that.
pub async fn submit_requests(submitter: Arc<CommandSubmitter>) {
    let replica = &submitter.replica;
    loop {
        let Some(command) = replica.with_delegated(DelegatedMachine::next_request).flatten() else {
            replica.delegation_requested().await;
            continue;
        };
        let guard = submitter.delegation_request_lock.lock().await;
        let result = recording::submit_until_known(&submitter, &command).await;
        drop(guard);
        tracing::debug!(?command, ?result, "requested the delegation of a directory");
        let now = submitter.clock.boot();
        replica.finish_delegated_work(|machine| machine.finish_request(&command, now));
    }
}
