//! What the cluster decided about a command. A node reads the outcome of its commands from its own replica.

use std::collections::BTreeSet;

use holdfast_proto::types::{
    AccessMask, CreateAction, CreateGuid, CreateOptions, FileKey, Guid, Incarnation, LeaseKey,
    LeaseState, OpenId, SessionId, ShareAccess, ShareId, Sid,
};

use crate::command::{
    DutyId, FileLocation, IntentId, LeaseName, NodeIncarnation, OpenDurability, OpenRef,
    RestoreStep, SubmitId,
};

/// Approximate size of an item of a list, in bytes.
const LIST_ITEM_BYTES: usize = 64;

/// Why a command was refused. The server maps each to one NtStatus.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CommandRefusal {
    /// The submitting incarnation is fenced or has left.
    NodeGone,
    /// The open was taken over or closed, or never existed.
    StaleOpen,
    /// The application has the file open at another client in a version that is not older ([MS-SMB2] 3.3.5.9.13).
    ForcedClosed,
    /// The session has ended.
    NoSession,
    /// The client speaks another dialect on another connection ([MS-SMB2] 3.3.5.4).
    OtherDialect,
    /// The share mode of another open excludes the request, or the request's excludes that open.
    SharingViolation,
    /// An open whose client is disconnected holds the file ([MS-SMB2] 3.3.5.9).
    FileNotAvailable,
    AccessDenied,
    ObjectNameNotFound,
    ObjectNameCollision,
    /// The CreateGuid is in use.
    DuplicateObjectId,
    /// The parameters of a replayed CREATE differ from those of the first one.
    ContextMismatch,
    InvalidParameter,
    DeletePending,
    CannotDelete,
    /// The name denotes another file than when the command was submitted. The node must look the name up again.
    PlaceChanged,
    LockNotGranted,
    /// The range ends beyond what 64 bits can address.
    InvalidLockRange,
    RangeNotLocked,
    /// The wait was cancelled.
    Cancelled,
    /// The lease is not breaking.
    Unsuccessful,
    /// The acknowledged state is not a subset of the state that the lease breaks to.
    RequestNotAccepted,
    /// The oplock is not breaking.
    InvalidDeviceState,
    /// The acknowledged level is not one to which the oplock could have been broken.
    InvalidOplockProtocol,
    /// A limit of the replicated state is reached.
    InsufficientResources,
    /// A share, user, node or cluster of that name exists.
    Exists,
    /// No such share, user or node.
    NotFound,
    /// The share is in use.
    InUse,
    /// An earlier incarnation of the node has not ended, and the proof does not show its end.
    NodeLives,
    /// The node joined before with another data directory, whose votes and log entries are missing now.
    OtherDirectory,
    /// The node was removed from the cluster: its id is not used again.
    Removed,
    /// The volume failed an examination: its shares cannot be continuously available.
    UnfitVolume,
    /// Other shares of the volume have a different `timed` setting and reach the same files.
    OtherFencing,
    /// The location is in a directory that is delegated to another node, so the delegation must be recalled first. Or
    /// the command was submitted before the submitting node got that delegation, and has to be submitted again.
    Delegated,
    /// Not every node supports the required version of the state machine, or the joining node does not support the
    /// active one.
    OldVersion,
    /// Another administrator has changed the share since the author of the command read it.
    ChangedMeanwhile,
}

/// The lease as the response to a CREATE describes it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaseGrant {
    pub key: LeaseKey,
    pub state: LeaseState,
    pub epoch: u16,
    pub version: u8,
    pub parent_key: Option<LeaseKey>,
    /// SMB2_LEASE_FLAG_BREAK_IN_PROGRESS.
    pub breaking: bool,
}

/// The nodes that must have applied a grant, and drained older I/O on the file, before the grant is answered. Nodes
/// that are fenced meanwhile are left out.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct GrantBarrier {
    /// The file whose I/O is drained.
    pub file: FileKey,
    /// The log index of the grant.
    pub index: u64,
    /// Nodes with an open on the file, including the one that submitted the command. Empty: nothing to wait for.
    pub nodes: Vec<NodeIncarnation>,
}

