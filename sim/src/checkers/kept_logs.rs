//! Everything that a node's log reported as durable is there when the log is opened again. A node that lost
//! some of it to a power cut, to decay, or with its folder may vote twice, and a quorum may rest on lost
//! entries. Such a node must not take part any more.

use std::collections::BTreeMap;

use holdfast_proto::types::NodeId;

use super::Checker;
use crate::event::{At, Event};

#[derive(Default)]
struct Said {
    voted_in: Option<u64>,
    last: Option<u64>,
    /// Entries from this index on, up to this term, were dropped. The report that some of them are durable may
    /// come later.
    dropped: Option<(u64, u64)>,
    /// Something that is not there any more, and the last entry that is.
    forgot: Option<(String, Option<u64>)>,
}

#[derive(Default)]
pub struct KeptLogs {
    said: BTreeMap<NodeId, Said>,
}

impl Said {
    fn opened(&mut self, voted_in: Option<u64>, last: Option<u64>) {
        let vote = self.voted_in;
        let entry = self.last;
        self.dropped = None;
        if vote > voted_in {
            let what = format!("its vote in term {vote:?} and found one in {voted_in:?}");
            self.forgot = Some((what, last));
        } else if entry > last {
            let what = format!("entry {entry:?} and found {last:?} to be the last");
            self.forgot = Some((what, last));
        }
    }

    fn saved(&mut self, term: u64, last: u64) {
        let is_dropped = |(first, newest): (u64, u64)| last >= first && term <= newest;
        if !self.dropped.is_some_and(is_dropped) {
            self.last = self.last.max(Some(last));
        }
    }

    fn dropped(&mut self, first: u64, term: u64) {
        self.last = self.last.min(first.checked_sub(1));
        self.dropped = Some((first, term));
    }
}

impl Checker for KeptLogs {
    fn name(&self) -> &'static str {
        "kept logs"
    }

    fn observe(&mut self, _at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::LogOpened { node, voted_in, last } => {
                self.said.entry(*node).or_default().opened(*voted_in, *last);
            }
            Event::LogDamaged { node, spoilt: false, why } => {
                return Err(format!("nothing happened to the disk of node {node}, but {why}"));
            }
            Event::VoteSaved { node, term } => {
                self.said.entry(*node).or_default().voted_in = Some(*term);
            }
            Event::EntriesSaved { node, term, last } => {
                self.said.entry(*node).or_default().saved(*term, *last);
            }
            Event::EntriesDropped { node, first, term } => {
                self.said.entry(*node).or_default().dropped(*first, *term);
            }
            Event::EntryApplied { node, index, .. } => {
                // What it had when it began it may apply by itself.
                if let Some((forgot, had)) = self.said.get(node).and_then(|it| it.forgot.as_ref())
                    && Some(*index) > *had
                {
                    return Err(format!("node {node} takes part; it had saved {forgot}"));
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

    fn opened(voted_in: u64, last: u64) -> Event {
        Event::LogOpened { node: NODE, voted_in: Some(voted_in), last: Some(last) }
    }

    fn takes_part() -> Event {
        let node = NODE;
        let index = 9;
        let term = 1;
        let content = 1;
        let state = 1;
        Event::EntryApplied { node, index, term, content, state, broken: None }
    }

    fn verdict(events: Vec<Event>) -> Result<(), String> {
        let events: Vec<_> = (1..).zip(events).collect();
        judge(&mut KeptLogs::default(), &events)
    }

    #[test]
    fn a_lost_entry_is_detected() {
        let saved = |term, last| Event::EntriesSaved { node: NODE, term, last };
        assert!(verdict(vec![saved(1, 8), opened(1, 8), takes_part()]).is_ok());
        assert!(verdict(vec![saved(1, 8), opened(1, 7)]).is_ok(), "it takes no part");
        assert!(verdict(vec![saved(1, 8), opened(1, 7), takes_part()]).is_err());
        let dropped = Event::EntriesDropped { node: NODE, first: 6, term: 1 };
        let events = vec![saved(1, 7), dropped, saved(1, 8), opened(2, 5), takes_part()];
        assert!(verdict(events).is_ok(), "they had been given up");
    }

    #[test]
    fn log_damage_without_a_fault_is_detected() {
        let damaged = |spoilt| Event::LogDamaged { node: NODE, spoilt, why: "damaged".to_owned() };
        assert!(verdict(vec![damaged(true)]).is_ok());
        assert!(verdict(vec![damaged(false)]).is_err());
    }

    #[test]
    fn a_lost_vote_is_detected() {
        let saved = || Event::VoteSaved { node: NODE, term: 3 };
        assert!(verdict(vec![saved(), opened(3, 7), takes_part()]).is_ok());
        assert!(verdict(vec![saved(), opened(4, 7), takes_part()]).is_ok());
        assert!(verdict(vec![saved(), opened(2, 7), takes_part()]).is_err());
    }
}
