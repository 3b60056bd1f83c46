//! What is recorded of a run. Events are pure data: the checkers judge them, the trace prints them, and their
//! hash shows whether two runs were the same.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_cluster::command::{LeaseName, NodeIncarnation, SnapshotId};
pub use holdfast_model::invariants::WriteOutcome as ClientWriteOutcome;
use holdfast_proto::types::{
    FileKey, Guid, LeaseKey, LeaseState, NodeId, OpenId, SessionId, VolumeId,
};

/// Simulated time since the world began.
pub type SimTime = Duration;

/// A client of the simulation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SimClientId(pub u8);

/// The client number of the final checks, which read the storage directly.
pub const FINAL_CHECK_CLIENT: SimClientId = SimClientId(u8::MAX);

/// Number of a handle at its client. Numbers are never reused, even if an open is created anew.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SimHandleId(pub u64);

/// Number of one logical operation of a client. Repetitions of the operation keep it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(pub u64);

/// Value that a write repeats in a whole block, unique for each logical write. 0 means never written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The stamp of a block. None if it holds several stamps. Blocks that were never written hold zeros or are
    /// beyond the end of the file.
    pub fn of_block(data: &[u8]) -> Option<Stamp> {
        let mut words = data.chunks(8).map(|word| {
            let mut bytes = [0; 8];
            bytes[..word.len()].copy_from_slice(word);
            u64::from_le_bytes(bytes)
        });
        let first = words.next().unwrap_or(0);
        words.all(|word| word == first).then_some(Stamp(first))
    }
}

/// A block of a file. Clients read and write whole blocks.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BlockAddress {
    pub file: String,
    pub index: u32,
}

/// Sender of a storage operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageIssuer {
    pub incarnation: NodeIncarnation,
    /// Volume on which the operation was requested.
    pub volume: VolumeId,
    /// Id and generation of the open, if there is one.
    pub open: Option<(OpenId, u64)>,
}

/// Kind of a storage operation, as far as checkers distinguish it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordedStorageOp {
    Read {
        file: FileKey,
        offset: u64,
        length: u64,
    },
    /// `stable`: the data is on the disk when the write is acknowledged.
    Write {
        file: FileKey,
        offset: u64,
        length: u64,
        stable: bool,
    },
    /// What was written to a file is made stable.
    Sync {
        file: FileKey,
    },
    /// A size change.
    Resize {
        file: FileKey,
    },
    /// A file was emptied and lost its streams, except for those in use.
    Overwrite {
        file: FileKey,
        streams_in_use: Vec<FileKey>,
    },
    /// A file was created under this name.
    Create {
        file: Option<FileKey>,
        dir: FileKey,
        name: String,
    },
    /// A file was renamed or moved.
    Rename {
        file: FileKey,
        from: (FileKey, String),
        to: (FileKey, String),
    },
    /// A name was removed.
    Remove {
        file: FileKey,
        dir: FileKey,
        name: String,
    },
    /// Any other operation that changes something.
    OtherChange,
    /// Any other operation.
    Lookup,
}

impl RecordedStorageOp {
    /// True if file data changes.
    pub fn changes_data(&self) -> bool {
        matches!(
            self,
            RecordedStorageOp::Write { .. }
                | RecordedStorageOp::Resize { .. }
                | RecordedStorageOp::Overwrite { .. }
        )
    }
}

/// How a lease break ended, if its lease still exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BreakOutcome {
    Acknowledged,
    /// The lease was withdrawn before it was known everywhere.
    Withdrawn,
    /// The break timed out. `since_notified`: the replicated time since the break was sent to the client. `timeout`:
    /// how long the client may take. `was_disconnected`: the client was not connected.
    TimedOut {
        since_notified: Option<Duration>,
        timeout: Duration,
        was_disconnected: bool,
    },
    /// Something else ended the break.
    Other,
}

