//! Records which volumes a node cannot serve. A node that waits for its storage has not joined yet, and reports with
//! incarnation 0.

use crate::apply::*;
use crate::command::VolumeTrouble;
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn report_volumes(&mut self, troubles: &[VolumeTrouble]) -> CommandResult {
        let is_too_long =
            |trouble: &VolumeTrouble| trouble.reason.len() > limits::TROUBLE_REASON_BYTES;
        if troubles.len() > limits::VOLUME_TROUBLES || troubles.iter().any(is_too_long) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let submitter = self.submitter();
        let record = self.state.node(submitter.node).ok_or(CommandRefusal::NotFound)?;
        // A report from before the join may arrive after it.
        if record.incarnation != submitter.number && !record.has_ended() {
            return Err(CommandRefusal::NodeLives);
        }
        let unreachable: Vec<_> = record
            .volume_troubles
            .iter()
            .map(|trouble| trouble.volume)
            .filter(|volume| self.state.is_volume_unreachable(*volume))
            .collect();
        if let Some(record) = self.state.nodes.get_mut(&submitter.node) {
            record.volume_troubles = troubles.to_vec();
        }
        if unreachable.iter().any(|volume| !self.state.is_volume_unreachable(*volume)) {
            self.extend_reconnect_deadlines();
        }
        Ok(Outcome::Done)
    }
}
