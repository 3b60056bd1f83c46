//! Evidence on this host about one incarnation of a node: its process and its lock.

use std::fs::File;
use std::io;
use std::sync::Arc;

use holdfast_cluster::command::NodeIdentity;
use holdfast_system::process::{ProcessHandle, machine_id};
use rustix::fs::fstatfs;

use crate::data_directory::{ProcessStamp, lock_is_free, read_process_stamp};
use crate::fence::error::{FenceMethodError, method_error};

/// Process and lock of one incarnation, opened as early as possible.
pub(super) struct ProcessEvidence {
    /// `None`: the process is gone, or not visible to this process.
    process: io::Result<Option<Arc<ProcessHandle>>>,
    lock: io::Result<File>,
}

impl ProcessEvidence {
    /// Opens the process and the lock. A process handle in `previous` is reused, because each handle has a thread that
    /// runs until the process exits. Errors are returned when the evidence is used.
    pub(super) fn open(
        identity: &NodeIdentity,
        previous: Option<&ProcessEvidence>,
    ) -> ProcessEvidence {
        let process = match previous.map(|previous| &previous.process) {
            Some(Ok(Some(process))) => Ok(Some(Arc::clone(process))),
            _ => ProcessHandle::open(identity.pid, identity.process_start)
                .map(|process| process.map(Arc::new)),
        };
        ProcessEvidence { process, lock: open_lock(identity) }
    }

    /// True if the user of this process has no permission to open the lock.
    pub(super) fn is_permission_denied(&self) -> bool {
        self.lock.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    }

    /// True if opening neither the process nor the lock has failed. Otherwise the caller must try again: without a free
    /// file descriptor, neither can be opened although both exist.
    pub(super) fn is_complete(&self) -> bool {
        self.process.is_ok() && self.lock.is_ok()
    }

    /// The process. `None` if it is gone.
    pub(super) fn process(&self) -> io::Result<Option<&ProcessHandle>> {
        self.process.as_ref().map(Option::as_deref).map_err(clone_error)
    }

    /// True when the lock of the incarnation is released.
    pub(super) fn lock_is_free(&self) -> io::Result<bool> {
        match &self.lock {
            Ok(file) => lock_is_free(file),
            Err(error) => Err(clone_error(error)),
        }
    }
}

/// Creates a copy of an error.
fn clone_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), error.to_string())
}

/// Opens the lock file of an incarnation, and checks that it belongs to it.
pub(super) fn open_lock(identity: &NodeIdentity) -> io::Result<File> {
    let mut file = File::open(&identity.lock_path)?;
    let stamp = read_process_stamp(&mut file)?;
    let expected = (&identity.boot_id, identity.pid, identity.process_start);
    if (&stamp.boot_id, stamp.pid, stamp.process_start) != expected {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the lock of another process"));
    }
    Ok(file)
}

/// Proves that the incarnation ran on this host before its last reboot. The lock file is on a disk
/// of this host, contains the id of this installation, and is not locked.
pub(super) fn prove_earlier_boot(identity: &NodeIdentity) -> Result<(), FenceMethodError> {
    let no_proof = |reason: &str| Err(method_error!("it ran under another boot id, and {reason}"));
    let Ok(mut file) = File::open(&identity.lock_path) else {
        return no_proof("its lock file is not on this host");
    };
    let Ok(ProcessStamp { machine_id: Some(recorded_machine_id), .. }) =
        read_process_stamp(&mut file)
    else {
        return no_proof("its lock file does not name its host");
    };
    if machine_id().as_ref() != Some(&recorded_machine_id) {
        return no_proof("its lock file is another host's");
    }
    let Ok(file) = open_lock(identity) else {
        return no_proof("its lock file is another process's");
    };
    if !is_on_local_disk(&file) {
        return no_proof("its lock file is on storage that other hosts may share");
    }
    match lock_is_free(&file) {
        Ok(true) => Ok(()),
        Ok(false) => no_proof("its lock is held"),
        Err(error) => no_proof(&format!("its lock cannot be tested: {error}")),
    }
}

/// True for file systems that only one host mounts. Containers have an overlay.
fn is_on_local_disk(file: &File) -> bool {
    const EXT4: u64 = 0xEF53;
    const XFS: u64 = 0x5846_5342;
    const BTRFS: u64 = 0x9123_683E;
    const F2FS: u64 = 0xF2F5_2010;
    const ZFS: u64 = 0x2FC1_2FC1;
    const BCACHEFS: u64 = 0xCA45_1A4E;
    const OVERLAY: u64 = 0x794C_7630;
    let is_local = |kind: u64| matches!(kind, EXT4 | XFS | BTRFS | F2FS | ZFS | BCACHEFS | OVERLAY);
    fstatfs(file).is_ok_and(|statfs| is_local(statfs.f_type as u64))
}
