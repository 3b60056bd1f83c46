//! What a leader finishes by itself: a half-changed membership, and the exclusion of a node whose removal is in the
//! log.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::MemberChangeExecutor;
use crate::members::MemberInfo;

/// How often the leader checks for unfinished changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Rounds for which a change must stay unfinished before the leader acts: its own request may still be finishing it.
const CHECKS_BEFORE_FINISHING: u32 = 3;

/// Runs until the node closes.
pub async fn finish_unfinished_changes(executor: Arc<MemberChangeExecutor>) {
    let mut unfinished_checks = 0;
    loop {
        sleep(CHECK_INTERVAL).await;
        if executor.submitter.raft.as_leader().is_err() {
            unfinished_checks = 0;
            continue;
        }
        let view = executor.view(None);
        let is_removed = |member: &&MemberInfo| view.state.is_removed(member.node);
        let removed = view.members.iter().find(is_removed).map(|member| member.node);
        if !view.is_joint && removed.is_none() {
            unfinished_checks = 0;
            continue;
        }
        unfinished_checks += 1;
        if unfinished_checks < CHECKS_BEFORE_FINISHING {
            continue;
        }
        let Some(_guard) = executor.try_lock_step() else { continue };
        let finished = match removed {
            _ if view.is_joint => executor.finish_joint_config().await.map(drop),
            // This node hands leadership over when it notices its own end.
            Some(node) if node == view.own_id => continue,
            Some(node) => executor.exclude(node, None).await,
            None => continue,
        };
        match finished {
            Ok(()) => tracing::info!(
                removed = removed.map(|node| node.0),
                "finished an interrupted membership change"
            ),
            Err(status) => {
                tracing::warn!(why = ?status, "cannot finish an interrupted membership change yet")
            }
        }
    }
}
