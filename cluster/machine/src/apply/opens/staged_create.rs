//! Staged creates: one entry reserves the name and grants the open, because the file exists already without its name.
//!
//! The client gets its response once the name is stable, which may be before the intent ends. Invariant: no client can tell.
//! The end breaks no lease, requests that depend on it wait, and the creator forwards the new name to the watches of trees.

use std::sync::Arc;

use holdfast_proto::types::{CreateAction, CreateOptions, FileKey, OpenId};

use super::new_open::{GrantKind, NewOpen};
use crate::apply::leases::directory_leases::parent_lease;
use crate::apply::{CommandDecision, StateTransition, submitter_of};
use crate::command::{FileLocation, IntentId, NodeIncarnation, OpenTerms, StagedFile, SubmitId};
use crate::outcome::{CommandRefusal, Outcome};
use crate::state::{ClusterState, FileState, NameKey, Open};

/// A directory with more opens counts as watched, so that a create need not look at all of them.
const SCANNED_OPENS_MAX: usize = 256;

impl ClusterState {
    /// True if a new file at `location` breaks no lease, and only clients of `creator` can be watching its directory.
    pub fn allows_staged_create(
        &self,
        creator: NodeIncarnation,
        terms: &OpenTerms,
        location: &FileLocation,
    ) -> bool {
        let is_unobserved = |dir: &FileState| {
            // Only an open's own node knows whether it has a watch.
            let is_local =
                |open: &Open| open.bound_to().is_some_and(|(server, _)| server == creator);
            // The end breaks the lease, and a break must precede the response.
            let is_cached = || {
                dir.leases()
                    .any(|(id, lease)| !lease.state.is_empty() && Some(id) != parent_lease(terms))
            };
            // A request that waits may open the directory before the end.
            dir.waiters.is_empty()
                && dir.open_count() <= SCANNED_OPENS_MAX
                && dir.opens().all(is_local)
                && !is_cached()
        };
        !location.is_stream()
            && self.file(location.parent).is_none_or(is_unobserved)
            && !self.legacy_watch_forbids_staging(location, SCANNED_OPENS_MAX)
    }

    /// The intent of the staged create of `file`, unless it has ended.
    pub fn staged_intent(&self, file: FileKey) -> Option<IntentId> {
        let mut intents = self.intents();
        intents
            .find(|(_, intent)| intent.staged.is_some_and(|staged| staged.file == file))
            .map(|(id, _)| id)
    }
}

impl StateTransition<'_> {
    pub(in crate::apply) fn begin_staged_create(
        &mut self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        location: &FileLocation,
        staged: StagedFile,
    ) -> CommandDecision {
        if self.state.file(staged.file).is_some()
            || !self.state.allows_staged_create(submitter_of(submit_id), terms, location)
        {
            return CommandRefusal::PlaceChanged.into();
        }
        let decision = self.begin_create(submit_id, terms, location, None, false);
        let CommandDecision::Now(Outcome::Intent { intent, .. }) = decision else {
            return decision;
        };
        Arc::make_mut(&mut self.state.intents[&intent]).staged = Some(staged);
        let open = self.create_open(NewOpen {
            terms,
            file: staged.file,
            location: location.clone(),
            directory: false,
            action: CreateAction::Created,
        });
        CommandDecision::Now(Outcome::Granted(Box::new(self.build_grant(open, GrantKind::New))))
    }

    /// Requests may wait for the intent only because of an open or a lease of its file, which can end sooner.
    pub(in crate::apply) fn retry_waiters_of_staged_create(&mut self, file: FileKey) {
        if !self.state.waits.is_empty()
            && let Some(intent) =
                self.state.staged_intent(file).and_then(|id| self.state.intents.get(&id))
        {
            self.retry_waiters(intent.waiters.clone());
        }
    }

    /// Withdraws the open of a staged create that has failed. The name may denote another file, so nothing is deleted.
    pub(super) fn withdraw_staged_open(&mut self, file: FileKey, location: &FileLocation) {
        let name = NameKey::of(location);
        self.dequeue_deletion(file, &name);
        let state = self.file_mut(file);
        state.clear_name_delete_pending(&name);
        let opens: Vec<OpenId> = state
            .opens()
            .filter(|open| open.action == CreateAction::Created)
            .map(|open| open.id)
            .collect();
        for open in &opens {
            self.update_open(*open, |open| {
                open.create_options = open.create_options.without(CreateOptions::DELETE_ON_CLOSE);
            });
        }
        self.expire_opens(opens);
        self.mark_dirty(file);
    }
}
