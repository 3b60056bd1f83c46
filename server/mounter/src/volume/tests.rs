//! Attaches and detaches with a driver that only records its calls. Nothing is mounted.

use std::path::PathBuf;
use std::sync::Arc;

use holdfast_device::{DetachMode, DeviceSettings, OwnershipAnswer, VolumeGrant};
use tempfile::TempDir;

use super::record::Phase;
use super::*;
use crate::driver::{AttachContext, Claim, Survey};
use crate::host::{LocalHost, in_thread};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Default)]
struct FakeDriver {
    calls: Arc<Mutex<Vec<&'static str>>>,
    release_failure: Arc<Mutex<Option<DeviceError>>>,
    adoption_failure: Arc<Mutex<Option<DeviceError>>>,
    /// The epoch with which the device is held.
    held: Arc<Mutex<Option<u64>>>,
    is_suspended: Arc<Mutex<bool>>,
    /// A probe waits for this lock.
    hang: Arc<tokio::sync::Mutex<()>>,
    disk_failure: Arc<Mutex<Option<DeviceError>>>,
}

impl Driver for FakeDriver {
    fn observe(&self, claim: Option<Claim>) -> Result<Observation, DeviceError> {
        let is_held = claim.is_some_and(|claim| *self.held.lock() == Some(claim.epoch));
        Ok(Observation {
            hold: Hold::known(is_held),
            is_suspended: *self.is_suspended.lock(),
            ..Observation::default()
        })
    }

    fn own_disk(&self) -> Option<PathBuf> {
        Some("/dev/absent".into())
    }

    fn probe(&self, _: &Path) -> Result<(), DeviceError> {
        drop(self.hang.blocking_lock());
        self.disk_failure.lock().clone().map_or(Ok(()), Err)
    }

    fn fail_suspended_io(&self) -> Result<(), DeviceError> {
        *self.is_suspended.lock() = false;
        Ok(())
    }

    fn prepare_to_write_alone(&self) -> Result<bool, DeviceError> {
        self.calls.lock().push("disconnect");
        Ok(true)
    }

    fn write_alone(&self) -> Result<(), DeviceError> {
        self.calls.lock().push("resume");
        Ok(())
    }

    fn adopt(&self, _: Claim, claim: Claim) -> Result<(), DeviceError> {
        self.adoption_failure.lock().clone().map_or(Ok(()), Err)?;
        *self.held.lock() = Some(claim.epoch);
        Ok(())
    }

    fn survey(&self) -> Survey {
        Survey::default()
    }

    fn acquire(&self, _: VolumeGrant, context: &dyn AttachContext) -> Result<(), DeviceError> {
        context.confirm_ownership()?;
        context.record_start()?;
        self.calls.lock().push("acquire");
        Err(DeviceError("half way".to_owned()))
    }

    fn release(&self, _: Option<u64>, _: DetachMode) -> Result<(), DeviceError> {
        self.calls.lock().push("release");
        self.release_failure.lock().clone().map_or(Ok(()), Err)
    }

    fn test_fence(&self, _: Option<Claim>) -> Result<FenceTest, DeviceError> {
        Ok(FenceTest::NotTestable(String::new()))
    }
}

fn grant(epoch: u64) -> VolumeGrant {
    VolumeGrant { epoch, is_forced: false, cluster: None }
}

fn open(directory: &TempDir, driver: &FakeDriver) -> Arc<Volume> {
    let kind = DeviceKind::Drbd { resource: "r0".to_owned() };
    let device = DeviceSettings { kind, mount_options: None };
    let settings = MovingVolume { id: 1, mount_point: directory.path().to_owned(), device };
    Arc::new(
        Volume::with_driver(&LocalHost, settings, Box::new(driver.clone()), directory.path())
            .unwrap(),
    )
}

/// Returns the error of an attach, during whose query `meanwhile` has run.
async fn failed_attach(volume: &Arc<Volume>, meanwhile: impl AsyncFnOnce()) -> String {
    let attaching = volume.clone();
    let attach = in_thread(move || attaching.attach(grant(3)));
    let (outcome, ()) = tokio::join!(attach, meanwhile());
    outcome.unwrap().unwrap_err().to_string()
}

async fn answer(volume: &Volume, answer: OwnershipAnswer) {
    volume.queries.answer(volume.queries.next().await, answer);
}

#[tokio::test]
async fn a_denied_attach_touches_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let driver = FakeDriver::default();
    let volume = open(&directory, &driver);
    let error =
        failed_attach(&volume, async || answer(&volume, OwnershipAnswer::Denied).await).await;
    assert!(error.contains("obsolete"), "{error}");
    assert!(driver.calls.lock().is_empty());
    assert_eq!(volume.status().unwrap().mount, MountState::Detached);
    assert_eq!(volume.queries.epoch(), None);
}

#[tokio::test]
async fn an_abandon_ends_an_attach_that_waits_for_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let volume = open(&directory, &FakeDriver::default());
    let abandon = async || {
        volume.queries.next().await;
        volume.detach(DetachMode::Abandon).unwrap();
    };
    assert!(failed_attach(&volume, abandon).await.contains("abandoned"));
    assert_eq!(volume.queries.oldest(), None);
}

