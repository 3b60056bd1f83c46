//! A refusal names the limit that was exceeded.

use crate::support::{TestHost, assert_failure, assert_success};

fn repeat(count: usize, item: impl Fn(usize) -> String) -> String {
    (1..=count).map(item).collect()
}

#[test]
fn limits_of_the_cluster_are_named() {
    let host = TestHost::serving();
    let add_share = |length| host.run(&format!("share add plans --comment {}", "x".repeat(length)));
    assert_failure(
        add_share(4_097),
        "4097 bytes in the comment of share \"plans\", and the limit is 4096",
    );
    assert_success(add_share(4_096));

    let apply = |count| {
        let groups =
            repeat(count, |number| format!("[[group]]\nname = 'g{number}'\nmembers = ['jane']\n"));
        host.write(
            "settings.toml",
            format!("format = 1\n[[user]]\nname = 'jane'\n{groups}[end]\n"),
        );
        host.run("apply settings.toml --yes")
    };
    assert_failure(apply(257), "at most 256 groups");
    assert_success(apply(256));
    assert_success(host.run("group add more"));
    assert_failure(host.run("group members more --add jane"), "at most 256 groups");
    let sids = repeat(257, |number| format!(" --group S-1-22-2-{number}"));
    assert_failure(host.run(&format!("user sid jane{sids}")), "the limit is 256");
}

#[test]
fn a_configuration_with_too_many_volumes_is_refused() {
    let host = TestHost::new();
    let with_one_volume = host.read("node.toml");
    let check = |more| {
        let volumes =
            repeat(more, |number| format!("[[volume]]\nid = {}\npath = 'v{number}'\n", number + 1));
        host.write("node.toml", format!("{with_one_volume}{volumes}"));
        host.run("config check")
    };
    assert_success(check(255));
    assert_failure(check(256), "at most 256 volumes");
}
