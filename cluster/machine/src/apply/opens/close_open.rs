//! CLOSE ([MS-SMB2] 3.3.5.10).

use holdfast_proto::types::{CompletionFilter, CreateOptions};

use super::closing::DirectoryContent;
use crate::apply::*;
use crate::command::{DirectoryVersion, OpenRef};
use crate::state::CloseCause;

impl StateTransition<'_> {
    pub(in crate::apply) fn close_open(
        &mut self,
        open: OpenRef,
        abandoned: bool,
        empty_at: Option<DirectoryVersion>,
        unchanged: bool,
        changed: CompletionFilter,
    ) -> CommandResult {
        let record = self.owned_open(open, self.submitter())?;
        self.check_still_empty(open, empty_at)?;
        let location = record.location.clone();
        let session = record.bound_to().map(|(_, session)| session);
        if abandoned {
            // An open that no client knows of deletes nothing.
            self.update_open(open.open, |open| {
                open.create_options = open.create_options.without(CreateOptions::DELETE_ON_CLOSE);
            });
        }
        let cause = if abandoned { CloseCause::Server } else { CloseCause::Client { unchanged } };
        let content = empty_at.map_or(DirectoryContent::Unknown, |_| DirectoryContent::Empty);
        let is_deferred = self.defer_close(open.open, cause, content);
        let duty = if is_deferred { None } else { self.close_with_cause([open.open], cause).pop() };
        if let Some(duty) = &duty {
            self.record_duty_session(duty.id, session);
        }
        // A file that is deleted is not reported as changed.
        if duty.is_none() && !changed.is_empty() {
            self.report_change(DirectoryChange::Modified { location, filter: changed });
        }
        Ok(Outcome::Closed { duty })
    }
}
