//! The server's interface to the cluster: submit commands, read the local replica, send requests to other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_proto::types::{FileKey, NodeId, OpenId};
use tokio::sync::Notify;

use crate::change::ChangeFeed;
use crate::command::{Command, DutyId, IntentId, NodeIncarnation, SubmitId};
use crate::command::{FileLocation, LocatedDirectory, OpenTerms};
use crate::members::{MemberChange, MemberChangeStatus, MemberInfo};
use crate::outcome::Outcome;
use crate::peer::{NoPeerReply, PeerReply, PeerRequest};
use crate::ports::Clock;
use crate::state::{ClusterState, NameHolder};

/// A node lease's length, counted on the boot clock from the moment at which its renewal was sent.
pub const NODE_LEASE_LENGTH: Duration = Duration::from_millis(1500);

/// Why a submit has no outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SubmitError {
    /// No leader, or no quorum, within the time given. The command may still be applied:
    /// unknown is not failed.
    #[error("the cluster did not reply in time: whether the command was carried out is unknown")]
    Unknown,
    /// This node is fenced, leaving or shutting down: its commands are refused.
    #[error("this node has left the cluster or was fenced, and must restart")]
    Ended,
}

/// The cluster, as one node sees it.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// This node and its incarnation.
    fn incarnation(&self) -> NodeIncarnation;
    /// The upper half of this incarnation's session ids.
    fn session_prefix(&self) -> u32;
    /// The local replica as of the last entry applied and published. A cheap clone; lags the
    /// leader.
    fn state(&self) -> Arc<ClusterState>;
    /// Notifies its waiters after each change of [`Cluster::state`], also by a delegated decision.
    fn state_changed(&self) -> &Notify;
    /// The log index of the last entry that [`Cluster::state`] shows.
    fn applied_index(&self) -> u64;
    /// Submits and waits for the local apply. Repeats under the same [`SubmitId`] until an
    /// outcome is known or about 10 s have passed. May return [`Outcome::Waiting`].
    async fn submit(&self, command: Command) -> Result<Outcome, SubmitError>;
    /// Waits until a waiting command of this node is settled. The caller bounds the wait and
    /// submits [`Command::CancelWait`] to end it. Returns at once if it is settled already.
    async fn wait_settled(&self, wait: SubmitId) -> Result<Outcome, SubmitError>;
    /// True if the open of `command` can be served as a [`crate::state::TransientOpen`], which nothing records.
    /// Otherwise the command has to be submitted.
    async fn allows_transient_open(&self, command: &Command) -> Result<bool, SubmitError>;
    /// True if a delegation covers the creation of a file at `location`. Waits for one that is worth requesting first.
    async fn may_create_without_log(
        &self,
        terms: &OpenTerms,
        location: &FileLocation,
    ) -> Result<bool, SubmitError>;
    /// Reports the keys and names of the subdirectories that a client has listed, so that their delegations can precede a walk.
    fn record_listing(&self, listed: &LocatedDirectory, subdirectories: &[(FileKey, String)]);
    /// True if a delegation keeps other nodes from renaming or deleting the file of `open`, which must have a single name.
    /// The replica is then current for that file. Counts as a use of the delegation.
    fn delegation_covers_open(&self, open: OpenId) -> bool;
    /// True if the client of a deletion that the storage has carried out may get its response before
    /// [`Command::EndDuty`] is in the log.
    fn may_respond_before_end_duty(&self, duty: DutyId) -> bool;
    /// Forwards the new name of a staged create to the watches of trees, if there are any. False if these need the end of the
    /// create before its client gets the response.
    async fn forward_staged_create(&self, intent: IntentId) -> Result<bool, SubmitError>;
    /// Lets this node's next command carry the end of a staged create or duty that has succeeded. If the step is still in
    /// the state when the future resolves, the caller submits its end.
    fn defer_end(&self, step: NameHolder) -> BoxFuture<'static, ()>;
    /// Returns the delegation of a directory, because another node needs it. What clients of this node
    /// have open there is recorded in the log. If that takes long, fails with [`SubmitError::Unknown`] and goes on.
    async fn return_delegation(&self, dir: FileKey) -> Result<(), SubmitError>;
    /// Returns once the replica has applied the leader's read index. A refusal that depends on replicated state must
    /// wait for that.
    async fn read_index(&self) -> Result<(), SubmitError>;
    /// Returns once the replica has applied and published `index`.
    async fn wait_applied(&self, index: u64);
    /// Sends a request to another node, or to this one. Fails if no reply comes within `timeout`.
    async fn request_peer(
        &self,
        peer: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Result<PeerReply, NoPeerReply>;
    /// Reports that another node must be fenced although it renews its lease, because it holds this one up. The leader
    /// suspects the node if a majority is left without it. The report is valid for 15 s.
    fn report_stuck(&self, incarnation: NodeIncarnation);
    /// Has a node fenced for an administrator: like [`Cluster::report_stuck`], but even if no majority is left.
    fn order_fence(&self, incarnation: NodeIncarnation) {
        self.report_stuck(incarnation);
    }
    /// If this node leads, hands leadership over to another live node, so that clients need not wait for an election
    /// timeout. Returns when another node leads, or when none has taken over.
    async fn transfer_leadership(&self);
    /// Every member of the cluster, by id.
    fn members(&self) -> Vec<MemberInfo>;
    /// The nodes whose majority decides.
    fn voters(&self) -> Vec<NodeId> {
        self.members().iter().filter(|member| member.is_voter).map(|member| member.node).collect()
    }
    /// Has the leader take the next step of a change of the members. Called again until the change is done. None: no
    /// leader has replied in time, and the change may go on.
    async fn change_members(&self, change: MemberChange) -> Option<MemberChangeStatus>;
    /// Changes that log entries make in directories, reported as this node applies them.
    fn changes(&self) -> &ChangeFeed;
    /// This node's right to touch the storage.
    fn node_lease(&self) -> &Arc<NodeLease>;
}

