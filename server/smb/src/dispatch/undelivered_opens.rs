//! Closes opens whose CREATE succeeded while its connection died. The session may go on over
//! another connection. A client that cannot replay the CREATE never gets the FileId, and
//! nothing else would close it.

use std::slice;
use std::sync::Arc;

use holdfast_node::active_work::WorkItem;
use holdfast_node::opens::teardown;
use holdfast_node::session::LocalOpen;
use holdfast_node::{Node, duties};
use tokio::sync::oneshot;
use tracing::info;

/// Opens that responses give to the client, until their frame is written.
#[derive(Default)]
pub(super) struct UndeliveredOpens(Vec<(oneshot::Receiver<()>, Vec<Arc<LocalOpen>>)>);

impl UndeliveredOpens {
    /// Records the opens of responses that are about to be sent in one frame. If an open could get
    /// lost, this returns a channel that the writer of the frame has to signal.
    pub(super) fn track(
        &mut self,
        node: &Node,
        granted: &[Arc<LocalOpen>],
    ) -> Option<oneshot::Sender<()>> {
        if granted.is_empty() {
            return None;
        }
        let state = node.cluster.state();
        let could_be_lost = |local: &&Arc<LocalOpen>| {
            let found =
                state.open_by_ref(local.open_ref).filter(|_| !local.response_queued.is_raised());
            found.is_some_and(|open| !open.is_recoverable_without_response())
        };
        let opens: Vec<_> = granted.iter().filter(could_be_lost).cloned().collect();
        if opens.is_empty() {
            return None;
        }
        let (written_tx, written_rx) = oneshot::channel();
        self.0.push((written_rx, opens));
        Some(written_tx)
    }

    /// Closes the opens that were not delivered. Called after the last request of the frame, which
    /// may be the CLOSE of one of them.
    pub(super) fn close_undelivered(self, node: Arc<Node>) {
        if self.0.is_empty() {
            return;
        }
        tokio::spawn(async move {
            for (written, opens) in self.0 {
                if written.await.is_err() {
                    for local in opens {
                        Box::pin(close(&node, &local)).await;
                    }
                }
            }
        });
    }
}

async fn close(node: &Arc<Node>, local: &Arc<LocalOpen>) {
    // Without another connection the session ends, and the open with it.
    let session = node.sessions.get(local.session);
    let Some(session) = session.filter(|session| session.connection().is_some()) else { return };
    let _claim = node.active_work.claim(WorkItem::Open(local.open_ref)).await;
    if session.file_open(local.open_ref).is_none() {
        return;
    }
    info!(open = %local.open_ref.open, "closing an open: its response did not reach the client");
    // Requests of the same frame may have written through it.
    teardown::seal_and_sync(node, slice::from_ref(local)).await;
    node.watches.remove_for_opens(slice::from_ref(local)).await;
    session.remove_open(local.volatile);
    duties::close_undelivered_open(node, local.open_ref).await;
}
