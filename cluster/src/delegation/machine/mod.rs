//! The state machine that a node runs by itself in its delegated directories.
//!
//! Each command is decided in one place. It is tried here first, if its whole footprint is this node's. If the step needs
//! anything from the log, it is dropped: the files of the footprint are recorded in the log, this machine forgets them, and
//! the command is submitted. A file stays in the log until nobody uses it.
//!
//! Invariants:
//! - Nothing is decided here about a resource that the log has, or that a command of this node has pinned.
//! - Nothing is decided here about a file once its state was read to be recorded.
//! - Nothing here waits or has a deadline, and no lease here is being broken.
//! - Directories, streams, and resilient and persistent opens are never here.

mod directories;
mod footprint;
mod pins;
mod recording_schedule;
mod routing;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;

use crate::command::{NodeIncarnation, RecordedFile};
use crate::planted::{self, PlantedBug};
use crate::state::{ClusterState, limits};
use directories::DirectoryUsage;
pub use footprint::CommandFootprint;
use pins::PinCounts;
use recording_schedule::RecordingSchedule;
pub use routing::CommandRoute;

/// Opens above which new ones are decided in the log. Bounds the time that a return takes.
const OPENS_MAX: usize = 16_384;

/// The state machine of one life.
pub struct DelegatedMachine {
    incarnation: NodeIncarnation,
    replicated: Arc<ClusterState>,
    /// The last entry that `replicated` has applied.
    applied_index: u64,
    /// What this node has decided alone.
    delegated: Arc<ClusterState>,
    sequence: u64,
    /// The first id after those that this node may give out.
    ids_end: u64,
    /// Files whose state is being recorded.
    recording: BTreeSet<FileKey>,
    /// The pins of commands that are on their way to the log.
    submitted_pins: PinCounts,
    /// The pins of this node's requests that wait in the log. They are decided again without this node.
    waiting_pins: PinCounts,
    directory_usage: DirectoryUsage,
    recording_schedule: RecordingSchedule,
}

impl DelegatedMachine {
    /// The machine of a life that has just begun. `backoff`: how long a directory is not asked for again after another
    /// node needed it. The pause doubles each time.
    pub fn new(
        incarnation: NodeIncarnation,
        backoff: Duration,
        replicated: Arc<ClusterState>,
        applied_index: u64,
    ) -> Self {
        let mut machine = DelegatedMachine {
            incarnation,
            replicated: Arc::default(),
            applied_index,
            delegated: Arc::default(),
            sequence: 0,
            ids_end: 0,
            recording: BTreeSet::new(),
            submitted_pins: PinCounts::default(),
            waiting_pins: PinCounts::default(),
            directory_usage: DirectoryUsage::new(backoff),
            recording_schedule: RecordingSchedule::default(),
        };
        machine.update_replicated(replicated, applied_index);
        machine
    }

    /// Takes over a new replicated state, and forgets what is decided in the log from now on.
    pub fn update_replicated(&mut self, replicated: Arc<ClusterState>, applied_index: u64) {
        let previous = std::mem::replace(&mut self.replicated, replicated);
        self.applied_index = applied_index;
        let newest_first_id = self.own_delegations().map(|(_, it)| it.first_id).max();
        let log = &self.replicated;
        let delegated = Arc::make_mut(&mut self.delegated);
        delegated.copy_shared_tables_from(log);
        if let Some(first) = newest_first_id.filter(|first| *first >= self.ids_end) {
            delegated.allocate_ids_from(first);
            self.ids_end = first + limits::DELEGATED_IDS;
        }
        // A row of the same file with other opens is another node's, and this node's record was refused.
        self.recording.retain(|file| {
            let mut opens = delegated.file(*file).into_iter().flat_map(|file| file.opens());
            let is_recorded = opens.any(|open| log.file_of_open(open.id).is_some());
            drop(opens);
            if is_recorded {
                delegated.remove_file(*file);
            }
            !is_recorded
        });
        if !log.has_same_sessions(&previous) {
            self.record_opens_of_ended_sessions();
        }
        if !self.replicated.has_same_waits(&previous) {
            self.pin_waiting_requests();
        }
    }

    /// The log may end a session by itself. It closes the session's opens when they are recorded.
    fn record_opens_of_ended_sessions(&mut self) {
        let sessions = self.delegated.sessions_with_opens();
        for session in sessions.filter(|session| self.replicated.session(*session).is_none()) {
            for file in self
                .delegated
                .session_opens(session)
                .filter_map(|it| self.delegated.file_of_open(it))
            {
                self.recording_schedule.schedule_now(file);
            }
        }
    }

    fn pin_waiting_requests(&mut self) {
        self.waiting_pins = PinCounts::default();
        for (_, wait) in self.replicated.waits() {
            let is_own_request = wait.submit.node == self.incarnation.node;
            if is_own_request && !planted::is(PlantedBug::WaitingRequestUnpinned) {
                self.waiting_pins
                    .add(&CommandFootprint::of(&wait.command, [&self.delegated, &self.replicated]));
            }
        }
    }

    /// The state that the node publishes to itself.
    pub fn merged_state(&self) -> Arc<ClusterState> {
        match self.has_delegated_state() {
            true => Arc::new(self.replicated.with_delegated_state(Arc::clone(&self.delegated))),
            false => Arc::clone(&self.replicated),
        }
    }

    /// Updates what [`Self::merged_state`] has returned, after a decision here. The replicated part has not changed since, and
    /// is only copied while somebody reads it.
    pub fn publish_decision(&self, published: &mut Arc<ClusterState>) {
        match Arc::get_mut(published) {
            Some(state) if self.has_delegated_state() => {
                state.set_delegated_state(Arc::clone(&self.delegated));
            }
            _ => *published = self.merged_state(),
        }
    }

    fn has_delegated_state(&self) -> bool {
        !self.is_unused() || self.own_delegations().next().is_some()
    }

    /// True if nothing is open or under way that this node decides about.
    pub fn is_unused(&self) -> bool {
        self.delegated.is_unused()
    }

    /// Ids that this node may still give out.
    fn remaining_ids(&self) -> u64 {
        self.ids_end.saturating_sub(self.delegated.last_allocated_id() + 1)
    }

    /// Begins to record the state of files: nothing is decided about them until that is done. False while one of them is
    /// being recorded already: its state must get into the log only once.
    pub fn try_start_recording(&mut self, files: &BTreeSet<FileKey>) -> bool {
        let is_disjoint = self.recording.is_disjoint(files);
        if is_disjoint {
            self.recording.extend(files);
        }
        is_disjoint
    }

    /// The state of files that are to be recorded. None while a storage step concerns one of them.
    pub fn states_to_record(&self, files: &BTreeSet<FileKey>) -> Option<Vec<RecordedFile>> {
        let has_storage_step = files.iter().any(|file| self.has_storage_step_on(*file));
        if has_storage_step && !planted::is(PlantedBug::RecordedDuringStep) {
            return None;
        }
        Some(files.iter().filter_map(|file| self.delegated.export_file(*file)).collect())
    }

    /// True while a storage step changes the file.
    fn has_storage_step_on(&self, file: FileKey) -> bool {
        self.delegated.file(file).is_some_and(|it| it.duty().is_some() || it.is_being_overwritten())
    }

    /// Ends the recording of files. One whose opens the log has closed at once is forgotten only now.
    pub fn finish_recording(&mut self, files: &BTreeSet<FileKey>) {
        for file in files {
            if self.recording.remove(file) {
                Arc::make_mut(&mut self.delegated).remove_file(*file);
            }
        }
    }
}

#[cfg(test)]
mod tests;
