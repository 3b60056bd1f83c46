//! `holdfast cluster import`.

use crate::support::{TestHost, assert_failure, assert_success, encoding_variants};

/// The host's exported settings with further users.
fn settings_with_users(host: &TestHost, names: impl Iterator<Item = String>) -> String {
    assert_success(host.run("cluster export settings.toml"));
    let user = |(rid, name)| {
        format!(
            "[[user]]\nname = \"{name}\"\npassword_hash = \"{rid:032x}\"\ndisabled = false\n\
             sid = \"S-1-5-21-1-2-3-{rid}\"\ngroups = []\n\n"
        )
    };
    let users: String = (1_000_u32..).zip(names).map(user).collect();
    host.read("settings.toml").replace("[end]", &format!("{users}[end]"))
}

#[test]
fn settings_are_imported_however_their_file_was_saved() {
    let host = TestHost::serving();
    let clean = settings_with_users(&host, ["jane", "jörg"].map(str::to_owned).into_iter());
    host.write("settings.toml", &clean);
    let expected = assert_success(host.run("cluster import settings.toml --dry-run"));
    assert!(expected.contains("add      user \"jörg\""), "{expected}");
    let mut forms = encoding_variants(&clean);
    forms.push(("comment at the end", format!("{clean}# checked\n").into_bytes()));
    for (form, bytes) in forms {
        host.write("settings.toml", bytes);
        assert_eq!(
            assert_success(host.run("cluster import settings.toml --dry-run")),
            expected,
            "{form}"
        );
    }
    host.write("settings.toml", b"format = 1\n# Z\xfcrich\n");
    assert_failure(host.run("cluster import settings.toml"), "line 2: save the file as UTF-8");
}

#[test]
fn all_problems_of_a_file_are_listed() {
    let host = TestHost::serving();
    let names = (0..2_000).map(|number| format!("wrong/{number}"));
    host.write("settings.toml", settings_with_users(&host, names));
    let message =
        assert_failure(host.run("cluster import settings.toml --yes"), "user \"wrong/1999\"");
    assert_eq!(message.matches("cannot hold").count(), 2_000);
    assert!(!assert_success(host.run("user list")).contains("wrong"));
}

#[test]
fn a_dry_run_costs_cpu_time_in_proportion_to_the_users() {
    let host = TestHost::serving();
    let ticks_for = |users: u32| {
        let names = (0..users).map(|number| format!("user{number}"));
        host.write("settings.toml", settings_with_users(&host, names));
        let before = host.cpu_ticks();
        assert_success(host.run("cluster import settings.toml --dry-run"));
        host.cpu_ticks() - before
    };
    let few = ticks_for(1_500);
    let many = ticks_for(12_000);
    // Eight times as many users take 64 times as long if each is compared with all others.
    assert!(many < 24 * few.max(2), "{few} and {many} ticks");
}
