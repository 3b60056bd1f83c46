//! Each rule, switched off, fails a case of the search that passes with the rule.

use holdfast_enumeration::Oracle::*;
use holdfast_enumeration::Rule::*;
use holdfast_enumeration::{Case, Oracle, Rule, Settings, play};
use holdfast_machine::inconsistency;

use crate::UNCHANGED_PRODUCT;

const STEPS_TRIED: usize = 24;

/// Each rule, with the oracle and the case that notice its absence.
const RULES: &[(Rule, Oracle, &str)] = &[
    (
        ResponsesWaitForGeneration,
        StaleData,
        "drbd serving replication-link:stops reaction+* owner-data-disk:returns-empty",
    ),
    (
        OutdatedCopyIsIsolated,
        StaleData,
        "drbd serving owner-data-disk:stops reaction+* standby-data-disk:returns-empty",
    ),
    (EmptyDiskWaitsForServer, StaleData, "drbd founding owner-data-disk:returns-empty"),
    (EmptyDiskWaitsForServer, StaleData, "drbd updating owner-data-disk:returns-empty"),
    (
        DiskIsReadBeforeItConnects,
        IncompleteStandby,
        "drbd serving standby-data-disk:returns-minute-old",
    ),
    (HandlerAsksLog, StaleData, "drbd serving replication-link:stops reaction+* owner-host:stops"),
    (
        ReservationsAreEnforced,
        TwoWriters,
        "shared-disk serving owner-storage-path:hangs-and-returns",
    ),
    (NodeSendsHeartbeats, HealthyOwnerDown, "drbd serving switch:stops"),
    (HelperEndsSuspensions, NoStandby, "drbd serving owner-network:stops"),
    (HangingPeerIsDropped, Outage, "drbd serving standby-data-disk:hangs-and-returns"),
    (DiskIsProbed, NoStandby, "drbd serving standby-data-disk:stops"),
    (
        OnlySupersededCopyIsDiscarded,
        Outage,
        "drbd serving owner-network:stops nested standby-host:stops",
    ),
    (
        SupersededCopyIsDiscarded,
        NoStandby,
        "drbd serving owner-host:blinks reaction+* standby-host:stops",
    ),
    (
        RejectedCopyIsDistrusted,
        DestroyedData,
        "drbd starting owner-data-disk:returns-older reaction+0 standby-host:stops",
    ),
];

/// Reads `HOLDFAST_ENUMERATION_WITHOUT`. A bug is planted for the rest of the process.
pub fn disable_chosen() -> Option<Rule> {
    let name = std::env::var("HOLDFAST_ENUMERATION_WITHOUT").ok()?;
    #[cfg(feature = "planted")]
    if let Some(bug) = holdfast_overlay::PlantedBug::from_name(&name) {
        holdfast_machine::planted::plant(bug.name());
        return None;
    }
    let rule = RULES.iter().map(|(rule, ..)| *rule).find(|rule| format!("{rule:?}") == name);
    Some(rule.expect("a rule, or with the overlay and the feature `planted` a bug"))
}

/// The case with each number of steps in place of the first `+*`, so that a change of the product moves no failure out of reach.
fn variants(pattern: &str) -> Vec<Case> {
    let count = if pattern.contains("+*") { STEPS_TRIED } else { 1 };
    (0..count).map(|step| pattern.replacen('*', &step.to_string(), 1).parse().unwrap()).collect()
}

/// `play_without` plays a case with the rule switched off. Returns what is wrong, if the oracle does not notice that.
/// The case must pass if only `base` is switched off.
fn check(
    oracle: Oracle,
    pattern: &str,
    base: Option<Rule>,
    play_without: impl Fn(Case) -> Option<Oracle>,
) -> Result<(), String> {
    let mut others = Vec::new();
    for case in variants(pattern) {
        match play_without(case) {
            Some(found) if found == oracle && violated(case, base).is_none() => return Ok(()),
            found => others.extend(found),
        }
    }
    Err(format!("`{pattern}` does not violate {oracle:?} for that reason, but {others:?}"))
}

