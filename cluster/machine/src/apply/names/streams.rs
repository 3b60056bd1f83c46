//! Conflicts between a file and its named streams ([MS-FSA] 2.1.5.1.2.1). Each has opens, leases and locks of its own,
//! but deleting the file deletes all of its streams.

use holdfast_proto::types::{AccessMask, ShareAccess};

use crate::apply::*;
use crate::command::{FileLocation, OpenTerms};
use crate::legacy::LegacyRule;
use crate::outcome::DutyKind;
use crate::state::NameHolder;
use crate::state::{Contender, Intent, NameKey, ShareMode, SubtreeItem, is_stat_only};

impl StateTransition<'_> {
    /// Checks a requested open against the other streams of its file. `None`: nothing prevents it.
    pub(in crate::apply) fn resolve_stream_conflicts(
        &mut self,
        terms: &OpenTerms,
        location: &FileLocation,
        file: Option<FileKey>,
    ) -> Option<CommandDecision> {
        if location.is_stream() {
            if let Some(name) = self.name_of_replaced_base_file(location) {
                return Some(CommandDecision::Wait(WaitTarget::Name(name)));
            }
            return self.refusal_by_base_file(terms, location, file).map(CommandDecision::from);
        }
        let file = file?;
        // An overwrite removes the streams that have no open, which includes those that are about to get one.
        if terms.disposition.overwrites()
            && !self.state.has_legacy_rule(LegacyRule::StreamsIgnoreStorageSteps)
            && let Some(intent) = self.stream_intents(file).next()
        {
            return Some(CommandDecision::Wait(WaitTarget::Name(NameKey::of(&intent.location))));
        }
        if !terms.access.contains(AccessMask::DELETE) {
            return None;
        }
        if let Some(name) = self.stream_intent_denying_deletion(file) {
            return Some(CommandDecision::Wait(WaitTarget::Name(name)));
        }
        let streams = self.state.open_streams(file);
        streams.into_iter().find_map(|stream| self.resolve_stream_delete_conflicts(stream))
    }

    /// The name of a stream's file, if a rename is giving it to another file. That rename has found no stream open.
    fn name_of_replaced_base_file(&self, stream: &FileLocation) -> Option<NameKey> {
        let name = NameKey::of(&stream.parent_location());
        let NameHolder::Duty(duty) = self.state.reservation(&name)?.holder else { return None };
        let is_replaced = matches!(self.state.duty(duty)?.duty.kind, DutyKind::Rename { replace: Some(file), .. } if file == stream.parent);
        (is_replaced && !self.state.has_legacy_rule(LegacyRule::StreamsIgnoreStorageSteps))
            .then_some(name)
    }

    /// The name of a stream that is being created or overwritten for an open that does not share DELETE. The grant of
    /// that open checks no share modes any more.
    fn stream_intent_denying_deletion(&self, file: FileKey) -> Option<NameKey> {
        if self.state.has_legacy_rule(LegacyRule::StreamsIgnoreStorageSteps) {
            return None;
        }
        self.stream_intents(file)
            .find(|intent| !self.shares_delete(&intent.terms, intent.target))
            .map(|intent| NameKey::of(&intent.location))
    }

    /// The intents that create or overwrite a named stream of `file`.
    fn stream_intents(&self, file: FileKey) -> impl Iterator<Item = &Intent> {
        self.state.streams_in_use(file).filter_map(|item| match item {
            SubtreeItem::Intent(id) => self.state.intent(id),
            SubtreeItem::Open(_) | SubtreeItem::Duty(_) => None,
        })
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
        (is_deleting && !self.shares_delete(terms, stream))
            .then_some(CommandRefusal::SharingViolation)
    }

    /// True if a CREATE of a stream lets others open its file with DELETE access. `stream` is None for a new one.
    fn shares_delete(&self, terms: &OpenTerms, stream: Option<FileKey>) -> bool {
        let overwrites = stream.is_some()
            && terms.disposition.overwrites()
            && !self.state.has_legacy_rule(LegacyRule::StreamOverwriteIsNoWrite);
        let mode = ShareMode::of_contender(terms.access, terms.share_access, overwrites);
        mode.share.contains(ShareAccess::DELETE) || is_stat_only(mode.access)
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
