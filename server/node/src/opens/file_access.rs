//! From an open to its file: passes the gate, and opens the file wherever it is now.

use std::ops::Deref;
use std::sync::Arc;

use holdfast_cluster::command::{FileLocation, OpenRef};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::FileKey;
use holdfast_vfs::{FileStat, IoIssuer, OpenAccess, VfsError, VfsFile};
use tokio::time::timeout;

use crate::descriptors::DescriptorGuard;
use crate::gate::{BreakStatus, GateError, IoGate, IoKind, IoPermit, StoragePermit};
use crate::limits;
use crate::request::RequestFailure;
use crate::session::LocalOpen;
use crate::{Node, locations};

/// How often a file is looked up that is not at its location, before it counts as gone. It may have
/// been moved and moved back during the first lookup.
const LOOKUPS_BEFORE_GONE: u32 = 2;

/// Why an operation could not use its file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileAccessError {
    Gate(GateError),
    Storage(VfsError),
    /// The file's location could not be read from the cluster.
    Cluster(RequestFailure),
}

impl FileAccessError {
    /// True if the name denotes another file, or none.
    pub fn is_gone(&self) -> bool {
        matches!(self, FileAccessError::Storage(VfsError::Replaced { .. } | VfsError::NotFound))
    }
}

impl From<GateError> for FileAccessError {
    fn from(error: GateError) -> FileAccessError {
        FileAccessError::Gate(error)
    }
}

impl From<VfsError> for FileAccessError {
    fn from(error: VfsError) -> FileAccessError {
        FileAccessError::Storage(error)
    }
}

impl From<FileAccessError> for RequestFailure {
    fn from(access_error: FileAccessError) -> RequestFailure {
        match access_error {
            FileAccessError::Gate(error) => error.into(),
            FileAccessError::Storage(error) => error.into(),
            FileAccessError::Cluster(failure) => failure,
        }
    }
}

/// An open's descriptor, in use by an operation that has passed the gate.
#[must_use = "the result may be sent only after `leave`"]
pub struct FileGuard<'a> {
    gate: &'a IoGate,
    file: Arc<dyn VfsFile>,
    descriptor: DescriptorGuard<'a>,
    permit: IoPermit,
}

impl Deref for FileGuard<'_> {
    type Target = dyn VfsFile;

    fn deref(&self) -> &Self::Target {
        &*self.file
    }
}

impl StoragePermit for FileGuard<'_> {}

impl FileGuard<'_> {
    /// Waits until the node lease is valid. An operation that has waited since it passed the gate
    /// must call this before it changes data. Fails once this incarnation is fenced.
    pub async fn wait_for_node_lease(&self) -> Result<(), GateError> {
        self.gate.wait_for_node_lease().await
    }

    /// Ends the use of the descriptor, then leaves the gate as [`IoGate::leave`] does. Operations
    /// that need a descriptor do not wait for the latter.
    pub async fn leave(self) -> Result<(), GateError> {
        let FileGuard { gate, file, descriptor, permit } = self;
        drop((file, descriptor));
        gate.leave(permit).await
    }
}

/// Passes the gate as [`IoGate::enter`] does, and takes the open's descriptor.
pub async fn enter<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &IoKind,
) -> Result<FileGuard<'a>, FileAccessError> {
    enter_and_open(node, open, io, BreakStatus::NotSubmitted).await
}

/// Passes the gate as [`IoGate::enter_after_break`] does, and takes the open's descriptor.
pub async fn enter_after_break<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &IoKind,
) -> Result<FileGuard<'a>, FileAccessError> {
    enter_and_open(node, open, io, BreakStatus::Submitted).await
}

/// Like [`enter`], for an operation that uses another descriptor already and so must not wait. None
/// if it would have to wait.
pub fn try_enter_nested<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &IoKind,
) -> Result<Option<FileGuard<'a>>, GateError> {
    let Some(descriptor) = open.descriptor.acquire_if_open() else { return Ok(None) };
    let gate = &node.gate;
    let Some(permit) = gate.try_enter_nested(open.open_ref, open.file, io)? else {
        return Ok(None);
    };
    let Some(file) = descriptor.file() else {
        return Ok(None);
    };
    Ok(Some(FileGuard { gate, file, descriptor, permit }))
}

