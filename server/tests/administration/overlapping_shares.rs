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
    assert!(overlaps(&host, "share add projects --path /").is_empty());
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
    assert_failure(host.run("apply settings.toml --yes"), "allow_overlap = true");
    assert_eq!(
        overlaps(&host, "cluster import settings.toml --replace --yes"),
        [unsigned.as_str()]
    );
    let report = String::from_utf8(host.run("doctor --trials").stdout).unwrap();
    let is_warning = |line: &str| line.starts_with("warn") && line.contains("shares: overlap");
    assert!(report.lines().any(is_warning) && report.contains(&unsigned), "{report}");

    assert!(overlaps(&host, "share set scans --allow-overlap").is_empty());
}

#[test]
fn a_share_that_would_undo_protection_needs_an_option_which_ends_the_warning() {
    let host = TestHost::serving();
    assert_success(host.run("share add contracts --encrypt"));
    assert_failure(host.run("share add all --path /"), "--allow-overlap");
    assert!(overlaps(&host, "share add all --path / --encrypt").is_empty());
    assert_failure(host.run("share set all --encrypt no"), "--allow-overlap");
    assert_failure(host.run("share add open --path open --create-directory"), "--allow-overlap");
    assert!(!host.path("volume/open").exists());
    assert!(overlaps(&host, "share set all --encrypt no --allow-overlap").is_empty());

    // The option of one share does not cover a later one that relies on protection.
    assert_failure(host.run("share add wages --encrypt"), "--allow-overlap");
    assert_success(host.run("cluster export settings.toml"));
    assert!(host.read("settings.toml").contains("allow_overlap = true"));
    assert!(overlaps(&host, "apply settings.toml --yes").is_empty());
}

#[test]
fn a_share_without_a_path_gets_a_new_directory_unless_the_volume_has_other_files() {
    let host = TestHost::serving();
    for name in ["plans", "bids"] {
        assert_success(host.run(&format!("share add {name}")));
        host.write(&format!("volume/{name}/file"), "");
    }
    host.write("volume/stray", "");
    for choice in ["`--path sales --create-directory`", "`--path /`"] {
        assert_failure(host.run("share add sales"), choice);
    }
    assert!(!host.path("volume/sales").exists());
    fs::remove_file(host.path("volume/stray")).unwrap();
    assert_success(host.run("share remove plans"));
    assert_failure(host.run("share add plans"), "`--path plans`");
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
