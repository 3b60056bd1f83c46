//! Everything that a node's log reported as durable is still there when the log is reopened. A node that has lost
//! some of it (to a power cut, to corruption, or with its data directory) could vote twice, and a quorum could
//! depend on the lost entries. Such a node must not take part in the cluster any more.

use std::collections::BTreeMap;

use holdfast_proto::types::NodeId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

#[derive(Default)]
struct DurabilityReports {
    /// Term of the last vote that was reported as durable.
    vote_term: Option<u64>,
    /// Index of the last entry that was reported as durable.
    last_index: Option<u64>,
    /// Entries from this index on, up to this term, were dropped. The report that some of them are durable may
    /// come later.
    dropped: Option<(u64, u64)>,
    /// A description of the durable data that was lost, and the index of the last entry that survived.
    lost: Option<(String, Option<u64>)>,
}

#[derive(Default)]
pub struct LogDurabilityChecker {
    reports: BTreeMap<NodeId, DurabilityReports>,
}

impl DurabilityReports {
    fn on_log_opened(&mut self, vote_term: Option<u64>, last: Option<u64>) {
        let vote = self.vote_term;
        let entry = self.last_index;
        self.dropped = None;
        if vote > vote_term {
            let description = format!("its vote in term {vote:?} and found one in {vote_term:?}");
            self.lost = Some((description, last));
        } else if entry > last {
            let description = format!("entry {entry:?} and found {last:?} to be the last");
            self.lost = Some((description, last));
        }
    }

    fn on_entries_saved(&mut self, term: u64, last: u64) {
        let is_dropped = |(first, newest): (u64, u64)| last >= first && term <= newest;
        if !self.dropped.is_some_and(is_dropped) {
            self.last_index = self.last_index.max(Some(last));
        }
    }

    fn on_entries_dropped(&mut self, first: u64, term: u64) {
        self.last_index = self.last_index.min(first.checked_sub(1));
        self.dropped = Some((first, term));
    }
}

impl Checker for LogDurabilityChecker {
    fn name(&self) -> &'static str {
        "kept logs"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::LogOpened { node, vote_term, last } => {
                self.reports.entry(*node).or_default().on_log_opened(*vote_term, *last);
            }
            SimEvent::LogDamaged { node, has_lost_data: false, reason } => {
                return Err(PropertyViolation(format!(
                    "nothing happened to the disk of node {node}, but {reason}"
                )));
            }
            SimEvent::VoteSaved { node, term } => {
                self.reports.entry(*node).or_default().vote_term = Some(*term);
            }
            SimEvent::EntriesSaved { node, term, last } => {
                self.reports.entry(*node).or_default().on_entries_saved(*term, *last);
            }
            SimEvent::EntriesDropped { node, first, term } => {
                self.reports.entry(*node).or_default().on_entries_dropped(*first, *term);
            }
            SimEvent::EntryApplied { node, index, .. } => {
                // The node may still apply the entries that it found in its own log.
                if let Some((lost, last_kept)) =
                    self.reports.get(node).and_then(|it| it.lost.as_ref())
                    && Some(*index) > *last_kept
                {
                    return Err(PropertyViolation(format!(
                        "node {node} takes part; it had saved {lost}"
                    )));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn opened(vote_term: u64, last: u64) -> SimEvent {
        SimEvent::LogOpened { node: NODE, vote_term: Some(vote_term), last: Some(last) }
    }

    fn takes_part() -> SimEvent {
        let node = NODE;
        let index = 9;
        let term = 1;
        let content = 1;
        let state = 1;
        SimEvent::EntryApplied { node, index, term, content, state, broken_invariant: None }
    }

    fn result_of(events: Vec<SimEvent>) -> CheckResult {
        let events: Vec<_> = (1..).zip(events).collect();
        check_events(&mut LogDurabilityChecker::default(), &events)
    }

    #[test]
    fn a_lost_entry_is_detected() {
        let saved = |term, last| SimEvent::EntriesSaved { node: NODE, term, last };
        assert!(result_of(vec![saved(1, 8), opened(1, 8), takes_part()]).is_ok());
        assert!(result_of(vec![saved(1, 8), opened(1, 7)]).is_ok(), "it takes no part");
        assert!(result_of(vec![saved(1, 8), opened(1, 7), takes_part()]).is_err());
        let dropped = SimEvent::EntriesDropped { node: NODE, first: 6, term: 1 };
        let events = vec![saved(1, 7), dropped, saved(1, 8), opened(2, 5), takes_part()];
        assert!(result_of(events).is_ok(), "they had been given up");
    }

    #[test]
    fn log_damage_without_a_fault_is_detected() {
        let damaged = |has_lost_data| SimEvent::LogDamaged {
            node: NODE,
            has_lost_data,
            reason: "damaged".to_owned(),
        };
        assert!(result_of(vec![damaged(true)]).is_ok());
        assert!(result_of(vec![damaged(false)]).is_err());
    }

    #[test]
    fn a_lost_vote_is_detected() {
        let saved = || SimEvent::VoteSaved { node: NODE, term: 3 };
        assert!(result_of(vec![saved(), opened(3, 7), takes_part()]).is_ok());
        assert!(result_of(vec![saved(), opened(4, 7), takes_part()]).is_ok());
        assert!(result_of(vec![saved(), opened(2, 7), takes_part()]).is_err());
    }
}
