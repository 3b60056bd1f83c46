//! The check that precedes every rule: a command whose guards are taken waits for them, first come first served.

use super::{StateTransition, submitter_of};
use crate::command::{Command, SubmitId};
use crate::legacy::LegacyRule;
use crate::outcome::CommandRefusal;
use crate::sometimes;
use crate::state::{Guard, GuardAccess, GuardMode, GuardUser, WaitNumber, WaitTarget};

impl StateTransition<'_> {
    /// None if the command may go on. `number` is its place among the waiting requests, if it has one.
    pub(super) fn check_guards(
        &self,
        command: &Command,
        number: Option<WaitNumber>,
    ) -> Option<WaitTarget> {
        let user = number.map_or(GuardUser::NEW_REQUEST, GuardUser::Request);
        self.wait_for_guards(|| self.state.guards_of_command(command), user)
    }

    /// The refusals that come before a wait. The end of a session removes its waits, so none may begin after it.
    pub(super) fn check_may_wait(
        &self,
        submit_id: SubmitId,
        command: &Command,
    ) -> Result<(), CommandRefusal> {
        let (session, location) = match command {
            Command::OpenFile { terms, location, .. }
            | Command::BeginCreate { terms, location, .. } => (Some(terms.session), Some(location)),
            Command::ReservePath { session, location } => (Some(*session), Some(location)),
            Command::ReconnectOpen { session, .. } => (Some(*session), None),
            Command::BeginRename { to, .. } => (None, Some(to)),
            _ => (None, None),
        };
        if session
            .is_some_and(|id| self.state.active_session_server(id) != Some(submitter_of(submit_id)))
        {
            return Err(CommandRefusal::NoSession);
        }
        location.map_or(Ok(()), Self::check_location)
    }

    /// Checks the guards again for a rule that has closed opens. Each such close may have begun a storage step, or wait for one.
    pub(super) fn recheck_guards(
        &self,
        guards: impl FnOnce() -> Vec<GuardAccess>,
    ) -> Option<WaitTarget> {
        self.wait_for_guards(guards, GuardUser::FIRST_REQUEST)
    }

    fn wait_for_guards(
        &self,
        guards: impl FnOnce() -> Vec<GuardAccess>,
        user: GuardUser,
    ) -> Option<WaitTarget> {
        if !self.state.has_guards() {
            return None;
        }
        let mut guards = guards();
        let blocking = self.state.blocking_guard(&guards, user)?;
        sometimes!("command_waits_for_a_name", matches!(blocking.guard, Guard::Name(_)));
        sometimes!("command_waits_for_a_file", matches!(blocking.guard, Guard::File(_)));
        sometimes!(
            "command_waits_for_the_entries_of_a_directory",
            matches!(blocking.guard, Guard::Entries(_))
        );
        sometimes!("command_waits_for_a_tree", matches!(blocking.guard, Guard::Tree(_)));
        // A row for each ancestor would let deep paths fill the memory. The rename of an ancestor may therefore overtake the
        // request, which then looks its path up again.
        let is_ancestor = |access: &GuardAccess| {
            matches!(access, GuardAccess { guard: Guard::Tree(_), mode: GuardMode::Shared })
        };
        guards.retain(|access| *access == blocking || !is_ancestor(access));
        Some(WaitTarget::Guards(guards))
    }

    /// Removes a storage step from its guards. What has waited for it is decided again at the end of the entry.
    pub(super) fn release_guards(&mut self, user: GuardUser, guards: &[GuardAccess]) {
        self.state.indexes.guards.remove(user, guards);
        self.wake_waiters_of(guards);
        if !self.state.indexes.queued_deletions.is_empty()
            && !self.state.has_legacy_rule(LegacyRule::WaitsWithoutGuards)
        {
            self.wake_deletions_waiting_for(guards);
        }
    }

    /// Queued deletions have no rows in the table of guards, because no request waits behind them.
    fn wake_deletions_waiting_for(&mut self, guards: &[GuardAccess]) {
        for access in guards {
            let Guard::Tree(dir) = access.guard else { continue };
            if access.mode == GuardMode::Exclusive {
                self.retry_queued_deletions();
            } else if self.state.file(dir).is_some_and(|dir| !dir.queued_deletions.is_empty()) {
                self.mark_dirty(dir);
            }
        }
    }

    pub(super) fn wake_waiters_of(&mut self, guards: &[GuardAccess]) {
        self.woken.extend(self.state.indexes.guards.waiting_for(guards));
    }
}
