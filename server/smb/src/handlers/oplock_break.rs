//! OPLOCK_BREAK: acknowledgements ([MS-SMB2] 3.3.5.22).

use holdfast_cluster::command::{Command, LeaseName};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::level_of_state;
use holdfast_node::request::{HandlerResponse, HandlerResult, RequestContext};
use holdfast_node::session::SessionOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::oplock_break::{
    LeaseBreak, OplockBreak, OplockBreakAcknowledgment, OplockBreakResponse,
};
use holdfast_proto::types::OplockLevel;

/// Serves an acknowledgement.
pub async fn handle(ctx: RequestContext, request: OplockBreakAcknowledgment) -> HandlerResult {
    match request {
        OplockBreakAcknowledgment::Lease(ack) => lease(&ctx, ack).await,
        OplockBreakAcknowledgment::Oplock(ack) => oplock(&ctx, ack).await,
    }
}

/// 3.3.5.22.2: a lease belongs to the client, so any of its connections, on any node, may
/// acknowledge.
async fn lease(ctx: &RequestContext, ack: LeaseBreak) -> HandlerResult {
    let command = Command::AckLeaseBreak {
        client_guid: ctx.session.client_guid,
        key: ack.lease_key,
        state: ack.lease_state,
    };
    match ctx.node.cluster.submit(command).await? {
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => {
            ctx.node.metrics.break_acknowledged(ctx.session.client_guid, ack.lease_key.into());
            let response = LeaseBreak { flags: 0, ..ack };
            Ok(HandlerResponse::success(OplockBreakResponse::Lease(response)))
        }
    }
}

/// 3.3.5.22.1: an oplock belongs to its open.
async fn oplock(ctx: &RequestContext, ack: OplockBreak) -> HandlerResult {
    let open = match ctx.session.open(ack.file_id.volatile) {
        Some(SessionOpen::File(open)) if open.persistent_id() == ack.file_id.persistent => {
            open.open_ref
        }
        _ => return Err(NtStatus::FILE_CLOSED.into()),
    };
    let command = Command::AckOplockBreak { open, level: ack.oplock_level.0 };
    match ctx.node.cluster.submit(command).await? {
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => {
            let oplock = LeaseName::Oplock(open.open);
            ctx.node.metrics.break_acknowledged(ctx.session.client_guid, oplock);
            // Other clients may have broken what this one would have kept. The notification of that
            // may arrive before this response.
            let state = ctx.node.cluster.state();
            let oplock = state.open_by_ref(open).and_then(|open| state.lease(open.lease_id()?));
            let remaining_level =
                oplock.map_or(OplockLevel::NONE, |(_, oplock)| level_of_state(oplock.state));
            let response = OplockBreak { oplock_level: remaining_level, ..ack };
            Ok(HandlerResponse::success(OplockBreakResponse::Oplock(response)))
        }
    }
}
