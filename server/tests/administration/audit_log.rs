//! Administrative actions in the audit log.

use crate::support::{TestHost, assert_failure, assert_success};

/// A command, and its line in the log: `event`, `detail`, `target`, and the beginning of `change`.
const ACTIONS: &[(&str, [&str; 4])] = &[
    ("audit set administration", ["change audit", "", "", "events = [administration]"]),
    ("user add jane", ["add user", "jane", "jane", "new password"]),
    ("user passwd jane", ["change user", "jane", "jane", "new password"]),
    ("user disable jane", ["change user", "jane", "jane", "disabled = true"]),
    ("group add staff", ["add group", "staff", "staff", ""]),
    ("share add plans", ["add share", "plans", "", "accept_unsigned = false"]),
    ("share set plans --comment new", ["change share", "plans", "", "comment = \"new\""]),
    (
        "share allow plans staff --read",
        ["change access to share", "plans", "staff", "allow read: staff (S-1-"],
    ),
    ("share deny plans jane", ["change access to share", "plans", "jane", "deny full: jane (S-1-"]),
    ("share revoke plans jane", ["change access to share", "plans", "jane", "revoke: jane (S-1-"]),
    ("cluster set --encryption required", ["change encryption", "", "", "required = true"]),
    (
        "cluster export settings.toml",
        ["export settings", "", "", "read the password hashes of 1 users"],
    ),
    ("node drain 1 --force", ["drain node", "1", "node 1", "force"]),
    ("node resume 1", ["resume node", "1", "node 1", ""]),
    ("user remove jane", ["remove user", "jane", "jane", ""]),
];

fn field<'a>(line: &'a serde_json::Value, name: &str) -> &'a str {
    line[name].as_str().unwrap_or_default()
}

#[test]
fn each_act_is_recorded_with_who_what_and_to_whom() {
    let host = TestHost::serving();
    for (command, _) in ACTIONS {
        assert_success(host.run_with_input(command, "right horse\n"));
        assert_failure(host.run("user remove nobody"), "there is no user");
    }
    let lines = host.audit_log("remove user");
    assert_eq!(lines.len(), ACTIONS.len(), "{lines:#?}");
    let uid = rustix::process::geteuid().as_raw().to_string();
    for (line, (command, [event, detail, target, change])) in lines.iter().zip(ACTIONS) {
        let found = ["kind", "event", "detail", "target", "uid"].map(|name| field(line, name));
        assert_eq!(found, ["administration", event, detail, target, &uid], "{command}");
        assert!(field(line, "change").starts_with(change), "{command}: {line}");
        assert!(!field(line, "user").is_empty() && !field(line, "pid").is_empty(), "{line}");
    }
    let settings = host.read("settings.toml");
    let hash = settings.split("password_hash = \"").nth(1).unwrap().split('"').next().unwrap();
    let log = host.read("node/audit/audit.jsonl");
    assert!(!log.contains(hash) && !log.contains("right horse"), "{log}");
}

#[test]
fn an_import_is_recorded_with_each_change_and_a_dry_run_is_not() {
    let host = TestHost::serving();
    assert_success(host.run_with_input("user add jane", "secret\n"));
    assert_success(host.run("cluster export settings.toml"));
    assert_success(host.run("user remove jane"));
    assert_success(host.run("audit set administration"));
    assert_success(host.run("cluster import settings.toml --dry-run"));
    assert_success(host.run("cluster import settings.toml --yes"));
    let lines = host.audit_log("add user");
    let actions: Vec<_> =
        lines.iter().map(|line| [field(line, "event"), field(line, "outcome")]).collect();
    assert_eq!(
        actions,
        [["change audit", "done"], ["import settings", "begun"], ["add user", "done"]]
    );
    assert_eq!(field(&lines[2], "target"), "jane");
    assert_eq!(field(&lines[2], "pid"), field(&lines[1], "pid"));
}

#[test]
fn switching_the_log_off_is_its_last_act() {
    let host = TestHost::serving();
    for command in [
        "audit set administration",
        "audit set none",
        "group add unrecorded",
        "audit set administration",
        "group remove unrecorded",
    ] {
        assert_success(host.run(command));
    }
    let lines = host.audit_log("remove group");
    let changes: Vec<_> = lines.iter().map(|line| field(line, "change")).collect();
    assert_eq!(
        changes,
        ["events = [administration]", "events = []", "events = [administration]", ""]
    );
}
