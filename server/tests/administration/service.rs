//! What systemd's unit expects of `holdfast serve`.

use std::os::unix::net::UnixDatagram;

use crate::support::{TestHost, assert_success, program};

#[test]
fn a_reload_does_not_end_a_node_without_certificates() {
    let host = TestHost::serving();
    assert_success(
        host.command("kill").args(["-HUP", host.read("node/pid").trim()]).output().unwrap(),
    );
    assert_success(host.run("group add staff"));
}

#[test]
fn a_wrong_configuration_prevents_restarts_by_systemd() {
    let host = TestHost::new();
    let _manager = UnixDatagram::bind(host.path("notify")).unwrap();
    let exit_status = || {
        let mut serve = host.command(&program());
        serve.arg("serve").env("NOTIFY_SOCKET", host.path("notify")).output().unwrap().status.code()
    };
    assert_eq!(exit_status(), Some(1), "the disk of the data directory may be mounted later");
    host.write("node.toml", host.read("node.toml").replace("folder", "flder"));
    assert_eq!(exit_status(), Some(3));
}
