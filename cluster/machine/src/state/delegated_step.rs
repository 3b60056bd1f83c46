//! A delegated step: one command that the holder of a delegation tries to decide without the log.
//!
//! The command runs by the rules of the log, on a copy of the node's delegated state. It reads the replicated state as
//! well, so that it overlooks no open, lease or reservation. Its writes are collected in a [`WriteSet`]. The result is
//! valid only if it needs nothing from the log; otherwise the copy is dropped, and the command is submitted.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_proto::types::FileKey;

use super::{ApplyResult, ClusterState, CommandEntry, FileState, Open, limits};
use crate::apply::StateTransition;
use crate::outcome::{DutyKind, Outcome};

/// What a delegated step has changed, or would have to change in the log.
#[derive(Default, Debug)]
pub(crate) struct WriteSet {
    /// The files whose state was changed.
    pub written_files: BTreeSet<FileKey>,
    /// Directories with a lease that the step must break.
    pub stale_listings: BTreeSet<FileKey>,
    /// The listing of a directory changes, whether it is leased or not.
    pub changes_listing: bool,
}

/// The tentative result of [`ClusterState::try_apply_delegated`]. The caller keeps or drops it.
pub struct DelegatedStep {
    /// The node's delegated state after the command.
    pub state: Arc<ClusterState>,
    /// The outcome of the command, and its effects.
    pub result: ApplyResult,
    /// Every file whose state the command has changed.
    pub written_files: BTreeSet<FileKey>,
    /// Directories whose leases the command, or a storage step that it begins, must break. Only the log breaks leases.
    pub stale_listings: BTreeSet<FileKey>,
    /// The command begins an intent or a duty.
    pub begins_storage_step: bool,
    /// The step concerns the clients that cache or watch the directory, so a claim of its file is not enough.
    pub concerns_directory: bool,
    /// The step must be dropped: the command waits, breaks a directory lease, changes a file that is in the log, or
    /// leaves a file in a state that only the log may have.
    pub needs_log: bool,
}

impl ClusterState {
    /// Applies a command to a copy of this delegated state. `index`: the last entry that `replicated` has applied.
    pub fn try_apply_delegated(
        &self,
        replicated: &Arc<ClusterState>,
        index: u64,
        entry: &CommandEntry,
    ) -> DelegatedStep {
        // Queries look at a state and at its overlay. Here the roles are reversed: the replicated state is the overlay,
        // so that the command reads both and writes only the copy.
        let mut copy = Arc::new(self.clone());
        let state = Arc::make_mut(&mut copy);
        state.overlay = Some(Arc::clone(replicated));
        let (result, write_set) =
            StateTransition::new(state, index, entry.submit).run_delegated(&entry.command);
        state.overlay = None;
        let WriteSet { written_files, stale_listings, changes_listing } = write_set;
        let concerns_directory = changes_listing
            || !result.changes.is_empty()
            || written_files.iter().any(|file| state.delete_pending(*file));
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
            state: copy,
            result,
            written_files,
            stale_listings,
            begins_storage_step,
            concerns_directory,
            needs_log,
        }
    }
}

impl FileState {
    /// True if the file cannot stay in the delegated state: something waits or has a deadline, other files depend on
    /// it, an open must survive the node, or the state may not fit into one entry.
    pub fn must_be_in_log(&self) -> bool {
        !self.queued_deletions.is_empty()
            // The file leaves its directory, and other nodes can then open it.
            || self.delete_pending_names.iter().any(|name| name.recycle.is_some())
            || self.opens.len() > limits::DELEGATED_FILE_OPENS
            || self.locks.len() > limits::DELEGATED_FILE_LOCKS
            || self.leases().any(|(_, lease)| {
                lease.breaking.is_some() || lease.pending_notification().is_some()
            })
            || self.opens().any(Open::must_be_in_log)
    }

    /// True if an open was closed since `before`, and the file is delete pending with opens left. The client that
    /// closed considers the file deleted, so the deletion must survive this node.
    fn awaits_deletion_since(&self, before: Option<&FileState>) -> bool {
        let opens_before = before.map_or(0, FileState::open_count);
        self.delete_pending() && (1..opens_before).contains(&self.open_count())
    }
}

impl Open {
    /// True if the open must survive its node, has a deadline or a listing position, belongs to an application
    /// instance, or watches a tree.
    fn must_be_in_log(&self) -> bool {
        self.durability.survives_node()
            || self.is_disconnected()
            || self.app_instance.is_some()
            || self.search.is_some()
            || self.watches_tree
    }
}
