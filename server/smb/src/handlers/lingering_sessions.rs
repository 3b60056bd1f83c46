//! Sessions that a logon has replaced ([MS-SMB2] 3.3.5.5.3), but could not end because their node is partially fenced.
//!
//! The logon does not wait for them, so that its client can use the fenced volumes. On the other volumes their opens still
//! count, and their writes can still reach the storage. A TREE_CONNECT names a volume, and waits instead.
//!
//! A TREE_CONNECT has no interim response, so it cannot always wait. Invariant: no request opens a file or uses an open on a volume
//! while a session lingers there. Only reclaims pass.

use std::time::Duration;

use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;
use holdfast_node::request::{RequestContext, RequestFailure, SessionContext};
use holdfast_node::session::{LingeringSessions, Session};
use holdfast_node::{Node, takeover};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{FileKey, VolumeId};
use tokio::time::sleep;
use tracing::warn;

use super::session_steps;

/// How long after the logon a TREE_CONNECT waits for a fence. A client that waits longer gives up its connection, and with it the
/// shares on other volumes.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(15);

/// The lingering sessions, unless they are known to have neither opens nor storage steps on the volume.
fn on_volume(session: &Session, volume: VolumeId) -> Option<&LingeringSessions> {
    session.lingering_sessions.get().filter(|lingering| !lingering.has_left(volume))
}

fn are_fenced_on(state: &ClusterState, lingering: &LingeringSessions, volume: VolumeId) -> bool {
    lingering.owners.values().all(|owner| state.is_fenced_on(*owner, volume))
}

/// Waits until the lingering sessions have left the volume, if the client can afford that. Otherwise the requests on the new tree
/// connect [wait](hold_request).
pub(super) async fn wait_at_tree_connect(
    context: &SessionContext,
    volume: VolumeId,
) -> Result<(), RequestFailure> {
    let SessionContext { node, session, .. } = context;
    let Some(lingering) = on_volume(session, volume) else { return Ok(()) };
    let started_at = node.clock.boot();
    let is_fenced = |state: &ClusterState| are_fenced_on(state, lingering, volume);
    let patience = match can_reclaim_on_other_volume(&node.cluster.state(), session, volume) {
        true => Duration::ZERO,
        false => (lingering.replaced_at + FENCE_WAIT_MAX).saturating_sub(started_at),
    };
    sometimes!("tree_connect_waits_for_the_fence_of_its_volume", !is_fenced(&node.cluster.state()));
    tokio::select! {
        biased;
        () = node.cluster.wait_for_state(is_fenced) => wait_until_left(node, lingering, volume, started_at).await,
        () = context.connection.wait_closed() => Err(RequestFailure::Disconnect("the client has given up its tree connect")),
        () = sleep(patience) => {
            warn!(session = %session.id, %volume,
                "a client's requests on this volume wait until its previous node is fenced: see `holdfast status`");
            Ok(())
        }
    }
}

/// A client that connects to its shares one after the other would reclaim such opens late, or after their timeout.
fn can_reclaim_on_other_volume(state: &ClusterState, session: &Session, volume: VolumeId) -> bool {
    state
        .disconnected_opens(session.client_guid)
        .filter_map(|open| state.file_of_open(open))
        .any(|file| file.volume != volume)
}

/// Waits for the end of the opens and storage steps of lingering sessions whose nodes are fenced on the volume.
async fn wait_until_left(
    node: &Node,
    lingering: &LingeringSessions,
    volume: VolumeId,
    started_at: Duration,
) -> Result<(), RequestFailure> {
    for (&previous, &owner) in &lingering.owners {
        if node.cluster.state().has_ended(owner) {
            takeover::end_lost_session(node, previous).await?;
        }
    }
    session_steps::wait(node, started_at, |step| {
        lingering.owners.contains_key(&step.session) && step.volume == volume
    })
    .await?;
    lingering.record_departure(volume);
    Ok(())
}

/// True if requests of the session on this volume must pass [`hold_request`].
pub(crate) fn holds_requests(session: &Session, volume: VolumeId) -> bool {
    on_volume(session, volume).is_some()
}

/// Waits until the lingering sessions have left the volume of the request. There is no deadline, because a late write of
/// such a session could overwrite what the client writes now.
pub(crate) async fn hold_request(ctx: &RequestContext) -> Result<(), RequestFailure> {
    let volume = ctx.tree.settings.volume;
    let Some(lingering) = on_volume(&ctx.session, volume) else { return Ok(()) };
    wait_with_interim(ctx, |state| are_fenced_on(state, lingering, volume)).await?;
    wait_until_left(&ctx.node, lingering, volume, ctx.node.clock.boot()).await?;
    match ctx.session.tree(ctx.tree.id) {
        Some(_) => Ok(()),
        None => Err(NtStatus::NETWORK_NAME_DELETED.into()),
    }
}

/// Holds a reclaim while a lingering session has the same file open. The client could otherwise cache a size that a late write
/// changes.
pub(super) async fn hold_reclaim(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    let Some(lingering) = on_volume(&ctx.session, file.volume) else { return Ok(()) };
    wait_with_interim(ctx, |state| {
        let opens = state.file(file).into_iter().flat_map(|file| file.opens());
        let mut bindings = opens.filter_map(|open| open.bound_to());
        !bindings.any(|(owner, session)| {
            lingering.owners.contains_key(&session) && !state.is_fenced_on(owner, file.volume)
        })
    })
    .await
}

async fn wait_with_interim(
    ctx: &RequestContext,
    condition: impl Fn(&ClusterState) -> bool,
) -> Result<(), RequestFailure> {
    if condition(&ctx.node.cluster.state()) {
        return Ok(());
    }
    ctx.announce_wait();
    tokio::select! {
        biased;
        () = ctx.node.cluster.wait_for_state(condition) => Ok(()),
        () = ctx.session.wait_ended() => Err(NtStatus::USER_SESSION_DELETED.into()),
        () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
    }
}
