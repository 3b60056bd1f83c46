//! The commands that a node submits to the cluster. Each variant is applied by a file of its own in `apply/`.
//!
//! A command is a request, not a fact: `apply` refuses a command whose conditions do not hold when its turn comes.
//! Variants and fields are only added, never removed.

mod app_instance;
mod classification;
mod cluster_command;
mod coherence;
mod dfs_link;
mod domain;
mod lease_name;
mod location;
mod moving_volume;
mod nodes;
mod recorded_file;
mod restore_step;
mod settings;
mod share_host;
mod share_policy;
mod share_settings;
mod volume_snapshots;
mod volume_trouble;

use core::net::IpAddr;

use crate::state::WaitNumber;
use holdfast_proto::types::{
    AccessMask, ClientGuid, CompletionFilter, CreateAction, CreateDisposition, CreateGuid,
    CreateOptions, FileAttributes, FileKey, Guid, Incarnation, LeaseKey, LeaseState, NodeId,
    OpenId, SessionId, ShareAccess, ShareId, Sid,
};

pub use app_instance::{AppInstance, AppInstanceVersion};
pub use cluster_command::ClusterCommand;
pub use coherence::CoherenceResult;
pub use dfs_link::DfsLink;
pub use domain::{
    DomainInfo, DomainSettings, Keytab, MachineAccount, MachineAccountUpdate, MachinePassword,
    NtlmRule,
};
pub use holdfast_proto::types::Privileges;
pub use lease_name::{LeaseInstance, LeaseName};
pub use location::{DirectoryVersion, FileLocation, LocatedDirectory, NameVersion};
pub use moving_volume::{DeviceReport, GenerationChange, ProgressMark, VolumeStep};
pub use nodes::{FenceProof, NodeIdentity, StorageClient};
pub use recorded_file::RecordedFile;
pub use restore_step::RestoreStep;
pub use settings::{
    ClusterTimers, ConsoleToken, Credentials, KerberosKeys, ShareEntry, UserSettings,
};
pub use share_host::{DirectoryLeases, InvalidMode};
pub use share_policy::{InvalidPolicy, SharePolicy};
pub use share_settings::ShareSettings;
pub use volume_snapshots::{
    ShadowCopyStep, SnapshotId, SnapshotOmission, SnapshotOmissions, SnapshotOrigin,
    SnapshotSchedule, SnapshotStep,
};
pub use volume_trouble::{VolumeTrouble, VolumeTroubleKind};

/// An open, with the changes made through it that were not reported yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ChangedOpen {
    pub open: OpenRef,
    pub changed: CompletionFilter,
}

/// Identifies a submitted command. While the outcome is remembered, a repeated submit gets it again and changes
/// nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SubmitId {
    /// The submitting node.
    pub node: NodeId,
    /// Incarnation of the submitting node. 0 only for [`ClusterCommand::JoinNode`] and for administrative commands that a node
    /// submits before its join.
    pub incarnation: Incarnation,
    /// Increases with each submit of the incarnation. For a join: a random number of that boot.
    pub sequence: u64,
}

/// One incarnation of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeIncarnation {
    pub node: NodeId,
    pub number: Incarnation,
}

/// The two ends of the TCP connection by which a client reached a session through a floating address. IPv4 addresses
/// are never written in their IPv6 form.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClientPath {
    /// The floating address.
    pub address: IpAddr,
    /// The server's port.
    pub port: u16,
    pub client: IpAddr,
    pub client_port: u16,
}

/// Number of an intent: a CREATE that creates or overwrites a file. Taken from a counter in the state and never reused.
/// The staged file carries the number as its intent marker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct IntentId(pub u64);

/// A new file that is complete in a staging directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct StagedFile {
    pub file: FileKey,
    /// Its name in the staging directory.
    pub name: Guid,
}

/// Number of a duty: a storage step that the cluster has decided and a node must carry out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DutyId(pub u64);

/// What an open survives, as requested or as granted ([MS-SMB2] 3.3.5.9.10).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum OpenDurability {
    /// Ends with its connection.
    #[default]
    None,
    /// Survives the loss of its connection, and of its node, for `timeout_millis`.
    Durable { timeout_millis: u64 },
    /// Survives whatever the cluster survives, for `timeout_millis`.
    Persistent { timeout_millis: u64 },
    /// Survives like a durable open, whatever its client may cache. Requested for an existing open
    /// ([`Command::MakeResilient`]), never by a CREATE.
    Resilient { timeout_millis: u64 },
}

