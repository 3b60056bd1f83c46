//! Conflicts between a file and its named streams ([MS-FSA] 2.1.5.1.2.1). Each has opens, leases and locks of its own,
//! but deleting the file deletes all of its streams.

use holdfast_proto::types::{AccessMask, ShareAccess};

use crate::apply::*;
use crate::command::{OpenTerms, Place};
use crate::state::{Beneath, Contender, NameKey, ShareMode, is_stat_only};
use crate::version::DELETION_AWAITS_STREAM_INTENTS;

impl Transition<'_> {
    /// Checks a requested open against the other streams of its file. `None`: nothing prevents it.
    pub(in crate::apply) fn contend_streams(
        &mut self,
        terms: &OpenTerms,
        place: &Place,
        file: Option<FileKey>,
    ) -> Option<Decided> {
        if place.is_stream() {
            return self.refused_by_file(terms, place).map(Decided::from);
        }
        if !terms.access.contains(AccessMask::DELETE) {
            return None;
        }
        let file = file?;
        if let Some(name) = self.stream_intent_denying_deletion(file) {
            return Some(Decided::Wait(WaitOn::Name(name)));
        }
        let streams = self.state.open_streams(file);
        streams.into_iter().find_map(|stream| self.contend_to_delete(stream))
    }

    /// The name of a stream that is being created or overwritten for an open that does not share DELETE. The grant of that
    /// open checks no share modes any more.
    fn stream_intent_denying_deletion(&self, file: FileKey) -> Option<NameKey> {
        if self.state.version() < DELETION_AWAITS_STREAM_INTENTS {
            return None;
        }
        let mut intents = self.state.streams_in_use(file).filter_map(|what| match what {
            Beneath::Intent(id) => self.state.intent(id),
            Beneath::Open(_) | Beneath::Duty(_) => None,
        });
        intents.find(|intent| !lets_delete(&intent.terms)).map(|intent| NameKey::of(&intent.place))
    }

    /// The refusal of a stream because of its file. The file is to be deleted, or an open has DELETE access to it and
    /// the new open does not share DELETE.
    fn refused_by_file(&self, terms: &OpenTerms, place: &Place) -> Option<Refusal> {
        let file = self.state.file(place.parent)?;
        if file.is_deleted_at(&place.of_parent()) {
            return Some(Refusal::DeletePending);
        }
        let is_deleting = file.opens().any(|open| open.access.contains(AccessMask::DELETE));
        (is_deleting && !lets_delete(terms)).then_some(Refusal::SharingViolation)
    }

    /// Checks that the opens of a stream share DELETE with an open that may delete its file. `None`: nothing prevents
    /// that.
    fn contend_to_delete(&mut self, stream: FileKey) -> Option<Decided> {
        let share = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE;
        let mode = ShareMode { access: AccessMask::DELETE, share };
        if !self.state.file(stream)?.share_modes_conflict(mode) {
            return None;
        }
        if self.state.delete_pending(stream) {
            return Some(Refusal::DeletePending.into());
        }
        let contender = Contender { lease: None, mode, overwrites: false };
        let reachable = |lease| self.state.is_reachable(lease);
        let doomed = |life| self.state.is_doomed(life);
        let met = self.state.file(stream)?.contend(&contender, &reachable, &doomed);
        if let Some(refusal) = met.refusal {
            sometimes!("stream_keeps_its_file_from_deletion");
            return Some(refusal.into());
        }
        self.meet(stream, met).waits.then_some(Decided::Wait(WaitOn::File(stream)))
    }
}

/// True if an open of a stream lets others open its file with DELETE access.
fn lets_delete(terms: &OpenTerms) -> bool {
    terms.share_access.contains(ShareAccess::DELETE) || is_stat_only(terms.access)
}
