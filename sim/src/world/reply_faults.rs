//! Faults at the moment at which a node's task has got a reply from outside its process: from the log, another node,
//! the storage or a disk. What the task knew when it asked may not be true any more.
//!
//! There are hundreds of kinds of replies, and some come a thousand times as often as others. Each kind has a number
//! made from its name, and a plan chooses numbers, so that a rare kind is met as soon as a frequent one.

use std::fmt::{self, Debug, Write as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_cluster::gap::{Gap, Moment, Stop};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::World;
use crate::event::At;
use crate::plan::{Effect, ONE_KIND, ReplyFault};
use crate::recorder::hash_of;

/// Steps that are slow for a while, by the numbers of their kinds.
#[derive(Clone, Copy)]
struct SlowKinds {
    kinds: (u32, u32),
    until: At,
    by: Duration,
}

/// The faults that wait for their reply, and the kinds of steps that are slow at present.
pub struct ReplyFaults {
    armed: Mutex<Vec<ReplyFault>>,
    slow: Mutex<Vec<SlowKinds>>,
    /// Until when one in so many replies is lost.
    losses: Mutex<Option<(At, u32)>>,
    /// Drawn from only while steps are slow, or replies are lost.
    random: Mutex<SimRandom>,
}

impl ReplyFaults {
    pub fn new(seed: u64) -> ReplyFaults {
        let random = Mutex::new(SimRandom::new(seed ^ 0x510a_41d5));
        let (armed, slow, losses) = Default::default();
        ReplyFaults { armed, slow, losses, random }
    }

    pub fn arm(&self, fault: ReplyFault) {
        self.armed.lock().push(fault);
    }

    pub fn disarm(&self) {
        self.armed.lock().clear();
        self.slow.lock().clear();
        *self.losses.lock() = None;
    }

    /// Returns the fault that begins with this reply, and the name of the kind of reply.
    fn pass(&self, reply: &dyn Debug) -> Option<(ReplyFault, String)> {
        let mut armed = self.armed.lock();
        if armed.is_empty() {
            return None;
        }
        let kind = first_word(reply);
        let number = hash_of(kind.as_bytes());
        let is_meant = |fault: &ReplyFault| is_among(number, (fault.remainder, fault.modulus));
        let at = armed.iter().position(is_meant)?;
        if armed[at].skip > 0 {
            armed[at].skip -= 1;
            return None;
        }
        Some((armed.remove(at), kind))
    }

    /// How much longer a step takes because its kind is slow at present. Faults with a smaller modulus than `least`
    /// do not count.
    fn delay(&self, step: &dyn Debug, least: u32, now: At) -> Duration {
        let mut slow = self.slow.lock();
        slow.retain(|slow| now < slow.until);
        if slow.is_empty() {
            return Duration::ZERO;
        }
        let number = hash_of(first_word(step).as_bytes());
        let is_meant = |slow: &&SlowKinds| slow.kinds.1 >= least && is_among(number, slow.kinds);
        let Some(slow) = slow.iter().find(is_meant) else {
            return Duration::ZERO;
        };
        let mut random = self.random.lock();
        match random.percent(50) {
            true => Duration::from_micros(random.below(1 + slow.by.as_micros() as u64)),
            false => Duration::ZERO,
        }
    }
}

/// Loses a reply of another node, if there is anything to wait for.
fn lose(world: &World) -> Option<Stop> {
    let faults = &world.reply_faults;
    let (until, one_in) = (*faults.losses.lock())?;
    let is_lost =
        world.recorder.now() < until && faults.random.lock().below(u64::from(one_in.max(1))) == 0;
    world.recorder.count("replies_lost", u64::from(is_lost));
    is_lost.then(|| -> Stop { Box::pin(std::future::ready(())) })
}

/// True if the number of a kind, divided by the second of `kinds`, leaves the first.
fn is_among(number: u64, kinds: (u32, u32)) -> bool {
    number % u64::from(kinds.1.max(1)) == u64::from(kinds.0)
}

impl World {
    /// For a while, each second step of some kinds takes up to `by` longer.
    pub fn slow_kinds(&self, kinds: (u32, u32), by: Duration, lasts: Duration) {
        let (remainder, modulus) = kinds;
        let what = format!("steps of kinds {remainder} of {modulus} take up to {by:?} longer");
        self.recorder.fault(format!("{what} for {lasts:?}"));
        let until = self.recorder.now() + lasts;
        self.reply_faults.slow.lock().push(SlowKinds { kinds, until, by });
    }

    /// For a while, one in so many replies from one node to another is lost.
    pub fn lose_replies(&self, one_in: u32, lasts: Duration) {
        let what = format!("one in {one_in} replies between nodes is lost for {lasts:?}");
        self.recorder.fault(what);
        *self.reply_faults.losses.lock() = Some((self.recorder.now() + lasts, one_in));
    }

    /// For a while, a node and the other machines do not reach each other.
    fn cut_off(&self, number: u64, lasts: Duration) {
        let id = self.machine(number).id();
        let others = self.machines.iter().map(|machine| machine.id()).filter(|other| *other != id);
        let links: Vec<_> = others.flat_map(|other| [(id, other), (other, id)]).collect();
        for (from, to) in &links {
            self.network.cut(*from, *to);
        }
        let network = self.network.clone();
        self.on_the_outside(async move {
            sleep(lasts).await;
            for (from, to) in links {
                network.mend(from, to);
            }
        });
    }
}

/// Begins the fault of this moment, if there is one. The task has to wait for what is returned.
pub fn pass(world: &Arc<World>, moment: &Moment<'_>) -> Option<Stop> {
    let number = world.here()?.number;
    let (reply, gap): (&dyn Debug, _) = match moment {
        Moment::Gap(gap) => (gap, Some(*gap)),
        Moment::Reply(reply) => (*reply, None),
        Moment::Loss(_) => return lose(world),
    };
    let Some((fault, kind)) = world.reply_faults.pass(reply) else {
        let delay = world.reply_faults.delay(reply, 0, world.recorder.now());
        return (!delay.is_zero()).then(|| late(world, delay, number, gap));
    };
    let weak = Arc::downgrade(world);
    let lasts = fault.lasts;
    Some(match fault.effect {
        Effect::Delay => {
            world
                .recorder
                .fault(format!("a task of node {number} is delayed by {lasts:?}: {kind}"));
            world.recorder.count("delayed_after_replies", 1);
            late(world, lasts, number, gap)
        }
        Effect::CutOff => {
            world.recorder.fault(format!("node {number} is cut off for {lasts:?}: {kind}"));
            world.recorder.count("partitions", 1);
            world.cut_off(number, lasts);
            late(world, lasts / 5, number, gap)
        }
        Effect::Freeze => {
            let since = world.recorder.now();
            if !world.freezer.begin(number, since) {
                return None;
            }
            world.recorder.fault(format!("node {number} stands still for {lasts:?}: {kind}"));
            world.recorder.count("frozen_after_replies", 1);
            world.handle.pause(world.machine(number).id());
            world.stood_still(number, since, lasts, fault.cut_clients);
            Box::pin(async move {
                // From here on, no task of this node runs until the freeze ends.
                tokio::task::yield_now().await;
                went_on(&weak, number, gap);
            })
        }
        Effect::Crash | Effect::PowerLoss => {
            world.recorder.count("crashed_after_replies", 1);
            world.handle.pause(world.machine(number).id());
            world.on_the_outside(async move {
                let Some(world) = weak.upgrade() else { return };
                world.recorder.fault(format!("node {number} crashes: {kind}"));
                world.crash(number, fault.effect == Effect::PowerLoss, lasts);
            });
            Box::pin(std::future::pending())
        }
    })
}

/// Delays a step that only faults for this one kind can slow down.
pub async fn passed_if_named(world: &Weak<World>, step: &(dyn Debug + Sync)) {
    let delay = world.upgrade().map_or(Duration::ZERO, |world| {
        world.reply_faults.delay(step, ONE_KIND, world.recorder.now())
    });
    if !delay.is_zero() {
        sleep(delay).await;
    }
}

/// Lets a task of a node continue late.
fn late(world: &Arc<World>, by: Duration, number: u64, gap: Option<Gap>) -> Stop {
    let weak = Arc::downgrade(world);
    Box::pin(async move {
        sleep(by).await;
        went_on(&weak, number, gap);
    })
}

/// Passes the moment after a reply to the server, which the cluster's own code does not see.
pub async fn passed(world: &Weak<World>, reply: &(dyn Debug + Sync)) {
    let stop = world.upgrade().and_then(|world| pass(&world, &Moment::Reply(reply)));
    if let Some(stop) = stop {
        stop.await;
    }
}

/// Records that a node's task continues after a gap: what was allowed before may be done now.
pub fn went_on(world: &Weak<World>, node: u64, gap: Option<Gap>) {
    if let (Some(world), Some(gap)) = (world.upgrade(), gap) {
        world.freezer.go_on(node, gap, world.recorder.now());
    }
}

/// Returns the name with which the text of a value begins.
pub(super) fn first_word(value: &dyn Debug) -> String {
    let mut word = Word(String::new());
    // Writing fails at the end of the word.
    let _ = write!(word, "{value:?}");
    word.0
}

struct Word(String);

impl fmt::Write for Word {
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
        let faults = ReplyFaults::new(1);
        faults.arm(ReplyFault {
            remainder: (hash_of(b"Done") % 1_000) as u32,
            modulus: 1_000,
            skip: 1,
            effect: Effect::Delay,
            lasts: Duration::from_secs(1),
            cut_clients: false,
        });
        let done = Done { index: 1 };
        assert!(faults.pass(&Gap::Queued).is_none());
        assert!(faults.pass(&done).is_none(), "one is let go");
        assert!(faults.pass(&done).is_some());
        assert!(faults.pass(&done).is_none());
    }
}
