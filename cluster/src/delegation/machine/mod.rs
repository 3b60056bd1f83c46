//! The state machine that a node runs locally for the directories that are delegated to it.
//!
//! Each command is decided in exactly one place. If its whole footprint lies in this node's delegations, it is first
//! applied here on a copy of the delegated state. If that step turns out to need the log, the copy is discarded: the
//! files of the footprint are recorded in the log and removed here, and the command is submitted. A recorded file stays
//! in the log until it is no longer in use.
//!
//! Invariants:
//! - Nothing is decided here about a resource that the log has, or that a command of this node has pinned.
//! - Nothing is decided here about a file once its state was read to be recorded.
//! - Nothing here waits or has a deadline, and no lease here is being broken.
//! - Resilient and persistent opens are never here.
//! - A file and its streams are decided in one place. While a stream is here, neither it nor its file is open for deletion.
//! - A directory is here only while the log has no open, storage step or command that concerns a name in it.
//!
//! The command that ends a storage step cannot be discarded. If it leaves a state that only the log may have, the file
//! is scheduled for recording at once.

mod claims;
mod directories;
mod eligibility;
mod footprint;
mod listings;
mod log_reason;
mod pins;
mod promises;
mod recording_schedule;
mod requests;
mod routing;
mod watched_changes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;

use crate::change::DirectoryChange;
use crate::command::{FileLocation, NodeIncarnation, RecordedFile};
use crate::state::{ClusterState, NameHolder, SubtreeItem, limits};
use claims::ClaimTable;
pub use claims::{ClaimAttempt, ClaimResult};
use directories::DirectoryUsage;
pub use footprint::CommandFootprint;
pub use log_reason::{LogReason, RouteCounters};
use pins::PinCounts;
pub use promises::PromiseUpdate;
use recording_schedule::RecordingSchedule;
pub use requests::CreateTarget;
use requests::DelegationRequests;
pub use routing::CommandRoute;
pub use watched_changes::StepChanges;

/// Maximum number of delegated opens. Further ones are decided in the log. Bounds the time that returning a delegation
/// takes.
const OPENS_MAX: usize = 16_384;

/// Which delegations a node requests, and how soon again after a recall.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DelegationPolicy {
    /// How long a delegation is not requested again after a recall. Doubles with each further recall.
    pub backoff: Duration,
    pub trees: TreePolicy,
}

/// Which trees a node requests. No answer depends on this, so the simulation tries each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TreePolicy {
    Never,
    /// The trees of directories that the node has just created.
    NewTrees,
    /// Also whole volumes, while no other node has a client. Real nodes use this.
    VolumesIfAlone,
    /// Also whole volumes, whenever the log allows it.
    VolumesAlways,
}

/// Files on their way into the log. Commands about them wait until [`DelegatedMachine::finish_recording`].
pub struct Recording {
    pub keys: BTreeSet<FileKey>,
    /// Each directory precedes what is in it, so that the close of a recorded open finds the leases that it has to break.
    pub files: Vec<RecordedFile>,
}

/// The delegated state of one incarnation, and the replicated state on which it builds.
pub struct DelegatedMachine {
    incarnation: NodeIncarnation,
    /// The latest state of the Raft state machine.
    replicated: Arc<ClusterState>,
    /// The last entry that `replicated` has applied.
    applied_index: u64,
    /// The files, opens and leases that exist only on this node. They are lost if the node fails.
    delegated: Arc<ClusterState>,
    /// The sequence number of the last command that was routed.
    sequence: u64,
    /// The exclusive end of the range of ids for opens, intents and duties that came with the newest delegation. The
    /// log allocates no id in that range.
    ids_end: u64,
    /// Files whose state is being recorded in the log. Commands about them wait.
    recording: BTreeSet<FileKey>,
    /// Files whose promised deletion is being recorded or withdrawn. Commands about them wait.
    promising: BTreeSet<FileKey>,
    /// The footprints of the commands of this node whose submits are in flight.
    submitted_pins: PinCounts,
    /// The footprints of this node's requests that wait in the replicated state. The log retries these requests without
    /// consulting this machine.
    waiting_pins: PinCounts,
    /// Which directories were used lately, are being returned, or were recalled.
    directory_usage: DirectoryUsage,
    tree_policy: TreePolicy,
    requests: DelegationRequests,
    /// Whether the replicated state has a delegation of this node, and the roots of the whole volumes among them.
    has_delegations: bool,
    volumes: Vec<FileKey>,
    /// When files with durable opens or pending deletions are due to be recorded in the log.
    recording_schedule: RecordingSchedule,
    claims: ClaimTable,
    /// What was forwarded about each storage step, so that a repeated attempt to end it reports nothing twice. Some of the steps
    /// may have ended.
    forwarded_steps: BTreeMap<NameHolder, Vec<DirectoryChange>>,
    /// This node is about to leave without its storage, so its storage steps may never end.
    are_storage_steps_abandoned: bool,
}

