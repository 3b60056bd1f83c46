//! Late records: files that this node has decided about alone get into the log once they have had a durable open, or a
//! deletion ahead, for a while.
//!
//! Most such opens end sooner and never reach the log. If the node dies before, it is like the end of any other server:
//! the client has to open the file again, and a file that was to be deleted at its close stays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

use super::DelegatedMachine;
use crate::command::OpenDurability;
use crate::state::FileState;

/// Age at which such a state is recorded.
const RECORDING_DELAY: Duration = Duration::from_millis(50);

/// When each file is to be recorded, on the boot clock.
#[derive(Default)]
pub(super) struct RecordingSchedule {
    due_at: BTreeMap<FileKey, Duration>,
}

impl RecordingSchedule {
    /// Notes the state that a step has left of a file.
    pub fn update(&mut self, file: FileKey, state: Option<&FileState>, now: Duration) {
        match state {
            // Only the end of a storage step leaves such a state, because it cannot be decided in the log instead.
            Some(state) if state.must_be_in_log() => self.schedule_now(file),
            Some(state) if must_survive_node_failure(state) => {
                self.due_at.entry(file).or_insert(now + RECORDING_DELAY);
            }
            _ => drop(self.due_at.remove(&file)),
        }
    }

    pub fn schedule_now(&mut self, file: FileKey) {
        self.due_at.insert(file, Duration::ZERO);
    }
}

/// True if the end of the node would not simply close the file, once the log has it.
fn must_survive_node_failure(file: &FileState) -> bool {
    file.delete_pending()
        || file
            .opens()
            .any(|open| open.durability != OpenDurability::None || open.deletes_on_close())
}

impl DelegatedMachine {
    /// Files that have to be recorded by now.
    pub fn due_for_recording(&mut self, now: Duration) -> BTreeSet<FileKey> {
        let state = &self.delegated;
        self.recording_schedule.due_at.retain(|file, _| state.file(*file).is_some());
        let due = self.recording_schedule.due_at.iter().filter(|(_, due)| now >= **due);
        let files = due.map(|(file, _)| *file);
        files
            .filter(|file| !self.recording.contains(file) && !self.has_storage_step_on(*file))
            .collect()
    }
}
