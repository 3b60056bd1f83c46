//! `holdfast user import`, and the names that users may have.

use crate::support::{TestHost, assert_failure, assert_success, encoding_variants};

fn account(name: &str) -> String {
    let no_hash = "X".repeat(32);
    format!("{name}:1000:{no_hash}:8846F7EAEE8FB117AD06BDD830B7586C:[U          ]:LCT-5F3E2A10:\n")
}

fn user_names(host: &TestHost) -> Vec<String> {
    let list = assert_success(host.run("user list"));
    list.lines().map(|line| line.split(' ').next().unwrap().to_owned()).collect()
}

#[test]
fn users_are_imported_however_their_file_was_saved() {
    let host = TestHost::serving();
    let mut forms = encoding_variants(&(account("jane") + &account("jörg")));
    let concatenated = format!("\u{feff}{}\u{feff}{}", account("jane"), account("jörg"));
    forms.push(("concatenated", concatenated.into_bytes()));
    for (form, bytes) in forms {
        host.write("users.txt", bytes);
        assert_success(host.run("user import users.txt"));
        assert_eq!(user_names(&host), ["jane", "jörg"], "{form}");
        assert_success(host.run("user remove jane"));
        assert_success(host.run("user remove jörg"));
    }
    host.write("users.txt", [account("jane").as_bytes(), b"j\xf6rg"].concat());
    assert_failure(host.run("user import users.txt"), "line 2: save the file as UTF-8");
}

#[test]
fn new_names_have_no_invisible_characters() {
    let host = TestHost::serving();
    assert_failure(host.run_with_input("user add \u{feff}jane", "secret\n"), "U+FEFF");
    assert_failure(host.run("group add sta\u{202e}ff"), "U+202E");
    assert_failure(host.run("share add plans\u{200b}"), "U+200B");
    host.write("users.txt", account("jane") + &account("jo\u{202e}e"));
    assert_failure(
        host.run("user import users.txt"),
        "line 2: a user's name cannot hold the invisible",
    );
    assert!(user_names(&host).iter().all(|name| !name.starts_with('j')));
}

#[test]
fn names_that_an_older_version_stored_stay_importable_and_usable() {
    let old = TestHost::serving();
    assert_success(old.run_with_input("user add jane", "secret\n"));
    for command in ["group add staff", "share add plans --path=", "cluster export settings.toml"] {
        assert_success(old.run(command));
    }
    let settings = old.read("settings.toml").replace("jane", "ja\u{feff}ne");
    let settings = settings.replace("staff", "sta\u{202e}ff").replace("plans", "plans\u{200b}");
    let new = TestHost::serving();
    new.write("settings.toml", settings);
    new.write("users.txt", account("ja\u{feff}ne"));
    assert_success(new.run("cluster import settings.toml --yes"));
    assert_success(new.run_with_input("user passwd ja\u{feff}ne", "other\n"));
    for command in [
        "user import users.txt --replace",
        "user disable ja\u{feff}ne",
        "share allow plans\u{200b} sta\u{202e}ff ja\u{feff}ne",
        "share set plans\u{200b} --comment old",
        "user remove ja\u{feff}ne",
    ] {
        assert_success(new.run(command));
    }
}
