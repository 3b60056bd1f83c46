//! Deferred recording: a delegated file is recorded in the log once it has had a durable open or a pending deletion for
//! [`RECORDING_DELAY`].
//!
//! Most such opens are closed sooner and never reach the log. If the node fails within the delay, the effect is that of
//! any other server failure: the client has to open the file again, and a delete-on-close is not carried out.
//!
//! An open directory in a new tree is recorded after the same delay, if it excludes other opens and is not a member of the
//! tree. Until then, the log does not know its key, and a program on the host could move it out of the tree.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::{FileKey, ShareAccess};

use super::DelegatedMachine;
use crate::command::OpenDurability;
use crate::state::FileState;

/// How long a durable open or a pending deletion may exist only on this node.
const RECORDING_DELAY: Duration = Duration::from_millis(50);

/// When each file is to be recorded, on the boot clock.
#[derive(Default)]
pub(super) struct RecordingSchedule {
    due_at: BTreeMap<FileKey, Duration>,
}

impl RecordingSchedule {
    pub fn schedule_now(&mut self, file: FileKey) {
        self.due_at.insert(file, Duration::ZERO);
    }
}

/// Whether the file has state that outlives a node failure once it is recorded: a durable open or a pending deletion.
fn must_survive_node_failure(file: &FileState) -> bool {
    file.delete_pending()
        || file
            .opens()
            .any(|open| open.durability != OpenDurability::None || open.deletes_on_close())
}

impl DelegatedMachine {
    /// Schedules or cancels the recording of a file that a delegated step has written.
    pub(super) fn schedule_recording(&mut self, file: FileKey, now: Duration) {
        match self.delegated.file(file) {
            // Only the end of a delegated storage step leaves such a state. Any other command would have gone to the
            // log.
            Some(state) if state.must_be_in_log() => self.recording_schedule.schedule_now(file),
            Some(state)
                if must_survive_node_failure(state) || self.is_unknown_directory(file, state) =>
            {
                self.recording_schedule.due_at.entry(file).or_insert(now + RECORDING_DELAY);
            }
            _ => drop(self.recording_schedule.due_at.remove(&file)),
        }
    }

    /// True for a directory whose opens exclude others, and which other nodes can recognise only by its path.
    fn is_unknown_directory(&self, key: FileKey, file: &FileState) -> bool {
        let shares_all = ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE;
        // Clients hold directories open during all their work beneath. The lease of one that moves is broken anyway.
        let mut exclusive = file.opens().filter(|open| open.share_access != shares_all);
        file.is_directory()
            && self.replicated.tree_of_member(key).is_none()
            && exclusive.any(|open| {
                let covering = self.delegation_of_directory(key, &open.location);
                covering
                    .is_some_and(|(top, delegation)| top != key && !delegation.is_whole_volume())
            })
    }

    /// Files that have to be recorded by now.
    pub fn due_for_recording(&mut self, now: Duration) -> BTreeSet<FileKey> {
        let state = &self.delegated;
        self.recording_schedule.due_at.retain(|file, _| state.file(*file).is_some());
        let due = self.recording_schedule.due_at.iter().filter(|(_, due)| now >= **due);
        let files = due.map(|(file, _)| *file);
        files.filter(|file| !self.is_frozen(*file) && !self.has_storage_step_on(*file)).collect()
    }
}
