//! Closes that mark their name for deletion or delete it, and so have to wait for storage steps.
//!
//! A step that has begun would have been refused after such a close, so the close must take effect after it. But the end of a
//! session or node cannot wait as a command does. The open is marked as closing instead, and the end of the step completes the close.

use holdfast_proto::types::{CreateOptions, FileKey, OpenId};

use crate::apply::StateTransition;
use crate::command::OpenDurability;
use crate::inconsistency;
use crate::legacy::LegacyRule;
use crate::outcome::{Duty, DutyKind};
use crate::sometimes;
use crate::state::{CloseCause, FileState, GuardUser, Open, OpenBinding, guards_of_close};

/// What the storage has shown of a directory. Delete-on-close marks only an empty one ([MS-FSA] 2.1.5.5).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum DirectoryContent {
    Unknown,
    Empty,
    Entries,
}

fn marks_for_deletion(file: &FileState, open: &Open) -> bool {
    open.deletes_on_close() && !file.is_delete_pending_at(&open.location)
}

fn needs_emptiness_check(file: &FileState, open: &Open) -> bool {
    file.is_directory() && marks_for_deletion(file, open)
}

impl StateTransition<'_> {
    /// Marks the open as closing if its close has to wait. False if the caller may close it now.
    pub(super) fn defer_close(
        &mut self,
        id: OpenId,
        cause: CloseCause,
        content: DirectoryContent,
    ) -> bool {
        let Some((key, file, open)) = self.state.open_with_file(id) else { return false };
        if open.is_closing() {
            return true;
        }
        let may_delete = open.deletes_on_close() || file.is_delete_pending_at(&open.location);
        if !may_delete || self.state.has_legacy_rule(LegacyRule::WaitsWithoutGuards) {
            return false;
        }
        let is_blocked = self.is_close_blocked(key, open);
        sometimes!("close_waits_for_a_guard", is_blocked);
        let is_unchecked =
            content == DirectoryContent::Unknown && needs_emptiness_check(file, open);
        if !is_blocked && !is_unchecked {
            return false;
        }
        let session = open.bound_to().map(|(_, session)| session);
        self.update_open(id, |open| open.durability = OpenDurability::None);
        self.bind_open(id, OpenBinding::Closing { session, cause });
        self.woken.insert(GuardUser::Closing(id));
        true
    }

    fn is_close_blocked(&self, file: FileKey, open: &Open) -> bool {
        self.state.has_guards()
            && self
                .state
                .blocking_guard(&guards_of_close(file, open), GuardUser::Closing(open.id))
                .is_some()
    }

    /// Completes the close of a closing open if its guards are free, or begins the check that its directory is empty.
    pub(in crate::apply) fn resume_close(&mut self, id: OpenId) {
        // Another close may have removed the open since it was woken.
        let Some((key, file, open)) = self.state.open_with_file(id) else { return };
        if self.is_close_blocked(key, open) {
            return;
        }
        if !needs_emptiness_check(file, open) {
            return self.complete_close(id);
        }
        sometimes!("close_by_the_server_checks_its_directory");
        let share = open.share;
        let kind = DutyKind::CheckEmpty { file: key, location: open.location.clone() };
        let owner = self.duty_owner_at(&open.location);
        let duty = self.begin_duty(owner, key, |id| Duty { id, share, kind, recycle: None });
        self.dispatch_duty(duty);
    }

    /// Completes the closes that have waited for a check of `dir`. Nothing in it has changed during that check.
    pub(in crate::apply) fn end_emptiness_check(
        &mut self,
        dir: FileKey,
        content: DirectoryContent,
    ) {
        let opens = self.state.file(dir).into_iter().flat_map(FileState::opens);
        let closing: Vec<OpenId> =
            opens.filter(|open| open.is_closing()).map(|open| open.id).collect();
        for id in closing {
            // The close of one open can remove others of its file whose clients are away.
            if self.state.open(id).is_none() {
                continue;
            }
            if content != DirectoryContent::Empty {
                self.update_open(id, |open| {
                    open.create_options =
                        open.create_options.without(CreateOptions::DELETE_ON_CLOSE)
                });
            }
            self.complete_close(id);
        }
    }

    fn complete_close(&mut self, id: OpenId) {
        let Some(OpenBinding::Closing { session, cause }) =
            self.state.open(id).map(|open| open.binding)
        else {
            return inconsistency::report("an open that is not closing waits for a guard");
        };
        for duty in self.close_with_cause([id], cause) {
            self.record_duty_session(duty.id, session);
            self.dispatch_duty(duty);
        }
    }
}
