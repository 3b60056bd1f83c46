//! `holdfast cluster adopt-volume`.

use crate::support::{Host, accepted, refused, wait_until};

#[test]
fn the_volume_of_another_cluster_is_adopted_only_after_confirmation() {
    let first = Host::serving();
    wait_until("the volume is marked", || first.path("volume/.holdfast/volume").exists());
    let mark = || first.read("volume/.holdfast/volume");
    let before = mark();
    refused(first.run("cluster adopt-volume 1 --yes"), "is this cluster's volume");

    let mut second = Host::new();
    second.configure(&first.path("volume"));
    second.start();
    second.wait_for_status("it belongs to cluster");
    let question = refused(second.run("cluster adopt-volume 1"), "add --yes");
    assert!(question.contains("it belongs to cluster"), "{question}");
    assert_eq!(mark(), before);

    accepted(second.run("cluster adopt-volume 1 --yes"));
    second.wait_for_status(", serving,");
    assert_ne!(mark(), before);
    let act = &second.audit_log("adopt volume")[0];
    assert!(act["change"].as_str().unwrap().contains("it belongs to cluster"), "{act}");
    assert!(act["user"].is_string(), "{act}");
}