fn violated(case: Case, disabled_rule: Option<Rule>) -> Option<Oracle> {
    play(case, Settings { disabled_rule, ..Settings::default() }).violation.map(|it| it.oracle)
}

#[test]
fn each_rule_of_node_helper_and_device_is_needed() {
    let _product = UNCHANGED_PRODUCT.read();
    let mut missed = Vec::new();
    for &(rule, oracle, pattern) in RULES {
        let result = check(oracle, pattern, None, |case| violated(case, Some(rule)));
        missed.extend(result.err().map(|problem| format!("without {rule:?}, {problem}")));
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn the_keeper_reports_a_node_that_breaks_a_rule_of_its_ports() {
    let _product = UNCHANGED_PRODUCT.write();
    for (rule, line, report) in [
        (NodeWaitsForUpdate, "drbd updating", "below state version 24"),
        (GenerationsAreRandom, "drbd serving", "equals the one before it"),
        (NodeKeepsVolumeOpen, "shared-disk serving", "does not have it open"),
        (OnlyKeeperAdmitsClients, "shared-disk serving", "that this node does not serve"),
    ] {
        let case = line.parse().unwrap();
        let reports_before = inconsistency::count();
        let outcome = std::panic::catch_unwind(|| violated(case, Some(rule)));
        let reports = inconsistency::count();
        assert_eq!(violated(case, None), None, "{line}");
        assert!(reports > reports_before, "nothing is reported without {rule:?}");
        assert_eq!(inconsistency::count(), reports, "{line}");
        // A report panics only with debug assertions.
        if let Err(panic) = outcome {
            let message = panic.downcast::<String>().unwrap();
            assert!(message.contains(report), "without {rule:?}: {message}");
        }
    }
}

#[cfg(feature = "planted")]
#[test]
fn each_planted_bug_of_moving_volumes_is_found() {
    use holdfast_machine::planted;
    use holdfast_overlay::PlantedBug::*;
    let _product = UNCHANGED_PRODUCT.write();
    let bugs = [
        (
            GenerationNotCompared,
            StaleData,
            "shared-disk moving+* shared-storage:returns-slightly-older",
        ),
        (
            GenerationOnlyAtMounts,
            StaleData,
            "drbd serving replication-link:stops reaction+* owner-data-disk:returns-empty",
        ),
        (
            GranteeOutdatesPeer,
            Outage,
            "drbd serving owner-host:blinks reaction+* standby-host:stops",
        ),
        (
            FailedDiskStaysCurrent,
            StaleData,
            "drbd starting+24 standby-data-disk:stops reaction+* owner-host:stops",
        ),
        (UnconfirmedCopyGranted, StaleData, "drbd founding"),
        (
            NewHostTrusted,
            IncompleteStandby,
            "drbd serving standby-data-disk:returns-minute-old reaction+* standby-log-disk:returns-empty",
        ),
        (ProgressNotCompared, StaleData, "shared-disk serving shared-storage:returns-minute-old"),
        (
            LastReportedDiskTrusted,
            StaleData,
            "drbd serving owner-data-disk:stops write+* standby-data-disk:stops",
        ),
    ];
    let mut missed = Vec::new();
    for (bug, oracle, pattern) in bugs {
        // A copy that has kept the generation is served only if somebody fills an empty disk from it by hand.
        let base = (bug == GenerationOnlyAtMounts).then_some(EmptyDiskWaitsForServer);
        let result = check(oracle, pattern, base, |case| {
            planted::plant(bug.name());
            let found = violated(case, base);
            planted::clear();
            found
        });
        missed.extend(result.err().map(|problem| format!("with {bug:?}, {problem}")));
    }
    assert!(missed.is_empty(), "{missed:#?}");
}
