//! The violations that the product is known to have. No other case may violate an oracle.
//!
//! Each needs two faults. They cost availability, and no data.

use holdfast_enumeration::Oracle::*;
use holdfast_enumeration::{Case, Fault, Kind, Oracle, Part, Played};
use holdfast_machine::state::OwnerPhase;

struct KnownFinding {
    name: &'static str,
    oracles: &'static [Oracle],
    concerns: fn(&Case, &Played) -> bool,
}

const KNOWN_FINDINGS: &[KnownFinding] = &[
    // Without a generation, as before the first server or on a volume that is too full for one, only DRBD's comparison can
    // vouch for a copy. If a second fault prevents that, an administrator has to force one.
    KnownFinding {
        name: "copy-without-a-generation-needs-force",
        oracles: &[Outage, NoStandby],
        concerns: |case, played| {
            case.second.is_some()
                && played
                    .volume
                    .as_ref()
                    .is_some_and(|it| it.generation.is_none() && it.owner.is_none())
        },
    },
    // DRBD goes on without a failed disk, and asks nobody. The log cannot know that no write was acknowledged since, and so
    // waits for the other copy.
    KnownFinding {
        name: "complete-copy-is-outdated-after-a-failed-disk",
        oracles: &[Outage],
        concerns: |case, played| {
            is_pair_with(case, |fault| matches!(fault.part, Part::DataDisk(_)))
                && played
                    .volume
                    .as_ref()
                    .is_some_and(|volume| volume.is_generation_due && volume.server().is_none())
        },
    },
    // Either of two disks that fail at almost the same time may have the last writes, so the log waits for both.
    KnownFinding {
        name: "both-failed-disks-must-return",
        oracles: &[Outage],
        concerns: |case, played| {
            case.second.is_some()
                && played.volume.as_ref().is_some_and(|volume| volume.is_newer_copy_unknown)
        },
    },
    // A mount that hangs above a working disk looks like a long replay of the journal, which must not be revoked.
    KnownFinding {
        name: "hanging-mount-keeps-its-grant",
        oracles: &[Outage],
        concerns: |case, played| {
            let owner = played.volume.as_ref().and_then(|volume| volume.owner);
            is_pair_with(case, |it| {
                matches!((it.part, it.kind), (Part::FileSystem(_), Kind::HangsAndReturns))
            }) && owner.is_some_and(|owner| owner.phase == OwnerPhase::Attaching)
        },
    },
];

fn is_pair_with(case: &Case, is_wanted: impl Fn(Fault) -> bool) -> bool {
    case.second.is_some() && case.faults().any(is_wanted)
}

pub fn find(case: &Case, played: &Played, oracle: Oracle) -> Option<&'static str> {
    let explains = |it: &&KnownFinding| it.oracles.contains(&oracle) && (it.concerns)(case, played);
    KNOWN_FINDINGS.iter().find(explains).map(|finding| finding.name)
}
