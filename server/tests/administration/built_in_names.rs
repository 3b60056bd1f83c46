//! Users and groups that have the name of a built-in account.

use std::process::Output;

use crate::support::{TestHost, assert_failure, assert_success};

/// Applies settings with the groups `everyone` and `users`, which jane is not in, and a share with these rights.
fn apply(host: &TestHost, rights: &str) -> Output {
    let accounts =
        "[[user]]\nname = \"jane\"\n[[group]]\nname = \"everyone\"\n[[group]]\nname = \"users\"";
    let share = format!("[[share]]\nname = \"plans\"\npath = \"\"\n{rights}");
    host.write("settings.toml", format!("format = 1\n{accounts}\n{share}\n[end]\n"));
    host.run("apply settings.toml --yes")
}

#[track_caller]
fn assert_jane_may(host: &TestHost, right: &str) {
    let access = assert_success(host.run("share access plans"));
    assert!(access.contains(&format!("\njane  {right}  (")), "{access}");
}

#[test]
fn a_stored_account_cannot_stand_in_for_a_built_in_one() {
    let host = TestHost::serving();
    assert_success(apply(&host, "full = ['jane']\ndeny = ['Everyone']"));
    assert_jane_may(&host, "none");
    assert_success(apply(&host, "full = ['jane']\ndeny = ['.\\everyone']"));
    assert_jane_may(&host, "full");
    assert_success(host.run("share deny plans Everyone"));
    assert_jane_may(&host, "none");

    assert_success(host.run("cluster export --without-secrets public.toml"));
    let repeated = assert_success(host.run("apply public.toml --dry-run"));
    assert!(!repeated.contains("change   "), "{repeated}");

    // Such a grant may have been written for the stored group, so it must not admit all users.
    assert_failure(
        apply(&host, "full = ['users']"),
        r"Write S-1-5-32-545 for the built-in one, or '.\users'",
    );
    assert_failure(host.run("share allow plans everyone"), "is a built-in name");
    assert_success(apply(&host, r"full = ['.\users']"));
    assert_jane_may(&host, "none");

    for name in ["ADMINISTRATORS", "S-1-1-0"] {
        assert_failure(host.run(&format!("group add {name}")), "built-in account");
        assert_failure(host.run_with_input(&format!("user add {name}"), "x\n"), "built-in account");
    }
}
