//! Problems that scrubs have found.

use std::time::Duration;

use holdfast_system::size::format_bytes;

use super::problem::{Problem, Topic, Urgency, with_full_stop};
use crate::pb;

pub(super) fn problems(status: &pb::StatusReply, _now: Duration) -> Vec<Problem> {
    status.latest_scrubs().filter_map(scrub_problem).collect()
}

fn scrub_problem(scrub: &pb::Scrub) -> Option<Problem> {
    let pb::Scrub { volume, node, failure, damaged_blocks, repaired_bytes, .. } = scrub;
    let again = format!("run `holdfast volume scrub {volume}` on the owner");
    let (urgency, finding, advice) = if !failure.is_empty() {
        (
            Urgency::Risk,
            format!("the scrub of volume {volume} fails: {failure}"),
            format!(
                "Node {node} could not scrub volume {volume}: {} Correct that, and {again}.",
                with_full_stop(failure)
            ),
        )
    } else if *damaged_blocks > 0 {
        (
            Urgency::Degradation,
            format!("volume {volume} is damaged on node {node}"),
            format!(
                "A scrub has found damaged blocks in volume {volume} on node {node}, whose kernel log names the files. \
                 If the volume has a second copy, run `holdfast volume move {volume}` to make that the owner's. \
                 Otherwise restore the files. Then {again}, and check the disk."
            ),
        )
    } else {
        let size = format_bytes(repaired_bytes.filter(|bytes| *bytes > 0)?);
        (
            Urgency::Risk,
            format!("the copies of volume {volume} differed"),
            format!(
                "A scrub has overwritten {size} of the standby's copy of volume {volume} with that of node {node}, whose \
                 checksums are right. Disks that were used before differ in their first scrub. Otherwise check the \
                 other server's disk. To end this warning, {again}."
            ),
        )
    };
    Some(Problem { topic: Topic::Scrub(*volume), urgency, finding, advice })
}
