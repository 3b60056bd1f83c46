//! `holdfast cluster adopt-volume`.

use crate::support::{TestHost, assert_failure, assert_success, wait_until};

#[test]
fn the_volume_of_another_cluster_is_adopted_only_after_confirmation() {
    let first = TestHost::serving();
    wait_until("the volume has an id file", || first.path("volume/.holdfast/volume").exists());
    let id_file = || first.read("volume/.holdfast/volume");
    let before = id_file();
    assert_failure(first.run("cluster adopt-volume 1 --yes"), "is this cluster's volume");

    // The audit log is off by default, and only a node that has joined can change that.
    let mut second = TestHost::serving();
    assert_success(second.run("audit set administration"));
    // A commit is recorded with the next entry. The restarted node then knows the setting before its election.
    assert_success(second.run("group add staff"));
    let [own, foreign] = [&second, &first].map(|host| format!("{:?}", host.path("volume")));
    second.write("node.toml", second.read("node.toml").replace(&own, &foreign));
    second.restart();
    second.wait_for_status("it belongs to cluster");
    let prompt = assert_failure(second.run("cluster adopt-volume 1"), "add --yes");
    assert!(prompt.contains("it belongs to cluster"), "{prompt}");
    assert_eq!(id_file(), before);

    assert_success(second.run("cluster adopt-volume 1 --yes"));
    second.wait_for_status(", serving,");
    assert_ne!(id_file(), before);
    let action = second.audit_log("adopt volume").pop().unwrap();
    assert!(action["change"].as_str().unwrap().contains("it belongs to cluster"), "{action}");
    assert!(action["user"].is_string(), "{action}");
}
