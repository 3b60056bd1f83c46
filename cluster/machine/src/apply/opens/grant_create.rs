//! Grants the open of an intent whose storage step is done.

use holdfast_proto::types::{CreateAction, OpenId};

use super::new_open::{GrantKind, NewOpen};
use super::open_end::SurvivalRule;
use crate::apply::leases::directory_leases::parent_lease;

use crate::apply::*;
use crate::command::{FileLocation, IntentId};
use crate::state::{Intent, ShareMode};

impl StateTransition<'_> {
    pub(in crate::apply) fn grant_create(
        &mut self,
        id: IntentId,
        file: FileKey,
        action: CreateAction,
        location: &FileLocation,
    ) -> CommandResult {
        let intent = self.owned_intent(id)?.clone();
        Self::check_location(location)?;
        if intent.staged.is_some() || NameKey::of(location) != NameKey::of(&intent.location) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let reserved_location = intent.location.clone();
        let directory = intent.directory;
        self.report_create(&reserved_location, directory, action);
        let mode = ShareMode { access: intent.terms.access, share: intent.terms.share_access };
        let has_share_conflict = Some(file) != intent.target
            && self.state.file(file).is_some_and(|state| state.share_modes_conflict(mode));
        let has_session = self.state.active_session_server(intent.terms.session).is_some();
        if intent.target.is_none() {
            self.state.record_added_name(location);
        }
        self.end_intent(id, Some(file));
        let exempt_lease =
            parent_lease(&intent.terms).filter(|_| has_session && !has_share_conflict);
        self.break_listing_leases(location.listing_directory(), exempt_lease);
        // No node opens a file by a name that is reserved, but the file may have another name.
        if has_share_conflict {
            return Err(CommandRefusal::SharingViolation);
        }
        // The session may have ended meanwhile, or have been on the intent's first owner.
        let open = self.create_open(NewOpen {
            terms: &intent.terms,
            file,
            location: location.clone(),
            directory: intent.directory,
            action,
        });
        self.mark_dirty(file);
        if has_session {
            return Ok(Outcome::Granted(Box::new(self.build_grant(open, GrantKind::New))));
        }
        sometimes!("created_for_a_client_that_left");
        Ok(self.detach_open(open))
    }

    /// Called for an open without a session: it waits for its client, or is closed. The deletions that follow are sent
    /// out as effects, because no client waits for them.
    pub(in crate::apply) fn detach_open(&mut self, open: OpenId) -> Outcome {
        let (detached, duties) = self.detach_or_close(vec![open], SurvivalRule::Reclaimable);
        for duty in duties {
            self.dispatch_duty(duty);
        }
        if detached.is_empty() { Outcome::Closed { duty: None } } else { Outcome::Done }
    }

    /// The intent, if the submitter owns it.
    pub(in crate::apply) fn owned_intent(&self, id: IntentId) -> Result<&Intent, CommandRefusal> {
        self.state
            .intent(id)
            .filter(|intent| intent.owner == self.submitter())
            .ok_or(CommandRefusal::StaleOpen)
    }
}
