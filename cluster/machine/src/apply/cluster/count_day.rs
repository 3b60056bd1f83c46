//! Counts the dates that the nodes have seen. A jump of a clock adds one date, however far it goes.

use crate::apply::*;
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn count_day(&mut self, day: u32) -> CommandResult {
        let days = &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.counted_days;
        if !days.contains(&day) {
            days.push_back(day);
        }
        if days.len() > limits::COUNTED_DAYS {
            days.pop_front();
        }
        Ok(Outcome::Done)
    }
}
