//! Commands that root runs for a node of another user, as with the package.

#![allow(clippy::disallowed_methods, reason = "it waits for real processes")]

#[allow(dead_code, reason = "the other tests of administration use the rest")]
#[path = "administration/support.rs"]
mod support;
#[path = "../../tests/as_root/trial.rs"]
mod trial;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::process::ExitCode;

use libtest_mimic::Arguments;

use crate::support::{NODE_USER, TestHost, assert_failure, assert_success, program, wait_until};
use crate::trial::trial;

fn main() -> ExitCode {
    let is_root = rustix::process::geteuid().is_root();
    let trials = vec![
        trial(root_leaves_nothing_that_the_node_cannot_use, is_root),
        trial(what_root_has_left_before_is_named_with_its_remedy, is_root),
        trial(the_directory_of_a_share_is_judged_for_the_nodes_user, is_root),
        trial(why_denies_what_the_nodes_user_cannot_do, is_root),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn give_volume_to(host: &TestHost, user: u32) {
    chown(host.path("volume"), Some(user), Some(user)).unwrap();
}

/// The report of `holdfast doctor`. Its exit status also depends on how busy this machine is.
fn doctor(host: &TestHost) -> String {
    String::from_utf8(host.run("doctor --trials").stdout).unwrap()
}

fn root_leaves_nothing_that_the_node_cannot_use() {
    let mut host = TestHost::of_another_user();
    let report = doctor(&host);
    assert_eq!(fs::read_dir(host.path("volume")).unwrap().count(), 0, "{report}");
    assert!(report.contains("volume 1: permissions") && report.contains("run `chown "), "{report}");
    let warnings = String::from_utf8(host.run("config check").stderr).unwrap();
    assert!(warnings.contains("may not write to it"), "{warnings}");

    give_volume_to(&host, NODE_USER);
    assert!(assert_success(host.run("cluster init")).contains("# as user "));
    let serve = host.command("timeout").args(["20", &program(), "serve"]).output();
    assert_failure(serve.unwrap(), "could not open the files that root would leave");
    assert!(doctor(&host).contains("volume 1: sync"));
    host.restart();
    host.wait_for_status(", serving,");
    let foreign = host.command("find").args(["node", "volume", "-uid", "0"]).output().unwrap();
    assert_eq!(assert_success(foreign), "");
}

fn what_root_has_left_before_is_named_with_its_remedy() {
    let mut host = TestHost::of_another_user();
    give_volume_to(&host, NODE_USER);
    assert_success(host.command("mkdir").args(["-m", "700", "volume/.holdfast"]).output().unwrap());
    host.start();
    host.wait_for_status(&format!(
        "`chown -R {NODE_USER} {}/.holdfast*`",
        host.path("volume").display()
    ));

    host.write("node/wal/of-root", "");
    host.restart();
    wait_until("the node names the file", || host.read("node.log").contains("of-root: user id"));
}

fn the_directory_of_a_share_is_judged_for_the_nodes_user() {
    let mut host = TestHost::of_another_user();
    give_volume_to(&host, NODE_USER);
    host.start();
    host.wait_for_status(", serving,");
    let advice = assert_success(host.run("share add projects --path /"));
    assert!(!advice.contains("chown"), "{advice}");
    assert!(!doctor(&host).contains("permissions"));

    give_volume_to(&host, 0);
    let report = doctor(&host);
    let is_failure =
        |line: &str| line.starts_with("FAIL") && line.contains("share projects: permissions");
    assert!(report.lines().any(is_failure), "{report}");
    let warning = String::from_utf8(host.run("share add plans --path /").stderr).unwrap();
    assert!(warning.contains("no client can add files"), "{warning}");
}

fn why_denies_what_the_nodes_user_cannot_do() {
    let mut host = TestHost::of_another_user();
    give_volume_to(&host, NODE_USER);
    host.start();
    host.wait_for_status(", serving,");
    assert_success(host.run("share add plans --path plans --create-directory"));
    assert_success(host.run_with_input("user add jane", "secret\n"));
    assert_success(host.run("user sid jane --sid S-1-22-1-1001"));
    fs::create_dir(host.path("volume/plans/janes")).unwrap();
    chown(host.path("volume/plans/janes"), Some(1_001), Some(1_001)).unwrap();
    for (name, mode, expected) in [
        ("open", 0o666, [true, true, true, true]),
        ("readable", 0o644, [true, false, true, false]),
        ("janes/readable", 0o644, [true, false, false, false]),
        ("closed", 0o600, [false; 4]),
    ] {
        let path = host.path(&format!("volume/plans/{name}"));
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        chown(&path, Some(1_001), Some(1_001)).unwrap();
        let reply = assert_success(host.run(&format!("why jane plans/{name} --json")));
        let replies: serde_json::Value = serde_json::from_str(&reply).unwrap();
        let answers = replies[0]["answers"].as_array().unwrap();
        let is_open_to_node = answers.iter().map(|answer| answer["rule"] != "node_account");
        assert_eq!(Vec::from_iter(is_open_to_node), expected, "{reply}");
        assert_eq!(answers[1]["allowed"], expected[1], "{reply}");
    }
}
