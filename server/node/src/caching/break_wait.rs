//! Waits until clients were notified of lease breaks. An operation that changes what other clients
//! may have cached gets its response only after that. Clients that are disconnected, or whose node
//! is fenced, are not waited for.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::outcome::{BrokenLease, Outcome};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::{ClusterState, LeaseId};
use holdfast_proto::types::FileKey;

use crate::Node;
use crate::peers::peer_silence::PeerSilenceTracker;
use crate::ports::{PeerReply, PeerRequest};
use crate::request::RequestFailure;
use crate::session::LocalOpen;

/// Timeout of one request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the receiver of `AwaitBreakSent` tries to send the notification before it replies "not
/// now".
pub const SEND_TIMEOUT: Duration = Duration::from_millis(700);
/// Pause between two requests to a node.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until every client that has cached the listing of a directory was notified of its change.
/// This node must have applied the entry that broke the leases.
pub async fn wait_for_directory_breaks(node: &Node, dir: FileKey) {
    let pending_breaks = node.cluster.state().pending_listing_breaks(dir);
    wait_until_breaks_sent(node, node.cluster.applied_index(), &pending_breaks).await;
}

/// Waits until every client that keeps a file open under a lease was sent a break of its handle
/// caching. The file is to be removed or renamed. This node must have applied the entry that broke
/// the leases.
pub async fn wait_for_handle_breaks(node: &Node, file: FileKey) {
    let pending_breaks = node.cluster.state().unsent_handle_breaks(file);
    wait_until_breaks_sent(node, node.cluster.applied_index(), &pending_breaks).await;
}

/// Breaks the leases on the directory of an open whose size, times or attributes were changed.
/// Without a delegation, a read index comes first, because this replica may not have applied the
/// newest leases.
pub async fn break_directory_leases(node: &Node, open: &LocalOpen) -> Result<(), RequestFailure> {
    open.descriptor.clear_listing_stale();
    let breaks_sent = async {
        let earlier_dir = listing_directory(&node.cluster.state(), open)
            .unwrap_or_else(|| open.state.lock().location.listing_directory());
        if !node.cluster.state().is_exclusively_delegated_open(open.open_ref.open) {
            node.cluster.read_index().await?;
        }
        let state = node.cluster.state();
        let current_dir = listing_directory(&state, open);
        let mut has_open_ended = current_dir.is_none();
        if !has_open_ended && state.is_listing_cached(open.open_ref.open) {
            let outcome =
                node.cluster.submit(Command::BreakListing { open: open.open_ref }).await?;
            has_open_ended = matches!(outcome, Outcome::Refused(_));
        }
        let dir = current_dir.unwrap_or(earlier_dir);
        if has_open_ended {
            break_without_open(node, dir).await?;
        }
        wait_for_directory_breaks(node, dir).await;
        Ok(())
    };
    breaks_sent.await.inspect_err(|_| open.descriptor.mark_listing_stale())
}

fn listing_directory(state: &ClusterState, open: &LocalOpen) -> Option<FileKey> {
    state.open_by_ref(open.open_ref).map(|record| record.location.listing_directory())
}

/// Breaks the leases on `dir` for a change whose open has ended meanwhile, such as by an application
/// instance. That end waits for no request, and has not reported the change.
async fn break_without_open(node: &Node, dir: FileKey) -> Result<(), RequestFailure> {
    let state = node.cluster.state();
    let has_leases = state.file(dir).is_some_and(|dir| dir.leases().next().is_some());
    if has_leases {
        node.cluster.submit(Command::BreakDirectoryLeases { dir }).await?;
    }
    Ok(())
}

/// Waits until every node that has to send one of the notifications has sent it. `index` is the
/// entry that broke the leases.
pub async fn wait_until_breaks_sent(node: &Node, index: u64, broken: &[BrokenLease]) {
    let waits: FuturesUnordered<_> =
        broken.iter().map(|lease| wait_until_break_sent(node, index, lease)).collect();
    waits.collect::<Vec<()>>().await;
}

/// Waits until the node that serves the client of a lease has sent its break, or cannot send it.
async fn wait_until_break_sent(node: &Node, index: u64, lease: &BrokenLease) {
    let Some(mut notifier) = lease.notifier else { return };
    let request = PeerRequest::AwaitBreakSent {
        client_guid: lease.client_guid,
        key: lease.key,
        epoch: lease.epoch,
        index,
    };
    let mut silence = PeerSilenceTracker::new(node, notifier);
    let id = LeaseId { client_guid: lease.client_guid, key: lease.key };
    loop {
        let state = node.cluster.state();
        if let Some(successor) = state.moved_break_notifier(id, notifier) {
            notifier = successor;
            silence = PeerSilenceTracker::new(node, notifier);
        }
        if cannot_notify(&state, id, notifier) {
            break;
        }
        drop(state);
        // The notifier may be this node. Any reply but `Done` means that the client's socket does
        // not accept the notification yet.
        let description = "whether a lease break was sent";
        let reply = silence.request(node, request.clone(), REQUEST_TIMEOUT, description).await;
        if reply == Some(PeerReply::Done) {
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    sometimes!("teller_of_a_break_is_fenced");
}

/// True if the notifier need not be waited for: its incarnation has ended, or it is fenced from the
/// volume of the lease's file.
fn cannot_notify(state: &ClusterState, id: LeaseId, notifier: NodeIncarnation) -> bool {
    let is_fenced_on_volume = |(file, _): (FileKey, _)| state.is_fenced_on(notifier, file.volume);
    state.has_ended(notifier) || state.lease(id).is_some_and(is_fenced_on_volume)
}
