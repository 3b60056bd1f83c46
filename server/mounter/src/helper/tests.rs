//! The helper and its client over a real socket, with commands that mount nothing.

use std::fs;
use std::future::pending;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use holdfast_device::{
    AttachError, DeviceCommands, DeviceKind, DeviceSettings, MountState, OwnershipAnswer,
    VolumeDevice, VolumeGrant,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::oneshot;

use super::*;
use crate::MovingVolume;

const GRANT: VolumeGrant = VolumeGrant { epoch: 9, is_forced: false, cluster: None };

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Each command appends its name and its environment to the file `calls`.
fn volume(directory: &Path) -> MovingVolume {
    let script = r#"echo $0 $HOLDFAST_VOLUME $HOLDFAST_EPOCH $HOLDFAST_DETACH >>"$HOLDFAST_MOUNT_POINT/calls""#;
    let command = |name: &str| ["/bin/sh", "-c", script, name].map(str::to_owned).to_vec();
    let commands = DeviceCommands {
        path: None,
        fence: command("fence"),
        attach: command("attach"),
        mount: Some(command("mount")),
        detach: command("detach"),
        check: None,
    };
    let device = DeviceSettings { kind: DeviceKind::Commands(commands), mount_options: None };
    MovingVolume { id: 7, mount_point: directory.to_owned(), device }
}

/// Runs `test` with the socket of a helper, and returns the commands that were run.
async fn with_helper(test: impl AsyncFnOnce(PathBuf)) -> String {
    with_changed_commands(|_| {}, test).await
}

async fn with_changed_commands(
    change: fn(&mut DeviceCommands),
    test: impl AsyncFnOnce(PathBuf),
) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mut volume = volume(directory.path());
    if let DeviceKind::Commands(commands) = &mut volume.device.kind {
        change(commands);
    }
    let socket = directory.path().join("run/socket");
    let calls = directory.path().join("calls");
    fs::write(&calls, "").unwrap();
    tokio::select! {
        // The helper listens by the end of its first poll.
        biased;
        ended = serve(&socket, own_user(), vec![volume], || {}, pending()) => {
            panic!("{ended:?}")
        }
        () = test(socket.clone()) => fs::read_to_string(calls).unwrap(),
    }
}

async fn attach_with_answers(device: &HelperDevice, answers: &[OwnershipAnswer]) -> AttachError {
    let answer_all = async {
        for answer in answers {
            let query = device.next_query().await.unwrap();
            assert_eq!(query.epoch, GRANT.epoch);
            device.answer(query, *answer).await.unwrap();
        }
    };
    let (outcome, ()) = tokio::join!(device.attach(GRANT), answer_all);
    assert_eq!(device.inspect().await.unwrap().mount, MountState::Detached);
    outcome.unwrap_err()
}

#[tokio::test]
async fn a_late_grantee_runs_no_command() {
    let calls = with_helper(async |socket| {
        attach_with_answers(&HelperDevice::new(&socket, 7), &[OwnershipAnswer::Denied]).await;
    });
    assert_eq!(calls.await, "");
}

#[tokio::test]
async fn a_host_that_loses_the_volume_during_its_commands_detaches_without_mounting() {
    let calls = with_helper(async |socket| {
        let answers = [OwnershipAnswer::Confirmed, OwnershipAnswer::Denied];
        attach_with_answers(&HelperDevice::new(&socket, 7), &answers).await;
    });
    assert_eq!(calls.await, "fence 7 9\nattach 7 9\ndetach 7 9 abandon\n");
}

#[tokio::test]
async fn a_mount_command_that_mounts_nothing_has_failed() {
    with_helper(async |socket| {
        let device = HelperDevice::new(&socket, 7);
        let error = attach_with_answers(&device, &[OwnershipAnswer::Confirmed; 2]).await;
        assert!(error.to_string().starts_with("Nothing is mounted"), "{error}");
    })
    .await;
}

#[tokio::test]
async fn unknown_volumes_and_malformed_requests_are_refused() {
    let calls = with_helper(async |socket| {
        let mut stream = UnixStream::connect(&socket).await.unwrap();
        stream.write_all(b"{\"Mount\":\"/etc\"}\n").await.unwrap();
        assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
        let unknown = HelperDevice::new(&socket, 8);
        assert!(unknown.inspect().await.unwrap_err().0.contains("volume 8"));
        assert!(unknown.attach(GRANT).await.unwrap_err().to_string().contains("volume 8"));
    });
    assert_eq!(calls.await, "");
}

#[tokio::test]
async fn a_second_helper_and_a_directory_that_others_can_change_are_refused() {
    with_helper(async |socket| {
        let start = async || {
            serve(&socket, own_user(), Vec::new(), || {}, pending()).await.unwrap_err().to_string()
        };
        assert!(start().await.contains("Another mount helper"));
        fs::set_permissions(socket.parent().unwrap(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(start().await.contains("Other users"));
    })
    .await;
}

#[tokio::test]
async fn a_stopping_helper_finishes_the_attach_in_progress() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("run/socket");
    let (ready, is_ready) = oneshot::channel();
    let (stop, stop_requested) = oneshot::channel();
    let helper = async {
        let volumes = vec![volume(directory.path())];
        let on_ready = || ready.send(()).unwrap();
        let stop_requested = async { stop_requested.await.unwrap() };
        serve(&socket, own_user(), volumes, on_ready, stop_requested).await.unwrap();
        fs::read_to_string(directory.path().join("calls")).unwrap()
    };
    let node = async {
        is_ready.await.unwrap();
        let device = HelperDevice::new(&socket, 7);
        let answer = async {
            device.next_query().await.unwrap();
            stop.send(()).unwrap();
            while let Ok(query) = device.next_query().await {
                device.answer(query, OwnershipAnswer::Confirmed).await.unwrap();
            }
        };
        tokio::join!(device.attach(GRANT), answer).0
    };
    let (calls, outcome) = tokio::join!(helper, node);
    assert_eq!(calls, "fence 7 9\nattach 7 9\nmount 7 9\ndetach 7 9 abandon\n");
    assert!(outcome.unwrap_err().to_string().starts_with("Nothing is mounted"));
}

#[tokio::test]
async fn an_attach_command_that_mounts_is_not_run_if_the_volume_was_lost_during_the_fence() {
    let calls = with_changed_commands(
        |commands| commands.mount = None,
        async |socket| {
            let answers = [OwnershipAnswer::Confirmed, OwnershipAnswer::Denied];
            attach_with_answers(&HelperDevice::new(&socket, 7), &answers).await;
        },
    );
    assert_eq!(calls.await, "fence 7 9\n");
}

#[tokio::test]
async fn a_host_is_a_standby_again_after_a_failed_attach_that_left_nothing_to_detach() {
    let fail = |commands: &mut DeviceCommands| {
        commands.attach = ["/bin/sh", "-c", "exit 1"].map(str::to_owned).to_vec();
        commands.detach = commands.attach.clone();
    };
    with_changed_commands(fail, async |socket| {
        let device = HelperDevice::new(&socket, 7);
        attach_with_answers(&device, &[OwnershipAnswer::Confirmed]).await;
        assert_eq!(device.inspect().await.unwrap().obstacle, None);
    })
    .await;
}
