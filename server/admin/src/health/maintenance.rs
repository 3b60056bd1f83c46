//! Problems that the maintenance services report: notifications that fail, and those of scrubs and backups.

use std::time::Duration;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

pub(super) fn problems(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let failing = status.notifiers().filter(|(_, notifier)| !notifier.failure.is_empty());
    let failing = failing.map(|(node, notifier)| failed_delivery(node, &notifier.failure));
    let backups = status.latest_backups().flat_map(|backup| super::backup::problems(backup, now));
    failing.chain(super::scrub::problems(status, now)).chain(backups).collect()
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
