//! The fencer with real processes: the binary of this test is started again as a node that only holds its lock.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use holdfast_cluster::clock::HostClock;
use holdfast_proto::types::{Incarnation, NodeId};
use holdfast_system::process::{Signal, boot_id, process_start_time};
use tempfile::TempDir;

use super::*;
use crate::data_directory::{DataDirectory, IncarnationLock, ProcessStamp};
use crate::random::HostRandom;

const DATA_DIRECTORY_VARIABLE: &str = "HOLDFAST_TEST_DATA_DIRECTORY";

/// Not a test of its own: the other tests start this function as their victim.
#[test]
#[allow(clippy::disallowed_methods, reason = "a process that does nothing else")]
fn victim() {
    let Ok(directory) = std::env::var(DATA_DIRECTORY_VARIABLE) else { return };
    let stamp = ProcessStamp::of_this_process().unwrap();
    let lock = IncarnationLock::create(&DataDirectory::at(directory), &stamp, &HostRandom).unwrap();
    eprintln!("\nlock {}", lock.path().display());
    std::thread::sleep(Duration::from_secs(60));
}

struct VictimProcess {
    child: Child,
    identity: NodeIdentity,
}

impl VictimProcess {
    fn start(scratch: &TempDir) -> VictimProcess {
        std::fs::create_dir_all(DataDirectory::at(scratch.path()).incarnation_locks()).unwrap();
        let (_, module) = module_path!().split_once("::").unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", &format!("{module}::victim"), "--nocapture"])
            .env(DATA_DIRECTORY_VARIABLE, scratch.path())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let errors = BufReader::new(child.stderr.take().unwrap());
        let lock_path = errors
            .lines()
            .find_map(|line| line.unwrap().strip_prefix("lock ").map(str::to_owned))
            .expect("the victim has its lock");
        let identity = NodeIdentity {
            boot_id: boot_id().unwrap(),
            pid: child.id(),
            process_start: process_start_time(child.id()).unwrap(),
            lock_path,
            ..NodeIdentity::default()
        };
        VictimProcess { child, identity }
    }
}

impl Drop for VictimProcess {
    fn drop(&mut self) {
        // The test may have ended it already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn fencer() -> (SameHostFencer, Arc<FenceHistory>) {
    let history = Arc::<FenceHistory>::default();
    (SameHostFencer::new(boot_id().unwrap(), Arc::new(HostClock), Arc::clone(&history)), history)
}

#[track_caller]
fn exit_times(record: &FenceRecord) -> ProcessExitTimes {
    match record.evidence {
        FenceEvidence::Process(times) => times,
        ref other => panic!("{other:?}"),
    }
}

const INCARNATION: NodeIncarnation = NodeIncarnation { node: NodeId(1), number: Incarnation(7) };

#[tokio::test]
async fn a_stopped_process_is_killed_and_its_end_is_recorded() {
    let scratch = TempDir::new().unwrap();
    let victim = VictimProcess::start(&scratch);
    let (fencer, history) = fencer();
    fencer.prepare(INCARNATION, &victim.identity);
    ProcessHandle::of_child(victim.child.id()).unwrap().send_signal(Signal::STOP).unwrap();

    let proof = fencer.fence(INCARNATION, &victim.identity).await.unwrap();
    assert_eq!(proof, FenceProof::ProcessEnded { pid: victim.identity.pid, lock_dropped: true });
    let record = &history.records()[0];
    let times = exit_times(record);
    assert!(record.requested_at <= times.killed_at.unwrap());
    assert!(times.killed_at <= times.exited_at && times.exited_at <= times.lock_released_at);
}

#[tokio::test]
async fn a_lock_file_that_was_missing_at_first_is_opened_later() {
    let scratch = TempDir::new().unwrap();
    let victim = VictimProcess::start(&scratch);
    let (fencer, _) = fencer();
    let lock = std::path::PathBuf::from(&victim.identity.lock_path);
    let aside = lock.with_extension("aside");
    std::fs::rename(&lock, &aside).unwrap();
    fencer.prepare(INCARNATION, &victim.identity);
    assert!(matches!(
        fencer.fence(INCARNATION, &victim.identity).await,
        Err(FenceError::NoProof(..))
    ));
    std::fs::rename(&aside, &lock).unwrap();
    assert!(fencer.fence(INCARNATION, &victim.identity).await.is_ok());
}

#[tokio::test]
async fn the_lock_alone_shows_and_proves_the_end_of_a_process() {
    let scratch = TempDir::new().unwrap();
    let mut victim = VictimProcess::start(&scratch);
    let (watching, _) = fencer();
    watching.prepare(INCARNATION, &victim.identity);
    let alive = tokio::time::timeout(
        Duration::from_millis(120),
        watching.wait_for_exit(INCARNATION, &victim.identity),
    );
    assert!(alive.await.is_err(), "the process is still running");
    victim.child.kill().unwrap();
    victim.child.wait().unwrap();
    tokio::time::timeout(
        Duration::from_secs(5),
        watching.wait_for_exit(INCARNATION, &victim.identity),
    )
    .await
    .expect("its end is noticed");

    // A fencer that has not seen the process alive has only the lock.
    let (late, history) = fencer();
    late.fence(INCARNATION, &victim.identity).await.unwrap();
    assert_eq!(exit_times(&history.records()[0]).killed_at, None);
}

#[tokio::test]
async fn processes_that_cannot_be_identified_are_not_fenced() {
    let scratch = TempDir::new().unwrap();
    let victim = VictimProcess::start(&scratch);
    let (fencer, history) = fencer();

    let reused = NodeIdentity { process_start: 1, ..victim.identity.clone() };
    assert!(matches!(fencer.fence(INCARNATION, &reused).await, Err(FenceError::NoProof(..))));
    assert!(process_start_time(victim.child.id()).is_ok(), "another process is not killed");

    let elsewhere = NodeIdentity { boot_id: "another".to_owned(), ..victim.identity.clone() };
    assert!(matches!(
        fencer.fence(INCARNATION, &elsewhere).await,
        Err(FenceError::Unsupported(..))
    ));

    let own = NodeIdentity {
        pid: std::process::id(),
        process_start: process_start_time(std::process::id()).unwrap(),
        ..victim.identity.clone()
    };
    let other = NodeIncarnation { number: Incarnation(8), ..INCARNATION };
    assert!(matches!(fencer.fence(other, &own).await, Err(FenceError::NoProof(..))));
    assert!(history.records().is_empty());
}
