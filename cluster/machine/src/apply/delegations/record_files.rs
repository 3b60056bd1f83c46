//! Moves files from the submitter's delegated state into the replicated state. From here on they are decided in the
//! log.

use std::sync::Arc;

use holdfast_proto::types::OpenId;

use crate::apply::*;
use crate::command::RecordedFile;
use crate::legacy::LegacyRule;
use crate::state::{FileState, Open, OpenBinding, is_read_only, limits};

impl StateTransition<'_> {
    /// Adds `files` to the replicated state, and closes those of their opens whose session has ended. If one of them
    /// collides with the log, the whole command is refused.
    ///
    /// `returned_directory`: a directory whose delegation ends with this entry.
    pub(in crate::apply) fn record_files(
        &mut self,
        files: &[RecordedFile],
        returned_directory: Option<FileKey>,
    ) -> CommandResult {
        if files.len() > limits::RECORDED_FILES {
            return Err(CommandRefusal::InvalidParameter);
        }
        if files.iter().any(|file| self.collides_with_log(file))
            && !self.state.has_legacy_rule(LegacyRule::CollidingFileIsSkipped)
        {
            sometimes!("recorded_file_is_in_the_log_already");
            return Err(CommandRefusal::InUse);
        }
        for recorded in files {
            self.state.promised_deletions.remove(&recorded.file);
            self.try_add_file(recorded);
        }
        let recorded = files.iter().filter_map(|recorded| self.state.file(recorded.file));
        let opens = recorded.flat_map(|state| state.opens());
        let sessionless: Vec<OpenId> =
            opens.filter(|open| !self.has_valid_binding(open)).map(|open| open.id).collect();
        sometimes!("recorded_open_has_lost_its_session", !sessionless.is_empty());
        for duty in self.force_close(sessionless) {
            self.dispatch_duty(duty);
        }
        match returned_directory {
            Some(dir) => self.return_delegations(&[dir]),
            None => Ok(Outcome::Done),
        }
    }

    /// Adds the state of a file, unless that would break an invariant.
    pub(super) fn try_add_file(&mut self, recorded: &RecordedFile) -> bool {
        let RecordedFile { file, state } = recorded;
        let is_valid = !self.collides_with_log(recorded) && self.can_record(state);
        if is_valid {
            let state = FileState { waiters: Default::default(), ..state.as_ref().clone() };
            self.state.indexes.link_file(*file, &state);
            self.state.files.insert(*file, Arc::new(state));
            self.mark_dirty(*file);
        }
        is_valid
    }

    /// True if the log already has the file, or one of its leases. Another node may have opened the file by a name that
    /// it has just lost, and is about to close it again. Or the file has got another hard link on the host.
    fn collides_with_log(&self, RecordedFile { file, state }: &RecordedFile) -> bool {
        self.state.file(*file).is_some()
            || state.leases().any(|(lease, _)| self.state.lease(lease).is_some())
    }

    /// False for a state that would break the invariants of the replicated state. A correct holder never submits one.
    fn can_record(&self, state: &FileState) -> bool {
        let is_new = |open: &OpenId| {
            self.state.file_of_open(*open).is_none() && open.0 <= self.state.counters.open
        };
        let is_in_foreign_delegation = |open: &Open| {
            // The holder of a directory reads it without the delegation of its name.
            let needs_name = !(state.is_directory() && is_read_only(open.access));
            let holder = self.state.delegation_holder_at(&open.location);
            needs_name && holder.is_some_and(|holder| holder != self.submitter())
        };
        !state.opens().any(is_in_foreign_delegation)
            && !state.is_idle()
            && state.duty().is_none()
            && state.overwriting.is_none()
            && state.opens().all(|open| is_new(&open.id))
    }

    /// False if the open is bound to a session that has ended in the log, or that has another incarnation or client.
    fn has_valid_binding(&self, open: &Open) -> bool {
        let OpenBinding::Bound { incarnation, session } = open.binding else { return true };
        let record = self.state.session(session);
        record.is_some_and(|record| {
            record.incarnation == incarnation && record.client_guid == open.client_guid
        })
    }
}
