//! Unmounts and mounts with the host's own programs, which know the helpers of each file system. Needs root.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use holdfast_system::mounts::MountTable;
use holdfast_system::process::{ProcessHandle, process_start_time};
use holdfast_system::program::Program;
use tokio::time::sleep;

use super::MountError;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How thoroughly a mount is removed. In both modes, data that it has not written yet is dropped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnmountMode {
    /// Programs may keep the old mount open, because the storage refuses its client permanently.
    Detach,
    /// Nothing of the old client may be left, because the storage is about to accept the host again.
    Complete,
}

/// Unmounts what is mounted at `path`, if anything.
pub async fn unmount(path: &Path, mode: UnmountMode) -> Result<(), MountError> {
    match mode {
        UnmountMode::Detach => detach(path).await,
        UnmountMode::Complete => unmount_completely(path).await,
    }
}

/// Does not wait for `umount`, which may still be ending the old client after the mount has left the table.
async fn detach(path: &Path) -> Result<(), MountError> {
    let detached = async || {
        while is_mounted(path)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    while let Some(mount) = MountTable::mounted()?.entry_at(path).cloned() {
        // After a forced unmount, Linux 6.1 never releases the dirty pages of an evicted CephFS client ("Busy inodes").
        // Force is not needed: Ceph refuses their write-back.
        let options: &[&str] = match mount.fs_type.as_str() {
            "ceph" => &["--no-canonicalize", "--lazy"],
            _ => &["--no-canonicalize", "--force", "--lazy"],
        };
        tokio::select! {
            biased;
            ended = run("umount", options, path) => ended?,
            detached = detached() => return detached,
        }
    }
    Ok(())
}

async fn unmount_completely(path: &Path) -> Result<(), MountError> {
    let daemons = fuse_daemons(path)?;
    while is_mounted(path)? {
        run("umount", &["--no-canonicalize", "--force"], path).await?;
    }
    // A daemon that the storage refuses may wait for it for ever, and would write its old data once it is accepted again.
    for (pid, start) in daemons {
        tracing::info!(pid, "ending the old mount's FUSE daemon, which could still write");
        let ended = async {
            let Some(daemon) = ProcessHandle::open(pid, start)? else { return Ok(()) };
            daemon.kill()?;
            daemon.exited().await
        };
        ended.await.map_err(|error| MountError::DaemonNotKilled { pid, error })?;
    }
    Ok(())
}

/// Mounts `path` as /etc/fstab says.
pub async fn mount(path: &Path) -> Result<(), MountError> {
    run("mount", &["--target"], path).await?;
    // The helper of ceph-fuse exits with 0 even if it has failed.
    match is_mounted(path)? {
        true => Ok(()),
        false => Err(MountError::NotMounted(path.to_owned())),
    }
}

fn is_mounted(path: &Path) -> Result<bool, MountError> {
    Ok(MountTable::mounted()?.entry_at(path).is_some())
}

/// Runs a program without a timeout, because `mount` waits until the storage responds. A daemon that it starts is left
/// running.
async fn run(program: &str, options: &[&str], path: &Path) -> Result<(), MountError> {
    let program = Program::system(program, "mount", options)?.arg(path).time_limit(None);
    tokio::task::spawn_blocking(|| program.run()).await??;
    Ok(())
}

/// Id and start time of the processes in this mount namespace that have /dev/fuse open, and the mount point among their
/// arguments.
fn fuse_daemons(path: &Path) -> Result<Vec<(u32, u64)>, MountError> {
    let namespace_of = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    let own_namespace = namespace_of(Path::new("/proc/self"));
    // A process that cannot be read has ended.
    let daemon = |entry: fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        (namespace_of(&entry.path()) == own_namespace).then_some(())?;
        let mut descriptors = fs::read_dir(entry.path().join("fd")).ok()?.flatten();
        descriptors
            .find(|fd| fs::read_link(fd.path()).is_ok_and(|to| to == Path::new("/dev/fuse")))?;
        let arguments = fs::read(entry.path().join("cmdline")).ok()?;
        arguments
            .split(|byte| *byte == 0)
            .find(|argument| Path::new(std::ffi::OsStr::from_bytes(argument)) == path)?;
        Some((pid, process_start_time(pid).ok()?))
    };
    let processes = fs::read_dir("/proc").map_err(|error| MountError::io("/proc", error))?;
    Ok(processes.flatten().filter_map(daemon).collect())
}