/// Uses `file`, which is open for reading and writing, as the descriptor of a new open. If the open
/// needs less access, or there is no free slot, the file is closed, and opened again when it is
/// needed.
pub fn adopt_file(open: &LocalOpen, file: Arc<dyn VfsFile>) {
    if open.descriptor_access() == OpenAccess::READ_WRITE
        && let Some(mut descriptor) = open.descriptor.try_acquire()
        && descriptor.file().is_none()
    {
        open.descriptor.fill(&mut descriptor, file);
    }
}

/// Takes the descriptor, passes the gate, and opens the file if it is closed. Follows renames.
async fn enter_and_open<'a>(
    node: &'a Node,
    open: &'a LocalOpen,
    io: &IoKind,
    breaks: BreakStatus,
) -> Result<FileGuard<'a>, FileAccessError> {
    let gate = &node.gate;
    let mut locator = FileLocator::new(node, open);
    let enter = async || match breaks {
        BreakStatus::Submitted => gate.enter_after_break(open.open_ref, open.file, io).await,
        BreakStatus::NotSubmitted => gate.enter(open.open_ref, open.file, io).await,
    };
    loop {
        let mut descriptor = open.descriptor.acquire(gate).await?;
        let permit = enter().await?;
        if let Some(file) = descriptor.file() {
            return Ok(FileGuard { gate, file, descriptor, permit });
        }
        let file_ref = locator.current_file_ref()?;
        let volume = node.volume_with(open.file.volume, &permit)?;
        let issuer = issuer(node, open);
        match volume.open(issuer, &file_ref, open.descriptor_access()).await {
            Ok(file) => {
                open.descriptor.fill(&mut descriptor, Arc::clone(&file));
                // Opening the file has taken time, so the gate has to check again.
                drop(permit);
                let permit = enter().await?;
                return Ok(FileGuard { gate, file, descriptor, permit });
            }
            Err(error) => {
                drop(descriptor);
                gate.leave(permit).await?;
                if error == VfsError::TooManyOpenFiles {
                    node.descriptors.log_exhaustion();
                }
                locator.wait_before_retry(error).await?;
            }
        }
    }
}

/// Reads the metadata of the open's file. No descriptor is opened for that.
pub async fn stat(node: &Node, open: &LocalOpen) -> Result<FileStat, FileAccessError> {
    if let Some(entry) = &open.entry {
        let permit = node.gate.enter(open.open_ref, open.file, &IoKind::Other).await?;
        node.gate.leave(permit).await?;
        return Ok(entry.stat);
    }
    if open.descriptor.is_open() {
        let file = enter(node, open, &IoKind::Other).await?;
        let stat = file.stat().await;
        file.leave().await?;
        return Ok(stat?);
    }
    let mut locator = FileLocator::new(node, open);
    loop {
        let permit = node.gate.enter(open.open_ref, open.file, &IoKind::Other).await?;
        let file_ref = locator.current_file_ref()?;
        let volume = node.volume_with(open.file.volume, &permit)?;
        let issuer = issuer(node, open);
        let stat = volume.stat(issuer, &file_ref).await;
        node.gate.leave(permit).await?;
        match stat {
            Ok(stat) => return Ok(stat),
            Err(error) => locator.wait_before_retry(error).await?,
        }
    }
}

/// Like [`stat`], for an open that is sealed and drained.
pub async fn stat_sealed(node: &Node, open: &LocalOpen) -> Result<FileStat, FileAccessError> {
    let mut locator = FileLocator::new(node, open);
    loop {
        let permit = node.gate.enter_sealed(open.open_ref).await?;
        if let Some(descriptor) = open.descriptor.acquire_if_open()
            && let Some(file) = descriptor.file()
        {
            return Ok(file.stat().await?);
        }
        let volume = node.volume_with(open.file.volume, &permit)?;
        let stat = volume.stat(issuer(node, open), &locator.current_file_ref()?).await;
        drop(permit);
        match stat {
            Ok(stat) => return Ok(stat),
            Err(error) => locator.wait_before_retry(error).await?,
        }
    }
}

