//! One command that a node tries to decide alone, in a directory that is delegated to it.
//!
//! The command runs by the rules of the log, on a copy of the node's own state. It reads the replicated state as well, so
//! that it overlooks no open, lease or reservation. What it writes is traced. The result counts only if it needs nothing
//! from the log; otherwise the copy is dropped, and the log decides.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::types::FileKey;

use super::{ApplyResult, ClusterState, CommandEntry, FileState, Open, limits};
use crate::apply::StateTransition;
use crate::outcome::{DutyKind, Outcome};
use crate::planted::{self, PlantedBug};

/// What a local step has touched.
#[derive(Default, Debug)]
pub(crate) struct WriteSet {
    pub written_files: BTreeSet<FileKey>,
    pub stale_listings: BTreeSet<FileKey>,
}

/// The result of a command that a node has tried to decide alone.
pub struct DelegatedStep {
    /// The node's own state after the command.
    pub state: ClusterState,
    pub result: ApplyResult,
    /// Every file whose state the command has changed.
    pub written_files: BTreeSet<FileKey>,
    /// Directories whose leases the command, or a storage step that it begins, must break. These leases are in the log.
    pub stale_listings: BTreeSet<FileKey>,
    /// The command begins an intent or a duty.
    pub begins_storage_step: bool,
    /// The command waits, concerns a file of the log, or leaves a state that only the log may have.
    pub needs_log: bool,
}

impl ClusterState {
    /// Tries a command on a copy of what a node decides alone. `index`: the last entry that `replicated` has applied.
    pub fn try_apply_delegated(
        &self,
        replicated: &Arc<ClusterState>,
        index: u64,
        entry: &CommandEntry,
    ) -> DelegatedStep {
        let mut state = ClusterState { overlay: Some(Arc::clone(replicated)), ..self.clone() };
        let (result, write_set) =
            StateTransition::new(&mut state, index, entry.submit).run_delegated(&entry.command);
        state.overlay = None;
        let WriteSet { written_files, stale_listings } = write_set;
        let must_be_in_log = |file: &FileKey| {
            replicated.file(*file).is_some()
                || state.file(*file).is_some_and(|after| {
                    after.must_be_in_log() || after.awaits_deletion_since(self.file(*file))
                })
        };
        let outcome_needs_log = match &result.outcome {
            Outcome::Waiting(_) => true,
            // A file that loses its name while it is open must be removed if this node fails.
            Outcome::DutyStarted { duty } => {
                matches!(duty.kind, DutyKind::Rename { hidden_location: Some(_), .. })
            }
            _ => false,
        };
        let needs_log = outcome_needs_log
            || !stale_listings.is_empty()
            || written_files.iter().any(must_be_in_log);
        let begins_storage_step = state.counters.intent != self.counters.intent
            || state.counters.duty != self.counters.duty;
        DelegatedStep {
            state,
            result,
            written_files,
            stale_listings,
            begins_storage_step,
            needs_log,
        }
    }
}

impl FileState {
    /// True for a state that a node must not keep to itself: something waits or has a deadline, other files depend on it,
    /// it must survive the node, or it may not fit into one entry.
    pub fn must_be_in_log(&self) -> bool {
        self.directory
            || !self.queued_deletions.is_empty()
            || self.opens.len() > limits::DELEGATED_FILE_OPENS
            || self.locks.len() > limits::DELEGATED_FILE_LOCKS
            || self.leases().any(|(_, lease)| {
                lease.breaking.is_some() || lease.pending_notification().is_some()
            })
            || self.opens().any(Open::must_be_in_log)
    }

    /// True if a close has left the deletion of the file to its other opens. The client takes the file for deleted.
    fn awaits_deletion_since(&self, before: Option<&FileState>) -> bool {
        let opens_before = before.map_or(0, FileState::open_count);
        self.delete_pending() && (1..opens_before).contains(&self.open_count())
    }
}

impl Open {
    fn must_be_in_log(&self) -> bool {
        let must_survive_node = self.durability.survives_node();
        must_survive_node && !planted::is(PlantedBug::PersistentDecidedAlone)
            || self.is_disconnected()
            || self.app_instance.is_some()
            || self.search.is_some()
            || self.location.is_stream()
    }
}
