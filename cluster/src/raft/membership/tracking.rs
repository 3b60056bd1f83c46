//! Keeps the roster and the links in step with Raft's membership.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::network::PeerLinks;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::storage::Raft;

/// Updates roster and links whenever Raft's membership changes, until Raft ends.
pub async fn track_membership(raft: Raft, roster: Arc<MemberRoster>, links: Arc<PeerLinks>) {
    let mut metrics = raft.server_metrics();
    loop {
        let membership = metrics.borrow_watched().membership_config.clone();
        roster.update(&membership);
        if !roster.awaits_admission() {
            links.update_members(&roster.members());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
