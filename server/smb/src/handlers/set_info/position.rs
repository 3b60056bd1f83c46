//! FilePositionInformation and FileModeInformation ([MS-FSCC] 2.4.40, 2.4.31): values that a client
//! stores with an open, and finds again after a reconnect.

use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileModeInformation, FilePositionInformation};
use holdfast_proto::types::CreateOptions;

use super::open_mode;

pub(super) async fn set_position(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FilePositionInformation,
) -> Result<(), RequestFailure> {
    let offset = u64::try_from(information.current_byte_offset);
    let position = offset.map_err(|_| NtStatus::INVALID_PARAMETER)?;
    open.state.lock().position = position;
    record_if_changed(ctx, open).await
}

pub(super) async fn set_mode(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: FileModeInformation,
) -> Result<(), RequestFailure> {
    let stored = open_mode::to_stored(CreateOptions(information.mode));
    open.state.lock().mode = stored.ok_or(NtStatus::INVALID_PARAMETER)?;
    record_if_changed(ctx, open).await
}

/// Records both values in the log if they have changed there and the open outlives its connection.
pub(in crate::handlers) async fn record_if_changed(
    ctx: &RequestContext,
    open: &LocalOpen,
) -> Result<(), RequestFailure> {
    let (position, mode) = {
        let state = open.state.lock();
        (state.position, state.mode)
    };
    let is_up_to_date = match ctx.node.cluster.state().open_by_ref(open.open_ref) {
        Some(found) => {
            found.timeout_millis().is_none() || (found.position, found.mode) == (position, mode)
        }
        None => true,
    };
    if is_up_to_date {
        return Ok(());
    }
    let command = Command::SetPosition { open: open.open_ref, position, mode };
    match ctx.node.cluster.submit(command).await? {
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Ok(()),
    }
}
