//! Spreads the floating addresses evenly, also those through which clients are connected.

use super::RebalanceScope;
use crate::apply::*;

impl StateTransition<'_> {
    pub(in crate::apply) fn spread_addresses(&mut self) -> CommandResult {
        self.rebalance_addresses(RebalanceScope::All);
        Ok(Outcome::Done)
    }
}
