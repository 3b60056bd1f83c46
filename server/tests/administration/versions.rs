//! How the program names its version.

use serde_json::Value;

use crate::support::{TestHost, assert_success};

#[test]
fn version_and_status_name_release_commit_and_state_machine() {
    let host = TestHost::serving();
    let release = env!("CARGO_PKG_VERSION");
    let commit = env!("HOLDFAST_BUILD_COMMIT");
    let machine = holdfast_cluster::version::NEWEST;
    let program = format!("{release} (commit {commit}, state machine {machine})");
    assert_eq!(assert_success(host.run("--version")), format!("holdfast {program}\n"));
    host.wait_for_status(&format!("{program} on node 1\nin use    state machine {machine}\n"));

    let status: Value = serde_json::from_str(&assert_success(host.run("status --json"))).unwrap();
    for node in [&status, &status["nodes"][0]] {
        assert_eq!((&node["program"], &node["commit"]), (&release.into(), &commit.into()));
        assert_eq!(node["state_machine_version"], machine);
    }
    assert_eq!(status["active_state_machine_version"], machine);
}
