//! Records the deletions that the holder of a delegation has promised, and carries them out if the holder is lost.

use std::sync::Arc;

use crate::apply::*;
use crate::command::RecordedFile;
use crate::state::{limits, promiser_of};

impl StateTransition<'_> {
    pub(in crate::apply) fn promise_deletions(
        &mut self,
        files: &[RecordedFile],
        withdrawn: &[FileKey],
    ) -> CommandResult {
        let holder = Some(self.submitter());
        let is_own = |it: &RecordedFile| {
            self.state.is_valid_promise(&it.state) && promiser_of(&it.state) == holder
        };
        if !files.iter().all(is_own) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let mut promises = self.state.promised_deletions.clone();
        for file in withdrawn {
            if promises.get(file).is_some_and(|state| promiser_of(state) == holder) {
                promises.remove(file);
            }
        }
        promises.extend(files.iter().map(|it| (it.file, Arc::clone(&it.state))));
        if promises.len() > limits::PROMISED_DELETIONS {
            return Err(CommandRefusal::InsufficientResources);
        }
        self.state.promised_deletions = promises;
        Ok(Outcome::Done)
    }

    /// Drops the promises under delegations that have ended. Their holders have recorded the files that are still open.
    pub(super) fn drop_uncovered_promises(&mut self) {
        let promises = self.state.promised_deletions.iter();
        let uncovered = promises.filter(|(_, state)| !self.state.is_valid_promise(state));
        for file in Vec::from_iter(uncovered.map(|(file, _)| *file)) {
            self.state.promised_deletions.remove(&file);
        }
    }

    /// Closes the opens of a lost holder that delete their files, on the volumes where it is fenced.
    pub(super) fn keep_promises_of(&mut self, holder: NodeIncarnation) {
        let promised = self.state.deletions_promised_by(holder);
        let due =
            Vec::from_iter(promised.filter(|file| self.state.is_fenced_on(holder, file.volume)));
        let mut opens = Vec::new();
        for file in due {
            let Some(state) = self.state.promised_deletions.remove(&file) else { continue };
            let recorded = RecordedFile { file, state };
            if self.try_add_file(&recorded) {
                opens.extend(recorded.state.opens().map(|open| open.id));
            }
        }
        sometimes!("promised_deletion_outlives_its_node", !opens.is_empty());
        for duty in self.force_close(opens) {
            self.dispatch_duty(duty);
        }
    }
}
