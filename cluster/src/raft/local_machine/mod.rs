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
mod give_back;
mod late_records;
mod pins;
mod routing;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;

use crate::command::{NodeLife, RecordedFile};
use crate::planted::{self, PlantedBug};
use crate::state::{State, limits};
use directories::Directories;
pub use footprint::Footprint;
pub use give_back::{give_back, record};
use late_records::LateRecords;
use pins::Pins;
pub use routing::Decision;

/// Opens above which new ones are decided in the log. Bounds the time that a return takes.
const OPENS_MAX: usize = 16_384;

/// The state machine of one life.
pub struct LocalMachine {
    life: NodeLife,
    replicated: Arc<State>,
    /// The last entry that `replicated` has applied.
    applied: u64,
    /// What this node has decided alone.
    state: Arc<State>,
    sequence: u64,
    /// The first id after those that this node may give out.
    ids_end: u64,
    /// Files whose state is being recorded.
    recording: BTreeSet<FileKey>,
    /// The pins of commands that are on their way to the log.
    submitted: Pins,
    /// The pins of this node's requests that wait in the log. They are decided again without this node.
    waiting: Pins,
    directories: Directories,
    late_records: LateRecords,
}

impl LocalMachine {
    /// The machine of a life that has just begun. `backoff`: how long a directory is not asked for again after another
    /// node needed it. The pause doubles each time.
    pub fn new(life: NodeLife, backoff: Duration, replicated: Arc<State>, applied: u64) -> Self {
        let mut machine = LocalMachine {
            life,
            replicated: Arc::default(),
            applied,
            state: Arc::default(),
            sequence: 0,
            ids_end: 0,
            recording: BTreeSet::new(),
            submitted: Pins::default(),
            waiting: Pins::default(),
            directories: Directories::new(backoff),
            late_records: LateRecords::default(),
        };
        machine.follow(replicated, applied);
        machine
    }

    /// Takes over a new replicated state, and forgets what is decided in the log from now on.
    pub fn follow(&mut self, replicated: Arc<State>, applied: u64) {
        let before = std::mem::replace(&mut self.replicated, replicated);
        self.applied = applied;
        let newest_ids = self.own_delegations().map(|(_, it)| it.first_id).max();
        let log = &self.replicated;
        let state = Arc::make_mut(&mut self.state);
        state.follow(log);
        if let Some(first) = newest_ids.filter(|first| *first >= self.ids_end) {
            state.give_out_ids_from(first);
            self.ids_end = first + limits::DELEGATED_IDS;
        }
        // A row of the same file with other opens is another node's, and this node's record was refused.
        self.recording.retain(|file| {
            let mut opens = state.file(*file).into_iter().flat_map(|file| file.opens());
            let is_recorded = opens.any(|open| log.file_of(open.id).is_some());
            drop(opens);
            if is_recorded {
                state.forget_file(*file);
            }
            !is_recorded
        });
        if !log.has_same_sessions(&before) {
            self.record_opens_of_ended_sessions();
        }
        if !self.replicated.has_same_waits(&before) {
            self.pin_waiting_requests();
        }
    }

    /// The log may end a session by itself. It closes the session's opens when they are recorded.
    fn record_opens_of_ended_sessions(&mut self) {
        let sessions = self.state.sessions_with_opens();
        for session in sessions.filter(|session| self.replicated.session(*session).is_none()) {
            for file in self.state.session_opens(session).filter_map(|it| self.state.file_of(it)) {
                self.late_records.record_at_once(file);
            }
        }
    }

    fn pin_waiting_requests(&mut self) {
        self.waiting = Pins::default();
        for (_, wait) in self.replicated.waits() {
            if wait.submit.node == self.life.node
                && !planted::is(PlantedBug::WaitingRequestUnpinned)
            {
                self.waiting.add(&Footprint::of(&wait.command, [&self.state, &self.replicated]));
            }
        }
    }

    /// The state that the node publishes to itself.
    pub fn published(&self) -> Arc<State> {
        match self.has_something_to_show() {
            true => Arc::new(self.replicated.with_decided_here(Arc::clone(&self.state))),
            false => Arc::clone(&self.replicated),
        }
    }

    /// Updates what [`Self::published`] has returned, after a decision here. The replicated part has not changed since, and
    /// is only copied while somebody reads it.
    pub fn publish_decision(&self, published: &mut Arc<State>) {
        match Arc::get_mut(published) {
            Some(state) if self.has_something_to_show() => {
                state.show_decided_here(Arc::clone(&self.state));
            }
            _ => *published = self.published(),
        }
    }

    fn has_something_to_show(&self) -> bool {
        !self.is_unused() || self.own_delegations().next().is_some()
    }

    /// True if nothing is open or under way that this node decides about.
    pub fn is_unused(&self) -> bool {
        self.state.is_unused()
    }

    /// Ids that this node may still give out.
    fn ids_left(&self) -> u64 {
        self.ids_end.saturating_sub(self.state.last_id() + 1)
    }

    /// Begins to record the state of files: nothing is decided about them until that is done. False while one of them is
    /// being recorded already: its state must get into the log only once.
    pub fn begin_recording(&mut self, files: &BTreeSet<FileKey>) -> bool {
        let is_free = self.recording.is_disjoint(files);
        if is_free {
            self.recording.extend(files);
        }
        is_free
    }

    /// The state of files that are to be recorded. None while a storage step concerns one of them.
    pub fn states_to_record(&self, files: &BTreeSet<FileKey>) -> Option<Vec<RecordedFile>> {
        let is_busy = files.iter().any(|file| self.is_busy(*file))
            && !planted::is(PlantedBug::RecordedDuringStep);
        (!is_busy).then(|| files.iter().filter_map(|file| self.state.to_record(*file)).collect())
    }

    /// True while a storage step changes the file.
    fn is_busy(&self, file: FileKey) -> bool {
        self.state.file(file).is_some_and(|it| it.duty().is_some() || it.is_overwritten())
    }

    /// Ends the recording of files. One whose opens the log has closed at once is forgotten only now.
    pub fn recorded(&mut self, files: &BTreeSet<FileKey>) {
        for file in files {
            if self.recording.remove(file) {
                Arc::make_mut(&mut self.state).forget_file(*file);
            }
        }
    }
}

#[cfg(test)]
mod tests;
