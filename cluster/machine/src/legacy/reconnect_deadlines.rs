//! The end of an outage before version 22.

use super::LegacyRule;
use crate::apply::StateTransition;
use crate::state::OpenBinding;

impl StateTransition<'_> {
    /// Gives each disconnected open its whole timeout again. False if the state records the time once for all opens.
    pub(crate) fn legacy_extend_each_deadline(&mut self) -> bool {
        if !self.state.has_legacy_rule(LegacyRule::EagerTimeoutRestart) {
            return false;
        }
        let ids = self.state.indexes.disconnected_opens.iter().flat_map(|(_, opens)| opens);
        let opens = ids.filter_map(|id| self.state.open(*id));
        let extended = opens.filter_map(|open| {
            let OpenBinding::Disconnected { deadline } = open.binding else { return None };
            Some((open.id, deadline.max(self.reconnect_deadline(open.durability))))
        });
        for (id, deadline) in Vec::from_iter(extended) {
            self.bind_open(id, OpenBinding::Disconnected { deadline });
        }
        true
    }
}