impl dyn Cluster + '_ {
    /// Returns once `condition` holds for the local replica. It is evaluated after every change, so it must be cheap.
    pub async fn wait_for_state(&self, condition: impl Fn(&ClusterState) -> bool) {
        loop {
            // Created before the check, so that a change in between is not missed.
            let changed = self.state_changed().notified();
            if condition(&self.state()) {
                return;
            }
            changed.await;
        }
    }
}

/// A node's right to touch the storage, granted by the leader and counted from the moment at
/// which the renewal was *sent*. Read by the gate before and after each storage operation; a
/// watchdog outside the async runtime reads it too.
#[derive(Debug, Default)]
pub struct NodeLease {
    /// End of the right, in nanoseconds of [`crate::ports::Clock::boot`]; 0: none.
    deadline_nanos: AtomicU64,
    /// When the last granted renewal was sent, on the boot clock.
    last_renewal_sent_nanos: AtomicU64,
    /// Grants are void if their renewal was sent before this time of the boot clock.
    revoked_at_nanos: AtomicU64,
    /// The incarnation was fenced: no renewal brings the right back.
    fenced: AtomicBool,
    /// The node reaches a leader that has a quorum. Otherwise the node does not listen for clients.
    connected: AtomicBool,
    /// The lease has expired only lately, and all other nodes report that they have none either.
    is_outage_cluster_wide: AtomicBool,
    /// No volume uses timed fencing, so storage operations may outlast the node lease.
    takeover_needs_proof: AtomicBool,
    /// Signalled by each renewal, and by the fence.
    changed: Notify,
}

impl NodeLease {
    /// Extends the right to `deadline` on the boot clock; never shortens it.
    pub fn extend_to(&self, deadline: Duration) {
        self.deadline_nanos.fetch_max(deadline.as_nanos() as u64, Ordering::AcqRel);
        self.changed.notify_waiters();
    }

