//! The work of a handover that can be done while clients are served, so that little of it falls into their pause.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::task;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::debug;

use super::group::Group;
use crate::opens::syncs;
use crate::opens::teardown::CONCURRENT_SYNCS_MAX;
use crate::session::Session;
use crate::{Node, takeover};

/// After a pass that was this short, the one in the pause will be short, too.
const SHORT_PASS: Duration = Duration::from_millis(100);
/// Passes get no shorter while a client writes as fast as the storage can.
const PASSES_MAX: u32 = 3;

/// Runs one pass after the other.
#[derive(Default)]
pub(super) struct Preparation {
    running: Option<(JoinHandle<()>, Instant)>,
    passes: u32,
    was_short: bool,
}

impl Preparation {
    /// Begins a pass, unless one is running.
    pub fn advance(&mut self, node: &Arc<Node>, groups: &[Group]) {
        if let Some((_, started_at)) = self.running.take_if(|(pass, _)| pass.is_finished()) {
            self.passes += 1;
            self.was_short = started_at.elapsed() <= SHORT_PASS;
        }
        self.running.get_or_insert_with(|| (spawn_pass(node, groups), Instant::now()));
    }

    pub fn is_sufficient(&self) -> bool {
        self.was_short || self.passes >= PASSES_MAX
    }
}

/// Brings all opens into the log, and their writes onto the storage. The task is never cancelled, because the gate counts its syncs.
pub(super) fn spawn_pass(node: &Arc<Node>, groups: &[Group]) -> JoinHandle<()> {
    let node = Arc::clone(node);
    let sessions: Vec<_> = groups.iter().flat_map(|group| group.sessions.clone()).collect();
    task::spawn(async move {
        if sessions.is_empty() {
            return;
        }
        let takeovers = join_all(sessions.iter().map(|session| takeover::end(&node, session)));
        tokio::join!(biased; node.return_delegations_where(|_| true), takeovers, sync(&node, &sessions));
    })
}

async fn sync(node: &Node, sessions: &[Arc<Session>]) {
    let opens = sessions.iter().flat_map(|session| session.file_opens());
    let unsynced: Vec<_> = opens.filter(|open| open.descriptor.needs_sync_at_close()).collect();
    for chunk in unsynced.chunks(CONCURRENT_SYNCS_MAX) {
        let results = join_all(chunk.iter().map(|open| syncs::flush(node, open))).await;
        // The open stays unsynced, and so does not move. Its client gets the same error at its next flush or close.
        for failure in results.into_iter().filter_map(Result::err) {
            debug!(?failure, "cannot sync a file before a handover");
        }
    }
}
