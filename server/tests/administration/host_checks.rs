//! How `holdfast config check` and `holdfast doctor` find the node of this host.

use crate::support::{TestHost, assert_failure, assert_success};

#[test]
fn the_file_of_another_host_is_not_called_good() {
    let host = TestHost::new();
    let other = host.read("node.toml").replace(&host.address.to_string(), "203.0.113.77");
    host.write("node.toml", other.replace("[cluster]\n", "[cluster]\ncertificates = \"c\"\n"));
    assert_failure(host.run("config check"), "this host has no address 203.0.113.77");
    let named = assert_success(host.run("config check node.toml"));
    assert!(named.contains("were not checked") && !named.contains("good"), "{named}");
}

#[test]
fn doctor_finds_the_configuration_of_a_data_directory() {
    let host = TestHost::new();
    assert_success(host.run("cluster init"));
    let report = |arguments| String::from_utf8(host.run(arguments).stdout).unwrap();
    assert!(report("doctor --node-dir node").starts_with("Zürich (node 1)"));
    assert_failure(host.run("doctor --node-dir volume"), "Pass --config FILE");
    // As in a cluster of `holdfast dev`.
    let own = host.read("node.toml").replace("Zürich", "Bern").replace("\"node\"", "\".\"");
    host.write("node/node.toml", own);
    assert!(report("doctor --node-dir node").starts_with("Bern (node 1)"));
}
