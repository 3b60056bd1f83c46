//! Plans in which connections move from node to node.

use std::time::Duration;

use super::histories::ENDLESS_TIMERS;
use super::{Plan, RuleTopic};

/// Coprime to the other divisors of histories, so that all combinations occur.
const HISTORIES_ONE_IN: u64 = 17;

impl Plan {
    /// Three nodes that play a slice of the enumerated failures of a handover. Only a client's act ends a wait.
    pub(super) fn for_handovers(self) -> Plan {
        let mut plan = Plan { shortcuts: false, timers: ENDLESS_TIMERS, ..self.for_shortcuts() };
        plan.recovery_timeout = Duration::from_secs(3_600);
        plan.options.topic = Some(RuleTopic::Handovers);
        plan.options.handovers = true;
        plan
    }

    /// Lets the clients of some histories use floating addresses, which move all the time.
    pub(super) fn with_drawn_handovers(mut self) -> Plan {
        self.options.handovers = self.seed % HISTORIES_ONE_IN == 6 && self.planted.is_none();
        self
    }
}
