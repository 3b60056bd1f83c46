//! A floating address is served by one node at a time.

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

pub struct FloatingAddressChecker;

impl Checker for FloatingAddressChecker {
    fn name(&self) -> &'static str {
        "addresses"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::AddressAdded { address, nodes } if nodes.len() > 1 => {
                Err(PropertyViolation(format!("{address} is on the interfaces of {nodes:?}")))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::NodeId;

    use super::super::testing::check_events;
    use super::*;

    #[test]
    fn an_address_on_two_nodes_is_detected() {
        let check = |nodes| {
            let event = SimEvent::AddressAdded { address: [192, 0, 2, 10].into(), nodes };
            check_events(&mut FloatingAddressChecker, &[(1, event)])
        };
        assert!(check(vec![NodeId(1)]).is_ok());
        assert!(check(vec![NodeId(1), NodeId(2)]).is_err());
    }
}
