//! Random logs in an ordinary build. `SEED` and `SEEDS` choose other runs.
//!
//! With the overlay and the feature `planted`, `PLANT=<bug>` plants a bug, and a test must fail.

use std::ops::Range;

use holdfast_log_sim::{ContractViolation, OutcomeCounts, check_random_commands, check_replicas};

/// Fewer cases may all lack one kind of command.
const CASES_PER_SEED: u64 = 4;

fn cases() -> Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("SEED", 0);
    first * CASES_PER_SEED..(first + number("SEEDS", 10)) * CASES_PER_SEED
}

fn check_cases(mut check: impl FnMut(u64) -> Result<usize, ContractViolation>) {
    #[cfg(feature = "planted")]
    if let Ok(name) = std::env::var("PLANT") {
        holdfast_cluster::planted::plant(&name);
    }
    for case in cases() {
        if let Err(ContractViolation { error, transcript }) = check(case) {
            panic!("{}\nSEED={}: {error:#}", transcript.join("\n"), case / CASES_PER_SEED);
        }
    }
}

#[test]
fn replicas_agree() {
    let mut outcomes = OutcomeCounts::new();
    check_cases(|case| check_replicas(case, &mut outcomes));
    println!("{outcomes:?}");
    let seeds = cases().count() as u64 / CASES_PER_SEED;
    for kind in [
        "application conflict",
        "duty started",
        "granted",
        "intent",
        "leases broken",
        "locked",
        "owned by another session",
        "reattached",
        "waiting",
    ] {
        assert!(outcomes.get(kind).is_some_and(|count| *count > seeds), "few of \"{kind}\"");
    }
}

#[test]
fn every_entry_keeps_its_contracts() {
    check_cases(check_random_commands);
}
