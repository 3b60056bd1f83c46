//! Deferred recording: a delegated file is recorded in the log once it has had a durable open or a pending deletion for
//! [`RECORDING_DELAY`].
//!
//! Most such opens are closed sooner and never reach the log. If the node fails within the delay, the effect is that of
//! any other server failure: the client has to open the file again, and a delete-on-close is not carried out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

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
    /// Schedules or cancels the recording of `file`, given its state after a delegated step.
    pub fn update(&mut self, file: FileKey, state: Option<&FileState>, now: Duration) {
        match state {
            // Only the end of a delegated storage step leaves such a state. Any other command would have gone to the
            // log.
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

/// Whether the file has state that outlives a node failure once it is recorded: a durable open or a pending deletion.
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
