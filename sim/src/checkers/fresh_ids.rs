//! No open gets the id of another one, not even of one that was closed long ago. Otherwise a client that reconnects
//! with an old FileId could get another client's open.
//!
//! Ids do not always rise: the holder of a delegation reserves its ids in advance.

use std::collections::BTreeSet;

use holdfast_proto::types::OpenId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime};

#[derive(Default)]
pub struct UniqueOpenIdChecker {
    used: BTreeSet<OpenId>,
}

impl Checker for UniqueOpenIdChecker {
    fn name(&self) -> &'static str {
        "fresh ids"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        let SimEvent::OpenCreated { open } = event else { return Ok(()) };
        match self.used.insert(*open) {
            true => Ok(()),
            false => Err(PropertyViolation(format!(
                "a new open has the id {open}, which another one had before"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_reused_open_id_is_detected() {
        let created = |open| SimEvent::OpenCreated { open: OpenId(open) };
        assert!(
            check_events(&mut UniqueOpenIdChecker::default(), &[(1, created(3)), (2, created(1))])
                .is_ok()
        );
        assert!(
            check_events(&mut UniqueOpenIdChecker::default(), &[(1, created(3)), (2, created(3))])
                .is_err()
        );
    }
}