impl OpenDurability {
    /// True if the open must be in the log before its client gets the response.
    pub fn survives_node(self) -> bool {
        matches!(self, OpenDurability::Persistent { .. } | OpenDurability::Resilient { .. })
    }
}

/// The lease context of a CREATE ([MS-SMB2] 2.2.13.2.8, 2.2.13.2.10).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaseRequest {
    pub key: LeaseKey,
    pub state: LeaseState,
    /// Key of the lease on the parent directory: version 2 with the parent flag set.
    pub parent_key: Option<LeaseKey>,
    /// The client's epoch (version 2).
    pub epoch: u16,
    /// Version of the lease context: 1 or 2.
    pub version: u8,
}

/// The parameters of a CREATE on which the decision depends, or which the Open keeps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct OpenTerms {
    pub session: SessionId,
    pub client_guid: ClientGuid,
    /// Open.DurableOwner.
    pub owner: Sid,
    pub share: ShareId,
    /// DesiredAccess as the client sent it, to compare with a replayed CREATE.
    pub desired_access_raw: AccessMask,
    /// The granted access: generic bits are mapped and MAXIMUM_ALLOWED is resolved.
    pub access: AccessMask,
    pub share_access: ShareAccess,
    pub disposition: CreateDisposition,
    /// CreateOptions as the client sent them, to compare with a replayed CREATE.
    pub create_options_raw: CreateOptions,
    /// CreateOptions after the server has forced some (write-through) and cleared others.
    pub create_options: CreateOptions,
    pub file_attributes: FileAttributes,
    pub durability: OpenDurability,
    pub create_guid: Option<CreateGuid>,
    /// SMB2_FLAGS_REPLAY_OPERATION.
    pub replay: bool,
    pub lease: Option<LeaseRequest>,
    /// RequestedOplockLevel, unless the CREATE requests a lease: 0, 1, 8 or 9.
    pub oplock: u8,
    /// The CREATE header's ChannelSequence.
    pub channel_sequence: u16,
    /// The share is continuously available.
    pub continuously_available: bool,
    /// The application instance that opens the file, if the CREATE names one.
    pub app_instance: Option<AppInstance>,
    /// True if the user may read the file, whatever access the CREATE requests.
    pub may_read: bool,
    /// The file has several hard links, perhaps in directories that are delegated to other nodes. It is therefore
    /// always decided in the log. So is the stream of a directory, which another node may hold. Set only since version 8.
    pub has_hard_links: bool,
    /// The CREATE is refused if a name on its path has changed since. Set only since version 22.
    pub looked_up_at: Option<NameVersion>,
    /// The session has negotiated Apple's extensions. Set only since version 23.
    pub is_apple_client: bool,
}

/// One element of a LOCK ([MS-SMB2] 2.2.26.1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LockRange {
    pub offset: u64,
    pub length: u64,
    pub exclusive: bool,
}

/// LockSequenceNumber and LockSequenceIndex of a LOCK. A LOCK with index 0 has none.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LockSequence {
    /// 1 to 64.
    pub index: u8,
    /// 0 to 15.
    pub number: u8,
}

/// An open and its generation. The reference is invalid once the open was taken over, which raises the generation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OpenRef {
    pub open: OpenId,
    pub generation: u64,
}

/// How a session ends. Decides which of its opens wait for their client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SessionEndReason {
    /// The last connection was lost, or a newer session replaced this one (3.3.7.1).
    ConnectionLost,
    /// LOGOFF (3.3.5.6): every durable open stays, whatever its lease.
    LogOff,
    /// An administrator closed the session, or a re-authentication failed: all of its opens are closed.
    Closed,
}

