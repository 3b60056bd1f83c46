//! Late records: files that this node has decided about alone get into the log once they have had a durable open, or a
//! deletion ahead, for a while.
//!
//! Most such opens end sooner and never reach the log. If the node dies before, it is like the end of any other server:
//! the client has to open the file again, and a file that was to be deleted at its close stays.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::FileKey;

use super::LocalMachine;
use crate::command::Durability;
use crate::state::FileState;

/// Age at which such a state is recorded.
const RECORDED_AFTER: Duration = Duration::from_millis(50);

/// When each file is to be recorded, on the boot clock.
#[derive(Default)]
pub(super) struct LateRecords {
    due: BTreeMap<FileKey, Duration>,
}

impl LateRecords {
    /// Notes the state that a step has left of a file.
    pub fn note(&mut self, file: FileKey, state: Option<&FileState>, now: Duration) {
        match state {
            // Only the end of a storage step leaves such a state, because it cannot be decided in the log instead.
            Some(state) if state.must_be_in_log() => self.record_at_once(file),
            Some(state) if outlasts_node(state) => {
                self.due.entry(file).or_insert(now + RECORDED_AFTER);
            }
            _ => drop(self.due.remove(&file)),
        }
    }

    pub fn record_at_once(&mut self, file: FileKey) {
        self.due.insert(file, Duration::ZERO);
    }
}

/// True if the end of the node would not simply close the file, once the log has it.
fn outlasts_node(file: &FileState) -> bool {
    file.delete_pending()
        || file.opens().any(|open| open.durability != Durability::None || open.deletes_on_close())
}

impl LocalMachine {
    /// Files that have to be recorded by now.
    pub fn due_for_recording(&mut self, now: Duration) -> BTreeSet<FileKey> {
        let state = &self.state;
        self.late_records.due.retain(|file, _| state.file(*file).is_some());
        let due = self.late_records.due.iter().filter(|(_, due)| now >= **due);
        let files = due.map(|(file, _)| *file);
        files.filter(|file| !self.recording.contains(file) && !self.is_busy(*file)).collect()
    }
}
