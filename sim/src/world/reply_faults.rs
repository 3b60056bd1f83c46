//! Faults at the moment at which a node's task has got a reply from outside its process: from the log, another node,
//! the storage or a disk. What the task knew when it asked may not be true any more.
//!
//! There are hundreds of kinds of replies, and some come a thousand times as often as others. Each kind has a number
//! made from its name, and a plan chooses numbers, so that a rare kind is met as soon as a frequent one.

use std::fmt::{self, Debug, Write as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::{Gap, HookPoint, PauseFuture};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::SimWorld;
use super::machine::CrashKind;
use crate::event::SimTime;
use crate::plan::step_kinds::kind_number;
use crate::plan::{ReplyFault, ReplyFaultEffect, SINGLE_KIND_MODULUS};
use crate::random_stream::RandomStream;

/// Steps that are slow for a while, by the numbers of their kinds.
#[derive(Clone, Copy)]
struct KindSlowdown {
    kinds: (u32, u32),
    until: SimTime,
    max_delay: Duration,
}

/// The faults that wait for their reply, and the kinds of steps that are slow now.
pub struct ReplyFaultInjector {
    armed: Mutex<Vec<ReplyFault>>,
    slowdowns: Mutex<Vec<KindSlowdown>>,
    /// Until when one in this many replies is lost.
    losses: Mutex<Option<ReplyLoss>>,
    /// Drawn from only while steps are slow, or replies are lost.
    random: Mutex<SimRandom>,
}

/// A period in which one in `one_in` replies of other nodes is lost.
#[derive(Clone, Copy)]
struct ReplyLoss {
    until: SimTime,
    one_in: u32,
}

impl ReplyFaultInjector {
    pub fn new(seed: u64) -> ReplyFaultInjector {
        let random = Mutex::new(RandomStream::ReplyDelays.generator(seed));
        ReplyFaultInjector {
            armed: Mutex::default(),
            slowdowns: Mutex::default(),
            losses: Mutex::default(),
            random,
        }
    }

    pub fn arm(&self, fault: ReplyFault) {
        self.armed.lock().push(fault);
    }

    pub fn disarm(&self) {
        self.armed.lock().clear();
        self.slowdowns.lock().clear();
        *self.losses.lock() = None;
    }

    /// Returns the fault that begins with this reply, and the name of the kind of reply.
    fn take_due_fault(&self, reply: &dyn Debug) -> Option<(ReplyFault, String)> {
        let mut armed = self.armed.lock();
        if armed.is_empty() {
            return None;
        }
        let kind = first_word(reply);
        let number = kind_number(&kind);
        let matches = |fault: &ReplyFault| is_selected(number, (fault.remainder, fault.modulus));
        let at = armed.iter().position(matches)?;
        if armed[at].skip > 0 {
            armed[at].skip -= 1;
            return None;
        }
        Some((armed.remove(at), kind))
    }

    /// How much longer a step takes because its kind is slow now. Faults with a smaller modulus than `modulus_min`
    /// do not count.
    fn delay(&self, step: &dyn Debug, modulus_min: u32, now: SimTime) -> Duration {
        let mut slow = self.slowdowns.lock();
        slow.retain(|slow| now < slow.until);
        if slow.is_empty() {
            return Duration::ZERO;
        }
        let number = kind_number(&first_word(step));
        let matches =
            |slow: &&KindSlowdown| slow.kinds.1 >= modulus_min && is_selected(number, slow.kinds);
        let Some(slow) = slow.iter().find(matches) else {
            return Duration::ZERO;
        };
        let mut random = self.random.lock();
        match random.percent(50) {
            true => Duration::from_micros(random.below(1 + slow.max_delay.as_micros() as u64)),
            false => Duration::ZERO,
        }
    }
}

/// Loses a reply of another node, if there is anything to wait for.
fn maybe_lose_reply(world: &SimWorld) -> Option<PauseFuture> {
    let faults = &world.reply_faults;
    let ReplyLoss { until, one_in } = (*faults.losses.lock())?;
    let is_lost =
        world.recorder.now() < until && faults.random.lock().below(u64::from(one_in.max(1))) == 0;
    world.recorder.count("replies_lost", u64::from(is_lost));
    is_lost.then(|| -> PauseFuture { Box::pin(std::future::ready(())) })
}

/// True if `number` is selected by `kinds`, a pair of remainder and modulus.
fn is_selected(number: u64, kinds: (u32, u32)) -> bool {
    number % u64::from(kinds.1.max(1)) == u64::from(kinds.0)
}

impl SimWorld {
    /// For a while, each second step of some kinds takes up to `max_delay` longer.
    pub fn slow_kinds(&self, kinds: (u32, u32), max_delay: Duration, lasts: Duration) {
        let (remainder, modulus) = kinds;
        let description =
            format!("steps of kinds {remainder} of {modulus} take up to {max_delay:?} longer");
        self.recorder.record_fault(format!("{description} for {lasts:?}"));
        let until = self.recorder.now() + lasts;
        self.reply_faults.slowdowns.lock().push(KindSlowdown { kinds, until, max_delay });
    }

    /// For a while, one in this many replies from one node to another is lost.
    pub fn lose_replies(&self, one_in: u32, lasts: Duration) {
        let description = format!("one in {one_in} replies between nodes is lost for {lasts:?}");
        self.recorder.record_fault(description);
        *self.reply_faults.losses.lock() =
            Some(ReplyLoss { until: self.recorder.now() + lasts, one_in });
    }

    /// For a while, a node and the other machines do not reach each other.
    fn isolate(&self, number: u64, lasts: Duration) {
        let id = self.machine(number).id();
        let others = self.machines.iter().map(|machine| machine.id()).filter(|other| *other != id);
        let links: Vec<_> = others.flat_map(|other| [(id, other), (other, id)]).collect();
        for (from, to) in &links {
            self.network.cut(*from, *to);
        }
        let network = self.network.clone();
        self.spawn_outside_nodes(async move {
            sleep(lasts).await;
            for (from, to) in links {
                network.restore(from, to);
            }
        });
    }
}

/// Starts the fault that is due at this step, if any. The task must await the returned future.
pub fn pass(world: &Arc<SimWorld>, moment: &HookPoint<'_>) -> Option<PauseFuture> {
    let number = world.current_machine()?.number;
    let (reply, gap): (&dyn Debug, _) = match moment {
        HookPoint::Gap(gap) => (gap, Some(*gap)),
        HookPoint::Reply(reply) => (*reply, None),
        HookPoint::Handover(step) => return world.pass_handover_step(*step),
        HookPoint::ReplyLoss(_) => return maybe_lose_reply(world),
    };
    let Some((fault, kind)) = world.reply_faults.take_due_fault(reply) else {
        let delay = world.reply_faults.delay(reply, 0, world.recorder.now());
        return (!delay.is_zero()).then(|| delayed_resume(world, delay, number, gap));
    };
    let weak = Arc::downgrade(world);
    let lasts = fault.lasts;
    Some(match fault.effect {
        ReplyFaultEffect::Delay => {
            world
                .recorder
                .record_fault(format!("a task of node {number} is delayed by {lasts:?}: {kind}"));
            world.recorder.count("delayed_after_replies", 1);
            delayed_resume(world, lasts, number, gap)
        }
        ReplyFaultEffect::CutOff => {
            world.recorder.record_fault(format!("node {number} is cut off for {lasts:?}: {kind}"));
            world.recorder.count("partitions", 1);
            world.isolate(number, lasts);
            delayed_resume(world, lasts / 5, number, gap)
        }
        ReplyFaultEffect::Freeze => {
            let since = world.recorder.now();
            if !world.freezer.try_freeze(number, since) {
                return None;
            }
            world.recorder.record_fault(format!("node {number} freezes for {lasts:?}: {kind}"));
            world.recorder.count("frozen_after_replies", 1);
            world.handle.pause(world.machine(number).id());
            world.schedule_thaw(number, since, lasts, fault.cut_clients);
            Box::pin(async move {
                // From here on, no task of this node runs until the freeze ends.
                tokio::task::yield_now().await;
                record_resumed(&weak, number, gap);
            })
        }
        ReplyFaultEffect::Crash | ReplyFaultEffect::PowerLoss => {
            world.recorder.count("crashed_after_replies", 1);
            world.handle.pause(world.machine(number).id());
            world.spawn_outside_nodes(async move {
                let Some(world) = weak.upgrade() else { return };
                world.recorder.record_fault(format!("node {number} crashes: {kind}"));
                let kind = match fault.effect {
                    ReplyFaultEffect::PowerLoss => CrashKind::PowerLoss,
                    _ => CrashKind::Process,
                };
                world.crash(number, kind, lasts);
            });
            Box::pin(std::future::pending())
        }
    })
}

/// Delays a step that only faults for this one kind can slow down.
pub async fn delay_if_targeted(world: &Weak<SimWorld>, step: &(dyn Debug + Sync)) {
    let delay = world.upgrade().map_or(Duration::ZERO, |world| {
        world.reply_faults.delay(step, SINGLE_KIND_MODULUS, world.recorder.now())
    });
    if !delay.is_zero() {
        sleep(delay).await;
    }
}

/// Lets a task of a node continue late.
fn delayed_resume(
    world: &Arc<SimWorld>,
    by: Duration,
    number: u64,
    gap: Option<Gap>,
) -> PauseFuture {
    let weak = Arc::downgrade(world);
    Box::pin(async move {
        sleep(by).await;
        record_resumed(&weak, number, gap);
    })
}

/// Passes the moment after a reply to the server, which the cluster's own code does not see.
pub async fn after_reply(world: &Weak<SimWorld>, reply: &(dyn Debug + Sync)) {
    let stop = world.upgrade().and_then(|world| pass(&world, &HookPoint::Reply(reply)));
    if let Some(stop) = stop {
        stop.await;
    }
}

/// Records that a node's task continues after a gap: what was allowed before may be done now.
pub fn record_resumed(world: &Weak<SimWorld>, node: u64, gap: Option<Gap>) {
    if let (Some(world), Some(gap)) = (world.upgrade(), gap) {
        world.freezer.record_resumed_at_gap(node, gap, world.recorder.now());
    }
}

/// Returns the name with which the text of a value begins.
pub(super) fn first_word(value: &dyn Debug) -> String {
    let mut word = FirstWordWriter(String::new());
    // Writing fails at the end of the word.
    let _ = write!(word, "{value:?}");
    word.0
}

struct FirstWordWriter(String);

impl fmt::Write for FirstWordWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.find([' ', '(', '{']);
        self.0.push_str(&text[..end.unwrap_or(text.len())]);
        if end.is_some() { Err(fmt::Error) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_comes_once_and_only_with_its_kind_of_reply() {
        #[derive(Debug)]
        #[allow(dead_code, reason = "its text is what counts")]
        struct Done {
            index: u64,
        }
        let faults = ReplyFaultInjector::new(1);
        faults.arm(ReplyFault {
            remainder: (kind_number("Done") % 1_000) as u32,
            modulus: 1_000,
            skip: 1,
            effect: ReplyFaultEffect::Delay,
            lasts: Duration::from_secs(1),
            cut_clients: false,
        });
        let done = Done { index: 1 };
        assert!(faults.take_due_fault(&Gap::Queued).is_none());
        assert!(faults.take_due_fault(&done).is_none(), "one is let go");
        assert!(faults.take_due_fault(&done).is_some());
        assert!(faults.take_due_fault(&done).is_none());
    }
}
