//! Every node can read all committed entries. The log contains nothing of a new state machine version before
//! all nodes support that version.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct ReadableLogChecker;

impl Checker for ReadableLogChecker {
    fn name(&self) -> &'static str {
        "readable log"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::EntryUnreadable { node, index } => Err(PropertyViolation(format!(
                "node {node} cannot read entry {index}, which is committed"
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::NodeId;

    use super::super::testing::*;
    use super::*;

    #[test]
    fn an_unreadable_log_entry_is_detected() {
        let event = SimEvent::EntryUnreadable { node: NodeId(2), index: 7 };
        assert!(check_events(&mut ReadableLogChecker, &[(1, event)]).is_err());
    }
}
