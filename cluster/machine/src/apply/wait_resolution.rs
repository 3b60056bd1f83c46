//! Resolves waiting requests. Each ends with exactly one outcome, which its node receives as an effect.
//!
//! Events that may resolve a wait mark the file as dirty or release guards: an acknowledgement, a close, a timeout, a
//! fence, the end of a storage step. At the end of the entry, the requests that wait there are decided again, in the
//! order in which they began to wait.

use imbl::OrdSet;

use super::*;
use crate::coverage;
use crate::state::{WaitNumber, WaitTarget};

impl StateTransition<'_> {
    /// Decides the requests again that wait for dirty files, freed names and released guards, until there are none of these.
    /// The loop ends, because each round resolves a request, changes its target, or leaves the file, name or guard clean.
    pub(super) fn resolve_waits(&mut self) {
        loop {
            if let Some(file) = self.dirty_files.pop_first() {
                let waiters = self.state.file(file).map(|state| OrdSet::clone(&state.waiters));
                self.retry_waiters(waiters.unwrap_or_default());
                self.retry_waiters_of_staged_create(file);
                if let Some(duty) = self.begin_delete(file) {
                    self.dispatch_duty(duty);
                }
                self.remove_file_if_idle(file);
            } else if let Some((_, waiters)) = self.freed_names.pop_first() {
                self.retry_waiters(waiters);
            } else {
                match self.woken.pop_first() {
                    Some(GuardUser::Closing(open)) => self.resume_close(open),
                    Some(GuardUser::Request(number)) => self.retry_waiter(number),
                    Some(GuardUser::Step(_) | GuardUser::Lookup(_)) => {
                        inconsistency::report("the holder of a guard waits")
                    }
                    None => return,
                }
            }
        }
    }

    pub(super) fn retry_waiters(&mut self, waiters: OrdSet<WaitNumber>) {
        for number in waiters {
            self.retry_waiter(number);
        }
    }

    fn retry_waiter(&mut self, number: WaitNumber) {
        // The request may have been decided since it was woken.
        let Some(wait) = self.state.waits.get(&number).cloned() else { return };
        match self.decide_waitable(wait.submit, Some(number), &wait.command) {
            Some(CommandDecision::Now(outcome)) => self.resolve_wait(number, outcome),
            Some(CommandDecision::Wait(wait_target)) => {
                let has_new_target = wait_target != wait.target;
                // The name was freed and reserved again, and the new reservation does not list this request yet.
                if has_new_target || matches!(wait_target, WaitTarget::Name(_)) {
                    sometimes!("waits_for_something_else_by_now", has_new_target);
                    self.retarget_wait(number, wait_target);
                }
            }
            None => inconsistency::report("a command waits that never has to"),
        }
    }

    /// Ends one wait with that outcome.
    pub(crate) fn resolve_wait(&mut self, number: WaitNumber, outcome: Outcome) {
        let Some(wait) = self.remove_wait(number) else { return };
        if let Some(history) = self.state.submit_histories.get_mut(&submitter_of(wait.submit)) {
            history.replace_outcome(wait.submit.sequence, outcome.clone());
        }
        self.emit(Effect::WaitResolved { wait: wait.submit, outcome });
    }

    /// Refuses requests that wait for something that no longer exists.
    pub(super) fn refuse_waiters(&mut self, waiters: OrdSet<WaitNumber>, refusal: CommandRefusal) {
        for number in waiters {
            self.resolve_wait(number, Outcome::Refused(refusal));
        }
    }

    /// Drops the requests of an incarnation that ended: no node expects their outcomes.
    pub(super) fn drop_waits_of(&mut self, incarnation: NodeIncarnation) {
        let orphaned: Vec<WaitNumber> = self
            .state
            .waits()
            .filter(|(_, wait)| submitter_of(wait.submit) == incarnation)
            .map(|(number, _)| number)
            .collect();
        for number in orphaned {
            if let Some(wait) = self.remove_wait(number)
                && let WaitTarget::File(file) = wait.target
            {
                self.mark_dirty(file);
            }
        }
    }
}

impl ClusterState {
    /// Describes a request that waits although it could succeed, because a command did not mark its target as dirty.
    /// Refusals and reattached opens are not reported: they are found when the request is decided next.
    pub(crate) fn find_missed_wakeup(&self) -> Option<String> {
        self.waits().find_map(|(number, wait)| {
            // A request may need fewer guards by now, as a replay does whose open was closed. It keeps its place all the same,
            // and the release of a guard that it has named wakes it.
            if let WaitTarget::Guards(guards) = &wait.target
                && self.blocking_guard(guards, GuardUser::Request(number)).is_some()
            {
                return None;
            }
            let mut copy = self.clone();
            let mut transition = StateTransition::new(&mut copy, 0, wait.submit);
            match coverage::without_recording(|| {
                transition.decide_waitable(wait.submit, Some(number), &wait.command)
            }) {
                Some(CommandDecision::Now(Outcome::Refused(_) | Outcome::OwnedBy { .. })) => None,
                Some(CommandDecision::Now(Outcome::Granted(grant))) if grant.reattached => None,
                Some(CommandDecision::Now(outcome)) => {
                    Some(format!("{number:?} {wait:?}: {outcome:?}"))
                }
                Some(CommandDecision::Wait(_)) | None => None,
            }
        })
    }
}