/// An open that was granted, or reattached to its client.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct OpenGrant {
    pub open: OpenRef,
    pub file: FileKey,
    pub location: FileLocation,
    pub directory: bool,
    pub share: ShareId,
    pub action: CreateAction,
    /// The granted access. At a reconnect: that of the original CREATE.
    pub access: AccessMask,
    pub share_access: ShareAccess,
    pub create_options: CreateOptions,
    pub durability: OpenDurability,
    pub create_guid: Option<CreateGuid>,
    pub lease: Option<LeaseGrant>,
    /// Open.OplockLevel; 0 if the open has a lease.
    pub oplock: u8,
    pub channel_sequence: u16,
    /// True if the open existed before: the response repeats that of a replayed CREATE, or the open was reclaimed.
    pub reattached: bool,
    pub barrier: GrantBarrier,
    /// Position of a directory's listing: search pattern and last returned name.
    pub search: Option<(String, String)>,
    /// FilePositionInformation and FileModeInformation.
    pub position: u64,
    pub mode: u32,
}

/// A lease that an I/O breaks, and the node that must notify its client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BrokenLease {
    /// ClientGuid of the lease's client.
    pub client_guid: Guid,
    pub key: LeaseName,
    /// The epoch that the notification carries.
    pub epoch: u16,
    /// The node that sends the notification; none if the client is disconnected.
    pub notifier: Option<NodeIncarnation>,
}

/// A storage step that the log has decided.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum DutyKind {
    /// Remove the name, if it still denotes `file`.
    Delete { file: FileKey, location: FileLocation, directory: bool },
    /// Move `file` from one name to the other, and replace `replace` if that is there. With `hidden_location`,
    /// `replace` is open: it gets that name before it loses its own.
    Rename {
        file: FileKey,
        from: FileLocation,
        to: FileLocation,
        replace: Option<FileKey>,
        directory: bool,
        hidden_location: Option<FileLocation>,
        /// The file keeps its old name in addition.
        link: bool,
    },
    /// Find out whether the directory `file` is empty. The close of an open with delete-on-close depends on that.
    CheckEmpty { file: FileKey, location: FileLocation },
    /// Put the staged files of a restore in place: all of them, or none.
    Restore { step: RestoreStep },
}

/// A duty and its number.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Duty {
    pub id: DutyId,
    /// The default, which no share has, for a restore.
    pub share: ShareId,
    pub kind: DutyKind,
    /// Only for a deletion: the file moves to a recycle bin.
    pub recycle: Option<RecycleRequest>,
}

/// Whose recycle bin a deleted file moves to. Recorded when the deletion is requested, because another user on another
/// share may close the last open.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RecycleRequest {
    pub deleted_by: Sid,
    pub share: ShareId,
    /// Path of the directory that contains the recycle bin.
    pub root: String,
}

impl Duty {
    /// The locations whose names the duty reserves.
    pub fn locations(&self) -> Vec<&FileLocation> {
        match &self.kind {
            DutyKind::Delete { location, .. } | DutyKind::CheckEmpty { location, .. } => {
                vec![location]
            }
            DutyKind::Rename { from, to, .. } => vec![from, to],
            DutyKind::Restore { step } => vec![&step.location],
        }
    }

    fn approximate_size(&self) -> usize {
        LIST_ITEM_BYTES
            + self.recycle.as_ref().map_or(0, |recycle| recycle.root.len())
            + self.locations().into_iter().map(FileLocation::approximate_size).sum::<usize>()
    }

