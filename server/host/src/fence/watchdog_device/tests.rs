//! The feeder with a fake timer, and the fencer. `tests/lab/watchdog_device.py` tests a real device.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc;

use holdfast_cluster::command::FenceProof;
use holdfast_cluster::ports::Fencer;
use holdfast_proto::types::{Incarnation, NodeId};

use super::feeder::WatchdogTimer;
use super::*;
use crate::config::FenceSettings;
use crate::fence::NodeFencer;

const INCARNATION: NodeIncarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(7) };

struct FakeTimer(mpsc::Sender<&'static str>);

impl WatchdogTimer for FakeTimer {
    fn feed(&mut self) -> io::Result<()> {
        self.0.send("feed").map_err(io::Error::other)
    }

    fn disarm(self) -> io::Result<()> {
        self.0.send("disarm").map_err(io::Error::other)
    }
}

/// What the timer sees if the checks of the lease have these results, and the feeder is then ended by `end`.
fn timer_events(lease_checks: &[bool], end: fn(WatchdogFeeder)) -> Vec<&'static str> {
    let (events, seen) = mpsc::channel();
    let (result_sender, results) = mpsc::sync_channel(0);
    let is_lease_valid = move || results.recv().unwrap_or(false);
    let feeder = WatchdogFeeder::start(FakeTimer(events), is_lease_valid).unwrap();
    for holds in lease_checks {
        result_sender.send(*holds).unwrap();
    }
    drop(result_sender);
    end(feeder);
    seen.iter().collect()
}

#[test]
fn the_device_is_fed_only_under_the_lease_and_disarmed_only_on_request() {
    let disarm = |feeder: WatchdogFeeder| feeder.disarm().unwrap();
    assert_eq!(timer_events(&[false, true, false, true], disarm), ["feed", "feed", "disarm"]);
    assert_eq!(timer_events(&[true], drop), ["feed"]);
}

fn fencer_without_method(context: &FenceContext) -> NodeFencer {
    NodeFencer::new(&FenceSettings::default(), context.clone())
}

fn identity() -> NodeIdentity {
    NodeIdentity {
        boot_id: "elsewhere".to_owned(),
        watchdog_seconds: 1,
        requires_fence_command: true,
        ..NodeIdentity::default()
    }
}

#[tokio::test]
async fn a_node_with_a_watchdog_device_is_fenced_after_three_timeouts() {
    let context = FenceContext::for_tests();
    let fencer = fencer_without_method(&context);
    assert!(fencer.may_leave_running(&identity(), &[]), "the log must revoke the lease first");
    let started_at = Instant::now();
    let proof = fencer.fence(INCARNATION, &identity(), &[]).await.unwrap();
    assert_eq!(proof, FenceProof::Command { exit_status: 0 });
    assert!(started_at.elapsed() >= Duration::from_secs(4));
    assert!(matches!(context.history.records()[0].evidence, FenceEvidence::Watchdog { .. }));
}

#[tokio::test]
async fn waiting_proves_nothing_without_a_device_or_about_this_node_or_host() {
    let context = FenceContext::for_tests();
    let fencer = fencer_without_method(&context);
    let without_device = NodeIdentity { watchdog_seconds: 0, ..identity() };
    assert!(fencer.fence(INCARNATION, &without_device, &[]).await.is_err());
    let own_earlier_incarnation = NodeIncarnation { node: context.own_node, ..INCARNATION };
    assert!(fencer.fence(own_earlier_incarnation, &identity(), &[]).await.is_err());
    let same_host = NodeIdentity { boot_id: context.process.boot_id.clone(), ..identity() };
    assert!(!WatchdogFencer::new(context).can_rely_on_reset(&same_host));
}

#[test]
fn the_check_names_a_path_that_is_no_device() {
    let problem = |device: &str| {
        let timeout = Duration::from_secs(10);
        check_device(&WatchdogSettings { device: PathBuf::from(device), timeout })
            .unwrap_err()
            .to_string()
    };
    assert!(problem("/nowhere/watchdog").contains("load its driver"));
    assert!(problem("/proc").contains("is not a device"));
}

#[test]
fn twice_the_timeout_is_declared_for_intels_timer() {
    let sysfs = tempfile::TempDir::new().unwrap();
    // This character device stands in for the watchdog, and is not opened.
    let settings =
        WatchdogSettings { device: "/dev/null".into(), timeout: Duration::from_secs(10) };
    assert_eq!(declared_seconds_by(sysfs.path(), &settings), 10);
    let directory = sysfs.path().join("dev/char/1:3");
    std::fs::create_dir_all(&directory).unwrap();
    for (identity, expected) in [("iTCO_wdt\n", 20), ("Software Watchdog\n", 10)] {
        std::fs::write(directory.join("identity"), identity).unwrap();
        assert_eq!(declared_seconds_by(sysfs.path(), &settings), expected);
    }
}
