//! The gate: no operation reaches the storage, and no response reaches a client, for an open that
//! this node may no longer own.
//!
//! Each operation first counts itself as in flight, on its open and its file. Only then does the
//! gate check its rights: owner, generation, seal, node lease, and the replica's byte-range locks
//! and leases at that moment. A task that changes rights first publishes the change, then waits for
//! the operations in flight. So an operation either sees the change or is waited for.
//!
//! Owner and node lease are checked again when the operation leaves, and once more when its
//! response is written.
//!
//! Invariant: an operation that waits for the log is not in flight. It leaves, and enters again.
//!
//! This module must not depend on SMB messages, on statuses or on the kind of storage.

mod inflight;
mod rights;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_cluster::command::OpenRef;
use holdfast_cluster::gap::{self, Gap};
use holdfast_cluster::handle::{Cluster, NodeLease};
use holdfast_cluster::ports::Clock;
use holdfast_cluster::state::{ClusterState, Open};
use holdfast_cluster::{invariant, sometimes};
use holdfast_keeper::response_hold::ResponseHold;
use holdfast_proto::types::FileKey;

use inflight::{InflightOperations, InflightTicket};

/// What an operation is about to do to a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IoKind {
    /// Reads these bytes.
    Read(Range<u64>),
    /// Changes these bytes.
    Write(Range<u64>),
    /// Changes the file's size.
    Resize,
    /// Changes the file's permissions.
    ChangeSecurity,
    /// Anything that byte-range locks and leases do not concern.
    Other,
}

/// Whether an operation has submitted `BreakForIo` before it enters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BreakStatus {
    /// A break whose notification is still unsent keeps a write out.
    NotSubmitted,
    /// Unsent notifications do not keep the operation out: its caller waits for them before it
    /// responds.
    Submitted,
}

/// Why an operation may not go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GateError {
    /// Another node serves the open now: this connection must not send anything about it.
    #[error("another node owns the open now")]
    Lost,
    /// The open was closed meanwhile. The close has waited for operations in flight, so their
    /// results may be sent.
    #[error("the open is closed")]
    Closed,
    /// This node's incarnation has ended.
    #[error("this node is stopping, or was fenced")]
    Ended,
    /// A byte-range lock of another open covers the bytes.
    #[error("the bytes are locked by another open")]
    Locked,
    /// Other clients may have cached what would change. Break their leases, then enter again.
    #[error("other clients may hold the content in their caches")]
    MustBreak,
}

/// One node's gate.
pub struct IoGate {
    cluster: Arc<dyn Cluster>,
    node_lease: Arc<NodeLease>,
    clock: Arc<dyn Clock>,
    inflight: Arc<InflightOperations>,
    /// This incarnation is ending: nothing enters any more.
    closed: AtomicBool,
    /// Number of operations between entering and leaving. The watchdog reads it.
    operation_count: Arc<AtomicUsize>,
    pub(crate) response_hold: ResponseHold,
}

/// Proof that its holder counts as in flight, and so may call the storage.
pub trait StoragePermit: Sync {}

impl StoragePermit for IoPermit {}
impl StoragePermit for NodePermit {}

/// Permission for an operation that has passed the gate. The operation counts as in flight until
/// this is dropped.
#[must_use]
pub struct IoPermit {
    open: OpenRef,
    _ticket: InflightTicket,
    operation_count: Arc<AtomicUsize>,
}