/// A step of a client, or something that it observed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientEvent {
    /// A CREATE is sent for the first time.
    CreateInvoked {
        handle: SimHandleId,
        file: String,
        exclusive: bool,
    },
    /// The CREATE of a new name that no other client uses did not report FILE_CREATED.
    NotCreated {
        handle: SimHandleId,
        file: String,
        response: String,
    },
    /// The client got a handle. `timeout`: how long the handle was promised to outlive its connection, if at
    /// all.
    Opened {
        handle: SimHandleId,
        open: OpenId,
        file: String,
        timeout: Option<Duration>,
        lease: Option<LeaseKey>,
    },
    /// A response proves that the open exists. Its request was sent at `sent`.
    HandleConfirmed {
        handle: SimHandleId,
        sent: SimTime,
    },
    /// The handle was reclaimed. `elsewhere`: through another node than before.
    Reclaimed {
        handle: SimHandleId,
        elsewhere: bool,
    },
    /// A replayed CREATE succeeded after its first response had been lost.
    Replayed {
        handle: SimHandleId,
    },
    /// The server responded that the open does not exist. `confirmed`: when the last request was sent that proved
    /// that it did.
    HandleLost {
        handle: SimHandleId,
        confirmed: SimTime,
        response: String,
    },
    /// A CLOSE is sent.
    CloseInvoked {
        handle: SimHandleId,
    },
    WriteInvoked {
        op: OperationId,
        handle: SimHandleId,
        block: BlockAddress,
        stamp: Stamp,
    },
    WriteEnded {
        op: OperationId,
        end: ClientWriteOutcome,
    },
    /// A read returned. `invoked`: when the READ was sent. For a cached read: the last time at which all lease
    /// breaks sent before had been processed.
    ReadReturned {
        handle: SimHandleId,
        block: BlockAddress,
        stamp: Stamp,
        invoked: SimTime,
        cached: bool,
    },
    /// The client opened a file without sharing it.
    OpenedUnshared {
        handle: SimHandleId,
        file: String,
        invoked: SimTime,
    },
    /// The client was given another client's open.
    ForeignOpenReclaimed {
        open: OpenId,
        file: String,
    },
    /// The client asks to create or remove a path that no other client uses.
    NameChanging {
        path: String,
        appears: bool,
    },
    /// The server responded that the path was created or removed.
    NameChanged {
        path: String,
        exists: bool,
    },
    /// All paths in a directory, whose own path ends with a separator. `invoked`: as in
    /// [`ClientEvent::ReadReturned`].
    Listed {
        dir: String,
        paths: BTreeSet<String>,
        invoked: SimTime,
        cached: bool,
    },
    /// A watch was notified of new paths, in this order.
    WatchNotified {
        handle: SimHandleId,
        appeared: Vec<String>,
    },
    /// A watch on a directory begins, or has missed changes. Its client must then list the directory.
    WatchStarted {
        handle: SimHandleId,
        dir: String,
    },
    /// The client has logged on and named its previous session; 0 for none.
    LoggedOn {
        previous: SessionId,
    },
    /// A read returned parts of different writes in one block.
    TornBlock {
        block: BlockAddress,
    },
    /// The client holds an exclusive byte-range lock.
    Locked {
        handle: SimHandleId,
        block: BlockAddress,
        invoked: SimTime,
    },
    /// A LOCK is sent: the handle may hold the lock from now on.
    LockInvoked {
        handle: SimHandleId,
        block: BlockAddress,
    },
    /// The server responded that the handle does not hold the lock, or not any more.
    NotLocked {
        handle: SimHandleId,
        block: BlockAddress,
    },
    /// The server refused a request on the handle, which was sent at `sent`, because of a lock of another open.
    LockConflict {
        handle: SimHandleId,
        block: BlockAddress,
        sent: SimTime,
    },
    /// An UNLOCK is sent: the lock may be gone from now on.
    UnlockInvoked {
        handle: SimHandleId,
        block: BlockAddress,
    },
    /// The client received the state and epoch of a lease.
    LeaseGranted {
        key: LeaseKey,
        state: LeaseState,
        epoch: u16,
    },
    /// The lease ended with its last handle.
    LeaseGone {
        key: LeaseKey,
    },
    /// The client received a lease break notification.
    BreakReceived {
        key: LeaseKey,
        from: LeaseState,
        to: LeaseState,
        epoch: u16,
    },
    /// The client received a lease break notification, which it will process later.
    BreakDeferred {
        key: LeaseKey,
        to: LeaseState,
        epoch: u16,
    },
    /// The client acknowledges a break. It may keep less than the break allows.
    AcknowledgementSent {
        key: LeaseKey,
        to: LeaseState,
        epoch: u16,
    },
    /// The server accepted the acknowledgement of a lease break.
    AcknowledgementAccepted {
        key: LeaseKey,
        epoch: u16,
    },
    /// The client wrote a block only to its own cache. Its lease lets no other client read the file.
    WriteBuffered {
        handle: SimHandleId,
        key: LeaseKey,
        block: BlockAddress,
    },
    /// The client has written everything back that it had cached under the lease.
    WrittenBack {
        key: LeaseKey,
    },
    /// The client received a message with a wrong signature, order or content.
    BadResponse {
        description: String,
    },
    /// The client has ended. `finished`: it completed everything that it had to do in the last phase.
    Done {
        finished: bool,
        reason: String,
    },
}

