//! A cluster that was restored from `cluster export` is administered like its original.

use serde_json::{Value, json};

use crate::support::{TestHost, assert_failure, assert_success};

/// `ann` has a SID from elsewhere, and `joe` a group by SID.
fn original() -> TestHost {
    let host = TestHost::serving();
    for user in ["zoe", "ann --sid S-1-22-1-1001", "joe", "jane", "keeper"] {
        assert_success(host.run_with_input(&format!("user add {user}"), "secret-1\n"));
    }
    for command in [
        "user sid joe --group S-1-22-2-100",
        "group add staff",
        "group members staff --add jane",
        "share add p --path p --create-directory",
        "share allow p zoe ann joe staff",
        "share add q --path q --create-directory",
        "share deny q zoe ann joe",
        "privilege grant keeper backup-operator",
        "privilege grant ann backup,restore",
        "privilege grant staff security",
    ] {
        assert_success(host.run(command));
    }
    host
}

fn restored(export: &str) -> TestHost {
    let host = TestHost::serving();
    for directory in ["volume/p", "volume/q"] {
        std::fs::create_dir(host.path(directory)).unwrap();
    }
    host.write("full.toml", export);
    assert_success(host.run("cluster import full.toml --yes"));
    host
}

fn export(host: &TestHost) -> String {
    assert_success(host.run("cluster export full.toml"));
    host.read("full.toml")
}

/// The entries, the resulting access and the privileges, by name.
fn rights(host: &TestHost) -> Vec<String> {
    let read = |command: &str| -> Value {
        serde_json::from_str(&assert_success(host.run(&format!("{command} --json")))).unwrap()
    };
    let mut rows = Vec::new();
    for share in ["p", "q"] {
        let access = read(&format!("share access {share}"));
        for list in ["entries", "users"] {
            let row = |it: &Value| json!([share, list, it["name"], it["access"], it["denied"]]);
            rows.extend(access[list].as_array().unwrap().iter().map(row));
        }
    }
    let grants = read("privilege list");
    rows.extend(
        grants.as_array().unwrap().iter().map(|it| json!([it["account"], it["privileges"]])),
    );
    let mut rows: Vec<String> = rows.iter().map(Value::to_string).collect();
    rows.sort();
    rows
}

const CHANGES_OF_RIGHTS: [&str; 8] = [
    "privilege revoke keeper backup-operator",
    "privilege grant joe restore",
    "privilege revoke staff security",
    "share revoke p joe",
    "share allow p zoe --read",
    "share deny p staff",
    "share allow q zoe",
    "share revoke q joe",
];

fn assert_same_results(original: &TestHost, restored: &TestHost, commands: &[&str]) {
    for command in commands {
        assert_success(original.run(command));
        assert_success(restored.run(command));
        assert_eq!(rights(restored), rights(original), "after `{command}`");
    }
}

#[test]
fn the_same_administration_has_the_same_results() {
    let original = original();
    let restored = restored(&export(&original));
    let repeated = assert_success(restored.run("cluster import full.toml --dry-run"));
    assert!(repeated.lines().all(|line| !line.starts_with("keep")), "{repeated}");
    let changes_of_sids = [
        "user sid ann --group S-1-22-2-200",
        "user sid zoe --sid S-1-22-1-1002",
        "user sid joe --sid own --group none",
    ];
    assert_same_results(&original, &restored, &changes_of_sids);
    assert_same_results(&original, &restored, &CHANGES_OF_RIGHTS);
    assert_same_results(
        &original,
        &restored,
        &["privilege revoke ann backup", "share revoke p ann"],
    );
}

/// Without the id of its cluster, an export is imported as by release 0.5: the rights keep the former SIDs.
#[test]
fn rights_that_have_kept_a_former_sid_are_changed_by_name() {
    let original = original();
    let export = export(&original);
    let id_line = export.lines().find(|line| line.starts_with("id = ")).unwrap();
    let restored = restored(&export.replace(id_line, ""));
    // Nothing tells the former SID of `ann` from a group of hers.
    assert_failure(restored.run("privilege revoke ann backup"), "through S-1-5-21-");
    assert_failure(restored.run("share revoke p ann"), "through S-1-5-21-");
    for change in ["ann --group none", "zoe --sid S-1-22-1-1002"] {
        assert_failure(restored.run(&format!("user sid {change}")), "holdfast share deny q");
    }

    restored.write("keeper.toml", "format = 1\n[[privilege]]\naccount = \"keeper\"\ngrant = []\n");
    assert_success(restored.run("apply keeper.toml --yes"));
    assert!(!assert_success(restored.run("privilege list")).contains("keeper"));

    let without_ann = |host: &TestHost| {
        let mut rows = rights(host);
        rows.retain(|row| row.contains("users") || !row.contains("ann") && !row.contains("S-1-"));
        rows.retain(|row| !row.contains(",null,\"full\","));
        rows
    };
    for command in CHANGES_OF_RIGHTS {
        assert_success(original.run(command));
        assert_success(restored.run(command));
        assert_eq!(without_ann(&restored), without_ann(&original), "after `{command}`");
    }

    restored.write("full.toml", export);
    assert_success(restored.run("cluster import full.toml --replace --yes"));
    assert_success(restored.run("privilege revoke ann backup,restore"));
    assert_success(restored.run("share revoke p ann"));
    assert!(!assert_success(restored.run("privilege list")).contains("backup,restore"));
}

#[test]
fn a_revocation_that_changes_nothing_says_so() {
    let host = original();
    let said = assert_success(host.run("privilege revoke joe backup"));
    assert!(said.starts_with("Nothing was revoked"), "{said}");
    assert_failure(host.run("privilege revoke jane security"), "through staff");
    assert_failure(host.run("share revoke p jane"), "through staff");
}

#[test]
fn a_group_that_got_another_sid_keeps_its_rights_in_an_export() {
    let original = original();
    let group = "[[group]]\nname = \"staff\"\nsid = \"S-1-5-21-1-2-3-2000\"\nmembers = [\"jane\"]";
    original.write("staff.toml", format!("format = 1\n{group}\n"));
    assert_success(original.run("apply staff.toml --yes"));
    let restored = restored(&export(&original));
    assert_eq!(rights(&restored), rights(&original));
    let revocations = ["share revoke p staff", "privilege revoke staff security"];
    assert_same_results(&original, &restored, &revocations);
}
