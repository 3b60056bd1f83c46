//! The command fencer with real programs.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_cluster::command::FenceProof;
use holdfast_cluster::ports::Fencer;
use holdfast_proto::types::{Incarnation, NodeId, VolumeId};
use holdfast_system::process::{boot_id, machine_id, process_start_time};
use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::OUTPUT_MAX;
use tempfile::TempDir;

use super::*;
use crate::config::{FenceMethod, FencePolicy, FenceSettings, VolumeFence};
use crate::fence::{FenceFailure, FenceHistory, NodeFencer};

const INCARNATION: NodeIncarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(7) };
const SECOND: Duration = Duration::from_secs(1);

/// A script for `/bin/sh`, whose `$0` is a file in the scratch directory.
fn script(text: &str, file: &Path) -> ExternalCommand {
    ExternalCommand {
        program: PathBuf::from("/bin/sh"),
        arguments: vec!["-c".to_owned(), text.to_owned(), file.to_str().unwrap().to_owned()],
        timeout: SECOND * 20,
    }
}

fn fencer_of(command: ExternalCommand) -> (CommandFencer, Arc<FenceHistory>) {
    let context = FenceContext::for_tests();
    let log = Arc::clone(&context.history);
    (CommandFencer::new(command, context), log)
}

fn identity() -> NodeIdentity {
    NodeIdentity {
        name: "second".to_owned(),
        smb_address: "192.0.2.2:445".to_owned(),
        peer_address: "127.0.0.2:14451".to_owned(),
        boot_id: "elsewhere".to_owned(),
        pid: 4711,
        process_start: 99,
        ..NodeIdentity::default()
    }
}

async fn failure_of(command: ExternalCommand) -> String {
    let (fencer, log) = fencer_of(command);
    let error = fencer.fence(INCARNATION, &identity()).await.unwrap_err();
    assert!(matches!(error, FenceError::NoProof(INCARNATION, _)), "{error}");
    assert!(log.records().is_empty(), "no certificate without a proof");
    error.to_string()
}

/// Number of processes whose command line contains `marker`.
fn processes_with(marker: &str) -> usize {
    let alive = |path: PathBuf| {
        let line = fs::read(path.join("cmdline")).unwrap_or_default();
        // The command line of a zombie is empty.
        String::from_utf8_lossy(&line).contains(marker)
    };
    fs::read_dir("/proc").unwrap().filter(|entry| alive(entry.as_ref().unwrap().path())).count()
}

async fn await_no_process_with(marker: &str) {
    let gone = async {
        while processes_with(marker) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(SECOND * 10, gone).await.expect("nothing of the command runs on");
}

#[tokio::test]
async fn a_successful_fence_command_is_a_proof_and_is_recorded() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("environment");
    let (fencer, log) =
        fencer_of(script("env >\"$0\"; pwd >>\"$0\"; read line || echo eof", &file));
    fencer.fence(INCARNATION, &identity()).await.unwrap();

    let environment = fs::read_to_string(&file).unwrap();
    for line in [
        "HOLDFAST_CLUSTER_ID=05050505-0505-0505-0505-050505050505",
        "HOLDFAST_NODE=2",
        "HOLDFAST_NODE_NAME=second",
        "HOLDFAST_INCARNATION=7",
        "HOLDFAST_SMB_ADDRESS=192.0.2.2:445",
        "HOLDFAST_PEER_ADDRESS=127.0.0.2:14451",
        "HOLDFAST_BOOT_ID=elsewhere",
        "HOLDFAST_PID=4711",
        "HOLDFAST_PROCESS_START=99",
        "HOLDFAST_FENCED_BY=1",
        "HOLDFAST_ATTEMPT=1",
        "HOLDFAST_TIMEOUT_SECONDS=20",
        "/",
    ] {
        assert!(environment.lines().any(|found| found == line), "no \"{line}\" in {environment}");
    }
    assert!(
        !environment.contains("CARGO"),
        "this process's environment is not the command's: {environment}"
    );

    let records = log.records();
    let FenceEvidence::Command(proof) = &records[0].evidence else { panic!("{records:?}") };
    assert_eq!((records[0].incarnation, records[0].pid), (INCARNATION, 4711));
    assert_eq!((proof.program.as_str(), proof.exit_status, proof.attempt), ("/bin/sh", 0, 1));
    assert!(records[0].requested_at <= proof.started_at && proof.started_at < proof.ended_at);
}

