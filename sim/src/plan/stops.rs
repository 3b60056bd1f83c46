//! Runs in which nodes are stopped in order, as for an update of their hosts.

use std::time::Duration;

use super::extras::{LONG_RUN, draw_millis};
use super::{Fault, Plan, SimFencingMode};
use crate::random_stream::RandomStream;

impl Plan {
    /// In some runs, one node after the other is stopped in order and starts again. Often some storage operations take
    /// longer than a node waits for them before it ends. Uses random numbers of its own.
    pub(super) fn add_graceful_stops(&mut self) {
        let random = &mut self.stream(RandomStream::GracefulStops);
        if self.faulty >= LONG_RUN || !random.percent(15) {
            return;
        }
        // Where time alone fences, the storage must be fast.
        if random.percent(70) && self.fencing != SimFencingMode::Time {
            self.slow_storage = draw_millis(random, 1_500, 5_000);
            self.slow_storage_one_in = 8 + random.below(40);
        }
        let mut at = Duration::from_millis(2_000 + random.below(1_500));
        while at + Duration::from_secs(2) < self.faulty {
            let node = self.draw_target(random);
            let down = draw_millis(random, 20, 1_500);
            self.faults.push((at, Fault::Stop { node, down }));
            at += draw_millis(random, 1_500, 5_000);
        }
    }
}
