//! Which delegated changes the watches of trees need to get through the leader.

use std::collections::BTreeSet;

use holdfast_proto::types::FileKey;

use super::DelegatedMachine;
use crate::change::DirectoryChange;
use crate::command::{Command, FileLocation};
use crate::state::{NameHolder, TreeWatch};

/// What has to reach the leader before a delegated storage step ends.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct StepChanges {
    /// Empty if an earlier attempt to end the step has forwarded them.
    pub changes: Vec<DirectoryChange>,
    /// The trees around the step that clients of this node watch.
    pub watched_here: BTreeSet<FileKey>,
}

impl DelegatedMachine {
    /// None unless `command` ends a delegated storage step in a watched tree. The step keeps its names reserved while its changes
    /// travel, so nothing that depends on them can be reported first.
    ///
    /// `notified_index`: the last entry whose changes this node's watches have got.
    pub fn take_step_changes(
        &mut self,
        command: &Command,
        notified_index: u64,
    ) -> Option<StepChanges> {
        let step = self.delegated_step_ended_by(command)?;
        let mut watches = self.watches_of_step(step);
        watches.retain(|watch| !self.has_all_earlier_changes(watch, notified_index));
        if watches.is_empty() {
            return None;
        }
        let entry = self.next_entry(command.clone());
        let preview =
            self.delegated.try_apply_delegated(&self.replicated, self.applied_index, &entry);
        let mut changes = preview.result.changes;
        let delegated = &self.delegated;
        self.forwarded_steps.retain(|step, _| delegated.has_storage_step(*step));
        if self.forwarded_steps.insert(step, changes.clone()).as_ref() == Some(&changes) {
            changes.clear();
        }
        let own_watches = watches.iter().filter(|watch| watch.server == self.incarnation);
        Some(StepChanges { changes, watched_here: own_watches.map(|watch| watch.top).collect() })
    }

    /// True if `watch` needs no leader to get this node's next change in order. The holder of a volume makes all changes there
    /// itself, and only the name of a staged create reaches its watches after the response.
    fn has_all_earlier_changes(&self, watch: &TreeWatch, notified_index: u64) -> bool {
        let has_staged_create = || self.replicated.intents().any(|(_, it)| it.staged.is_some());
        watch.server == self.incarnation
            && self.volumes.iter().any(|root| root.volume == watch.top.volume)
            && notified_index >= self.applied_index
            && !has_staged_create()
    }

    /// The watches of trees that contain a name of `step`.
    fn watches_of_step(&self, step: NameHolder) -> Vec<TreeWatch> {
        let locations = match step {
            NameHolder::Intent(id) => {
                Vec::from_iter(self.delegated.intent(id).map(|intent| &intent.location))
            }
            NameHolder::Duty(id) => {
                self.delegated.duty(id).map(|record| record.locations()).unwrap_or_default()
            }
        };
        let directories = locations.into_iter().flat_map(FileLocation::enclosing_directories);
        self.replicated.tree_watches(directories).collect()
    }

    /// True if a client of another node watches a tree that contains `change`.
    pub fn is_watched_by_others(&self, change: &DirectoryChange) -> bool {
        let mut watches = self.replicated.tree_watches(change.enclosing_directories());
        watches.any(|watch| watch.server != self.incarnation)
    }
}
