//! The table of waiting requests.

use std::sync::Arc;

use super::*;
use crate::legacy::LegacyRule;
use crate::log_time::LogTime;
use crate::require;
use crate::state::{FileState, WaitNumber, WaitingRequest, limits};

impl StateTransition<'_> {
    /// Makes the request wait. Refuses it if too many requests wait. `number` is the place that it has taken over, if any.
    pub(super) fn begin_wait(
        &mut self,
        command: &Command,
        number: Option<WaitNumber>,
        wait_target: WaitTarget,
    ) -> Outcome {
        let has_max_waiters = match &wait_target {
            WaitTarget::File(file) => {
                self.state.file(*file).is_some_and(FileState::has_max_waiters)
            }
            WaitTarget::Name(_)
            | WaitTarget::Intent(_)
            | WaitTarget::Guards(_)
            | WaitTarget::Lookup(_) => false,
        };
        if has_max_waiters || self.state.waits.len() >= limits::WAITS {
            return Outcome::Refused(CommandRefusal::InsufficientResources);
        }
        let number = number.unwrap_or_else(|| {
            self.state.counters.wait += 1;
            WaitNumber(self.state.counters.wait)
        });
        let mut command = command.clone();
        // A command that names no version of its lookup is validated from here on.
        if !self.state.has_legacy_rule(LegacyRule::PartialValidation)
            && let Some(looked_up_at @ None) = command.looked_up_at_mut()
        {
            *looked_up_at = Some(self.state.name_version());
        }
        let deadline = self.contender_deadline(&command);
        let wait = WaitingRequest { submit: self.submit, target: wait_target, deadline, command };
        self.link_wait(number, wait);
        Outcome::Waiting(self.submit)
    }

    /// When the request is refused. A lock waits until it is cancelled; any other request waits no longer than its
    /// client would.
    fn contender_deadline(&self, command: &Command) -> Option<LogTime> {
        match command {
            Command::Lock { .. } => None,
            _ => {
                let millis = self.state.timers().contender_wait_millis;
                Some(self.state.time.plus_millis(millis))
            }
        }
    }

    fn link_wait(&mut self, number: WaitNumber, wait: WaitingRequest) {
        match &wait.target {
            WaitTarget::File(file) => {
                self.file_mut(*file).waiters.insert(number);
            }
            WaitTarget::Intent(id) => {
                if let Some(intent) = self.state.intents.get_mut(id) {
                    Arc::make_mut(intent).waiters.insert(number);
                }
            }
            WaitTarget::Name(_) | WaitTarget::Guards(_) | WaitTarget::Lookup(_) => {}
        }
        invariant!(!self.state.indexes.waits.contains_key(&wait.submit), "a request waits once");
        self.state.indexes.link_wait(number, &wait);
        self.state.waits.insert(number, Arc::new(wait));
    }

    /// Removes a waiting request.
    pub(super) fn remove_wait(&mut self, number: WaitNumber) -> Option<WaitingRequest> {
        let wait = Arc::unwrap_or_clone(self.state.waits.remove(&number)?);
        self.state.indexes.unlink_wait(number, &wait);
        match &wait.target {
            WaitTarget::File(file) => {
                self.file_mut(*file).waiters.remove(&number);
                self.remove_file_if_idle(*file);
            }
            WaitTarget::Intent(id) => {
                if let Some(intent) = self.state.intents.get_mut(id) {
                    Arc::make_mut(intent).waiters.remove(&number);
                }
            }
            WaitTarget::Guards(guards) => self.wake_waiters_of(guards),
            WaitTarget::Lookup(guards) => {
                self.wake_waiters_of(guards);
                self.retry_queued_deletions();
            }
            WaitTarget::Name(_) => {}
        }
        Some(wait)
    }

    /// Moves a request that waits for a file forward to `place`, if no other request has that.
    pub(super) fn resume_wait(&mut self, submit: SubmitId, place: WaitNumber) -> CommandResult {
        require!(submitter_of(submit) == self.submitter(), CommandRefusal::InvalidParameter);
        let waits_for_file =
            self.state.wait(submit).is_some_and(|wait| matches!(wait.target, WaitTarget::File(_)));
        let is_free = waits_for_file && !self.state.waits.contains_key(&place);
        let number = self.state.wait_number(submit).filter(|number| is_free && place < *number);
        if let Some(wait) = number.and_then(|number| self.remove_wait(number)) {
            self.link_wait(place, wait);
        }
        Ok(Outcome::Done)
    }

    /// Makes a waiting request wait for something else.
    pub(super) fn retarget_wait(&mut self, number: WaitNumber, wait_target: WaitTarget) {
        if let Some(wait) = self.remove_wait(number) {
            self.link_wait(number, WaitingRequest { target: wait_target, ..wait });
        }
    }
}
