//! Problems that scrubs have found, and scrubs that are incomplete or overdue.

use std::time::Duration;

use holdfast_system::schedule;
use holdfast_system::size::format_bytes;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::{format_timestamp, pb};

/// A scrub can take days, so it is overdue only after this many intervals.
const OVERDUE_INTERVALS: u32 = 2;

pub(super) fn problems(status: &pb::StatusReply, now: Duration) -> Vec<Problem> {
    let records = status.scrubs();
    let mut problems = Vec::new();
    for volume in &status.moving_volumes {
        let current = records.current(volume);
        let latest = current.first().copied();
        let schedule = status.scrub_schedule(volume);
        let is_turned_off = schedule.is_some_and(|schedule| schedule.interval().is_none());
        problems.extend(current.into_iter().filter_map(damage));
        problems.extend(latest.and_then(failure));
        problems.extend(latest.filter(|_| !is_turned_off).and_then(omission));
        problems.extend(latest.and_then(corrections));
        problems.extend(latest.and_then(differences));
        problems.extend(schedule.and_then(|schedule| overdue(schedule, latest, now)));
    }
    problems
}

fn risk(volume: u64, finding: String, advice: String) -> Problem {
    Problem { topic: Topic::Scrub(volume), urgency: Urgency::Risk, finding, advice }
}

fn run_again(volume: u64) -> String {
    format!("run `holdfast volume scrub {volume}` on the owner")
}

fn damage(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, node, damaged_blocks: 1.., .. } = *scrub else { return None };
    Some(Problem {
        topic: Topic::Scrub(volume),
        urgency: Urgency::Degradation,
        finding: format!("volume {volume} is damaged on node {node}"),
        advice: format!(
            "A scrub has found damaged blocks in volume {volume} on node {node}, whose kernel log names the files. If the \
             volume has a second copy, and node {node} is still the owner, run `holdfast volume move {volume}`. Without a \
             second copy, restore the files. Then {}, and check the disk.",
            run_again(volume)
        ),
    })
}

fn failure(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, node, ref failure, .. } = *scrub;
    (!failure.is_empty()).then(|| {
        let advice = format!(
            "Node {node} could not scrub volume {volume}: {} Correct that, and {}.",
            with_full_stop(failure),
            run_again(volume)
        );
        risk(volume, format!("the scrub of volume {volume} fails: {failure}"), advice)
    })
}

fn omission(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, ref not_compared, ref comparison_remedy, .. } = *scrub;
    (!not_compared.is_empty()).then(|| {
        // The records of release 0.5.0 have no remedy.
        let remedy = if comparison_remedy.is_empty() { "See docs/scrubs.md." } else { comparison_remedy };
        let advice = format!(
            "The standby's copy of volume {volume} is unchecked. The copies were not compared, because {not_compared}. \
             {remedy} Then {}.",
            run_again(volume)
        );
        risk(volume, format!("the copies of volume {volume} were not compared"), advice)
    })
}

fn corrections(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, node, corrected_blocks: count @ 1.., .. } = *scrub else { return None };
    let advice = format!(
        "A scrub has corrected errors in volume {volume} on node {node}: {count} of its blocks were wrong or unreadable. No \
         data is lost, but check that server's disk. To end this warning, {}.",
        run_again(volume)
    );
    Some(risk(volume, format!("errors of volume {volume} were corrected on node {node}"), advice))
}

fn differences(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, node, repaired_bytes: Some(bytes @ 1..), .. } = *scrub else {
        return None;
    };
    let advice = format!(
        "A scrub has overwritten {} of the standby's copy of volume {volume} with that of node {node}, whose checksums are \
         right. Disks that were used before, or have grown, differ in their next scrub. Otherwise check the disks. To end \
         this warning, {}.",
        format_bytes(bytes),
        run_again(volume)
    );
    Some(risk(volume, format!("the copies of volume {volume} differed"), advice))
}

fn overdue(plan: &pb::ScrubSchedule, latest: Option<&pb::Scrub>, now: Duration) -> Option<Problem> {
    let volume = plan.volume;
    let start = plan.interval_start(latest);
    schedule::is_due(start, plan.interval()?.saturating_mul(OVERDUE_INTERVALS), now).then(|| {
        let time = format_timestamp(start);
        let cause = match schedule::age(start, now) {
            Some(_) => format!("none has ended since {time}"),
            None => format!("its schedule counts from {time}, so a clock is or was wrong"),
        };
        let advice = format!(
            "The scrub of volume {volume} is overdue: {cause}. On the owner, `journalctl -u holdfast-maintenance` shows \
             whether one runs. If not, start that service, or {}.",
            run_again(volume)
        );
        risk(volume, format!("the scrub of volume {volume} is overdue"), advice)
    })
}
