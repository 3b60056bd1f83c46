//! Creates a file with one commit. The file is staged first, so that its key is known. It is synced while one entry reserves
//! the name and grants the open. Then it gets its name.
//!
//! The name must follow the commit: if the node failed between them otherwise, a replay would collide with its own file.

use futures::future::join;
use holdfast_cluster::command::{Command, IntentId, StagedFile};
use holdfast_cluster::outcome::{CommandRefusal, OpenGrant, Outcome};
use holdfast_cluster::sometimes;
use holdfast_cluster::state::NameHolder;
use holdfast_node::active_work::WorkItem;
use holdfast_node::request::submit::FinalOutcome;
use holdfast_node::request::{RequestContext, RequestFailure};
use holdfast_node::{duties, locations};
use holdfast_proto::NtStatus;
use holdfast_proto::types::Guid;
use holdfast_vfs::{CreatedFile, IntentMarker, ResolvedPath, StagedObject, VfsError};

use super::create_or_overwrite::{fail_intent, resolve_intent_in_background, withdraw_intent};
use super::open_path::{CreateAttempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::storage_step::{
    CreateStep, CreateStepResult, discard_staged_file, new_file_params, run_storage_step,
};
use super::{register_open, submit};

/// False for what needs an ordinary intent, and for what a delegation decides without any commit.
pub(super) async fn is_possible(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<bool, RequestFailure> {
    let node = &ctx.node;
    let location = locations::child(&resolved.parent, &resolved.name);
    if node.cluster.may_create_without_log(&plan.terms, &location).await? {
        return Ok(false);
    }
    let state = node.cluster.state();
    Ok(!plan.terms.replay
        && !plan.wants_directory()
        && state.allows_staged_create(node.cluster.incarnation(), &plan.terms, &location)
        && !node.shares_without_staging.lock().contains(&ctx.tree.share))
}

/// Makes one attempt. None if the file cannot be staged: an ordinary intent then finds the right status.
pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    resolved: &ResolvedPath,
) -> Result<Option<CreateAttempt>, RequestFailure> {
    let params = new_file_params(ctx, plan, resolved)?;
    let mut name = Guid::ZERO;
    ctx.node.random.fill(&mut name.0);
    let staged = ctx
        .namespace()
        .await?
        .stage_unmarked(
            ctx.node.issuer(),
            IntentMarker(u128::from_le_bytes(name.0)),
            &resolved.parent,
            &params,
        )
        .await;
    let object = match staged {
        Ok(object) => object,
        Err(error @ (VfsError::Unavailable | VfsError::Fenced)) => return Err(error.into()),
        Err(_) => return Ok(None),
    };
    StagedCreate { ctx, plan, resolved, object }.decide(name).await.map(Some)
}

struct StagedCreate<'a> {
    ctx: &'a RequestContext,
    plan: &'a OpenPlan,
    resolved: &'a ResolvedPath,
    object: StagedObject,
}

impl StagedCreate<'_> {
    async fn decide(&self, name: Guid) -> Result<CreateAttempt, RequestFailure> {
        let location = locations::child(&self.resolved.parent, &self.resolved.name);
        let command = Command::BeginCreate {
            terms: self.plan.terms.clone(),
            location: location.clone(),
            target: None,
            directory: false,
            staged: Some(StagedFile { file: self.object.key, name }),
        };
        let (outcome, synced) =
            join(submit::submit_create(self.ctx, self.plan, command), self.sync()).await;
        let refusal: Result<CommandRefusal, RequestFailure> = match outcome {
            Ok(FinalOutcome::Decided(Outcome::Granted(grant))) => {
                return self.finish(*grant, synced).await;
            }
            Ok(FinalOutcome::Decided(other)) => {
                Err(submit::unexpected_outcome("a staged create", &other))
            }
            Ok(FinalOutcome::Refused(refusal)) => Ok(refusal),
            Err(failure) => Err(failure),
        };
        self.discard().await?;
        Box::pin(refuse_unless_stale(self.ctx, self.plan, refusal?, &location, None)).await
    }

    async fn sync(&self) -> Result<(), RequestFailure> {
        Ok(self.ctx.namespace().await?.sync_staged(self.ctx.node.issuer(), &self.object).await?)
    }

    async fn discard(&self) -> Result<(), RequestFailure> {
        discard_staged_file(self.ctx, &*self.ctx.namespace().await?, self.object.marker).await;
        Ok(())
    }

    async fn finish(
        &self,
        grant: OpenGrant,
        synced: Result<(), RequestFailure>,
    ) -> Result<CreateAttempt, RequestFailure> {
        let ctx = self.ctx;
        let node = &ctx.node;
        // The reconciler withdraws the intent of a request that is very late.
        let Some(intent) = node.cluster.state().staged_intent(grant.file) else {
            return Ok(CreateAttempt::RetryLookup);
        };
        let intent_claim = node.active_work.claim(WorkItem::Intent(intent)).await;
        let open_claim = node.active_work.claim(WorkItem::Open(grant.open)).await;
        let published = self.publish(intent, &grant, synced).await;
        let published =
            published.inspect_err(|failure| resolve_intent_in_background(ctx, intent, failure));
        let Some(file) = published? else { return Ok(CreateAttempt::RetryLookup) };
        sometimes!("file_is_created_with_one_commit");
        duties::record_end_later(node, NameHolder::Intent(intent), intent_claim);
        drop(open_claim);
        if ctx.session.is_closing() {
            return Err(NtStatus::USER_SESSION_DELETED.into());
        }
        let known = file.opened.map(KnownFile::Opened);
        let options = self.plan.response_options;
        Box::pin(register_open::register_and_respond_with(ctx, grant, options, known)).await
    }

    /// A watch must report the file before any change that follows the response.
    async fn report_to_watches(
        &self,
        intent: IntentId,
        grant: &OpenGrant,
    ) -> Result<(), RequestFailure> {
        let node = &self.ctx.node;
        let is_watched = node.watches.is_watched(self.resolved.parent.key);
        let needs_end = is_watched || !node.cluster.forward_staged_create(intent).await?;
        if needs_end {
            node.cluster.submit(Command::EndCreate { intent, file: grant.file }).await?;
        }
        Ok(())
    }

    /// Gives the file its name. None if the intent was withdrawn instead, and the request can start again.
    async fn publish(
        &self,
        intent: IntentId,
        grant: &OpenGrant,
        synced: Result<(), RequestFailure>,
    ) -> Result<Option<CreatedFile>, RequestFailure> {
        let ctx = self.ctx;
        let has_open = ctx.node.cluster.state().open_by_ref(grant.open).is_some()
            && !ctx.node.gate.is_sealed(grant.open);
        if has_open && synced.is_ok() {
            match run_storage_step(
                ctx,
                self.plan,
                self.resolved,
                CreateStep::Publish(&self.object),
                intent,
            )
            .await?
            {
                Ok(CreateStepResult::Done { file, .. }) => {
                    self.report_to_watches(intent, grant).await?;
                    return Ok(Some(file));
                }
                Ok(CreateStepResult::NameChanged) => {}
                Err(VfsError::LeavesVolume) => {
                    ctx.node.shares_without_staging.lock().insert(ctx.tree.share);
                }
                Err(error) => {
                    self.discard().await?;
                    fail_intent(ctx, intent).await?;
                    return Err(error.into());
                }
            }
        }
        self.discard().await?;
        withdraw_intent(ctx, intent).await?;
        synced.map(|()| None)
    }
}