#[tokio::test]
async fn a_fence_command_runs_until_it_succeeds_and_then_never_again() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("runs");
    // The first run fails; the second succeeds.
    let text = "echo $HOLDFAST_ATTEMPT >>\"$0\"; test $HOLDFAST_ATTEMPT = 2";
    let (fencer, log) = fencer_of(script(text, &file));
    assert!(fencer.fence(INCARNATION, &identity()).await.is_err());
    let other = identity();
    let (one, two) =
        tokio::join!(fencer.fence(INCARNATION, &other), fencer.fence(INCARNATION, &other));
    assert!(one.is_ok() && two.is_ok());
    assert_eq!(fs::read_to_string(&file).unwrap(), "1\n2\n");
    assert_eq!(log.records().len(), 1);

    let later = NodeIncarnation { number: Incarnation(8), ..INCARNATION };
    assert!(
        fencer.fence(later, &other).await.is_err(),
        "another incarnation needs a proof of its own"
    );
}

#[tokio::test]
async fn a_failed_fence_command_is_no_proof() {
    let here = Path::new("/");
    let failed = failure_of(script("echo no power; echo switch >&2; exit 3", here)).await;
    assert!(failed.contains("exit status 3; its output:  no power\\nswitch"), "{failed}");
    let killed = failure_of(script("kill -TERM $$", here)).await;
    assert!(killed.contains("ended by signal 15"), "{killed}");
    let missing = ExternalCommand { program: "/nowhere/cut-off".into(), ..script("", here) };
    assert!(failure_of(missing).await.contains("it did not run: No such file"));
    let directory = ExternalCommand { program: "/tmp".into(), ..script("", here) };
    assert!(failure_of(directory).await.contains("it did not run: Permission denied"));
}

#[tokio::test]
async fn a_hanging_fence_command_is_killed_with_its_children() {
    let marker = TempDir::new().unwrap();
    let text = "trap '' TERM; (sleep 71.5; : \"$0\") & sh -c 'sleep 72.5; : $0' \"$0\"; wait";
    let command = ExternalCommand { timeout: SECOND, ..script(text, marker.path()) };
    let failed = failure_of(command).await;
    assert!(failed.contains("killed: it had not ended after 1 s"), "{failed}");
    await_no_process_with(marker.path().to_str().unwrap()).await;
}

#[tokio::test]
async fn a_cancelled_fence_leaves_no_process_running() {
    let marker = TempDir::new().unwrap();
    let (fencer, _) = fencer_of(script("sh -c 'sleep 73.5; : $0' \"$0\"; true", marker.path()));
    let identity = identity();
    let waiting = fencer.fence(INCARNATION, &identity);
    assert!(tokio::time::timeout(SECOND / 2, waiting).await.is_err());
    await_no_process_with(marker.path().to_str().unwrap()).await;
}

#[tokio::test]
async fn background_processes_of_a_fence_command_do_not_delay_the_proof() {
    let marker = TempDir::new().unwrap();
    let (fencer, _) = fencer_of(script("sh -c 'sleep 74.5; : $0' \"$0\" & exit 0", marker.path()));
    let identity = identity();
    let proved = fencer.fence(INCARNATION, &identity);
    // The process that is left behind holds the pipe, and would do so for a minute.
    assert!(tokio::time::timeout(SECOND * 15, proved).await.unwrap().is_ok());
    await_no_process_with(marker.path().to_str().unwrap()).await;
}

#[tokio::test]
async fn long_output_of_a_fence_command_is_cut() {
    let text = "head -c 5000000 /dev/zero | tr '\\0' x; exit 1";
    let failed = failure_of(script(text, Path::new("/"))).await;
    assert!(failed.contains(&"x".repeat(OUTPUT_MAX)), "the beginning is kept");
    assert!(failed.len() < OUTPUT_MAX * 2);
    assert!(failed.contains(&format!("and {} bytes more", 5_000_000 - OUTPUT_MAX)), "{failed}");
}

