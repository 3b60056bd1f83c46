//! Problems that the maintenance services report: notifications and backups that fail.

use std::time::Duration;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

pub(super) fn problems(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let failing = status.notifiers().filter(|(_, notifier)| !notifier.failure.is_empty());
    let failing = failing.map(|(node, notifier)| failed_delivery(node, &notifier.failure));
    let backups = status.latest_backups().filter_map(|backup| backup_problem(backup, now));
    failing.chain(super::scrub::problems(status, now)).chain(backups).collect()
}

fn backup_problem(backup: &pb::Backup, now: Duration) -> Option<Problem> {
    let pb::Backup { volume, target, failure, .. } = backup;
    let subject = format!("backup of volume {volume} to {target}");
    let again =
        format!("`holdfast backup run --volume {volume}` on the host that serves the volume");
    let latest_copy = backup.latest_copy();
    let (finding, advice) = if !failure.is_empty() {
        (
            format!("the backup of volume {volume} fails: {failure}"),
            format!(
                "The {subject} fails, and {latest_copy}: {} Correct that. The backup is tried again within ten minutes, \
                 or at once by {again}.",
                with_full_stop(failure)
            ),
        )
    } else if backup.is_overdue(now) {
        (
            format!("the backup of volume {volume} is overdue"),
            format!(
                "The {subject} is overdue: {latest_copy}. A large copy may still be running, or the other site's disk may \
                 hang. `journalctl -u holdfast-maintenance` shows the progress. If no copy runs, run {again}."
            ),
        )
    } else {
        return None;
    };
    Some(Problem { topic: Topic::Backup(*volume), urgency: Urgency::Risk, finding, advice })
}

fn failed_delivery(node: u64, failure: &str) -> Problem {
    Problem {
        topic: Topic::Notifications(node),
        urgency: Urgency::Risk,
        finding: format!("notifications of node {node} fail: {failure}"),
        advice: format!(
            "The host of node {node} cannot send notifications: {} Correct that, and run `holdfast maintenance \
             test-notification` there.",
            with_full_stop(failure)
        ),
    }
}