    /// The directories whose listings the duty changes.
    pub fn changed_directories(&self) -> BTreeSet<FileKey> {
        match &self.kind {
            DutyKind::Delete { location, .. } => BTreeSet::from([location.listing_directory()]),
            DutyKind::CheckEmpty { .. } => BTreeSet::new(),
            DutyKind::Restore { step } => BTreeSet::from([step.location.listing_directory()]),
            DutyKind::Rename { to, link: true, .. } => BTreeSet::from([to.listing_directory()]),
            DutyKind::Rename { from, to, .. } => {
                BTreeSet::from([from.listing_directory(), to.listing_directory()])
            }
        }
    }
}

/// The decision about a command.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// The command was carried out. There is nothing else to report.
    Done,
    Refused(CommandRefusal),
    /// The request waits. [`crate::effect::Effect::WaitResolved`] with this id brings its outcome later.
    Waiting(SubmitId),
    /// The node has joined with this incarnation. `session_prefix` is the upper half of its session ids.
    Joined {
        incarnation: Incarnation,
        session_prefix: u32,
    },
    Granted(Box<OpenGrant>),
    /// Carry out the storage step, then submit [`crate::command::Command::GrantCreate`]. Before the CREATE is answered,
    /// each notifier of `broken` must have sent its notification, as for [`Outcome::LeasesBroken`].
    Intent {
        intent: IntentId,
        index: u64,
        broken: Vec<BrokenLease>,
    },
    /// The open is still bound to `owner`: request that it releases the open, or wait until it is fenced.
    OwnedBy {
        open: OpenRef,
        owner: NodeIncarnation,
        session: SessionId,
    },
    /// The application that opens the file has this open at another client ([MS-SMB2] 3.3.5.9.13). Have `owner` close
    /// it, or wait until `owner` is fenced, and submit the command again.
    AppInstanceConflict {
        open: OpenRef,
        owner: NodeIncarnation,
        session: SessionId,
    },
    /// The lock is held once the barrier is passed and each notifier of `broken` has sent its notification. `replayed`:
    /// the LOCK was carried out before, as its LockSequence shows.
    Locked {
        barrier: GrantBarrier,
        replayed: bool,
        broken: Vec<BrokenLease>,
    },
    /// The leases that lose READ. Each notifier must have sent its notification before the I/O is answered.
    LeasesBroken {
        index: u64,
        leases: Vec<BrokenLease>,
    },
    /// The open is closed, or [closing](crate::state::OpenBinding::Closing). `duty`: the deletion that begins with its close.
    Closed {
        duty: Option<Duty>,
    },
    /// The opens of a session or tree are closed or detached. `duties`: the deletions that begin with that.
    OpensEnded {
        detached: Vec<OpenId>,
        duties: Vec<Duty>,
    },
    /// The delete-pending state is set once the barrier is passed. `changed`: it was different before.
    DeletePendingSet {
        barrier: GrantBarrier,
        changed: bool,
    },
    /// Carry the duty out, then submit [`crate::command::Command::EndDuty`].
    DutyStarted {
        duty: Duty,
    },
}

impl Outcome {
    /// Approximate size of the locations and lists in the outcome, in bytes.
    pub(crate) fn approximate_size(&self) -> usize {
        match self {
            Outcome::Granted(grant) => grant.location.approximate_size(),
            Outcome::Intent { broken, .. }
            | Outcome::Locked { broken, .. }
            | Outcome::LeasesBroken { leases: broken, .. } => LIST_ITEM_BYTES * broken.len(),
            Outcome::Closed { duty } => duty.as_ref().map_or(0, Duty::approximate_size),
            Outcome::DutyStarted { duty } => duty.approximate_size(),
            Outcome::OpensEnded { detached, duties } => {
                LIST_ITEM_BYTES * detached.len()
                    + duties.iter().map(Duty::approximate_size).sum::<usize>()
            }
            Outcome::Done
            | Outcome::Refused(_)
            | Outcome::Waiting(_)
            | Outcome::Joined { .. }
            | Outcome::OwnedBy { .. }
            | Outcome::AppInstanceConflict { .. }
            | Outcome::DeletePendingSet { .. } => 0,
        }
    }
}
