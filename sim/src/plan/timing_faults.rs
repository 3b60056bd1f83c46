//! Faults that pause nodes, delay their steps or lose replies, so that steps happen in an unusual order.

use std::time::Duration;

use holdfast_cluster::gap::Gap;

use super::drawing::draw_millis;
use super::step_kinds::single_kind_remainder;
use super::{
    Fault, GapFreeze, Plan, ReplyFault, ReplyFaultEffect, SINGLE_KIND_MODULUS, SimFencingMode,
};
use crate::random_stream::RandomStream;

impl Plan {
    /// In some runs machines are virtual and are paused.
    pub(super) fn draw_pauses(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Pauses);
        // During a pause, either the CPU's counter continues, or every clock of the machine stops.
        let is_enabled = random.percent(20)
            && self.fencing != SimFencingMode::Time
            && !self.options.virtual_machines;
        let count = if is_enabled { 1 + random.below(4) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let node = self.draw_target(random);
            let lasts = draw_millis(random, 200, 8_000);
            Fault::Pause { node, lasts }
        })
    }

    /// In some runs there is time between steps that usually follow each other at once. A node freezes at rare
    /// coverage points, applies the log late, or is slow with some of its tasks.
    pub(super) fn draw_delays(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::Delays);
        let stops = random.percent(35) && self.fencing != SimFencingMode::Time;
        let count = if stops { 2 + random.below(8) } else { 0 };
        let mut faults = self.scatter_faults(random, count, |random| Fault::FreezeAtMark {
            skip: random.below(30) as u32,
            lasts: draw_millis(random, 100, 4_000),
            cut_clients: random.percent(50),
        });
        let count = if random.percent(35) { 1 + random.below(5) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let max = [20, 200, 1_500][random.below(3) as usize];
            let node = self.draw_target(random);
            let by = draw_millis(random, 1, max);
            Fault::AppliesLate { node, by, lasts: draw_millis(random, 500, 5_000) }
        }));
        let count = if random.percent(35) { 1 + random.below(5) } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let max = [5, 50, 400][random.below(3) as usize];
            let node = self.draw_target(random);
            let by = draw_millis(random, 1, max);
            let one_in = 1 + random.below(8) as u32;
            Fault::SlowTasks { node, one_in, by, lasts: draw_millis(random, 500, 5_000) }
        }));
        faults
    }

    /// In some runs, faults come with replies of any kind.
    pub(super) fn draw_reply_faults(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::ReplyFaults);
        let is_enabled = random.percent(45) && self.fencing != SimFencingMode::Time;
        let count = if is_enabled { 3 + random.below(12) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let modulus = [1, 8, 32, 128][random.below(4) as usize];
            let remainder = random.below(modulus) as u32;
            let max = [1, 4, 30][random.below(3) as usize];
            let skip = random.below(max) as u32;
            let effect = match random.below(10) {
                0..4 => ReplyFaultEffect::Freeze,
                4..8 => ReplyFaultEffect::Delay,
                8 => ReplyFaultEffect::Crash,
                _ => ReplyFaultEffect::PowerLoss,
            };
            let max = [50, 800, 5_000][random.below(3) as usize];
            let lasts = draw_millis(random, 1, max);
            let cut_clients = random.percent(50);
            let modulus = modulus as u32;
            Fault::AfterReply(ReplyFault { remainder, modulus, skip, effect, lasts, cut_clients })
        })
    }

    /// Nodes wait after lease breaks were recorded as sent.
    pub(super) fn add_delays_after_breaks(&mut self) {
        let random = &mut self.stream(RandomStream::DelaysAfterBreaks);
        let faults = self.scatter_faults(random, 6, |random| {
            let skip = random.below(3) as u32;
            let lasts = draw_millis(random, 1_000, 6_000);
            fault_after_reply("BreakSent", skip, ReplyFaultEffect::Delay, lasts)
        });
        self.faults.extend(faults);
    }

    /// In some runs, some kinds of steps are slow for a while, so that others overtake them.
    pub(super) fn draw_slow_kinds(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::SlowKinds);
        let count = if random.percent(40) { 2 + random.below(6) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let modulus = [4, 8, 16][random.below(3) as usize];
            let remainder = random.below(modulus) as u32;
            let max = [20, 100, 300][random.below(3) as usize];
            let by = draw_millis(random, 2, max);
            let lasts = draw_millis(random, 1_000, 6_000);
            Fault::SlowKinds { remainder, modulus: modulus as u32, by, lasts }
        })
    }

    /// In some runs, replies between nodes get lost for a while, so that requests are made again that were carried
    /// out.
    pub(super) fn draw_reply_losses(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::ReplyLosses);
        let count = if random.percent(30) { 1 + random.below(4) } else { 0 };
        self.scatter_faults(random, count, |random| {
            let one_in = [2, 4, 12][random.below(3) as usize];
            Fault::LosesReplies { one_in, lasts: draw_millis(random, 1_000, 6_000) }
        })
    }

    /// In some runs all nodes are separated for longer than a request waits for the log, which may still decide it
    /// later. In others a node is frozen while it releases an open, but so briefly that it is only asked again.
    pub(super) fn draw_stalled_requests(&self) -> Vec<(Duration, Fault)> {
        let random = &mut self.stream(RandomStream::StalledRequests);
        let mut faults = Vec::new();
        let first = Duration::from_millis(2_500);
        let lasts = draw_millis(random, 10_200, 13_000);
        if let Some(span) = self.fault_phase.checked_sub(first + lasts)
            && random.percent(12)
        {
            let at = first + Duration::from_millis(random.below(1 + span.as_millis() as u64));
            faults.push((at, Fault::NodesApart { lasts }));
        }
        let count = if random.percent(12) && self.fencing != SimFencingMode::Time { 3 } else { 0 };
        faults.extend(self.scatter_faults(random, count, |random| {
            let lasts = draw_millis(random, 320, 900);
            let gap = Gap::DrainToRelease;
            Fault::FreezeAtGap(GapFreeze { gap, skip: 0, lasts, cut_clients: false })
        }));
        faults
    }
}

/// A fault that comes with one kind of reply.
pub(super) fn fault_after_reply(
    kind: &str,
    skip: u32,
    effect: ReplyFaultEffect,
    lasts: Duration,
) -> Fault {
    let modulus = SINGLE_KIND_MODULUS;
    let remainder = single_kind_remainder(kind);
    Fault::AfterReply(ReplyFault { remainder, modulus, skip, effect, lasts, cut_clients: false })
}
