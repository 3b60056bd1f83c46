//! Opens an existing file without changing its content, by one command. A transient open needs
//! none.

use std::sync::{Arc, Weak};

use holdfast_cluster::command::{Command, FileLocation, OpenTerms};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, TransientOpen};
use holdfast_node::change_notify::directory_leases;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::recycle_bin;
use holdfast_node::request::submit::FinalOutcome;
use holdfast_node::request::{CompoundOpenUse, RequestContext, RequestFailure};
use holdfast_proto::types::LeaseState;
use holdfast_vfs::{DirEntry, FileKind, FileStat};

use super::open_path::{CreateAttempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::{register_open, replay, submit};

/// The file that was found under the name.
pub(super) struct ExistingFile {
    pub stat: FileStat,
    pub location: FileLocation,
    /// Set if the directory entry alone can serve the whole compound.
    pub observed: Option<ObservedEntry>,
}

/// A file's complete entry, and the replica as it was before the storage returned the entry.
pub(super) struct ObservedEntry {
    pub entry: DirEntry,
    pub state: Weak<ClusterState>,
}

impl ObservedEntry {
    /// The entry, if the replicated state has not changed since the lookup. The state that allows
    /// the transient open was then in force when the entry was read, so the open is linearized at
    /// that moment. Otherwise the file may have been delete pending then. An entry that was read
    /// during a change of the file's names is not used: its number of links may be wrong.
    fn if_current(&self, ctx: &RequestContext) -> Option<KnownFile> {
        let state = ctx.node.cluster.state();
        let is_current = self.state.as_ptr() == Arc::as_ptr(&state)
            && state.file(self.entry.stat.key).is_none_or(|file| file.duty().is_none());
        is_current.then(|| KnownFile::Entry(self.entry.clone()))
    }
}

impl ExistingFile {
    fn has_several_links(&self) -> bool {
        self.stat.links > 1
    }

    /// The terms of a CREATE that opens or overwrites the file.
    pub fn terms(&self, ctx: &RequestContext, plan: &OpenPlan) -> OpenTerms {
        let is_directory = self.stat.kind == FileKind::Directory;
        let mut terms = terms_for(ctx, plan, is_directory);
        // The log may still have a recycled file by its old name, as if that were another link.
        let is_recycled = recycle_bin::contains(&self.location.path);
        terms.has_hard_links |= self.has_several_links() || is_recycled;
        if let Some(lease) = terms.lease.as_mut().filter(|_| is_recycled && is_directory) {
            // Files enter and expire without a break.
            lease.state = LeaseState::NONE;
        }
        terms
    }
}

/// The terms of a CREATE. If the object is a directory that may not be leased, they request no
/// caching.
pub(super) fn terms_for(ctx: &RequestContext, plan: &OpenPlan, is_directory: bool) -> OpenTerms {
    let mut terms = plan.terms.clone();
    if let Some(lease) = &mut terms.lease
        && is_directory
        && !directory_leases::may_request(&ctx.tree)
    {
        lease.state = LeaseState::NONE;
    }
    terms
}

/// True for an open of the share's root that no other client can notice. One with a CreateGuid must be found by its replay.
fn is_of_permanent_root(ctx: &RequestContext, open: &TransientOpen<'_>) -> bool {
    open.file == ctx.tree.root.key
        && open.terms.create_guid.is_none()
        && ctx.node.cluster.state().is_outside_other_shares(open.location)
}

/// Makes one attempt to open the file that the lookup has found.
pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    existing: &ExistingFile,
) -> Result<CreateAttempt, RequestFailure> {
    let command = Command::OpenFile {
        terms: existing.terms(ctx, plan),
        file: existing.stat.key,
        location: existing.location.clone(),
        directory: existing.stat.kind == FileKind::Directory,
    };
    if let Some(open) = TransientOpen::from_command(&command).filter(|open| {
        matches!(ctx.info.open_use, CompoundOpenUse::Queried | CompoundOpenUse::EntryQueried)
            || is_of_permanent_root(ctx, open)
    }) && ctx.node.cluster.allows_transient_open(&command).await?
    {
        let known = existing.observed.as_ref().and_then(|observed| observed.if_current(ctx));
        // Only a recorded open shows later which of several names it was opened by.
        if known.is_some() || !existing.has_several_links() {
            let grant = open.grant(ctx.node.next_transient_number());
            let options = plan.response_options;
            return Box::pin(register_open::register_and_respond_with(ctx, grant, options, known))
                .await;
        }
    }

    match submit::submit_create(ctx, plan, command).await? {
        FinalOutcome::Refused(refusal) => {
            Box::pin(refuse_unless_stale(
                ctx,
                plan,
                refusal,
                &existing.location,
                Some(existing.stat.key),
            ))
            .await
        }
        FinalOutcome::Decided(Outcome::Granted(grant)) => {
            Box::pin(replay::respond_with_grant(ctx, *grant, plan.response_options)).await
        }
        FinalOutcome::Decided(Outcome::OwnedBy { open, owner, session }) => {
            Box::pin(replay::take_over_open(ctx, BoundOpen { open, owner, session })).await
        }
        FinalOutcome::Decided(other) => Err(submit::unexpected_outcome("an open", &other)),
    }
}
