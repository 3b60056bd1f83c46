//! Reserves a path for a lookup, so that a request cannot starve beside clients that change its names without pause.
//!
//! The reservation is a waiting request that holds guards. The command that rests on the lookup takes its place in the queue.

use std::borrow::Cow;

use crate::apply::{CommandDecision, StateTransition};
use crate::command::{Command, SubmitId};
use crate::outcome::{CommandRefusal, Outcome};
use crate::sometimes;
use crate::state::{PathLookup, WaitNumber, WaitTarget};

impl StateTransition<'_> {
    /// Called once the guards of the path are free.
    pub(in crate::apply) fn reserve_path(
        &self,
        submit_id: SubmitId,
        command: &Command,
    ) -> CommandDecision {
        // The root of a volume has no name whose guard would keep the reservation out of its restore.
        if let Command::ReservePath { location, .. } = command
            && self
                .state
                .restores_on(location.parent.volume)
                .any(|step| step.location.path.is_empty())
        {
            return CommandRefusal::FileNotAvailable.into();
        }
        match self.check_may_wait(submit_id, command) {
            Ok(()) => {
                CommandDecision::Wait(WaitTarget::Lookup(self.state.guards_of_command(command)))
            }
            Err(refusal) => refusal.into(),
        }
    }

    /// Ends the reservation that `command` names, and returns its number. If it was for the same path, the lookup is current at
    /// this moment, however old it is.
    pub(in crate::apply) fn take_place_of_reservation<'c>(
        &mut self,
        command: &'c Command,
    ) -> (Cow<'c, Command>, Option<WaitNumber>) {
        let reserved = PathLookup::from_command(command).and_then(|lookup| {
            Some((lookup.reservation(self.state)?, lookup.is_reserved(self.state)))
        });
        let Some((number, is_same_path)) = reserved else { return (Cow::Borrowed(command), None) };
        sometimes!("command_takes_the_place_of_its_reservation");
        self.resolve_wait(number, Outcome::Done);
        let mut command = command.clone();
        if let Some(looked_up_at) = command.looked_up_at_mut().filter(|_| is_same_path) {
            *looked_up_at = Some(self.state.name_version());
        }
        (Cow::Owned(command), Some(number))
    }

    /// Lets the deletions begin that have waited for a reservation or a directory. They are rare, so all are tried.
    pub(in crate::apply) fn retry_queued_deletions(&mut self) {
        self.dirty_files.extend(self.state.indexes.queued_deletions.iter().map(|(_, file)| *file));
    }
}
