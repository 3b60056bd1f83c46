//! Renames and links that the log has decided, but the storage may not show yet.
//!
//! A request that would have made such a rename fail comes after it. Its response therefore waits for the rename. Otherwise
//! its client could still find the old name.

use std::time::Duration;

use holdfast_cluster::command::DutyId;
use holdfast_cluster::outcome::{DutyKind, OpenGrant};
use holdfast_cluster::state::{ClusterState, DutyRecord, FileState, ShareMode};
use holdfast_node::opens::gate::GateError;
use holdfast_node::request::RequestContext;
use holdfast_proto::types::FileKey;

/// Pause between two checks of the state.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits for the rename or link that a pending deletion of `file` has overtaken.
pub(super) async fn wait_for_file(ctx: &RequestContext, file: FileKey) -> Result<(), GateError> {
    let state = ctx.node.cluster.state();
    let record = state.file(file).and_then(FileState::duty).and_then(|duty| state.duty(duty));
    let duty =
        record.filter(|record| precedes_deletion(&state, record)).map(|record| record.duty.id);
    drop(state);
    wait_for_duties(ctx, duty.as_slice()).await
}

/// Waits for the renames into a directory that its new open excludes.
pub(super) async fn wait_for_directory(
    ctx: &RequestContext,
    grant: &OpenGrant,
) -> Result<(), GateError> {
    let mode = ShareMode { access: grant.access, share: grant.share_access };
    let duties: Vec<DutyId> = (ctx.node.cluster.state().duties())
        .filter(|record| record.conflicts_with_open_of(grant.file, mode))
        .map(|record| record.duty.id)
        .collect();
    wait_for_duties(ctx, &duties).await
}

/// True for a rename or link whose old or new name was marked for deletion after it began.
pub(super) fn precedes_deletion(state: &ClusterState, record: &DutyRecord) -> bool {
    let DutyKind::Rename { file, from, to, replace, .. } = &record.duty.kind else { return false };
    state.is_delete_pending_at(*file, from)
        || replace.is_some_and(|replaced| state.is_delete_pending_at(replaced, to))
}

/// Has no deadline, because storage may be slow. Fails when no client can get the response any more.
async fn wait_for_duties(ctx: &RequestContext, duties: &[DutyId]) -> Result<(), GateError> {
    while duties.iter().any(|duty| ctx.node.cluster.state().duty(*duty).is_some()) {
        if ctx.connection.is_closed() {
            return Err(GateError::Closed);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
