//! Keeps the programs of a Linux client waiting until its kernel has reclaimed their opens.
//!
//! The kernel reclaims opens one by one, while it already repeats the requests on which programs wait. A program that woke up
//! now could use a FileId whose reclaim is under way, and get EBADF.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_cluster::state::ClusterState;
use holdfast_cluster::task;
use holdfast_node::connection::{HoldReason, RequestHold};
use holdfast_node::request::SessionContext;
use holdfast_proto::types::{OpenId, ShareId};
use tokio::time::sleep;

/// The client may have forgotten an open.
const HOLD_MAX: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The time that the client gets to process the response to its last reclaim.
const RESPONSE_DELAY: Duration = Duration::from_millis(20);

/// To be called before the response to a TREE_CONNECT.
pub(super) fn begin(context: &SessionContext, share: ShareId) {
    if !context.connection.is_linux_client() {
        return;
    }
    let mut awaited = unreclaimed_opens(context, &context.node.cluster.state(), share);
    if awaited.is_empty() {
        return;
    }
    let (node, session) = (Arc::clone(&context.node), Arc::clone(&context.session));
    let is_awaited = move |id| {
        node.cluster.state().open(id).is_some_and(|it| session.file_open(it.open_ref()).is_none())
    };
    let reclaimed = async move {
        while let Some(id) = awaited.pop() {
            while is_awaited(id) {
                sleep(POLL_INTERVAL).await;
            }
        }
        sleep(RESPONSE_DELAY).await;
    };
    let connection = Arc::clone(&context.connection);
    let mut holding = Box::pin(async move {
        connection
            .intake
            .hold_until(HoldReason::Reclaim(share), RequestHold::Repeatable, HOLD_MAX, reclaimed)
            .await;
    });
    if (&mut holding).now_or_never().is_none() {
        task::spawn(holding);
    }
}

/// The disconnected opens of this client and user on the share.
pub(super) fn unreclaimed_opens(
    context: &SessionContext,
    state: &ClusterState,
    share: ShareId,
) -> Vec<OpenId> {
    let is_own = |id: &OpenId| {
        state.open(*id).is_some_and(|it| it.share == share && *it.owner == context.session.sid)
    };
    state.disconnected_opens(context.session.client_guid).filter(is_own).collect()
}
