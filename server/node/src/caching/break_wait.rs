//! Waits until clients were notified of lease breaks. An operation that changes what other clients
//! may have cached is answered only after that. Clients that are away, or whose node is fenced, are
//! not waited for.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_cluster::command::{Command, NodeLife};
use holdfast_cluster::outcome::BrokenLease;
use holdfast_cluster::planted::{self, PlantedBug};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{LeaseId, NodeRecord, NodeStatus, State};
use holdfast_proto::types::FileKey;

use crate::Node;
use crate::peers::peer_silence::PeerSilence;
use crate::ports::{PeerReply, PeerRequest};
use crate::request::Failure;
use crate::session::LocalOpen;

/// Timeout of one request to a node.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an asked node tries to send a notification before it answers "not now".
pub const SEND_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause between two requests to a node.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until every client that has cached the listing of a directory was notified of its change.
/// This node must have applied the entry that broke the leases.
pub async fn wait_for_directory_breaks(node: &Node, dir: FileKey) {
    let untold = node.cluster.state().untold_of_listing(dir);
    wait_until_breaks_sent(node, node.cluster.applied(), &untold).await;
}

/// Waits until every client that keeps a file open under a lease was asked to close it. The file is
/// to be removed or renamed. This node must have applied the entry that broke the leases.
pub async fn wait_for_handle_breaks(node: &Node, file: FileKey) {
    let unasked = node.cluster.state().unasked_to_close(file);
    wait_until_breaks_sent(node, node.cluster.applied(), &unasked).await;
}

/// Breaks the leases on the directory of an open whose size, times or attributes were changed. The
/// log's end is read first, because this replica may not have applied the newest leases.
pub async fn break_directory_leases(node: &Node, open: &LocalOpen) -> Result<(), Failure> {
    open.descriptor.begin_telling();
    let told = async {
        if !node.cluster.state().decides_alone_about(open.open.open) {
            node.cluster.read_index().await?;
        }
        let state = node.cluster.state();
        let Some(dir) = state.open_at(open.open).map(|open| open.place.listed_in()) else {
            return Ok(());
        };
        if state.is_listing_cached(open.open.open) {
            node.cluster.submit(Command::BreakListing { open: open.open }).await?;
        }
        wait_for_directory_breaks(node, dir).await;
        Ok(())
    };
    told.await.inspect_err(|_| open.descriptor.note_listed())
}

/// Waits until every node that has to send one of the notifications has sent it. `index` is the
/// entry that broke the leases.
pub async fn wait_until_breaks_sent(node: &Node, index: u64, broken: &[BrokenLease]) {
    let tellers: FuturesUnordered<_> =
        broken.iter().map(|lease| wait_one(node, index, lease)).collect();
    tellers.collect::<Vec<()>>().await;
}

async fn wait_one(node: &Node, index: u64, lease: &BrokenLease) {
    let Some(teller) = lease.teller else { return };
    let request = PeerRequest::BreakTold {
        client_guid: lease.client_guid,
        key: lease.key,
        epoch: lease.epoch,
        index,
    };
    let mut silence = PeerSilence::new(node, teller);
    while !has_no_say(&node.cluster.state(), lease, teller) {
        // This node is asked in the same way if it has to send the notification itself.
        // Another reply than this one: the client's socket does not take the notification yet.
        let what = "whether a lease break was sent";
        if silence.ask(node, request.clone(), ASK_TIMEOUT, what).await == Some(PeerReply::Done) {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    sometimes!("teller_of_a_break_is_fenced");
}

/// True if the node need not be waited for: it has ended, or it is fenced from the volume of the
/// lease's file.
fn has_no_say(state: &State, lease: &BrokenLease, teller: NodeLife) -> bool {
    let id = LeaseId { client_guid: lease.client_guid, key: lease.key };
    let given_up = |(file, _): (FileKey, _)| state.is_cut_off(teller, file.volume);
    let is_suspected = |record: &NodeRecord| matches!(record.status, NodeStatus::Suspected { .. });
    if planted::is(PlantedBug::BreakSkipsSuspected)
        && state.node(teller.node).is_some_and(is_suspected)
    {
        return true;
    }
    state.has_ended(teller) || state.lease(id).is_some_and(given_up)
}
