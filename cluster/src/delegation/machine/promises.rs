//! Keeps the log's [promised deletions](crate::state::ClusterState::promised_deletion) in step with the delegated state.
//!
//! Invariant: no client learns that a deletion on a continuously available share is pending, or is not pending any more, before
//! the log knows it. Commands about the file wait meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::types::{FileKey, ShareId};

use super::DelegatedMachine;
use crate::command::{Command, RecordedFile};
use crate::outcome::DutyKind;
use crate::state::{ClusterState, DelegatedStep, FileState, limits};

/// The entry that has to precede the response to a delegated step.
#[derive(Debug)]
pub struct PromiseUpdate {
    /// A [`Command::PromiseDeletions`].
    pub command: Command,
    /// Commands about these files wait until [`DelegatedMachine::finish_promise_update`].
    pub files: BTreeSet<FileKey>,
}

/// What a step means for the promise to delete a file.
#[derive(PartialEq, Eq)]
enum PromiseChange {
    Keep,
    Make(FileState),
    Withdraw,
    /// No promise can describe the file, so the log has to decide.
    Impossible,
}

impl DelegatedMachine {
    /// Whether a deletion through this share may be decided under a delegation. The log moves files into a recycle bin anyway.
    pub(super) fn may_delete_on(&self, share: ShareId) -> bool {
        self.replicated.share(share).is_none_or(|record| {
            let settings = &record.settings;
            !settings.continuously_available || settings.policy.recycle_days.is_none()
        })
    }

    pub(super) fn can_keep_promises(&self, step: &DelegatedStep) -> bool {
        step.written_files
            .iter()
            .all(|file| self.promise_change(&step.state, *file) != PromiseChange::Impossible)
    }

    fn promise_change(&self, after: &ClusterState, key: FileKey) -> PromiseChange {
        let file = after.file(key);
        let duty = file.and_then(|file| after.duty(file.duty()?)).map(|record| &record.duty.kind);
        let needs_promise = file.filter(|file| {
            let mut deleting =
                file.opens().filter(|open| open.deletes_on_close() || file.delete_pending());
            deleting.any(|open| self.is_continuously_available(open.share))
        });
        let is_promised = self.replicated.promised_deletion(key).is_some();
        // Other nodes may be making promises at this moment.
        let has_room = self.replicated.promised_deletion_count() < limits::PROMISED_DELETIONS / 2;
        match (needs_promise, duty) {
            (None, _) if !is_promised => PromiseChange::Keep,
            (_, Some(DutyKind::Delete { .. })) => PromiseChange::Keep,
            // A promise names one location.
            (_, Some(_)) => PromiseChange::Impossible,
            (Some(_), None) if is_promised => PromiseChange::Keep,
            (Some(file), None) => {
                let promise = file.to_promised_deletion().filter(|_| has_room);
                promise.map_or(PromiseChange::Impossible, PromiseChange::Make)
            }
            (None, None) => PromiseChange::Withdraw,
        }
    }

    /// The update for the files that `command` has just written. The promises of completed deletions need none of their own, and are
    /// withdrawn by the next one.
    pub(super) fn begin_promise_update(
        &mut self,
        command: &Command,
        written_files: &BTreeSet<FileKey>,
    ) -> Option<PromiseUpdate> {
        let mut promised = Vec::new();
        let mut files = BTreeSet::new();
        for &file in written_files {
            let is_deleted = matches!(command, Command::EndDuty { done: true, .. })
                && self.delegated.file(file).is_none();
            match self.promise_change(&self.delegated, file) {
                PromiseChange::Make(state) => {
                    promised.push(RecordedFile { file, state: Arc::new(state) })
                }
                PromiseChange::Withdraw if !is_deleted => {}
                // Only the end of a storage step gets here with `Impossible`. Its file is about to be recorded.
                PromiseChange::Keep | PromiseChange::Withdraw | PromiseChange::Impossible => {
                    continue;
                }
            }
            files.insert(file);
        }
        if files.is_empty() {
            return None;
        }
        let is_obsolete = |file: &FileKey| {
            files.contains(file)
                || self.delegated.file(*file).is_none() && !self.promising.contains(file)
        };
        let withdrawn =
            self.replicated.deletions_promised_by(self.incarnation).filter(is_obsolete).collect();
        self.promising.extend(&files);
        Some(PromiseUpdate {
            command: Command::PromiseDeletions { files: promised, withdrawn },
            files,
        })
    }

    pub fn finish_promise_update(&mut self, update: &PromiseUpdate) {
        self.promising.retain(|file| !update.files.contains(file));
    }
}