/// Whether the open's directory is empty. This is a lookup of the node, so the open may be sealed.
pub async fn is_empty(node: &Node, open: &LocalOpen) -> Result<bool, FileAccessError> {
    let mut locator = FileLocator::new(node, open);
    loop {
        let permit = node.gate.enter_for_lookup().await?;
        let file_ref = locator.current_file_ref()?;
        let volume = node.volume_with(open.file.volume, &permit)?;
        let is_empty = match volume.open(node.issuer(), &file_ref, open.descriptor_access()).await {
            Ok(directory) => directory.is_empty().await,
            Err(error) => Err(error),
        };
        drop(permit);
        match is_empty {
            Ok(is_empty) => return Ok(is_empty),
            Err(error) => locator.wait_before_retry(error).await?,
        }
    }
}

/// The tag of an open's storage operations. Those of a transient open are lookups of the node.
fn issuer(node: &Node, open: &LocalOpen) -> IoIssuer {
    match open.open_ref.is_transient() {
        true => node.issuer(),
        false => node.issuer().for_open(open.open_ref.open, open.open_ref.generation),
    }
}

/// The search for a file that may be renamed meanwhile.
struct FileLocator<'a> {
    node: &'a Node,
    open: &'a LocalOpen,
    /// The location that was tried last. `attempts` counts the lookups there.
    last_location: Option<FileLocation>,
    attempts: u32,
}

impl<'a> FileLocator<'a> {
    fn new(node: &'a Node, open: &'a LocalOpen) -> FileLocator<'a> {
        FileLocator { node, open, last_location: None, attempts: 0 }
    }

    /// The file's location according to this node's replica. The file of a transient open is only
    /// sought where it was found.
    fn current_file_ref(&mut self) -> Result<holdfast_vfs::FileRef, FileAccessError> {
        if self.open.open_ref.is_transient() {
            return Ok(locations::file_ref(&self.open.state.lock().location, self.open.file)?);
        }
        let state = self.node.cluster.state();
        let record = state.open_by_ref(self.open.open_ref).ok_or(GateError::Closed)?;
        if self.last_location.as_ref() != Some(&record.location) {
            self.last_location = Some(record.location.clone());
            self.attempts = 0;
        }
        self.attempts += 1;
        Ok(locations::file_ref(&record.location, self.open.file)?)
    }

    /// Returns once another lookup is worthwhile. Otherwise returns the error, which is final.
    async fn wait_before_retry(&mut self, error: VfsError) -> Result<(), FileAccessError> {
        let error = FileAccessError::Storage(error);
        if !error.is_gone() || self.open.open_ref.is_transient() {
            return Err(error);
        }
        self.node.cluster.read_index().await.map_err(|why| FileAccessError::Cluster(why.into()))?;
        let state = self.node.cluster.state();
        let location = state.open_by_ref(self.open.open_ref).map(|open| &open.location);
        let is_moving = is_being_moved(&state, self.open.file, self.open.open_ref);
        let has_moved =
            location.is_some_and(|location| Some(location) != self.last_location.as_ref());
        drop(state);
        if has_moved {
            return Ok(());
        }
        if !is_moving {
            return if self.attempts < LOOKUPS_BEFORE_GONE { Ok(()) } else { Err(error) };
        }
        self.attempts = 0;
        let has_settled = self.node.cluster.wait_for_state(|state| {
            let location = state.open_by_ref(self.open.open_ref).map(|open| &open.location);
            !is_being_moved(state, self.open.file, self.open.open_ref)
                || location != self.last_location.as_ref()
        });
        // The client then loses its connection, and so learns nothing about the file.
        timeout(limits::NO_LEADER_TIMEOUT, has_settled)
            .await
            .map_err(|_| FileAccessError::Cluster(RequestFailure::NotReady))
    }
}

/// True while a storage step may be changing the path of the open.
pub(super) fn is_being_moved(state: &ClusterState, file: FileKey, open: OpenRef) -> bool {
    let record = state.open_by_ref(open);
    state.file(file).is_some_and(|file| file.duty().is_some())
        || record.is_some_and(|record| state.moving_directory_above(&record.location).is_some())
}
