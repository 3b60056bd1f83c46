//! The messages by which nodes claim single files. None of them waits for a disk, unless it recalls a file that is open.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_proto::types::FileKey;
use tokio::time::timeout;

use super::machine::{ClaimAttempt, ClaimResult};
use super::recording;
use crate::command::{Command, NodeIncarnation};
use crate::handle::Cluster;
use crate::peer::{PeerReply, PeerRequest};
use crate::raft::submit::submitter::CommandSubmitter;
use crate::{sometimes, task};

/// How long an open waits for its claim before the log decides about it.
const CLAIM_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a holder works on a recall before it replies that it needs more time.
pub(super) const RETURN_REPLY_TIMEOUT: Duration = Duration::from_millis(250);

/// Claims the file of `command`, if that keeps the command out of the log. True if all peers have agreed just now.
pub(super) async fn claim_if_useful(
    cluster: &dyn Cluster,
    submitter: &CommandSubmitter,
    command: &Command,
) -> bool {
    let now = submitter.clock.boot();
    let attempt = submitter.replica.with_delegated(|machine| machine.begin_claim(command, now));
    let Some(attempt) = attempt.flatten() else { return false };
    let mut guard = AttemptGuard { submitter, attempt, result: ClaimResult::InUse };
    let replies = Box::pin(timeout(CLAIM_TIMEOUT, ask_peers(cluster, &guard.attempt)));
    guard.result = replies.await.unwrap_or(ClaimResult::Unavailable);
    guard.result == ClaimResult::Granted
}

async fn ask_peers(cluster: &dyn Cluster, attempt: &ClaimAttempt) -> ClaimResult {
    let requests = attempt
        .peers
        .iter()
        .map(|peer| cluster.request_peer(peer.node, attempt.request(), CLAIM_TIMEOUT));
    for reply in join_all(requests).await {
        match reply {
            // The peer's earlier opens of the file would otherwise appear in this replica beside the delegated ones.
            Ok(PeerReply::ClaimGranted { applied_index }) => {
                cluster.wait_applied(applied_index).await
            }
            Ok(PeerReply::FileInUse) => return ClaimResult::InUse,
            Ok(_) | Err(_) => return ClaimResult::Unavailable,
        }
    }
    ClaimResult::Granted
}

/// Finishes an attempt, also if its request is cancelled.
struct AttemptGuard<'a> {
    submitter: &'a CommandSubmitter,
    attempt: ClaimAttempt,
    result: ClaimResult,
}

impl Drop for AttemptGuard<'_> {
    fn drop(&mut self) {
        let now = self.submitter.clock.boot();
        self.submitter
            .replica
            .with_delegated(|machine| machine.finish_claim(&self.attempt, self.result, now));
    }
}

/// Answers a request about a claim, or the recall of a subtree. None for other requests, and if delegation is disabled.
pub async fn handle_request(
    submitter: &Arc<CommandSubmitter>,
    from: NodeIncarnation,
    request: &PeerRequest,
) -> Option<PeerReply> {
    let replica = &submitter.replica;
    match *request {
        PeerRequest::ClaimFile { file, dir, delegation_index } => replica
            .with_delegated(|machine| machine.answer_claim(from, file, dir, delegation_index)),
        PeerRequest::RecallClaim { file } => {
            match replica.with_delegated(|machine| machine.release_claim(file))? {
                true => Some(record_recalled_file(submitter, file).await),
                false => Some(PeerReply::Done),
            }
        }
        PeerRequest::RecallSubtree { top } => {
            let now = submitter.clock.boot();
            let dirs = replica.with_delegated(|machine| machine.start_subtree_recall(top, now))?;
            recording::return_in_background(submitter, dirs);
            Some(PeerReply::Done)
        }
        _ => None,
    }
}

async fn record_recalled_file(submitter: &Arc<CommandSubmitter>, file: FileKey) -> PeerReply {
    sometimes!("claimed_file_is_recalled_while_open");
    let now = submitter.clock.boot();
    submitter.replica.with_delegated(|machine| machine.record_contention(file, now));
    let submitter = Arc::clone(submitter);
    let task =
        task::spawn(
            async move { recording::record_files(&submitter, BTreeSet::from([file])).await },
        );
    match timeout(RETURN_REPLY_TIMEOUT, task).await {
        Ok(Ok(Ok(()))) => PeerReply::Done,
        // The requester asks again, until the file is recorded or this incarnation has ended.
        _ => PeerReply::NotNow,
    }
}
