//! `holdfast cluster adopt-volume`.

use std::fs::File;

use crate::support::{TestHost, assert_failure, assert_success, program, wait_until};

#[test]
fn the_volume_of_another_cluster_is_adopted_by_a_script_or_after_confirmation() {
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
    // `script` gives the command a terminal, and types the answer.
    second.write("answer", "no\n");
    let mut on_terminal = second.command("script");
    on_terminal.args(["-qec", &format!("{} cluster adopt-volume 1", program()), "/dev/null"]);
    let asked = on_terminal.stdin(File::open(second.path("answer")).unwrap()).output().unwrap();
    let screen = String::from_utf8_lossy(&asked.stdout);
    assert_eq!(asked.status.code(), Some(1), "{screen}");
    assert!(
        screen.contains("it belongs to cluster") && screen.contains("nothing was done"),
        "{screen}"
    );
    assert_eq!(id_file(), before);

    assert_success(second.run("cluster adopt-volume 1"));
    second.wait_for_status(", serving,");
    assert_ne!(id_file(), before);
    let action = second.audit_log("adopt volume").pop().unwrap();
    assert!(action["change"].as_str().unwrap().contains("it belongs to cluster"), "{action}");
    assert!(action["user"].is_string(), "{action}");
}
