//! Problems that the maintenance services report: notifications that fail, and those of scrubs, backups and restores.

use std::time::Duration;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

pub(super) fn problems(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let failing = status.notifiers().filter(|(_, notifier)| !notifier.failure.is_empty());
    let failing = failing.map(|(node, notifier)| failed_delivery(status, node, &notifier.failure));
    let backups = status.latest_backups().flat_map(|backup| super::backup::problems(backup, now));
    let reports = status.nodes.iter().filter_map(pb::Node::running_maintenance);
    let restores = reports.flat_map(|report| &report.restore_failures);
    let restores = restores.map(|(volume, failure)| untidied_restores(*volume, failure));
    failing.chain(super::scrub::problems(status, now)).chain(backups).chain(restores).collect()
}

fn untidied_restores(volume: u64, failure: &str) -> Problem {
    Problem {
        topic: Topic::Volume(volume),
        urgency: Urgency::Risk,
        finding: format!("restores of volume {volume} cannot be tidied: {failure}"),
        advice: format!(
            "What restores have left on volume {volume} cannot be put away or deleted, and takes space: {} Correct that, or \
             give the replaced files up with `holdfast replaced delete`. The maintenance service tries again every minute.",
            with_full_stop(failure)
        ),
    }
}

fn failed_delivery(status: &pb::StatusReply, node: u64, failure: &str) -> Problem {
    Problem {
        topic: Topic::Notifications(node),
        urgency: Urgency::Risk,
        finding: format!("notifications of node {node} fail: {failure}"),
        advice: format!(
            "Node {node} cannot send notifications: {} Correct that, and run `holdfast maintenance \
             test-notification` on {}.",
            with_full_stop(failure),
            status.describe_host(node)
        ),
    }
}
