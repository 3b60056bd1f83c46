//! The violations that the product is known to have. No other case may violate an oracle.

use holdfast_enumeration::Oracle::*;
use holdfast_enumeration::{Case, Oracle, Phase, Played};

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
        concerns: |_, played| played.is_restored_disk_trusted,
    },
    // Before the first server, the log knows no generation. If the newer copy is lost then, DRBD fills its replacement from
    // the stale one, and the two confirm each other.
    KnownFinding {
        name: "newer-copy-is-lost-before-the-first-generation",
        oracles: &[StaleData],
        concerns: |case, played| {
            let before_replacement = played.trace.split("REPAIR owner-data-disk:returns-").next();
            matches!(case.phase, Phase::Founding | Phase::Recovering)
                && played.is_data_lost
                && before_replacement.is_some_and(|trace| !trace.contains("previous: None, next"))
        },
    },
];

pub fn find(case: &Case, played: &Played, oracle: Oracle) -> Option<&'static str> {
    let explains = |it: &&KnownFinding| it.oracles.contains(&oracle) && (it.concerns)(case, played);
    KNOWN_FINDINGS.iter().find(explains).map(|finding| finding.name)
}