fn fencer_with_policy(
    policy: FencePolicy,
    command: Option<ExternalCommand>,
) -> (NodeFencer, Arc<FenceHistory>) {
    let method = command.map(FenceMethod::Command);
    node_fencer(&FenceSettings { method, policy, ..FenceSettings::default() })
}

/// The fencer of a node with the volumes 1 to 3.
fn node_fencer(settings: &FenceSettings) -> (NodeFencer, Arc<FenceHistory>) {
    let context = FenceContext::for_tests();
    let log = Arc::clone(&context.history);
    (NodeFencer::new(settings, context), log)
}

#[tokio::test]
async fn a_fence_program_that_has_vanished_is_reported_before_it_is_needed() {
    let (fencer, _) =
        fencer_with_policy(FencePolicy::AlwaysUseMethod, Some(script("exit 1", Path::new("/"))));
    assert_eq!(fencer.check().await, [""; 0]);
    let vanished =
        ExternalCommand { program: "/nowhere/cut-off".into(), ..script("", Path::new("/")) };
    let own = VolumeFence {
        method: FenceMethod::Command(vanished),
        policy: FencePolicy::AlwaysUseMethod,
    };
    let per_volume = [(VolumeId(2), own)].into();
    let (fencer, log) = node_fencer(&FenceSettings { per_volume, ..FenceSettings::default() });
    let checking = tokio::spawn(Arc::new(fencer).check_periodically());
    while log.troubles().is_empty() {
        tokio::task::yield_now().await;
    }
    checking.abort();
    let troubles = log.troubles();
    assert!(troubles[0].starts_with("fence: volume 2: /nowhere/cut-off: "), "{troubles:?}");
}

#[tokio::test]
async fn with_use_process_the_fence_command_is_only_used_for_other_hosts() {
    let success = || Some(script("exit 0", Path::new("/")));
    let by_command = FenceProof::Command { exit_status: 0 };
    let elsewhere = identity();
    let (fencer, _) = fencer_with_policy(FencePolicy::KillLocalProcess, success());
    assert_eq!(fencer.fence(INCARNATION, &elsewhere, &[]).await.unwrap(), by_command);
    let (fencer, log) = fencer_with_policy(FencePolicy::KillLocalProcess, None);
    assert!(matches!(
        fencer.fence(INCARNATION, &elsewhere, &[]).await,
        Err(FenceError::Unsupported(..))
    ));
    let FenceFailure { incarnation, attempts, reason, .. } = log.failures()[0].clone();
    assert!(
        reason.contains("no fence is configured") && reason.contains("--confirm-off"),
        "{reason}"
    );
    assert_eq!(
        (incarnation, attempts),
        (INCARNATION, 1),
        "who waits for a proof sees why there is none"
    );

    // A process of this host, and the lock that it no longer holds.
    let scratch = TempDir::new().unwrap();
    let mut child = std::process::Command::new("/bin/sleep").arg("75.5").spawn().unwrap();
    let start = process_start_time(child.id()).unwrap();
    let lock = scratch.path().join("lock");
    let boot = boot_id().unwrap();
    fs::write(&lock, format!("{boot} {} {start}\n", child.id())).unwrap();
    let here = NodeIdentity {
        boot_id: boot,
        pid: child.id(),
        process_start: start,
        lock_path: lock.to_str().unwrap().to_owned(),
        ..identity()
    };
    let (fencer, _) = fencer_with_policy(FencePolicy::AlwaysUseMethod, success());
    assert_eq!(fencer.fence(INCARNATION, &here, &[]).await.unwrap(), by_command);
    assert!(child.try_wait().unwrap().is_none(), "the command was used instead of SIGKILL");
    let (fencer, _) = fencer_with_policy(FencePolicy::KillLocalProcess, success());
    let proof = fencer.fence(INCARNATION, &here, &[]).await.unwrap();
    assert_eq!(proof, FenceProof::ProcessEnded { pid: child.id(), lock_dropped: true });
    child.wait().unwrap();

    // If the end of the process cannot be observed, the command is run.
    let hidden = NodeIdentity { lock_path: "/nowhere".to_owned(), ..here };
    assert_eq!(fencer.fence(LATER_INCARNATION, &hidden, &[]).await.unwrap(), by_command);
}