/// What a node asks the cluster to decide: about sessions and files, or about the cluster itself.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Command {
    /// Carries out the deadlines that are due.
    Tick,

    /// A command that refers to no file, open or session.
    Cluster(ClusterCommand),

    // Sessions.
    /// Records a successful logon on `incarnation.node`.
    LogOn {
        incarnation: NodeIncarnation,
        session: SessionId,
        user: String,
        client_guid: ClientGuid,
        dialect: u16,
        /// The client's connection, if it uses a floating address.
        path: Option<ClientPath>,
        /// The SID of a domain user, whom a domain controller has authenticated. None: a user of the cluster.
        domain_sid: Option<Sid>,
    },
    /// Ends a session and releases its opens. Submitted by the node that serves the session, after it has sealed the
    /// opens and drained their I/O.
    EndSession {
        session: SessionId,
        reason: SessionEndReason,
    },

    /// Ends sessions of incarnations that have ended ([`crate::state::LostIncarnation`]): the given one, or the next few.
    EndLostSessions {
        session: Option<SessionId>,
    },

    // Opens.
    /// Opens an existing file without changing its content.
    OpenFile {
        terms: OpenTerms,
        file: FileKey,
        location: FileLocation,
        directory: bool,
    },
    /// Begins a CREATE that creates or overwrites a file: reserves the name and decides share modes and leases, before
    /// the storage is touched. `target` is the file to overwrite; none: a new file.
    BeginCreate {
        terms: OpenTerms,
        location: FileLocation,
        target: Option<FileKey>,
        directory: bool,
        /// The new file, if it exists already without its name. Its open is then granted at once.
        staged: Option<StagedFile>,
    },
    /// Grants the open of an intent whose storage step is done. Submitted by the intent's owner, which may be a node
    /// that took the intent over. If the session has ended, the open waits for its client
    /// ([`crate::outcome::Outcome::Done`]) or is closed at once.
    GrantCreate {
        intent: IntentId,
        file: FileKey,
        action: CreateAction,
        location: FileLocation,
    },
    /// Drops an intent whose storage step did not happen, and frees its name.
    FailCreate {
        intent: IntentId,
        /// The step has certainly changed nothing, so that watching clients need not list the directory.
        untouched: bool,
    },
    /// Ends an intent whose storage step is done, and which needs no open or has one already.
    EndCreate {
        intent: IntentId,
        file: FileKey,
    },
    /// Reclaims an open: a CREATE with DH2C or DHnC ([MS-SMB2] 3.3.5.9.12, 3.3.5.9.7).
    ReconnectOpen {
        open: OpenId,
        session: SessionId,
        client_guid: ClientGuid,
        owner: Sid,
        share: ShareId,
        /// None for DHnC.
        create_guid: Option<CreateGuid>,
        persistent: bool,
        lease: Option<LeaseRequest>,
        /// Path of the request from the root of the volume, with `/` between components. Compared without case.
        path: String,
        channel_sequence: u16,
    },
    /// Binds disconnected opens provisionally to a session of their client. Skips those that are not eligible any more.
    BeginTakeover {
        session: SessionId,
        opens: Vec<OpenRef>,
    },
    /// Records which provisional opens their client has reclaimed. The `unclaimed` ones are sealed, and wait for it again.
    EndTakeover {
        reclaimed: Vec<OpenRef>,
        unclaimed: Vec<OpenRef>,
    },
    /// Records that the submitter has sealed, drained and synced the opens of these sessions, to hand them over. Skips
    /// sessions that it does not serve.
    SuspendSessions {
        sessions: Vec<SessionId>,
    },
    /// Binds suspended sessions of the submitter, with their opens, to `to`. Nothing changes that a client could notice. Skips
    /// sessions that cannot move.
    MoveSessions {
        sessions: Vec<SessionId>,
        to: NodeIncarnation,
    },
    /// Gives a waiting request the place that it had before a handover.
    ResumeWait {
        wait: SubmitId,
        place: WaitNumber,
    },
    /// Records the syncs of files whose opens have outlived a process of the submitter's host. Clients can then reclaim the
    /// `stable` opens. The `lost` ones are closed.
    RecordSyncs {
        stable: Vec<OpenRef>,
        lost: Vec<OpenRef>,
    },
    /// Detaches an open from the node that served it, after the node has sealed it and drained its I/O. A durable open
    /// stays for its client.
    ReleaseOpen {
        open: OpenRef,
    },
    CloseOpen {
        open: OpenRef,
        /// The close deletes nothing: no client got the response to the CREATE, or the directory is not empty.
        abandoned: bool,
        /// As in [`Command::SetDeletePending`], for a directory with delete-on-close.
        empty_at: Option<DirectoryVersion>,
        /// Nothing was changed through the open that the listing of its directory shows, or the change was reported
        /// before.
        unchanged: bool,
        /// What was changed through the open ([MS-FSA] 2.1.5.5, phase 5).
        changed: CompletionFilter,
    },
    /// Closes an open whose client is disconnected, so that the open does not wait for it any longer.
    CloseDisconnected {
        open: OpenRef,
    },
    /// Reports what was changed through opens that are about to end without a CLOSE.
    ReportChanges {
        opens: Vec<ChangedOpen>,
    },
    /// Closes opens of one session, persistent ones too (TREE_DISCONNECT).
    CloseOpens {
        session: SessionId,
        opens: Vec<OpenId>,
    },
    /// Records that the grant barrier of an open was passed, so that a replay need not run it again.
    GrantBarrierPassed {
        open: OpenRef,
    },
    /// Records that the client has used the open, so that its CREATE can no longer be replayed (Open.IsReplayEligible).
    /// Submitted only if that makes a difference.
    RecordOpenUsed {
        open: OpenRef,
    },
    /// Gives an unused persistent open the CreateGuid with which its client has repeated its CREATE, so that a replay finds it.
    AdoptCreateGuid {
        open: OpenId,
        session: SessionId,
        create_guid: CreateGuid,
    },
    /// FSCTL_LMR_REQUEST_RESILIENCY ([MS-SMB2] 3.3.5.15.9).
    MakeResilient {
        open: OpenRef,
        timeout_millis: u64,
    },
    /// Records FilePositionInformation and FileModeInformation of an open that its client may reclaim.
    SetPosition {
        open: OpenRef,
        position: u64,
        mode: u32,
    },

    // Leases and oplocks.
    /// Records that a node wrote a break notification to a connection of the client. The timer of the acknowledgement
    /// starts. If no acknowledgement is required, the notification is forgotten.
    BreakSent {
        incarnation: NodeIncarnation,
        client_guid: ClientGuid,
        key: LeaseName,
        instance: LeaseInstance,
        epoch: u16,
    },
    /// LEASE_BREAK acknowledgement ([MS-SMB2] 3.3.5.22.2).
    AckLeaseBreak {
        client_guid: ClientGuid,
        key: LeaseKey,
        state: LeaseState,
    },
    /// OPLOCK_BREAK acknowledgement ([MS-SMB2] 3.3.5.22.1).
    AckOplockBreak {
        open: OpenRef,
        /// OplockLevel of the request.
        level: u8,
    },
    /// Breaks the leases of other clients to NONE before the open changes data that they may have cached.
    BreakForIo {
        open: OpenRef,
    },
    /// Breaks the handles that other clients cache, before the open changes the permissions of its file.
    BreakHandles {
        open: OpenRef,
    },
    /// Breaks the leases by which clients cache a directory's listing, after size, times or attributes of one of its
    /// files were changed through the open.
    BreakListing {
        open: OpenRef,
    },
    /// Breaks all leases on a directory that a program on the host has changed.
    BreakDirectoryLeases {
        dir: FileKey,
    },
    /// Withdraws lease bits whose grant barrier could not be passed.
    WithdrawLease {
        client_guid: ClientGuid,
        key: LeaseName,
        instance: LeaseInstance,
        state: LeaseState,
    },

    // Byte-range locks.
    Lock {
        open: OpenRef,
        ranges: Vec<LockRange>,
        /// SMB2_LOCKFLAG_FAIL_IMMEDIATELY; otherwise the request waits.
        fail_immediately: bool,
        sequence: Option<LockSequence>,
    },
    Unlock {
        open: OpenRef,
        ranges: Vec<LockRange>,
        sequence: Option<LockSequence>,
    },
    /// Withdraws a lock whose grant barrier has timed out. Only releases before 0.4.0 submit it; their logs must still apply.
    WithdrawLock {
        open: OpenRef,
        ranges: Vec<LockRange>,
        /// Sequence of the withdrawn LOCK, which is forgotten: the same LOCK sent again is a new request.
        sequence: Option<LockSequence>,
    },
    /// Refuses a request if it still waits: its client sent CANCEL, or its connection was lost.
    CancelWait {
        wait: SubmitId,
    },

    // Names.
    /// Keeps the names on a path from changing while the submitter looks it up. The command waits until a later one takes its
    /// place ([`NameVersion::reservation`]), or until it is cancelled.
    ReservePath {
        session: SessionId,
        location: FileLocation,
    },
    /// FileDispositionInformation.
    SetDeletePending {
        open: OpenRef,
        pending: bool,
        /// The version at which a directory was found empty. The command is refused if that is out of date.
        empty_at: Option<DirectoryVersion>,
    },
    /// Begins a rename and reserves both names. `replace` is the file at the new name, which the rename removes.
    BeginRename {
        open: OpenRef,
        to: FileLocation,
        replace: Option<FileKey>,
        replace_if_exists: bool,
        /// Where a replaced file goes if it is still open: a name in a hidden directory, to which the duty's number is
        /// appended. `None`: an open file is not replaced.
        hidden_location: Option<FileLocation>,
        /// The file keeps its name and gets the new one in addition (FileLinkInformation).
        link: bool,
        /// Opens of the same client beneath a directory move with it, instead of preventing its rename.
        moves_own_opens: bool,
        /// The rename is refused if a name on the path to `to` has changed since. Set only since version 22.
        looked_up_at: Option<NameVersion>,
    },
    /// Begins to put restored files in place. Never waits: it is refused while a client or another step uses the location.
    BeginRestore {
        step: RestoreStep,
        /// The restore is refused if a name on its path has changed since.
        looked_up_at: NameVersion,
    },
    /// Ends staged creates and duties that have succeeded, and then decides `command`. This saves their own entries.
    AfterSteps {
        intents: Vec<IntentId>,
        duties: Vec<DutyId>,
        command: Box<Command>,
    },
    /// Ends a duty: its storage step was carried out, or could not be.
    EndDuty {
        duty: DutyId,
        /// For [`crate::outcome::DutyKind::CheckEmpty`]: the directory is empty.
        done: bool,
    },

    // Delegations.
    /// Delegates a directory to the submitting node, which then decides about the files in it without the log. If the
    /// holder submits it again, it gets a new range of ids.
    Delegate {
        dir: FileKey,
        /// The location of the directory itself.
        location: FileLocation,
    },
    /// Lets the submitting node claim single files of a directory, in which other nodes may do the same.
    DelegateShared {
        dir: FileKey,
        location: FileLocation,
    },
    /// Like [`Command::Delegate`], for a directory with everything beneath it. The delegations that the node has there
    /// become part of it.
    DelegateTree {
        dir: FileKey,
        location: FileLocation,
    },
    /// Like [`Command::Delegate`], for several directories. A directory in a new tree of the submitting node becomes a
    /// member of that tree instead. The command skips each directory that can neither be delegated nor become a member.
    DelegateDirectories {
        directories: Vec<LocatedDirectory>,
    },
    /// Returns delegations under which the submitting node has nothing to record.
    ReturnDelegations {
        directories: Vec<FileKey>,
    },
    /// Returns the tree of `top`, except for some directories and trees in it.
    NarrowDelegation {
        top: FileKey,
        directories: Vec<LocatedDirectory>,
        trees: Vec<LocatedDirectory>,
    },
    /// Has the log close the opens in `files`, which delete their names, if the submitting node is lost before it has
    /// done that under its delegation.
    PromiseDeletions {
        files: Vec<RecordedFile>,
        withdrawn: Vec<FileKey>,
    },
    /// Moves the state of files from the submitting node's delegated state into the log, which decides about them from
    /// then on.
    RecordFiles {
        files: Vec<RecordedFile>,
        /// A directory whose delegation the node returns with this entry.
        returned_directory: Option<FileKey>,
    },
    /// Records that a client watches a directory with everything beneath it.
    WatchTree {
        open: OpenRef,
    },

    // State that moves with an open, recorded lazily.
    /// Records the position of a directory listing, so that another node can continue it.
    RecordSearchPosition {
        open: OpenRef,
        pattern: String,
        last_name: String,
    },
}