impl Drop for IoPermit {
    fn drop(&mut self) {
        self.operation_count.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Permission for a storage step of the node itself. The step counts as in flight until this is
/// dropped.
#[must_use]
pub struct NodePermit {
    _ticket: InflightTicket,
    operation_count: Arc<AtomicUsize>,
}

impl Drop for NodePermit {
    fn drop(&mut self) {
        self.operation_count.fetch_sub(1, Ordering::AcqRel);
    }
}

impl IoGate {
    /// A gate over the local replica and this node's lease.
    pub fn new(cluster: Arc<dyn Cluster>, clock: Arc<dyn Clock>) -> IoGate {
        let node_lease = Arc::clone(cluster.node_lease());
        IoGate {
            cluster,
            node_lease,
            clock,
            inflight: Arc::default(),
            closed: AtomicBool::new(false),
            operation_count: Arc::default(),
            response_hold: ResponseHold::default(),
        }
    }

    /// Waits until the node lease is valid, then lets an operation pass if it has the rights for
    /// `io`.
    pub async fn enter(
        &self,
        open: OpenRef,
        file: FileKey,
        io: &IoKind,
    ) -> Result<IoPermit, GateError> {
        self.wait_and_enter(open, file, io, BreakStatus::NotSubmitted).await
    }

    /// Like [`IoGate::enter`], for an operation that has submitted `BreakForIo`. Its response may
    /// be sent only after the clients named in the outcome were notified.
    pub async fn enter_after_break(
        &self,
        open: OpenRef,
        file: FileKey,
        io: &IoKind,
    ) -> Result<IoPermit, GateError> {
        self.wait_and_enter(open, file, io, BreakStatus::Submitted).await
    }

    /// Like [`IoGate::enter`], for a caller that is in flight already and so must not wait. None if
    /// the node lease is not valid at the moment.
    pub fn try_enter_nested(
        &self,
        open: OpenRef,
        file: FileKey,
        io: &IoKind,
    ) -> Result<Option<IoPermit>, GateError> {
        invariant!(
            self.operation_count.load(Ordering::Acquire) > 0,
            "a nested entry has an outer one"
        );
        self.try_enter(open, file, io, BreakStatus::NotSubmitted)
    }

    /// Repeats [`IoGate::try_enter`] until the node lease is valid during an attempt.
    async fn wait_and_enter(
        &self,
        open: OpenRef,
        file: FileKey,
        io: &IoKind,
        breaks: BreakStatus,
    ) -> Result<IoPermit, GateError> {
        self.wait_for_node_lease().await?;
        gap::pass(Gap::Queued).await;
        loop {
            match self.try_enter(open, file, io, breaks)? {
                Some(permit) => {
                    gap::pass(Gap::GateToStorage).await;
                    return Ok(permit);
                }
                None => self.wait_for_node_lease().await?,
            }
        }
    }

    /// One attempt to enter. None if the node lease is not valid at the moment.
    fn try_enter(
        &self,
        open: OpenRef,
        file: FileKey,
        io: &IoKind,
        breaks: BreakStatus,
    ) -> Result<Option<IoPermit>, GateError> {
        // Counted first: a drain that begins after this line waits for the operation.
        let ticket = self.inflight.begin(
            Some(open.open),
            (*io != IoKind::Other).then_some(file),
            self.clock.boot(),
        );
        self.operation_count.fetch_add(1, Ordering::AcqRel);
        let permit =
            IoPermit { open, _ticket: ticket, operation_count: Arc::clone(&self.operation_count) };
        self.check_not_closed()?;
        self.check_seal_and_owner(open)?;
        if !self.node_lease.is_valid_at(self.clock.boot()) {
            sometimes!("operation_waits_for_the_node_lease");
            return Ok(None);
        }
        let state = self.cluster.state();
        invariant!(
            *io == IoKind::Other || state.file_of_open(open.open).is_none_or(|own| own == file),
            "an operation is checked against the locks and leases of its own file"
        );
        let allowed = rights::check_locks_and_leases(&state, open.open, file, io, breaks);
        sometimes!("operation_meets_a_foreign_lock", allowed == Err(GateError::Locked));
        sometimes!("operation_has_to_break_leases", allowed == Err(GateError::MustBreak));
        allowed?;
        Ok(Some(permit))
    }

    /// Lets a step of the node itself pass: a decided duty, or the storage step of an intent. Needs
    /// the node lease, and a state that still assigns the step to this node (`is_assigned_here`).
    pub async fn enter_for_node(
        &self,
        is_assigned_here: impl Fn(&ClusterState) -> bool,
    ) -> Result<NodePermit, GateError> {
        loop {
            self.wait_for_node_lease().await?;
            self.operation_count.fetch_add(1, Ordering::AcqRel);
            let _ticket = self.inflight.begin(None, None, self.clock.boot());
            let permit = NodePermit { _ticket, operation_count: Arc::clone(&self.operation_count) };
            self.check_not_closed()?;
            if self.node_lease.is_valid_at(self.clock.boot()) {
                return if is_assigned_here(&self.cluster.state()) {
                    Ok(permit)
                } else {
                    Err(GateError::Lost)
                };
            }
        }
    }

    /// Lets a lookup of names pass, which concerns no open. A node without its lease could not send
    /// the result to a client, and must leave the storage alone.
    pub async fn enter_for_lookup(&self) -> Result<NodePermit, GateError> {
        self.enter_for_node(|_| true).await
    }

    /// Lets the last storage step for a sealed and drained open pass, as long as this node owns the
    /// open.
    pub async fn enter_sealed(&self, open: OpenRef) -> Result<NodePermit, GateError> {
        invariant!(self.was_sealed(open), "the last step of an open follows its seal");
        let incarnation = self.cluster.incarnation();
        self.enter_for_node(|state| rights::owns(state, open, incarnation)).await
    }

    /// Closes the gate because this incarnation ends: nothing enters any more. Operations in flight
    /// still count.
    pub fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    /// Called after the operation is counted: a task that closes the gate waits for the count.
    fn check_not_closed(&self) -> Result<(), GateError> {
        if self.closed.load(Ordering::SeqCst) { Err(GateError::Ended) } else { Ok(()) }
    }

    /// Ends an operation, and returns once its result may be sent. A node whose lease is not
    /// renewed sends nothing.
    pub async fn leave(&self, permit: IoPermit) -> Result<(), GateError> {
        gap::pass(Gap::StorageToGate).await;
        let open = permit.open;
        // The storage call has returned. The remaining steps concern the response alone.
        drop(permit);
        self.wait_until_may_respond(open).await?;
        gap::pass(Gap::GateToReply).await;
        Ok(())
    }

    /// Waits until a response about the open may be written to the socket. Fails if the response is
    /// void. The connection's writer makes this check last.
    pub async fn wait_until_may_respond(&self, open: OpenRef) -> Result<(), GateError> {
        while !self.may_respond(open)? {
            self.wait_for_node_lease().await?;
        }
        Ok(())
    }

    /// Waits until this node may send anything to clients. Without its lease a node sends nothing:
    /// its replica may be out of date, and other nodes may have taken over.
    pub async fn wait_until_may_send(&self) -> Result<(), GateError> {
        self.response_hold.wait_until_released().await;
        self.wait_for_node_lease().await
    }

    /// True if a response about the open may be written to the socket now. False if the node lease
    /// has to be renewed first.
    fn may_respond(&self, open: OpenRef) -> Result<bool, GateError> {
        if self.node_lease.is_fenced() {
            return Err(GateError::Ended);
        }
        // Checked first: without its lease a node's replica may be out of date.
        if !self.node_lease.is_valid_at(self.clock.boot()) {
            sometimes!("answer_waits_for_the_node_lease");
            return Ok(false);
        }
        match self.check_generation(open) {
            Ok(()) | Err(GateError::Closed) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Seals an open in this generation, permanently: no operation enters for it any more. Its end
    /// or its release is being written to the log, or may be.
    pub fn seal(&self, open: OpenRef) {
        self.inflight.seal(open);
    }

    /// Seals an open, and waits until no operation is in flight for it.
    pub async fn seal_and_drain(&self, open: OpenRef) {
        self.seal(open);
        self.drain_open(open).await;
    }

    /// True once the open is sealed.
    pub fn is_sealed(&self, open: OpenRef) -> bool {
        self.inflight.is_sealed(open)
    }

    /// True if the open is sealed, or is not recorded as this node's, so that its seal may have been pruned.
    fn was_sealed(&self, open: OpenRef) -> bool {
        self.is_sealed(open)
            || !rights::owns(&self.cluster.state(), open, self.cluster.incarnation())
    }

    /// Removes the seals of opens that this node no longer owns. They are not needed again: a node
    /// that gets one of these opens gets a new generation.
    pub fn prune_seals(&self) {
        let state = self.cluster.state();
        let incarnation = self.cluster.incarnation();
        self.inflight.retain_seals(|open| rights::owns(&state, open, incarnation));
    }

    /// Waits until no operation is in flight for the open. The open must be sealed before.
    pub async fn drain_open(&self, open: OpenRef) {
        invariant!(self.was_sealed(open), "an open is sealed before it is drained");
        self.inflight.drain_open(open.open).await;
    }

    /// Waits until all operations have ended that are reading or changing the file now. Others are
    /// not waited for, because locks and leases do not concern them: a sync can take minutes.
    pub async fn drain_file(&self, file: FileKey) {
        self.inflight.drain_file(file).await;
    }

    /// Like [`IoGate::drain_file`], for a request that another node repeats: all calls for the log entry at `index` wait for
    /// the same operations. Not for this node's own grants, which share one index under a delegation.
    pub async fn drain_file_for_peer(&self, file: FileKey, index: u64) {
        self.inflight.drain_file_for_peer(file, index).await;
    }

    pub fn operations_begun(&self) -> u64 {
        self.inflight.last_ticket()
    }

    /// When the oldest operation in flight began, on the boot clock.
    pub fn oldest_start(&self) -> Option<Duration> {
        self.inflight.oldest_start()
    }

    /// Number of operations between entering and leaving.
    pub fn operation_count(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.operation_count)
    }

    /// Fails if the open is sealed, or if this incarnation does not own it.
    pub fn check_seal_and_owner(&self, open: OpenRef) -> Result<(), GateError> {
        if self.inflight.is_sealed(open) {
            // A CLOSE, or the end of the session, is being written to the log.
            sometimes!("operation_comes_after_the_seal");
            return Err(GateError::Closed);
        }
        self.check_generation(open)
    }

    /// Fails unless this incarnation owns the open in this generation.
    fn check_generation(&self, open: OpenRef) -> Result<(), GateError> {
        let state = self.cluster.state();
        // No other node can take over a transient open.
        if open.is_transient() || rights::owns(&state, open, self.cluster.incarnation()) {
            Ok(())
        } else if state.open(open.open).is_none_or(Open::is_closing) {
            Err(GateError::Closed)
        } else {
            sometimes!("operation_of_an_open_that_was_taken_over");
            Err(GateError::Lost)
        }
    }

    /// Waits until the node lease is valid. Fails once this incarnation is fenced.
    pub(super) async fn wait_for_node_lease(&self) -> Result<(), GateError> {
        let is_valid = self.node_lease.wait_until_valid(&*self.clock).await;
        if is_valid { Ok(()) } else { Err(GateError::Ended) }
    }
}
