//! Keeps the roster and the links in step with Raft's membership.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::network::PeerLinks;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::storage::Raft;

/// Updates roster and links whenever Raft's membership or vote changes, until Raft ends.
pub async fn track_membership(raft: Raft, roster: Arc<MemberRoster>, links: Arc<PeerLinks>) {
    let mut metrics = raft.server_metrics();
    let mut tracked = None;
    loop {
        let (membership, vote) = {
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.clone(), metrics.vote)
        };
        // On a follower, these metrics change with every message of the leader.
        let current = Some((*membership.log_id(), vote));
        if tracked != current {
            tracked = current;
            roster.update(&membership);
            if !roster.awaits_admission() {
                links.update_members(&roster.members());
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