/// What the storage and the backup program see of snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BackupEvent {
    /// The storage has completed a snapshot.
    SnapshotStored(SnapshotId),
    SnapshotErased(SnapshotId),
    /// The cluster has acknowledged the commit of a set.
    SetCommitted {
        set: Guid,
        snapshot: SnapshotId,
    },
    /// The backup program is about to ask for the deletion of a set.
    SetReleased(Guid),
}

/// Something that happened.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SimEvent {
    /// A node passed an operation to the storage. `lease_held`: its node lease held at that moment. `was_frozen`:
    /// the node had been frozen between its check and this call.
    StorageSubmitted {
        number: u64,
        issuer: StorageIssuer,
        op: RecordedStorageOp,
        lease_held: bool,
        was_frozen: bool,
    },
    /// The storage carried an operation out, successfully if `ok`.
    StorageApplied {
        number: u64,
        issuer: StorageIssuer,
        op: RecordedStorageOp,
        ok: bool,
    },
    /// The storage will never carry an operation out.
    StorageDropped {
        number: u64,
        issuer: StorageIssuer,
        reason: &'static str,
    },
    /// A replica applied a log entry. `content`: hash of the entry. `state`: hash of the state after it.
    /// `broken_invariant`: an invariant of the state that does not hold.
    EntryApplied {
        node: NodeId,
        index: u64,
        term: u64,
        content: u64,
        state: u64,
        broken_invariant: Option<String>,
    },
    /// The storage lost power: unsynced changes may be gone.
    StoragePowerCut,
    /// A node is fenced or exits by itself, in a run in which only the whole storage stalls.
    NodeLostDuringStall {
        node: NodeId,
        cause: &'static str,
    },
    /// The log has ended an incarnation. `may_respond`: it was fenced while its own node lease still allowed it to
    /// respond. `unproven`: volumes on which it had no opens, so that no proof was needed.
    IncarnationEnded {
        incarnation: NodeIncarnation,
        index: u64,
        may_respond: bool,
        unproven: BTreeSet<VolumeId>,
    },
    /// According to the log, an incarnation that has not ended can no longer use a volume.
    VolumeFenced {
        incarnation: NodeIncarnation,
        volume: VolumeId,
        index: u64,
        may_respond: bool,
    },
    /// A node passes a successful response about an open's data to the network.
    ResponseSent {
        incarnation: NodeIncarnation,
        lease_held: bool,
        fenced: bool,
        was_frozen: bool,
    },
    /// According to the log, these opens are not served in these generations any more.
    OpensEnded {
        opens: Vec<(OpenId, u64)>,
    },
    /// According to the log, these opens do not exist any more.
    OpensGone {
        opens: Vec<OpenId>,
    },
    /// According to the log, these leases do not exist any more.
    LeasesGone {
        keys: Vec<LeaseName>,
    },
    /// An open moved from one incarnation to another although the log does not say that the first gave it up.
    OpenTakenWithoutFence {
        open: OpenId,
        incarnation: NodeIncarnation,
    },
    /// According to the log, a node begins or ceases to serve a session.
    SessionServed {
        session: SessionId,
        served: bool,
    },
    /// An entry executes a command that an earlier entry had refused. Both entries belong to the same submit.
    AppliedAfterRefusal {
        index: u64,
        command: String,
    },
    /// The log has ended a duty (a deletion or rename). `done`: the duty is recorded as carried out.
    DutyEnded {
        step: RecordedStorageOp,
        done: bool,
    },
    /// A new open was created.
    OpenCreated {
        open: OpenId,
    },
    /// A lease break ended. `persistent`: one of the lease's opens is persistent.
    BreakEnded {
        key: LeaseName,
        epoch: u16,
        persistent: bool,
        outcome: BreakOutcome,
    },
    /// Replicated time has reached this value.
    LogTimeAdvanced {
        log: Duration,
        /// When a leader first stamped the entry. Its commit can be seconds later.
        stamped_at: SimTime,
    },
    /// An incarnation got a new node lease after the storage had begun to refuse it.
    LeaseRenewedAfterFence {
        incarnation: NodeIncarnation,
    },
    /// A node opened its log and found its last vote and its last entry there.
    LogOpened {
        node: NodeId,
        vote_term: Option<u64>,
        last: Option<u64>,
    },
    /// A node found its log damaged. `has_lost_data`: its disk had lost something that was saved.
    LogDamaged {
        node: NodeId,
        has_lost_data: bool,
        reason: String,
    },
    /// A node halts because it cannot read a committed entry.
    EntryUnreadable {
        node: NodeId,
        index: u64,
    },
    /// A node reported that its vote in this term is durable.
    VoteSaved {
        node: NodeId,
        term: u64,
    },
    /// A node reported that all entries up to this one are durable.
    EntriesSaved {
        node: NodeId,
        term: u64,
        last: u64,
    },
    /// A node dropped its entries from `first` on. `term` is the term of the last of them.
    EntriesDropped {
        node: NodeId,
        first: u64,
        term: u64,
    },
    Client {
        client: SimClientId,
        event: ClientEvent,
    },
    /// All faults are over.
    FaultsEnded,
    /// Long after the end of the faults, the cluster has still not recovered.
    NotRecovered {
        description: String,
    },
    /// The reference model has accepted a history with this many responses.
    HistoryPassed {
        operations: u64,
    },
    /// The reference model has rejected a history.
    HistoryViolated {
        dialogue: String,
    },
    /// The server has kept the rules of a topic in this many cases.
    RulesKept {
        topic: String,
        cases: u64,
    },
    RuleViolated {
        topic: String,
        description: String,
    },
    Backup(BackupEvent),
    /// A node has put a floating address on its interface. `nodes` have it now.
    AddressAdded {
        address: IpAddr,
        nodes: Vec<NodeId>,
    },
    /// The mount of a moving volume begins to complete writes. `lacks_writes`: its copy lacks some that another host completed.
    VolumeWritable {
        volume: VolumeId,
        incarnation: NodeIncarnation,
        other_writers: Vec<NodeId>,
        lacks_writes: bool,
    },
    /// The log has granted a volume to a node whose copy lacks completed writes, or could.
    StaleCopyTrusted {
        volume: VolumeId,
        node: NodeId,
    },
    /// A fault began or ended.
    Fault {
        description: String,
    },
}
