//! The violations that the product is known to have. No other case may violate an oracle.

use holdfast_enumeration::Oracle::*;
use holdfast_enumeration::{Case, Fault, Kind, Oracle, Part, Phase, Played, Timing};
use holdfast_machine::state::OwnerPhase;

struct KnownFinding {
    name: &'static str,
    oracles: &'static [Oracle],
    concerns: fn(&Case, &Played) -> bool,
}

const KNOWN_FINDINGS: &[KnownFinding] = &[
    // The generation of a copy is read only when it is mounted. If a restored disk connects before that, DRBD copies only
    // the blocks in its bitmap, the generation file among them. The manual demands new metadata.
    KnownFinding {
        name: "restored-disk-is-trusted",
        oracles: &[StaleData, DestroyedData, IncompleteStandby],
        concerns: |case, _| {
            use Kind::{ReturnsMinuteOld, ReturnsOlder, ReturnsSlightlyOlder};
            case.faults().any(|fault| {
                matches!(fault.kind, ReturnsOlder | ReturnsMinuteOld | ReturnsSlightlyOlder)
            })
        },
    },
    // If both disks fail before either is reported, the log takes the order of the reports for that of the failures.
    KnownFinding {
        name: "first-failed-disk-passes-for-current",
        oracles: &[StaleData, DestroyedData],
        concerns: |case, _| {
            matches!(case.second, Some((Timing::Write(_), Fault { part: Part::DataDisk(_), .. })))
        },
    },
    // Before the first server, the log knows no generation. If the newer copy is lost then, DRBD fills its replacement from
    // the stale one, and the two confirm each other.
    KnownFinding {
        name: "newer-copy-is-lost-before-the-first-generation",
        oracles: &[StaleData],
        concerns: |case, played| {
            let before_replacement = played.trace.split("REPAIR owner-data-disk:returns-").next();
            matches!(case.phase, Phase::Founding | Phase::Recovering | Phase::Updating)
                && played.is_data_lost
                && before_replacement.is_some_and(|trace| !trace.contains("previous: None, next"))
        },
    },
    // The findings below need two faults. They cost availability, and no data.
    //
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
                    .is_some_and(|it| it.is_generation_due && it.owner.is_none())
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