impl DelegatedMachine {
    /// Creates the machine of an incarnation that has just joined.
    pub fn new(
        incarnation: NodeIncarnation,
        policy: DelegationPolicy,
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
            directory_usage: DirectoryUsage::new(policy.backoff),
            tree_policy: policy.trees,
            requests: DelegationRequests::default(),
            has_delegations: false,
            volumes: Vec::new(),
            promising: BTreeSet::new(),
            recording_schedule: RecordingSchedule::default(),
            claims: ClaimTable::default(),
            forwarded_steps: BTreeMap::new(),
            are_storage_steps_abandoned: false,
        };
        machine.update_replicated(replicated, applied_index);
        machine
    }

    /// Adopts a new replicated state, and removes the files that have been recorded in it from the delegated state.
    pub fn update_replicated(&mut self, replicated: Arc<ClusterState>, applied_index: u64) {
        let previous = std::mem::replace(&mut self.replicated, replicated);
        self.applied_index = applied_index;
        let has_same_shared_delegations = self.replicated.has_same_shared_delegations(&previous);
        if !has_same_shared_delegations
            || !self.replicated.has_same_exclusive_delegations(&previous)
        {
            self.adopt_delegations();
        }
        let log = &self.replicated;
        let delegated = Arc::make_mut(&mut self.delegated);
        delegated.copy_shared_tables_from(log);
        // A file counts as recorded only if the log has one of its opens. If the log has the file with other opens,
        // they are another node's, and this node's recording was refused.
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
        if !has_same_shared_delegations {
            self.forget_ended_claims();
        }
        if !self.replicated.has_same_waits(&previous) {
            self.pin_waiting_requests();
        }
    }

    /// Reads what follows from this node's delegations. That looks at all of them, so it is done only when they have changed.
    fn adopt_delegations(&mut self) {
        let newest_first_id = self.own_delegations().map(|(_, it)| it.first_id).max();
        self.has_delegations = newest_first_id.is_some();
        self.volumes = self
            .own_delegations()
            .filter(|(_, it)| it.is_whole_volume())
            .map(|(root, _)| root)
            .collect();
        let delegated = Arc::make_mut(&mut self.delegated);
        match newest_first_id {
            None => delegated.forget_name_changes(),
            Some(first) if first >= self.ids_end => {
                delegated.allocate_ids_from(first);
                self.ids_end = first + limits::DELEGATED_IDS;
            }
            Some(_) => {}
        }
    }

    /// Schedules the recording of files whose sessions the log has ended. The log closes their opens as it records
    /// them.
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
            if wait.submit.node == self.incarnation.node {
                self.waiting_pins
                    .add(&CommandFootprint::of(&wait.command, [&self.delegated, &self.replicated]));
            }
        }
    }

    /// The replicated state overlaid with the delegated state: what readers on this node see.
    pub fn merged_state(&self) -> Arc<ClusterState> {
        match self.has_delegated_state() {
            true => Arc::new(self.replicated.with_delegated_state(Arc::clone(&self.delegated))),
            false => Arc::clone(&self.replicated),
        }
    }

    /// Updates a result of [`Self::merged_state`] after a delegated decision. The replicated part is unchanged, so it
    /// is copied only if a reader still holds `published`.
    pub fn publish_decision(&self, published: &mut Arc<ClusterState>) {
        match Arc::get_mut(published) {
            Some(state) if self.has_delegated_state() => {
                state.set_delegated_state(Arc::clone(&self.delegated));
            }
            _ => *published = self.merged_state(),
        }
    }

    fn has_delegated_state(&self) -> bool {
        !self.is_unused() || self.has_delegations
    }

    /// Whether the delegated state has no open and no storage step.
    pub fn is_unused(&self) -> bool {
        self.delegated.is_unused()
    }

    /// The number of ids that this node may still allocate.
    fn remaining_ids(&self) -> u64 {
        self.ids_end.saturating_sub(self.delegated.last_allocated_id() + 1)
    }

    /// Begins to record `files`, and what cannot stay here without them. None while one of these has a storage step or is being
    /// recorded: a state must enter the log only once.
    pub fn try_begin_recording(&mut self, files: &BTreeSet<FileKey>) -> Option<Recording> {
        let keys = self.with_related_files(files);
        let has_storage_step = keys.iter().any(|file| self.has_storage_step_on(*file));
        if has_storage_step || keys.iter().any(|file| self.is_frozen(*file)) {
            return None;
        }
        self.recording.extend(&keys);
        let mut files =
            Vec::from_iter(keys.iter().filter_map(|file| self.delegated.export_file(*file)));
        files.sort_by_key(|it| it.state.opens().next().map(|open| open.location.path.len()));
        Some(Recording { keys, files })
    }

    /// `files` with their open streams, the files of those that are streams, and the directories in the delegated state that contain
    /// one of them, and so on upwards.
    fn with_related_files(&self, files: &BTreeSet<FileKey>) -> BTreeSet<FileKey> {
        let mut all = files.clone();
        let mut unvisited = Vec::from_iter(files.iter().copied());
        while let Some(file) = unvisited.pop() {
            let directories =
                self.directories_of(file).filter(|dir| self.is_delegated_directory(*dir));
            // A stream's file counts even if it is not open, so that nobody opens it here during the recording.
            let base_files = self
                .locations_of(file)
                .filter_map(|location| location.is_stream().then_some(location.parent));
            let streams = self.delegated.delegated_streams(file).filter_map(|item| match item {
                SubtreeItem::Open(open) => self.delegated.file_of_open(open),
                SubtreeItem::Intent(_) | SubtreeItem::Duty(_) => None,
            });
            let related = directories.chain(base_files).chain(streams);
            unvisited.extend(related.filter(|other| all.insert(*other)));
        }
        all
    }

    /// True if a stream of `file` is open here, or is being created or overwritten.
    fn has_streams_here(&self, file: FileKey) -> bool {
        self.delegated.delegated_streams(file).next().is_some()
    }

    /// True if `dir` is in the delegated state, so that the log must get it before anything in it.
    fn is_delegated_directory(&self, dir: FileKey) -> bool {
        self.delegated.file(dir).is_some()
    }

    /// The directories through which a delegated file or stream is open.
    fn directories_of(&self, file: FileKey) -> impl Iterator<Item = FileKey> {
        self.locations_of(file).map(FileLocation::listing_directory)
    }

    fn locations_of(&self, file: FileKey) -> impl Iterator<Item = &FileLocation> {
        let opens = self.delegated.file(file).into_iter().flat_map(|file| file.opens());
        opens.map(|open| &open.location)
    }

    /// True while an entry about the delegated state of the file is on its way.
    fn is_frozen(&self, file: FileKey) -> bool {
        self.recording.contains(&file) || self.promising.contains(&file)
    }

    /// True while a storage step changes the file, or one of its streams.
    fn has_storage_step_on(&self, file: FileKey) -> bool {
        self.delegated.file(file).is_some_and(|it| it.duty().is_some() || it.is_being_overwritten())
            || self
                .delegated
                .delegated_streams(file)
                .any(|item| !matches!(item, SubtreeItem::Open(_)))
    }

    /// Ends the recording of `files`. [`Self::update_replicated`] has removed most of them already, but not those whose
    /// opens the log closed as it recorded them.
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
