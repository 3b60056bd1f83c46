//! Records the transient open of a share's root in the log, when its client asks for what only a recorded open can have.

use std::sync::Arc;

use holdfast_cluster::command::{Command, OpenDurability, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::active_work::WorkItem;
use holdfast_node::duties;
use holdfast_node::request::submit::FinalOutcome;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::session::{LocalOpen, SessionOpen, open_alias};
use holdfast_proto::NtStatus;
use holdfast_proto::types::{CreateDisposition, FileAttributes, ShareAccess};

use super::{register_open, submit};

/// Replaces a transient open by a recorded one with the same FileId, and returns that.
pub(in crate::handlers) async fn run(
    ctx: &RequestContext,
    transient: &LocalOpen,
) -> Result<Arc<LocalOpen>, RequestFailure> {
    let _transient_claim = ctx.node.active_work.claim(WorkItem::Open(transient.open_ref)).await;
    match ctx.session.open(transient.volatile) {
        Some(SessionOpen::File(open)) if open.open_ref.is_transient() => {}
        // A concurrent request has recorded it.
        Some(SessionOpen::File(recorded)) => return Ok(recorded),
        Some(SessionOpen::Pipe(_)) | None => return Err(NtStatus::FILE_CLOSED.into()),
    }
    let grant = match submit::submit_once(ctx, open_command(ctx, transient)).await? {
        FinalOutcome::Decided(Outcome::Granted(grant)) => grant,
        FinalOutcome::Refused(refusal) => return Err(refusal.into()),
        FinalOutcome::Decided(other) => return Err(submit::unexpected_outcome("an open", &other)),
    };
    let _recorded_claim = ctx.node.active_work.claim(WorkItem::Open(grant.open)).await;
    let volatile = transient.volatile;
    let recorded = Arc::new(LocalOpen { volatile, ..register_open::new_local_open(ctx, &grant) });
    *recorded.state.lock() = transient.state.lock().clone();
    recorded.mark_used();
    recorded.response_queued.raise();
    if ctx.node.gate.is_sealed(grant.open) || !ctx.session.replace_open(Arc::clone(&recorded)) {
        Box::pin(duties::close_undelivered_open(&ctx.node, grant.open)).await;
        return Err(NtStatus::FILE_CLOSED.into());
    }
    Ok(recorded)
}

fn open_command(ctx: &RequestContext, open: &LocalOpen) -> Command {
    let terms = OpenTerms {
        session: ctx.session.id,
        client_guid: ctx.session.client_guid,
        owner: ctx.session.sid.clone(),
        share: open.share,
        desired_access_raw: open.access,
        access: open.access,
        // The share mode of an open for attributes excludes no other one.
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        disposition: CreateDisposition::OPEN,
        create_options_raw: open.create_options,
        create_options: open.create_options,
        file_attributes: FileAttributes::NONE,
        durability: OpenDurability::None,
        create_guid: open_alias::to_create_guid(open.open_ref.open),
        replay: false,
        lease: None,
        oplock: 0,
        channel_sequence: ctx.info.channel_sequence,
        continuously_available: ctx.tree.settings.continuously_available,
        app_instance: None,
        // Only an application instance depends on this.
        may_read: false,
        has_hard_links: false,
        looked_up_at: None,
        is_apple_client: false,
    };
    let location = open.state.lock().location.clone();
    Command::OpenFile { terms, file: open.file, location, directory: open.directory }
}
