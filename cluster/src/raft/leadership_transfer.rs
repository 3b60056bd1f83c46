//! The transfer of leadership to another node.
//!
//! During a transfer, openraft's leader refuses writes and reads until it learns of a higher term. If no other node
//! takes over, it stands for election again, but only with a healthy log disk and a quorum for its pre-vote. Otherwise
//! the transfer would last for ever, so the leader steps down when it takes too long.
//!
//! A leader whose process has ended cannot transfer anything, but the next process of its node can do so in its place.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use tokio::time::sleep;

use super::messages::encode_transfer_request;
use super::network::{FrameBody, PeerLinks};
use crate::members::MemberInfo;
use crate::raft::storage::Raft;
use crate::raft::type_config::{LogId, NodeId, TypeConfig, Vote};
use crate::sometimes;
use crate::task;

/// Number of election time-outs that other nodes have to take over.
const TRANSFER_ELECTION_TIMEOUTS: u64 = 4;
/// After this time, the other nodes have elected a leader by themselves.
const RESIGNATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The ids of members begin with 1.
const NO_NODE: NodeId = 0;

/// Begins to transfer leadership to `successor`. Does nothing if this node does not lead.
///
/// # Errors
/// Raft has stopped.
pub async fn start_transfer(raft: &Raft, successor: NodeId) -> Result<(), Fatal<TypeConfig>> {
    let Ok(term) = raft.as_leader().map(|leader| leader.term()) else { return Ok(()) };
    // The task comes first, because the caller may stop waiting after Raft has taken the request.
    task::spawn(step_down_if_overdue(raft.clone(), term, successor));
    raft.trigger().transfer_leader(successor).await
}

/// Whether this node has voted for another one, or follows it. A leader that stands for election again has not.
pub fn has_yielded(raft: &Raft) -> bool {
    raft.metrics().borrow_watched().vote.leader_id.voted_for != *raft.node_id()
}

/// Notifies the other voters that the leader of `term`, which was an earlier process of the node `own_id`, has ended.
/// One of them then stands for election at once. Otherwise they would trust the leader for an election timeout, and
/// wait for another.
///
/// The caller holds the lock of the data directory, so the earlier process grants no more node leases. Nodes that have
/// seen a later term ignore the message. If it is lost, they time out as usual.
pub async fn resign_for_predecessor(
    own_id: NodeId,
    term: u64,
    members: Vec<MemberInfo>,
    links: Arc<PeerLinks>,
) {
    let others = members.iter().filter(|member| member.is_voter && member.node.0 != own_id);
    // This node is no candidate for successor: it has no connections yet, and may be about to fail again.
    let Some(successor) = others.clone().find(|member| !member.is_arbiter) else { return };
    sometimes!("restarted_leader_resigns");
    let request =
        TransferLeaderRequest::new(Vote::new_committed(term, own_id), successor.node.0, None);
    let notify = async |member: &MemberInfo| {
        let Some(link) = links.get(member.node.0) else { return };
        let body = FrameBody::TransferLeader(encode_transfer_request(&request));
        if let Err(error) = link.call(body, RESIGNATION_TIMEOUT).await {
            tracing::debug!(node = %member.node, %error, "cannot notify a node that its leader has ended");
        }
    };
    join_all(others.map(notify)).await;
}

async fn step_down_if_overdue(raft: Raft, term: u64, successor: NodeId) {
    sleep(Duration::from_millis(raft.config().election_timeout_max * TRANSFER_ELECTION_TIMEOUTS))
        .await;
    if !raft.as_leader().is_ok_and(|leader| leader.term() == term) {
        return;
    }
    sometimes!("transfer_of_leadership_is_overdue");
    tracing::warn!(
        successor,
        "no other node has taken over leadership: standing for election again"
    );
    // openraft has no call to step down, so this node spends its vote of the next term. Other nodes adopt that vote. It must
    // name no member: a deposed leader that learnt of a vote for itself would not give up its old term.
    let last_index = raft.metrics().borrow_watched().last_log_index;
    let request = VoteRequest {
        vote: Vote::new(term + 1, NO_NODE),
        last_log_id: last_index.map(|index| LogId::new_term_index(term, index)),
        leadership_transfer_from: Some(Vote::new_committed(term, *raft.node_id())),
    };
    if let Err(error) = raft.vote(request).await {
        tracing::debug!(%error, "cannot step down: Raft has stopped");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_proto::types::{self, Guid};
    use openraft::ReadPolicy;

    use super::*;
    use crate::disk::sim::{SimDisk, SimLatency};
    use crate::kv::DiskStore;
    use crate::raft::log_health::LogHealth;
    use crate::raft::network::NoLinks;
    use crate::raft::replica::LocalReplica;
    use crate::raft::storage::log_store::LogStore;
    use crate::raft::storage::snapshot_store::SnapshotStore;
    use crate::raft::storage::state_machine::StateMachine;
    use crate::raft::type_config::PeerNode;
    use crate::version;
    use crate::wal::{Wal, WalConfig, WalIdentity};

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(30));

    /// Node 1, which is the only voter and leads.
    async fn only_voter() -> Raft {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let identity = WalIdentity { cluster: [1; 16], node: 1 };
        Wal::create(disk.boot(), identity).await.unwrap();
        let sizes = WalConfig { reserve_bytes: 0, ..WalConfig::default() };
        let log = LogStore::open(disk.boot(), identity, sizes).await.unwrap();
        let kv = DiskStore::open(SimDisk::new(2, SimLatency::NONE).boot()).await.unwrap();
        let snapshots = Arc::new(SnapshotStore::new(Arc::new(kv)));
        let (replica, _effects) = LocalReplica::new(types::NodeId(1));
        let health = LogHealth::new(log.wal().clone());
        let machine =
            StateMachine::open(version::NEWEST, Guid([1; 16]), replica, snapshots, health);
        let raft = Raft::new(1, Arc::default(), NoLinks, log, machine.await.unwrap());
        let raft = raft.await.unwrap();
        raft.initialize(BTreeMap::from([(1, PeerNode::default())])).await.unwrap();
        raft.wait(TIMEOUT).applied_index_at_least(Some(1), "the first term").await.unwrap();
        raft
    }

    #[tokio::test]
    async fn a_leader_serves_again_if_no_node_takes_over() {
        let raft = only_voter().await;

        start_transfer(&raft, 2).await.unwrap();
        assert!(raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_err());

        raft.wait(TIMEOUT).applied_index_at_least(Some(2), "a new term").await.unwrap();
        raft.ensure_linearizable(ReadPolicy::ReadIndex).await.unwrap();
    }

    #[tokio::test]
    async fn a_leader_that_may_not_stand_for_election_steps_down() {
        let raft = only_voter().await;
        raft.runtime_config().elect(false);

        start_transfer(&raft, 2).await.unwrap();
        assert!(!has_yielded(&raft));

        raft.wait(TIMEOUT)
            .metrics(|metrics| !metrics.state.is_leader(), "a follower")
            .await
            .unwrap();
        assert!(has_yielded(&raft));
    }
}
