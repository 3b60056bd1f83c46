//! Turns the reports in log entries into changes for this node's watches and caches, so that each change is reported once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use holdfast_proto::types::{FileKey, NodeId};

use crate::change::{ChangeReport, DirectoryChange, ForwardedChange};
use crate::command::{FileLocation, IntentId, NodeIncarnation};
use crate::sometimes;
use crate::state::ClusterState;

#[derive(Default)]
pub struct ReportReader {
    /// The incarnation and the sequence number of the latest report of each node.
    latest_reports: BTreeMap<NodeId, (NodeIncarnation, u64)>,
    /// The running staged creates whose end must not report their name as usual.
    staged_creates: BTreeMap<IntentId, (FileLocation, NameStatus)>,
}

/// What the watches know of the name of a staged create.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NameStatus {
    Reported,
    /// Its report may have been lost, so later changes may have been reported before it.
    PossiblyLost,
}

impl ReportReader {
    /// The changes of a report that are new to the incarnation `own`. `state` precedes the entry that carries the report.
    pub fn read(
        &mut self,
        report: ChangeReport,
        state: &ClusterState,
        own: Option<NodeIncarnation>,
    ) -> Vec<DirectoryChange> {
        let ChangeReport { sender, sequence, mut changes, .. } = report;
        let latest = self.latest_reports.entry(sender.node).or_insert((sender, 0));
        if (sender, sequence) <= *latest {
            sometimes!("change_report_is_repeated");
            return Vec::new();
        }
        *latest = (sender, sequence);
        changes.retain(|ForwardedChange { change, staged_intent }| match staged_intent {
            Some(intent) => self.mark_reported(*intent, state),
            // A holder notifies its own node. Its fence has had the watches list again, and others may have used the names since.
            None => {
                let is_fenced = |dir: &FileKey| state.is_fenced_on(sender, dir.volume);
                Some(sender) != own && !change.enclosing_directories().iter().any(is_fenced)
            }
        });
        changes.into_iter().map(|forwarded| forwarded.change).collect()
    }

    /// False if the create has ended, which has reported its name.
    fn mark_reported(&mut self, id: IntentId, state: &ClusterState) -> bool {
        let Some(intent) = state.intent(id) else { return false };
        self.staged_creates.insert(id, (intent.location.clone(), NameStatus::Reported));
        true
    }

    /// Corrects the `changes` of an entry for the staged creates that it has ended. `state` follows the entry.
    pub fn correct_step_ends(&mut self, changes: &mut Vec<DirectoryChange>, state: &ClusterState) {
        let ended = self.staged_creates.extract_if(.., |id, _| state.intent(*id).is_none());
        for (_, (location, status)) in ended {
            let added = DirectoryChange::Added { location: location.clone(), directory: false };
            let Some(position) = changes.iter().position(|change| *change == added) else {
                continue;
            };
            match status {
                NameStatus::Reported => drop(changes.remove(position)),
                NameStatus::PossiblyLost => changes[position] = unknown_beside(&location),
            }
        }
    }

    /// The changes to report at the first entry of a term: the last leader may have accepted reports that no entry carries.
    pub fn begin_term(&mut self, state: &ClusterState) -> Vec<DirectoryChange> {
        let watched = state.delegations().filter(|(_, it)| {
            it.shared_since.is_none() && state.is_watched_from_above(&it.location, it.holder)
        });
        let mut changes =
            Vec::from_iter(watched.map(|(dir, it)| DirectoryChange::unknown_in(dir, &it.location)));
        for (id, intent) in state.intents() {
            if intent.staged.is_some()
                && state.is_in_watched_tree(&intent.location)
                && let Entry::Vacant(entry) = self.staged_creates.entry(id)
            {
                entry.insert((intent.location.clone(), NameStatus::PossiblyLost));
                changes.push(unknown_beside(&intent.location));
            }
        }
        sometimes!("new_leader_under_a_watch_of_forwarded_changes", !changes.is_empty());
        changes
    }

    /// Forgets the staged creates, whose ends a snapshot may have replaced.
    pub fn record_snapshot(&mut self) {
        self.staged_creates.clear();
    }
}

/// Anything may have changed in the directory that contains `location`.
fn unknown_beside(location: &FileLocation) -> DirectoryChange {
    DirectoryChange::unknown_in(location.parent, &location.parent_location())
}
