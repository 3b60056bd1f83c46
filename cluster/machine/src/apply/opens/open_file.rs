//! Opens an existing file without changing its content.

use holdfast_proto::types::CreateAction;

use super::new_open::{ContentChange, GrantKind, NewOpen};
use crate::apply::*;
use crate::command::{FileLocation, OpenTerms};

impl StateTransition<'_> {
    pub(in crate::apply) fn open_file(
        &mut self,
        submit_id: SubmitId,
        terms: &OpenTerms,
        file: FileKey,
        location: &FileLocation,
        directory: bool,
    ) -> CommandDecision {
        if let Some(decision) =
            self.check_open_preconditions(submit_id, terms, location, Some(file))
        {
            return decision;
        }
        if directory
            && let Some(wait_target) =
                self.state.legacy_wait(|steps| steps.for_staged_create_in(file))
        {
            return CommandDecision::Wait(wait_target);
        }
        if let Some(decision) = self.resolve_stream_conflicts(terms, location, Some(file)) {
            return decision;
        }
        if let Some(decision) =
            self.resolve_open_conflicts(terms, location, file, ContentChange::Keep)
        {
            return decision;
        }
        let id = self.create_open(NewOpen {
            terms,
            file,
            location: location.clone(),
            directory,
            action: CreateAction::Opened,
        });
        CommandDecision::Now(Outcome::Granted(Box::new(self.build_grant(id, GrantKind::New))))
    }
}
