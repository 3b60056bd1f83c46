//! Opens an existing file without changing its content, by one command. A transient open needs none.

use std::sync::{Arc, Weak};

use holdfast_cluster::command::{Command, OpenTerms, Place};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{State, TransientOpen};
use holdfast_cluster::version::DELEGATION;
use holdfast_node::change_notify::directory_leases;
use holdfast_node::peers::open_owner::BoundOpen;
use holdfast_node::request::submit::Settled;
use holdfast_node::request::{Failure, OpenUse, RequestContext};
use holdfast_proto::types::LeaseState;
use holdfast_vfs::{Entry, FileKind, FileStat};

use super::open_path::{Attempt, refuse_unless_stale};
use super::plan::OpenPlan;
use super::register_open::KnownFile;
use super::{app_instance, register_open, replay};

/// The file that was found under the name.
pub(super) struct Found {
    pub stat: FileStat,
    pub place: Place,
    pub observed: Option<ObservedEntry>,
}

/// A file's complete entry, and the replica as it was before the storage returned the entry.
pub(super) struct ObservedEntry {
    pub entry: Entry,
    pub state: Weak<State>,
}

impl ObservedEntry {
    /// The entry, if the replica is still the same. The state that has allowed a transient open was then in force when the
    /// entry was read, so the open counts as made at that moment. Otherwise the file may have been pending deletion then.
    fn if_current(&self, ctx: &RequestContext) -> Option<KnownFile> {
        let is_current = self.state.as_ptr() == Arc::as_ptr(&ctx.node.cluster.state());
        is_current.then(|| KnownFile::Entry(self.entry.clone()))
    }
}

impl Found {
    /// The terms of a CREATE that opens or overwrites the file.
    pub fn terms(&self, ctx: &RequestContext, plan: &OpenPlan) -> OpenTerms {
        let has_names = self.stat.kind != FileKind::Directory && self.stat.links > 1;
        let linked = has_names && ctx.node.cluster.state().version() >= DELEGATION;
        OpenTerms { linked, ..terms_for(ctx, plan, self.stat.kind == FileKind::Directory) }
    }
}

/// The terms of a CREATE. If the object is a directory that may not be leased, they ask for no caching.
pub(super) fn terms_for(ctx: &RequestContext, plan: &OpenPlan, is_directory: bool) -> OpenTerms {
    let mut terms = plan.terms.clone();
    if let Some(lease) = &mut terms.lease
        && is_directory
        && !directory_leases::may_request(&ctx.node, &ctx.tree)
    {
        lease.state = LeaseState::NONE;
    }
    terms
}

pub(super) async fn run(
    ctx: &RequestContext,
    plan: &OpenPlan,
    found: &Found,
) -> Result<Attempt, Failure> {
    let command = Command::OpenFile {
        terms: found.terms(ctx, plan),
        file: found.stat.key,
        place: found.place.clone(),
        directory: found.stat.kind == FileKind::Directory,
    };
    if let Some(open) = TransientOpen::of(&command).filter(|_| ctx.info.open_use != OpenUse::Other)
        && ctx.node.cluster.allows_transient(&command).await?
    {
        let grant = open.grant(ctx.node.next_volatile());
        let known = found.observed.as_ref().and_then(|observed| observed.if_current(ctx));
        return Box::pin(register_open::finish_with(ctx, grant, plan.answers, known)).await;
    }
    let repeatable = plan.terms.create_guid.is_some();
    match app_instance::decide(ctx, command, repeatable).await? {
        Settled::Refused(refusal) => {
            Box::pin(refuse_unless_stale(ctx, refusal, &found.place, Some(found.stat.key))).await
        }
        Settled::Decided(Outcome::Granted(grant)) => {
            Box::pin(replay::finish(ctx, *grant, plan.answers)).await
        }
        Settled::Decided(Outcome::OwnedBy { open, owner, session }) => {
            Box::pin(replay::claim(ctx, BoundOpen { open, owner, session })).await
        }
        Settled::Decided(other) => Err(register_open::unexpected("an open", &other)),
    }
}
