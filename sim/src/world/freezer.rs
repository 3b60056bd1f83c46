//! Frozen nodes, and the gaps at which nodes are to be frozen.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::gap::{self, Gap, Moment, Stop};
use holdfast_cluster::sometimes;
use parking_lot::Mutex;

use super::World;
use super::reply_faults::{self, went_on};
use crate::event::At;
use crate::plan::GapFreeze;

/// How long an operation may continue to call the storage after it has passed the gate.
const OPERATION: Duration = Duration::from_millis(50);

/// Freezes nodes, but never so many that the others lose their quorum.
pub struct Freezer {
    most: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Frozen nodes, and since when they are frozen.
    frozen: BTreeMap<u64, At>,
    armed: Vec<GapFreeze>,
    /// For each node and gap, when the last task that waited there continued.
    went_on: BTreeMap<(u64, Gap), At>,
    /// Called when the clients of a frozen node are to be cut off.
    cut_clients: Option<Arc<dyn Fn(u64, Duration) + Send + Sync>>,
}

impl State {
    /// Freezes a node, unless the maximum is reached.
    fn begin(&mut self, node: u64, now: At, most: usize) -> bool {
        if self.frozen.len() >= most || self.frozen.contains_key(&node) {
            return false;
        }
        self.frozen.insert(node, now);
        sometimes!("two_nodes_stand_still", self.frozen.len() > 1);
        true
    }
}

impl Freezer {
    /// For a cluster with so many nodes.
    pub fn new(nodes: u64) -> Freezer {
        let minority = (nodes as usize).saturating_sub(1) / 2;
        Freezer { most: minority.max(1), state: Mutex::default() }
    }

    /// Freezes a node. Returns false if too many others are frozen.
    pub fn begin(&self, node: u64, now: At) -> bool {
        // A node that stops at a mark may hold this lock already.
        self.state.try_lock().is_some_and(|mut state| state.begin(node, now, self.most))
    }

    /// True if the node has been frozen since that time, and not again since.
    pub fn stands_since(&self, node: u64, since: At) -> bool {
        self.state.lock().frozen.get(&node) == Some(&since)
    }

    /// Ends the freeze of a node. Returns when it began, or none if the node was not frozen.
    pub fn end(&self, node: u64) -> Option<At> {
        self.state.lock().frozen.remove(&node)
    }

    /// Removes a node whose process has ended.
    pub fn forget(&self, node: u64) {
        let mut state = self.state.lock();
        state.went_on.retain(|(of, _), _| *of != node);
        state.frozen.remove(&node);
    }

    /// True if the node is frozen.
    pub fn is_frozen(&self, node: u64) -> bool {
        self.state.lock().frozen.contains_key(&node)
    }

    pub fn arm(&self, freeze: GapFreeze) {
        self.state.lock().armed.push(freeze);
    }

    pub fn disarm(&self) {
        self.state.lock().armed.clear();
    }

    pub fn on_cut(&self, cut: Arc<dyn Fn(u64, Duration) + Send + Sync>) {
        self.state.lock().cut_clients = Some(cut);
    }

    /// Records that tasks which waited at a gap of the node continue now.
    pub fn go_on(&self, node: u64, gap: Gap, now: At) {
        self.state.lock().went_on.insert((node, gap), now);
    }

    /// Cuts a node's clients off from it.
    pub fn cut_clients(&self, node: u64, lasts: Duration) {
        let cut = self.state.lock().cut_clients.clone();
        if let Some(cut) = cut {
            cut(node, lasts);
        }
    }

    /// True if the present act of `node` may have been allowed before the node was frozen at `gap`. A response
    /// is sent in the same step of its task. An operation may call the storage several times.
    pub fn excuses(&self, node: u64, gap: Gap, now: At) -> bool {
        let lasts = if gap == Gap::GateToStorage { OPERATION } else { Duration::ZERO };
        self.state.lock().went_on.get(&(node, gap)).is_some_and(|at| now <= *at + lasts)
    }

    /// Called when a node passes a gap. Returns the freeze that begins there, if there is one.
    fn pass(&self, node: u64, gap: Gap, now: At) -> Option<GapFreeze> {
        let mut state = self.state.lock();
        if state.frozen.len() >= self.most {
            return None;
        }
        let at = state.armed.iter().position(|armed| armed.gap == gap)?;
        if state.armed[at].skip > 0 {
            state.armed[at].skip -= 1;
            return None;
        }
        if !state.begin(node, now, self.most) {
            return None;
        }
        Some(state.armed.remove(at))
    }
}

/// Makes nodes freeze at the gaps of their plan.
pub fn install(world: &Arc<World>) {
    let world = Arc::downgrade(world);
    gap::set_hook(Rc::new(move |moment| {
        let world = world.upgrade()?;
        if let Some(stop) = reply_faults::pass(&world, &moment) {
            return Some(stop);
        }
        let Moment::Gap(gap) = moment else { return None };
        let number = world.here()?.number;
        let now = world.recorder.now();
        let weak = Arc::downgrade(&world);
        if let Some(freeze) = world.freezer.pass(number, gap, now) {
            freeze_here(&world, number, now, freeze);
            return Some(Box::pin(async move {
                // From here on nothing of this node runs until it goes on.
                tokio::task::yield_now().await;
                went_on(&weak, number, Some(gap));
            }));
        }
        let delay = world.delays.at(number, gap, now);
        (!delay.is_zero()).then(|| -> Stop {
            Box::pin(async move {
                tokio::time::sleep(delay).await;
                went_on(&weak, number, Some(gap));
            })
        })
    }));
}

fn freeze_here(world: &World, number: u64, since: At, freeze: GapFreeze) {
    let GapFreeze { gap, lasts, cut_clients, .. } = freeze;
    world.recorder.fault(format!("node {number} stands still at {gap:?} for {lasts:?}"));
    world.recorder.count("frozen_at_gaps", 1);
    world.handle.pause(world.machine(number).id());
    world.stood_still(number, since, lasts, cut_clients);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_applies_to_one_process_of_a_node() {
        let freezer = Freezer::new(3);
        let [first, second] = [1, 2].map(Duration::from_secs);
        assert!(freezer.begin(1, first));
        freezer.forget(1);
        assert!(freezer.begin(1, second), "its next process");
        assert!(!freezer.stands_since(1, first));
        assert!(freezer.stands_since(1, second));
        assert_eq!(freezer.end(1), Some(second));
        assert!(!freezer.stands_since(1, second));
    }
}
