//! Shares that lead to the same files, and shares with a directory of their own.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{TestHost, assert_failure, assert_success};

/// The warnings about overlaps of a command that must succeed.
#[track_caller]
fn overlaps(host: &TestHost, command: &str) -> Vec<String> {
    let output = host.run(command);
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!assert_success(output).contains("also in the share"));
    let prefix = "warning: files of the share ";
    errors.lines().filter_map(|line| Some(line.strip_prefix(prefix)?.to_owned())).collect()
}

#[test]
fn a_share_that_bypasses_the_protection_of_another_is_named() {
    let host = TestHost::serving();
    assert_success(host.run_with_input("user add joe", "secret\n"));
    assert!(overlaps(&host, "share add projects").is_empty());
    assert!(overlaps(&host, "share add scans --path scans --create-directory").is_empty());
    let bypass = r#""projects" are also in the share "scans", which"#;
    let entries = format!("{bypass} has entries that let other users in, or let them do more");
    assert_eq!(overlaps(&host, "share deny projects joe"), [entries]);
    assert!(overlaps(&host, "share deny scans joe").is_empty());

    for (weaker, equal, difference) in [
        ("projects --read-only", "scans --read-only", "is writable"),
        ("projects --encrypt", "scans --encrypt", "does not require encryption"),
        ("projects --min-dialect 3.1.1", "scans --min-dialect 3.1.1", "admits older dialects"),
        (
            "projects --allowed-networks 192.0.2.0/24",
            "scans --allowed-networks 192.0.2.0/24",
            "admits other networks",
        ),
    ] {
        let expected = format!("{bypass} {difference}");
        assert_eq!(overlaps(&host, &format!("share set {weaker}")), [expected]);
        assert!(overlaps(&host, &format!("share set {equal}")).is_empty(), "{equal}");
    }

    let settings = "format = 1\n[[share]]\nname = 'projects'\npath = ''\n\
        [[share]]\nname = 'scans'\npath = 'scans'\naccept_unsigned = true\n[end]\n";
    host.write("settings.toml", settings);
    let unsigned = format!("{bypass} accepts unsigned requests");
    assert_eq!(overlaps(&host, "apply settings.toml --yes"), [unsigned.as_str()]);
    let report = String::from_utf8(host.run("doctor --trials").stdout).unwrap();
    let is_warning = |line: &str| line.starts_with("warn") && line.contains("shares: overlap");
    assert!(report.lines().any(is_warning) && report.contains(&unsigned), "{report}");

    assert_eq!(overlaps(&host, "share add all --encrypt").len(), 2);
}

#[test]
fn shares_with_directories_of_their_own_do_not_overlap() {
    let host = TestHost::serving();
    assert_failure(host.run("share add plans --path a/plans"), "--create-directory");
    assert!(
        overlaps(&host, "share add plans --path a/plans --create-directory --encrypt").is_empty()
    );
    assert!(overlaps(&host, "share add plans2 --path a/plans2 --create-directory").is_empty());
    assert!(host.path("volume/a/plans").is_dir());

    fs::create_dir(host.path("outside")).unwrap();
    symlink(host.path("outside"), host.path("volume/link")).unwrap();
    for (path, cause) in [
        ("A/new", "\"a\" exists already"),
        ("link/new", "cannot create"),
        (".holdfast/new", "reserved"),
        ("../new", "not a path within a volume"),
    ] {
        assert_failure(host.run(&format!("share add new --path {path} --create-directory")), cause);
    }
    assert_eq!(fs::read_dir(host.path("outside")).unwrap().count(), 0);
}
