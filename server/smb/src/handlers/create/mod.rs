//! CREATE ([MS-SMB2] 3.3.5.9).
//!
//! `plan` checks the request, `open_path` looks its name up, `submit` obtains the decision of the
//! cluster, and `register_open` turns the grant into an open of this node.
//!
//! Opening an existing file takes one command (`open_existing`). Creating or overwriting a file
//! takes three steps (`create_or_overwrite`): the intent, the storage step, the grant. A CREATE
//! that is refused therefore changes nothing, and no file is created twice. Most new files need only one
//! command (`staged_create`).

mod app_instance;
mod apple;
mod create_or_overwrite;
pub(super) mod links;
pub(super) mod name;
mod open_existing;
pub(super) mod open_path;
mod owner_requests;
mod parameters;
mod plan;
mod previous_version;
pub(super) mod privileges;
mod reconnect;
pub(super) mod record_transient;
mod register_open;
pub mod repetition;
mod replay;
mod respond;
pub(super) mod rights;
mod scale_out;
mod staged_create;
mod storage_step;
mod stream;
mod submit;
mod symlink;
pub mod unreclaimed;

use futures::future::BoxFuture;
use holdfast_cluster::state::LeaseId;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::types::{AccessMask, Dialect};

use crate::dfs;
use crate::handlers::audit;
use plan::{CreateCaller, CreatePlan};

/// Serves a CREATE on a share of files, with the rights that the share grants now. Each future has
/// its own allocation, so that requests are not copied once more for the audit log.
pub fn handle(
    ctx: RequestContext,
    mut request: CreateRequest,
) -> BoxFuture<'static, HandlerResult> {
    let tree = ctx.session.with_current_access(ctx.tree, &ctx.node.cluster.state());
    let ctx = RequestContext { tree, ..ctx };
    dfs::normalize_name(&ctx, &mut request.name);
    match ctx.tree.audit {
        0 => Box::pin(serve(ctx, request)),
        _ => Box::pin(serve_audited(ctx, request)),
    }
}

/// Ends the use of a share that was removed or renamed. Its client must not conclude that the files are gone.
fn ensure_share_exists(ctx: &RequestContext) -> Result<(), NtStatus> {
    ctx.node.cluster.state().share(ctx.tree.share).map(drop).ok_or(NtStatus::NETWORK_NAME_DELETED)
}

async fn serve_audited(ctx: RequestContext, request: CreateRequest) -> HandlerResult {
    let audited = audit::AuditedCreate::from_request(&request);
    let result = serve(ctx.clone(), request).await;
    audit::record_create(&ctx, audited, &result);
    result
}

async fn serve(ctx: RequestContext, mut request: CreateRequest) -> HandlerResult {
    ensure_share_exists(&ctx)?;
    if ctx.tree.maximal_access == AccessMask::NONE {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let contexts = &request.contexts;
    // An open may be older than a DFS link above it.
    if contexts.durable_reconnect.is_none() && contexts.durable_reconnect_v2.is_none() {
        dfs::check_covered(&ctx, &request.name)?;
    }
    if let Some(query) = contexts.apple {
        ctx.session.record_aapl(apple::common_capabilities(query).unwrap_or_default());
    }
    apple::refuse_lost_write(&ctx)?;
    let negotiated = ctx.connection.negotiated();
    if negotiated.is_none_or(|negotiated| !negotiated.is_smb3()) {
        // 3.3.5.9.11: before 3.0 there is no version 2 of a lease.
        request.contexts.lease.take_if(|lease| lease.v2.is_some());
    } else if ctx.tree.settings.policy.scale_out {
        scale_out::limit_caching(&mut request);
    }
    let ctx = previous_version::switch_to_snapshot(ctx, &mut request).await?;
    let caller = CreateCaller {
        session: ctx.session.id,
        client_guid: ctx.session.client_guid,
        owner: &ctx.session.sid,
        token: ctx.session.token(),
        supports_leasing: negotiated.as_ref().is_some_and(|negotiated| negotiated.leasing),
        supports_persistent_handles: negotiated
            .as_ref()
            .is_some_and(|negotiated| negotiated.persistent_handles)
            || replay::names_persistent_open(&ctx, &request),
        dialect: negotiated.map_or(Dialect::SMB_2_0_2, |negotiated| negotiated.dialect),
        channel_sequence: ctx.info.channel_sequence,
        is_replay: ctx.info.replay,
        is_apple_client: ctx.session.has_negotiated_aapl(),
    };
    match plan::plan(&request, &caller, &ctx.tree)? {
        CreatePlan::Open(mut plan) => {
            plan.terms.is_apple_client = caller.is_apple_client;
            if caller.is_apple_client && !caller.is_replay {
                plan.terms.replay = repetition::is_repeated_by_mac(&ctx, &plan).await?;
            }
            replay::record_used_opens(&ctx, &plan).await?;
            if let Some(lease) = plan.terms.lease {
                let id = LeaseId { client_guid: caller.client_guid, key: lease.key.into() };
                ctx.node.break_sender.wait_until_upgradable(&ctx.node, id).await;
            }
            let result = open_path::run(&ctx, &mut plan).await;
            if result.is_err() {
                // The log may have refused the open because the share has gone meanwhile.
                ensure_share_exists(&ctx)?;
            }
            match result {
                Err(failure) if ctx.connection.is_linux_client() => {
                    Box::pin(repetition::replay_or_fail(&ctx, &mut plan, failure)).await
                }
                result => result,
            }
        }
        CreatePlan::Reconnect(plan) => Box::pin(reconnect::run(&ctx, *plan)).await,
    }
}
