//! Frozen nodes, and the gaps at which nodes are to be frozen.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::gap::{self, Gap, HookPoint, PauseFuture};
use holdfast_cluster::sometimes;
use parking_lot::Mutex;

use super::SimWorld;
use super::reply_faults::{self, record_resumed};
use crate::event::SimTime;
use crate::plan::GapFreeze;

/// How long an operation may continue to call the storage after it has passed the gate.
const OPERATION_GRACE: Duration = Duration::from_millis(50);

/// Freezes nodes, but never so many that the others lose their quorum.
pub struct NodeFreezer {
    frozen_max: usize,
    state: Mutex<FreezerState>,
}

#[derive(Default)]
struct FreezerState {
    /// Frozen nodes, and since when they are frozen.
    frozen: BTreeMap<u64, SimTime>,
    armed: Vec<GapFreeze>,
    /// For each node and gap, when the last task that waited there continued.
    resumed_at: BTreeMap<(u64, Gap), SimTime>,
    /// Called when the clients of a frozen node are to be cut off.
    cut_clients: Option<Arc<dyn Fn(u64, Duration) + Send + Sync>>,
}

impl FreezerState {
    /// Freezes a node, unless the maximum is reached.
    fn try_freeze(&mut self, node: u64, now: SimTime, frozen_max: usize) -> bool {
        if self.frozen.len() >= frozen_max || self.frozen.contains_key(&node) {
            return false;
        }
        self.frozen.insert(node, now);
        sometimes!("two_nodes_stand_still", self.frozen.len() > 1);
        true
    }
}

impl NodeFreezer {
    /// For a cluster with this many nodes.
    pub fn new(nodes: u64) -> NodeFreezer {
        let minority = (nodes as usize).saturating_sub(1) / 2;
        NodeFreezer { frozen_max: minority.max(1), state: Mutex::default() }
    }

    /// Freezes a node. Returns false if too many others are frozen.
    pub fn try_freeze(&self, node: u64, now: SimTime) -> bool {
        // A node that freezes at a coverage point may hold this lock already.
        self.state.try_lock().is_some_and(|mut state| state.try_freeze(node, now, self.frozen_max))
    }

    /// True if the node has been frozen since that time, and not again since.
    pub fn is_frozen_since(&self, node: u64, since: SimTime) -> bool {
        self.state.lock().frozen.get(&node) == Some(&since)
    }

    /// Ends the freeze of a node. Returns when it began, or none if the node was not frozen.
    pub fn unfreeze(&self, node: u64) -> Option<SimTime> {
        self.state.lock().frozen.remove(&node)
    }

    /// Removes a node whose process has ended.
    pub fn forget(&self, node: u64) {
        let mut state = self.state.lock();
        state.resumed_at.retain(|(frozen_node, _), _| *frozen_node != node);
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

    pub fn set_client_cutter(&self, cut: Arc<dyn Fn(u64, Duration) + Send + Sync>) {
        self.state.lock().cut_clients = Some(cut);
    }

    /// Records that tasks which waited at a gap of the node continue now.
    pub fn record_resumed_at_gap(&self, node: u64, gap: Gap, now: SimTime) {
        self.state.lock().resumed_at.insert((node, gap), now);
    }

    /// Cuts a node's clients off from it.
    pub fn cut_clients(&self, node: u64, lasts: Duration) {
        let cut = self.state.lock().cut_clients.clone();
        if let Some(cut) = cut {
            cut(node, lasts);
        }
    }

    /// True if the current action of `node` may have passed its check before the node was frozen at `gap`. A
    /// response is sent in the same step of its task. An operation may call the storage several times.
    pub fn was_just_frozen_at(&self, node: u64, gap: Gap, now: SimTime) -> bool {
        let grace = if gap == Gap::GateToStorage { OPERATION_GRACE } else { Duration::ZERO };
        self.state.lock().resumed_at.get(&(node, gap)).is_some_and(|at| now <= *at + grace)
    }

    /// Called when a node passes a gap. Returns the freeze that begins there, if there is one.
    fn on_gap(&self, node: u64, gap: Gap, now: SimTime) -> Option<GapFreeze> {
        let mut state = self.state.lock();
        if state.frozen.len() >= self.frozen_max {
            return None;
        }
        let at = state.armed.iter().position(|armed| armed.gap == gap)?;
        if state.armed[at].skip > 0 {
            state.armed[at].skip -= 1;
            return None;
        }
        if !state.try_freeze(node, now, self.frozen_max) {
            return None;
        }
        Some(state.armed.remove(at))
    }
}

/// Makes nodes freeze at the gaps of their plan.
pub fn install(world: &Arc<SimWorld>) {
    let world = Arc::downgrade(world);
    gap::set_hook(Rc::new(move |moment| {
        let world = world.upgrade()?;
        if let Some(stop) = reply_faults::pass(&world, &moment) {
            return Some(stop);
        }
        let HookPoint::Gap(gap) = moment else { return None };
        let number = world.current_machine()?.number;
        let now = world.recorder.now();
        let weak = Arc::downgrade(&world);
        if let Some(freeze) = world.freezer.on_gap(number, gap, now) {
            freeze_at_gap(&world, number, now, freeze);
            return Some(Box::pin(async move {
                // From here on, no task of this node runs until it is thawed.
                tokio::task::yield_now().await;
                record_resumed(&weak, number, Some(gap));
            }));
        }
        let delay = world.delays.delay_at_gap(number, gap, now);
        (!delay.is_zero()).then(|| -> PauseFuture {
            Box::pin(async move {
                tokio::time::sleep(delay).await;
                record_resumed(&weak, number, Some(gap));
            })
        })
    }));
}

fn freeze_at_gap(world: &SimWorld, number: u64, since: SimTime, freeze: GapFreeze) {
    let GapFreeze { gap, lasts, cut_clients, .. } = freeze;
    world.recorder.record_fault(format!("node {number} freezes at {gap:?} for {lasts:?}"));
    world.recorder.count("frozen_at_gaps", 1);
    world.handle.pause(world.machine(number).id());
    world.schedule_thaw(number, since, lasts, cut_clients);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_applies_to_one_process_of_a_node() {
        let freezer = NodeFreezer::new(3);
        let [first, second] = [1, 2].map(Duration::from_secs);
        assert!(freezer.try_freeze(1, first));
        freezer.forget(1);
        assert!(freezer.try_freeze(1, second), "its next process");
        assert!(!freezer.is_frozen_since(1, first));
        assert!(freezer.is_frozen_since(1, second));
        assert_eq!(freezer.unfreeze(1), Some(second));
        assert!(!freezer.is_frozen_since(1, second));
    }
}