#[tokio::test]
async fn an_attach_that_cannot_be_undone_stays_unusable_through_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let driver = FakeDriver::default();
    *driver.release_failure.lock() = Some(DeviceError("stuck".to_owned()));
    let volume = open(&directory, &driver);
    failed_attach(&volume, async || answer(&volume, OwnershipAnswer::Confirmed).await).await;
    assert_eq!(*driver.calls.lock(), ["acquire", "release"]);
    assert_eq!(volume.status().unwrap().obstacle.as_deref(), Some("stuck"));

    let restarted = open(&directory, &driver);
    assert_eq!(restarted.status().unwrap().mount, MountState::Unusable);
    assert!(failed_attach(&restarted, async || {}).await.contains("detached first"));
    *driver.release_failure.lock() = None;
    restarted.detach(DetachMode::Orderly).unwrap();
    assert_eq!(open(&directory, &driver).status().unwrap().mount, MountState::Detached);
}

#[test]
fn a_mount_is_usable_only_with_its_record_its_device_and_a_writable_file_system() {
    let placement = Placement {
        host: &LocalHost,
        mount_point: "/".into(),
        source: MountSource::Absent,
        mount_device: Some(1),
    };
    let state = |phase: Option<Phase>, hold, mounts: &str| {
        let record = phase.map(|phase| Record {
            mount_device: Some(1),
            ..Record::new(Some(grant(3).into()), phase, None)
        });
        let observation = Observation { hold, ..Observation::default() };
        mount_state(record.as_ref(), &observation, &placement, &MountTable::parse(mounts)).unwrap()
    };
    let mounted = "1 0 0:1 / / rw - xfs /dev/a rw\n";
    let hidden = format!("{mounted}2 1 0:2 / / rw - tmpfs other rw\n");
    assert_eq!(state(None, Hold::Lost, ""), MountState::Detached);
    assert_eq!(state(Some(Phase::Mounted), Hold::Held, mounted), MountState::Mounted { epoch: 3 });
    assert_eq!(
        state(Some(Phase::Mounted), Hold::Unknown, mounted),
        MountState::Mounted { epoch: 3 }
    );
    for unusable in [
        state(None, Hold::Held, mounted),
        state(Some(Phase::Attaching), Hold::Held, mounted),
        state(Some(Phase::Abandoned), Hold::Held, ""),
        state(Some(Phase::Mounted), Hold::Lost, mounted),
        state(Some(Phase::Mounted), Hold::Held, ""),
        state(Some(Phase::Mounted), Hold::Held, &mounted.replace("a rw", "a ro")),
        state(Some(Phase::Mounted), Hold::Held, &hidden),
    ] {
        assert_eq!(unusable, MountState::Unusable);
    }
}

/// A volume with the record that release 0.4 writes for a mount of epoch 3.
fn open_mounted(directory: &TempDir, driver: &FakeDriver) -> Arc<Volume> {
    let record = r#"{"epoch":3,"phase":"Mounted","device":null,"mount_device":1}"#;
    std::fs::write(directory.path().join("volume-1.json"), record).unwrap();
    *driver.held.lock() = Some(3);
    open(directory, driver)
}

#[test]
fn an_interrupted_adoption_keeps_the_device_and_is_finished_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let driver = FakeDriver::default();
    *driver.adoption_failure.lock() = Some(DeviceError("away".to_owned()));
    open_mounted(&directory, &driver).adopt(grant(4)).unwrap_err();

    let restarted = open(&directory, &driver);
    let is_held = || restarted.observe(restarted.record().as_ref()).unwrap().hold == Hold::Held;
    assert!(is_held());
    *driver.adoption_failure.lock() = None;
    restarted.adopt(grant(4)).unwrap();
    assert!(is_held());
    assert_eq!((*driver.held.lock(), restarted.queries.epoch()), (Some(4), Some(4)));
    assert_eq!(restarted.record().unwrap().earlier_claim, None);
}

#[tokio::test]
async fn a_suspension_without_a_handler_ends_as_the_log_says() {
    for (verdict, last_call) in
        [(OwnershipAnswer::Confirmed, "resume"), (OwnershipAnswer::Denied, "release")]
    {
        let directory = tempfile::tempdir().unwrap();
        let driver = FakeDriver::default();
        let volume = open_mounted(&directory, &driver);
        *driver.is_suspended.lock() = true;
        while volume.queries.oldest().is_none() {
            volume.note_heartbeat();
            volume.end_stuck_suspension().unwrap();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        volume.end_stuck_suspension().unwrap();
        assert_eq!(*driver.calls.lock(), ["disconnect"]);
        answer(&volume, verdict).await;
        volume.end_stuck_suspension().unwrap();
        assert_eq!(*driver.calls.lock(), ["disconnect", last_call]);
    }
}

#[tokio::test]
async fn a_disk_that_fails_or_hangs_is_an_obstacle_until_it_is_read_again() {
    let directory = tempfile::tempdir().unwrap();
    let driver = FakeDriver::default();
    let volume = open(&directory, &driver);
    let obstacle = || volume.status().unwrap().obstacle.unwrap_or_default();
    *driver.disk_failure.lock() = Some(DeviceError("Cannot read.".to_owned()));
    let probe = || {
        let volume = volume.clone();
        in_thread(move || volume.probe_disk())
    };
    probe().await.unwrap();
    assert!(obstacle().starts_with("The disk fails: Cannot read."));

    let hang = driver.hang.lock().await;
    let inspect = async {
        while !obstacle().contains("/dev/absent does not respond") {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        *driver.disk_failure.lock() = None;
        drop(hang);
    };
    tokio::join!(probe(), inspect).0.unwrap();
    assert_eq!(obstacle(), "");
}
