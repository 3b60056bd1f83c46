//! Committed entries never change. At each index every incarnation of every node applies the same entry and
//! gets the same state, and the state keeps its invariants.

use std::collections::BTreeMap;

use holdfast_proto::types::NodeId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

struct FirstApply {
    node: NodeId,
    term: u64,
    entry_hash: u64,
    state_hash: u64,
}

#[derive(Default)]
pub struct ReplicaAgreementChecker {
    /// For each log index, what the first node that applied it has seen.
    first_applies: BTreeMap<u64, FirstApply>,
}

impl Checker for ReplicaAgreementChecker {
    fn name(&self) -> &'static str {
        "replicas agree"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::EntryApplied { node, index, term, content, state, broken_invariant } = event
        else {
            return Ok(());
        };
        if let Some(broken_invariant) = broken_invariant {
            return Err(PropertyViolation(format!(
                "after entry {index}, on {node}: {broken_invariant}"
            )));
        }
        let expected = self.first_applies.entry(*index).or_insert(FirstApply {
            node: *node,
            term: *term,
            entry_hash: *content,
            state_hash: *state,
        });
        if (expected.term, expected.entry_hash) != (*term, *content) {
            return Err(PropertyViolation(format!(
                "entry {index} was of term {} on {} and is another, of term {term}, on {node}",
                expected.term, expected.node
            )));
        }
        if expected.state_hash != *state {
            return Err(PropertyViolation(format!(
                "after entry {index} the states of {} and {node} differ",
                expected.node
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    fn applied(node: u64, index: u64, term: u64, content: u64, state: u64) -> SimEvent {
        SimEvent::EntryApplied {
            node: NodeId(node),
            index,
            term,
            content,
            state,
            broken_invariant: None,
        }
    }

    #[test]
    fn differing_entries_and_states_of_replicas_are_detected() {
        let mut checker = ReplicaAgreementChecker::default();
        let events = [(1, applied(1, 5, 1, 7, 8)), (2, applied(2, 5, 1, 7, 8))];
        assert!(check_events(&mut checker, &events).is_ok());
        assert!(check_events(&mut checker, &[(3, applied(1, 5, 2, 7, 8))]).is_err());
        assert!(check_events(&mut checker, &[(3, applied(1, 5, 1, 9, 8))]).is_err());
        assert!(check_events(&mut checker, &[(3, applied(3, 5, 1, 7, 9))]).is_err());
    }

    #[test]
    fn a_broken_invariant_is_detected() {
        let mut checker = ReplicaAgreementChecker::default();
        let mut event = applied(1, 1, 1, 1, 1);
        let SimEvent::EntryApplied { broken_invariant, .. } = &mut event else { unreachable!() };
        *broken_invariant = Some("two leases cache writes".to_owned());
        assert!(check_events(&mut checker, &[(1, event)]).is_err());
    }
}
