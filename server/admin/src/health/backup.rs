//! The problems of a volume's backup: each way in which the newest copy may not restore to what clients saw.

use std::time::Duration;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

pub(super) fn problems(backup: &pb::Backup, now: Duration) -> Vec<Problem> {
    let pb::Backup { volume, target, damage, proof_failure, cleanup_failure, .. } = backup;
    let with_cause = |cause: &str, state: &str, remedy: &str, option: &str| {
        let advice = format!(
            "{state}: {} {remedy}, and run {}.",
            with_full_stop(cause),
            run_command(backup, option)
        );
        (!cause.is_empty()).then(|| (format!("{state}: {cause}"), advice))
    };
    let found = [
        missing_copy(backup, now),
        with_cause(damage, "is damaged", "Check the target's disks", " --full"),
        missing_entries(backup),
        with_cause(proof_failure, "is not proved", "Correct that", ""),
        with_cause(cleanup_failure, "cannot free space", "Correct that", ""),
    ];
    let problem = |(finding, advice)| Problem {
        topic: Topic::Backup(*volume),
        urgency: Urgency::Risk,
        finding: format!("the backup of volume {volume} {finding}"),
        advice: format!("The backup of volume {volume} to {target} {advice}"),
    };
    found.into_iter().flatten().map(problem).collect()
}

fn run_command(backup: &pb::Backup, option: &str) -> String {
    format!(
        "`holdfast backup run --volume {}{option}` on the host that serves the volume",
        backup.volume
    )
}

/// The finding and the advice, each without its subject.
fn missing_copy(backup: &pb::Backup, now: Duration) -> Option<(String, String)> {
    let latest_copy = backup.latest_copy();
    let run = run_command(backup, "");
    if !backup.failure.is_empty() {
        let advice = format!(
            "fails, and {latest_copy}: {} Correct that. The backup is tried again within ten minutes, or at once by {run}.",
            with_full_stop(&backup.failure),
        );
        return Some((format!("fails: {}", backup.failure), advice));
    }
    let advice = format!(
        "is overdue: {latest_copy}. A large copy may still be running, the target may hang, or a clock may be wrong. \
         `systemctl status holdfast-maintenance` shows whether the service runs, and its progress. If no copy runs, run {run}."
    );
    backup.is_overdue(now).then(|| ("is overdue".to_owned(), advice))
}

/// The finding and the advice, each without its subject.
fn missing_entries(backup: &pb::Backup) -> Option<(String, String)> {
    let pb::Backup { volume, gaps, gap_count, .. } = backup;
    let others =
        if *gap_count > 1 { format!(" and {} more", gap_count - 1) } else { String::new() };
    let finding = format!("lacks /{}{others}", gaps.first()?.path);
    let sentences: Vec<String> = gaps.iter().map(pb::BackupGap::sentence).collect();
    let advice = format!(
        "lacks entries: {} `holdfast backup missing --volume {volume}` lists all {gap_count}. Afterwards, run {}.",
        sentences.join(" "),
        run_command(backup, "")
    );
    Some((finding, advice))
}
