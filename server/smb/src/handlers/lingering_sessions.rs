//! Sessions that a logon has replaced ([MS-SMB2] 3.3.5.5.3), but could not end because their node is partially fenced.
//!
//! The logon does not wait for them, so that its client can use the fenced volumes. On the other volumes their opens still
//! count, and their writes can still reach the storage. TREE_CONNECT and CREATE wait instead, because they name a volume.

use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::sometimes;
use holdfast_cluster::state::ClusterState;
use holdfast_node::request::{RequestContext, RequestFailure, SessionContext};
use holdfast_node::session::Session;
use holdfast_node::takeover;
use holdfast_proto::NtStatus;
use holdfast_proto::types::{FileKey, VolumeId};
use tokio::time::sleep;
use tracing::warn;

use super::session_steps;

/// How long after the logon a TREE_CONNECT waits for a fence. A client that waits longer gives up its connection, and with it the
/// shares on other volumes.
const FENCE_WAIT_MAX: Duration = Duration::from_secs(15);

/// Waits until the lingering sessions have neither opens nor storage steps on the volume. Refuses the share for now if its fence
/// takes too long.
pub(super) async fn wait_on_volume(
    context: &SessionContext,
    volume: VolumeId,
) -> Result<(), RequestFailure> {
    let SessionContext { node, session, .. } = context;
    let Some(lingering) = session.lingering_sessions.get() else { return Ok(()) };
    let started_at = node.clock.boot();
    for (&previous, &owner) in &lingering.owners {
        if !node.cluster.state().is_fenced_on(owner, volume) {
            if can_reclaim_on_other_volume(&node.cluster.state(), session, volume) {
                warn!(session = %session.id, %previous, owner = %owner.node, %volume,
                    "a client's previous session keeps its files until its node is fenced: see `holdfast status`");
                return Ok(());
            }
            sometimes!("tree_connect_waits_for_the_fence_of_its_volume");
            wait_for_fence(context, owner, volume, lingering.replaced_at + FENCE_WAIT_MAX).await?;
        }
        if node.cluster.state().has_ended(owner) {
            takeover::end_lost_session(node, previous).await?;
        }
        session_steps::wait(node, started_at, |step| {
            step.session == previous && step.volume == volume
        })
        .await?;
    }
    Ok(())
}

async fn wait_for_fence(
    context: &SessionContext,
    owner: NodeIncarnation,
    volume: VolumeId,
    deadline: Duration,
) -> Result<(), RequestFailure> {
    let node = &context.node;
    tokio::select! {
        biased;
        () = node.cluster.wait_for_state(|state| state.is_fenced_on(owner, volume)) => Ok(()),
        () = context.connection.wait_closed() => Err(RequestFailure::Disconnect("the client has given up its tree connect")),
        () = sleep(deadline.saturating_sub(node.clock.boot())) => {
            warn!(session = %context.session.id, owner = %owner.node, %volume,
                "a client cannot use this volume until its previous node is fenced: see `holdfast status`");
            Err(NtStatus::SHARE_UNAVAILABLE.into())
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

/// True if a lingering session of the client has the file open.
pub(super) fn have_open(ctx: &RequestContext, file: FileKey) -> bool {
    let Some(lingering) = ctx.session.lingering_sessions.get() else { return false };
    let state = ctx.node.cluster.state();
    // The list outlasts its sessions, and a file may have thousands of opens.
    if lingering.owners.keys().all(|id| state.session(*id).is_none()) {
        return false;
    }
    state.file(file).is_some_and(|file| {
        file.opens()
            .filter_map(|open| open.bound_to())
            .any(|(_, session)| lingering.owners.contains_key(&session))
    })
}

/// Waits while a lingering session has the file open. There is no deadline, because a late write of that session could
/// overwrite what the client writes through a new open.
pub(super) async fn wait_on_file(
    ctx: &RequestContext,
    file: FileKey,
) -> Result<(), RequestFailure> {
    ctx.announce_wait();
    tokio::select! {
        biased;
        () = ctx.node.cluster.wait_for_state(|_| !have_open(ctx, file)) => Ok(()),
        () = ctx.session.wait_ended() => Err(NtStatus::USER_SESSION_DELETED.into()),
        () = ctx.cancelled() => Err(NtStatus::CANCELLED.into()),
    }
}
