//! Conflicts between a file and its named streams ([MS-FSA] 2.1.5.1.2.1). Each has opens, leases and locks of its own,
//! but deleting the file deletes all of its streams.

use holdfast_proto::types::{AccessMask, ShareAccess};

use crate::apply::*;
use crate::command::{FileLocation, OpenTerms};
use crate::legacy::LegacyRule;
use crate::state::{Contender, ShareMode, is_stat_only};

impl StateTransition<'_> {
    /// Checks a requested open against the other streams of its file. `None`: nothing prevents it.
    pub(in crate::apply) fn resolve_stream_conflicts(
        &mut self,
        terms: &OpenTerms,
        location: &FileLocation,
        file: Option<FileKey>,
    ) -> Option<CommandDecision> {
        if let Some(wait_target) =
            self.state.legacy_wait(|steps| steps.for_streams(terms, location, file))
        {
            return Some(CommandDecision::Wait(wait_target));
        }
        if location.is_stream() {
            return self.refusal_by_base_file(terms, location, file).map(CommandDecision::from);
        }
        let file = file.filter(|_| terms.access.contains(AccessMask::DELETE))?;
        let streams = self.state.open_streams(file);
        streams.into_iter().find_map(|stream| self.resolve_stream_delete_conflicts(stream))
    }

    /// The refusal of a stream because of its file. The file is to be deleted, or an open has DELETE access to it and
    /// the new open does not share DELETE.
    fn refusal_by_base_file(
        &self,
        terms: &OpenTerms,
        location: &FileLocation,
        stream: Option<FileKey>,
    ) -> Option<CommandRefusal> {
        let file = self.state.file(location.parent)?;
        if file.is_delete_pending_at(&location.parent_location()) {
            return Some(CommandRefusal::DeletePending);
        }
        let is_deleting = file.opens().any(|open| open.access.contains(AccessMask::DELETE));
        (is_deleting && !self.state.stream_shares_delete(terms, stream))
            .then_some(CommandRefusal::SharingViolation)
    }

    /// Checks that the opens of a stream share DELETE with an open that may delete its file. `None`: nothing prevents
    /// that.
    fn resolve_stream_delete_conflicts(&mut self, stream: FileKey) -> Option<CommandDecision> {
        let share = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE;
        let mode = ShareMode { access: AccessMask::DELETE, share };
        if !self.state.file(stream)?.share_modes_conflict(mode) {
            return None;
        }
        if self.state.delete_pending(stream) {
            return Some(CommandRefusal::DeletePending.into());
        }
        let contender = Contender { lease: None, mode, overwrites: false, is_apple_client: false };
        self.resolve_share_conflicts(stream, |state| {
            let resolution = state.open_conflicts(stream, &contender)?;
            sometimes!("stream_keeps_its_file_from_deletion", resolution.refusal.is_some());
            Some(resolution)
        })
    }
}

impl ClusterState {
    /// True if a CREATE of a stream lets others open its file with DELETE access. `stream` is None for a new one.
    pub(crate) fn stream_shares_delete(&self, terms: &OpenTerms, stream: Option<FileKey>) -> bool {
        let overwrites = stream.is_some()
            && terms.disposition.overwrites()
            && !self.has_legacy_rule(LegacyRule::StreamOverwriteIsNoWrite);
        let mode = ShareMode::of_contender(terms.access, terms.share_access, overwrites);
        mode.share.contains(ShareAccess::DELETE) || is_stat_only(mode.access)
    }
}
