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

    for name in ["ADMINISTRATORS", "S-1-1-0"] {
        assert_failure(host.run(&format!("group add {name}")), "built-in account");
        assert_failure(host.run_with_input(&format!("user add {name}"), "x\n"), "built-in account");
    }
}

#[test]
fn a_grant_to_a_shared_name_is_for_the_stored_account() {
    let host = TestHost::serving();
    for name in ["users", r".\users"] {
        assert_success(apply(&host, &format!("full = ['{name}']")));
        assert_jane_may(&host, "none");
    }
    assert_success(host.run("share allow plans everyone"));
    assert_jane_may(&host, "none");
    assert_success(host.run("group members users --add jane"));
    assert_jane_may(&host, "full");
    assert_success(host.run("share revoke plans users"));
    assert_jane_may(&host, "none");

    assert_success(host.run("acl set plans --replace --change users --full Administrators"));
    let acl = assert_success(host.run("acl show plans"));
    assert!(acl.contains(r".\users") && !acl.contains("Users"), "{acl}");

    // A revocation finds the privilege with whichever of the two has it.
    for account in ["users", "S-1-5-32-545"] {
        assert_success(host.run(&format!("privilege grant {account} backup")));
        assert!(assert_success(host.run("privilege list")).contains("backup"));
        assert_success(host.run("privilege revoke users backup"));
        assert!(!assert_success(host.run("privilege list")).contains("backup"), "{account}");
    }
}

#[test]
fn a_denial_of_a_shared_name_is_for_both_accounts() {
    let host = TestHost::serving();
    let group = "[[group]]\nname = 'administrators'\nmembers = ['jane']";
    let assert_denies_both = |listing: String| {
        let names_both =
            listing.contains(r".\administrators") && listing.contains("Administrators");
        assert!(names_both, "{listing}");
    };
    assert_success(apply(&host, &format!("full = ['jane']\ndeny = ['Administrators']\n{group}")));
    assert_jane_may(&host, "none");
    assert_denies_both(assert_success(host.run("share access plans")));
    assert_success(host.run("share revoke plans --all"));
    assert_denies_both(assert_success(host.run("share deny plans administrators")));
    assert_success(host.run("acl set plans --replace --full jane --deny administrators"));
    assert_denies_both(assert_success(host.run("acl show plans")));
}
