//! Slow storage is not a dead node. While the storage stalls for all nodes, fencing one of them helps nobody, and
//! none may end.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct StorageStallChecker;

impl Checker for StorageStallChecker {
    fn name(&self) -> &'static str {
        "slow storage"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::NodeLostDuringStall { node, cause } => Err(PropertyViolation(format!(
                "node {} {cause}, although only the storage has stalled",
                node.0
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
    fn a_fence_during_a_stall_is_detected() {
        let event = SimEvent::NodeLostDuringStall { node: NodeId(2), cause: "is fenced" };
        assert!(check_events(&mut StorageStallChecker, &[(1, event)]).is_err());
    }
}
