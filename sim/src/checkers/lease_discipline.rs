//! No node sends a change of data to the storage without a valid node lease. The exception is a node that was
//! frozen between its check and the call: only the fence helps there.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct StorageLeaseChecker;

impl Checker for StorageLeaseChecker {
    fn name(&self) -> &'static str {
        "lease discipline"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::StorageSubmitted {
                number,
                issuer,
                op,
                lease_held: false,
                was_frozen: false,
            } if op.changes_data() && issuer.open.is_some() => Err(PropertyViolation(format!(
                "operation {number} of {issuer:?} ({op:?}) was sent without a node lease"
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_storage_call_without_a_node_lease_is_detected() {
        let submitted = |lease_held, was_frozen| SimEvent::StorageSubmitted {
            number: 1,
            issuer: issued_by(1, 1, 1, 1),
            op: write_op(0),
            lease_held,
            was_frozen,
        };
        let events = [(1, submitted(true, false)), (2, submitted(false, true))];
        assert!(check_events(&mut StorageLeaseChecker, &events).is_ok());
        assert!(check_events(&mut StorageLeaseChecker, &[(3, submitted(false, false))]).is_err());
    }
}
