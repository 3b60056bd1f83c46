//! An application that was moved to another client closes what it has open at the old one ([MS-SMB2]
//! 3.3.5.9.13).

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::{AppInstance, FileLocation, OpenTerms};
use crate::legacy::LegacyRule;
use crate::state::Open;

impl StateTransition<'_> {
    /// Closes what the application has open through other clients. That comes before all other checks, so that no lease
    /// is broken for these opens. If a node serves one, that node must close it, and the CREATE is submitted again.
    /// `None`: no such open is left.
    pub(in crate::apply) fn close_app_instance_opens(
        &mut self,
        terms: &OpenTerms,
        location: &FileLocation,
        file: FileKey,
    ) -> Option<CommandDecision> {
        let instance = terms.app_instance?;
        let has_same_name = |open: &Open| {
            self.state.has_legacy_rule(LegacyRule::AppInstanceByFile)
                || link_of(&open.location) == link_of(location)
        };
        let previous_opens: Vec<&Open> = self
            .state
            .file(file)?
            .opens()
            .filter(|open| {
                open.client_guid != terms.client_guid
                    && open.share == terms.share
                    && open.app_instance.is_some_and(|other| other.id == instance.id)
                    && has_same_name(open)
            })
            .collect();
        if previous_opens
            .iter()
            .any(|open| open.app_instance.is_some_and(|other| is_not_older(other, instance)))
        {
            sometimes!("application_comes_back_in_an_older_version");
            return Some(CommandRefusal::ForcedClosed.into());
        }
        let must_close = |open: &&Open| {
            terms.may_read || open.create_guid.is_none() && !terms.continuously_available
        };
        let to_close: Vec<_> = previous_opens.into_iter().filter(must_close).collect();
        let served = to_close.iter().find_map(|open| Some((open.open_ref(), open.bound_to()?)));
        if let Some((open, (owner, session))) = served {
            sometimes!("application_left_an_open_on_another_node", owner != self.submitter());
            return Some(CommandDecision::Now(Outcome::AppInstanceConflict {
                open,
                owner,
                session,
            }));
        }
        let to_close: Vec<_> = to_close.into_iter().map(|open| open.id).collect();
        if to_close.is_empty() {
            return None;
        }
        sometimes!("application_left_an_open_that_nobody_serves");
        for duty in self.force_close(to_close) {
            self.dispatch_duty(duty);
        }
        // The file may be deleted with its last open.
        self.blocker_after_closes(location, file).map(CommandDecision::Wait)
    }

    /// Called when a client gets an open. CREATEs of the same application that wait at the file are decided again,
    /// because they may close this open.
    pub(in crate::apply) fn wake_app_instance_waiters(&mut self, open: OpenId) {
        let of_application = self.state.open(open).is_some_and(|open| open.app_instance.is_some());
        if of_application && let Some(file) = self.state.file_of_open(open) {
            self.mark_dirty(file);
        }
    }
}

/// The name by which a file is reached, also for one of its streams.
fn link_of(location: &FileLocation) -> NameKey {
    match location.is_stream() {
        true => NameKey::of(&location.parent_location()),
        false => NameKey::of(location),
    }
}

/// True if the open is not closed for that instance: an open with a version is closed only by a greater one.
fn is_not_older(open: AppInstance, instance: AppInstance) -> bool {
    open.version.is_some_and(|version| instance.version.is_none_or(|newer| newer <= version))
}