    /// Extends the right by a renewal that was sent at `sent_at`.
    pub fn renew(&self, sent_at: Duration, length: Duration) {
        self.last_renewal_sent_nanos.fetch_max(sent_at.as_nanos() as u64, Ordering::AcqRel);
        self.extend_to(sent_at + length);
    }

    /// When the last granted renewal was sent. The deadline does not show that, because the length of a lease depends
    /// on the leader.
    pub fn last_renewal_sent_at(&self) -> Duration {
        let sent_at = Duration::from_nanos(self.last_renewal_sent_nanos.load(Ordering::Acquire));
        sent_at.max(self.deadline().saturating_sub(NODE_LEASE_LENGTH))
    }

    /// True if the right holds at `now` of the boot clock.
    pub fn is_valid_at(&self, now: Duration) -> bool {
        !self.fenced.load(Ordering::Acquire) && now < self.deadline()
    }

    /// When the right ends, on the boot clock.
    pub fn deadline(&self) -> Duration {
        let granted_until = self.deadline_nanos.load(Ordering::Acquire);
        let revoked_at = self.revoked_at_nanos.load(Ordering::Acquire);
        let is_revoked =
            revoked_at > 0 && self.last_renewal_sent_nanos.load(Ordering::Acquire) <= revoked_at;
        Duration::from_nanos(if is_revoked { granted_until.min(revoked_at) } else { granted_until })
    }

    /// Ends the right at `now`, whatever was granted. Only a renewal that is sent later brings it back.
    pub fn expire_at(&self, now: Duration) {
        self.revoked_at_nanos.fetch_max(now.as_nanos() as u64, Ordering::AcqRel);
    }

    /// Records that the incarnation was fenced.
    pub fn set_fenced(&self) {
        self.fenced.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until the right holds. False once the incarnation is fenced.
    pub async fn wait_until_valid(&self, clock: &dyn Clock) -> bool {
        while !self.is_valid_at(clock.boot()) {
            // Created before the checks, so that a change in between is not missed.
            let changed = self.changed.notified();
            if self.is_fenced() {
                return false;
            }
            if !self.is_valid_at(clock.boot()) {
                changed.await;
            }
        }
        true
    }

    /// Returns once [`Self::is_fenced`] is true.
    pub async fn wait_until_fenced(&self) {
        loop {
            // Created before the check, so that a change in between is not missed.
            let changed = self.changed.notified();
            if self.is_fenced() {
                return;
            }
            changed.await;
        }
    }

    /// True once the incarnation is known to be fenced.
    pub fn is_fenced(&self) -> bool {
        self.fenced.load(Ordering::Acquire)
    }

    /// Records whether every volume needs a proof before it is taken over.
    pub fn set_takeover_needs_proof(&self, needs_proof: bool) {
        self.takeover_needs_proof.store(needs_proof, Ordering::Release);
    }

    /// True if no other node takes a volume over just because the right has ended.
    pub fn takeover_needs_proof(&self) -> bool {
        self.takeover_needs_proof.load(Ordering::Acquire)
    }

    /// Records whether a leader with a quorum is reached.
    pub fn set_connected(&self, connected: bool) {
        self.connected.store(connected, Ordering::Release);
    }

    /// True if a leader with a quorum was reached lately.
    pub fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Acquire)
    }

    pub fn set_outage_cluster_wide(&self, is_cluster_wide: bool) {
        self.is_outage_cluster_wide.store(is_cluster_wide, Ordering::Release);
    }

    /// True unless clients would be better off on another node. Without a lease their requests wait.
    pub fn keeps_connections(&self) -> bool {
        // In this order, because a renewal connects before the outage is found to be over.
        self.is_outage_cluster_wide.load(Ordering::Acquire) || self.is_connected()
    }
}