#[tokio::test]
async fn no_fence_command_runs_against_a_host_that_has_rebooted() {
    let scratch = TempDir::new().unwrap();
    let ran = scratch.path().join("ran");
    let lock = scratch.path().join("lock");
    let Some(machine) = machine_id() else {
        // A host without an id, as some containers are, cannot show that it has booted.
        return;
    };
    fs::write(&lock, format!("earlier 4711 99 {machine}\n")).unwrap();
    let before = NodeIdentity {
        boot_id: "earlier".to_owned(),
        lock_path: lock.to_str().unwrap().to_owned(),
        requires_fence_command: true,
        ..identity()
    };
    // The declaration of the incarnation at its join counts, whatever the configuration contains now.
    for policy in [FencePolicy::AlwaysUseMethod, FencePolicy::KillLocalProcess] {
        let (fencer, log) = fencer_with_policy(policy, Some(script(": >\"$0\"", &ran)));
        assert!(fencer.has_rebooted_since(&before) && !fencer.may_leave_running(&before, &[]));
        let proof = fencer.fence(INCARNATION, &before, &[]).await.unwrap();
        assert_eq!(proof, FenceProof::Command { exit_status: 0 }, "the log takes nothing else");
        assert!(!ran.exists(), "it would turn this host off");
        assert_eq!(log.records()[0].evidence, FenceEvidence::HostRebooted);
    }
    let plain = NodeIdentity { requires_fence_command: false, ..before.clone() };
    let (fencer, _) = fencer_with_policy(FencePolicy::KillLocalProcess, None);
    assert_eq!(fencer.fence(INCARNATION, &plain, &[]).await.unwrap(), FenceProof::HostRebooted);

    // The lock file of another host proves nothing about this one.
    fs::write(&lock, "earlier 4711 99 another-host\n").unwrap();
    let (fencer, _) =
        fencer_with_policy(FencePolicy::AlwaysUseMethod, Some(script(": >\"$0\"", &ran)));
    assert!(fencer.fence(INCARNATION, &before, &[]).await.is_ok() && ran.exists());
}

const LATER_INCARNATION: NodeIncarnation =
    NodeIncarnation { number: Incarnation(8), ..INCARNATION };

#[tokio::test]
async fn each_volume_is_fenced_by_its_own_command() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("volumes");
    let command =
        |exit| script(&format!("echo \"<$HOLDFAST_VOLUME>\" >>\"$0\"; exit {exit}"), &file);
    let [one, two, three] = [1, 2, 3].map(VolumeId);
    let own = |exit| VolumeFence {
        method: FenceMethod::Command(command(exit)),
        policy: FencePolicy::AlwaysUseMethod,
    };
    let (fencer, log) = node_fencer(&FenceSettings {
        method: Some(FenceMethod::Command(command(0))),
        per_volume: [(two, own(1)), (three, own(0))].into(),
        ..FenceSettings::default()
    });

    assert_eq!(fencer.volume_groups(&[one, two].into()), [vec![two], vec![one]]);
    assert_eq!(fencer.volume_groups(&[three].into()), [vec![three]]);
    assert_eq!(fencer.volume_groups(&[].into()), [vec![two], vec![three], vec![one]]);
    let identity = identity();
    assert!(fencer.fence(INCARNATION, &identity, &[two]).await.is_err());
    assert!(fencer.fence(INCARNATION, &identity, &[one]).await.is_ok());
    assert!(fencer.fence(INCARNATION, &identity, &[three]).await.is_ok());
    assert_eq!(fs::read_to_string(&file).unwrap(), "<2>\n<>\n<3>\n");
    let failures: Vec<_> = log.failures().iter().map(|failure| failure.volume).collect();
    assert_eq!(failures, [Some(two)], "what failed for one volume says nothing about another");
}
