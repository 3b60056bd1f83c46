//! Partitions between nodes, around one node, or between a client and a node, in one direction or both.

use std::sync::Arc;
use std::time::Duration;

use madsim::task::NodeId as SimId;
use tokio::time::sleep;

use super::SimFaultInjector;
use crate::plan::{Fault, TargetNode};

/// When all nodes are separated, the leader still reaches the others for this time. Its last entries are then
/// in their logs without acknowledgement, and are decided after the partition.
const REPLY_LOSS_WINDOW: Duration = Duration::from_millis(50);

impl SimFaultInjector {
    pub(super) async fn inject_partition(self: &Arc<Self>, fault: Fault) {
        let node = |number: u64| self.world.machine(number).id();
        let (links, lasts) = match fault {
            Fault::PartNodes { a, b, one_way, lasts } => {
                (links_between(node(a), node(b), one_way), lasts)
            }
            Fault::NodesApart { lasts } => {
                if let Some(leader) = self.resolve_target(TargetNode::Leader).await {
                    let others = (1..=self.world.plan.nodes).filter(|other| *other != leader);
                    self.cut_for(others.map(|other| (node(other), node(leader))).collect(), lasts);
                    sleep(REPLY_LOSS_WINDOW).await;
                }
                (self.links_between_nodes(), lasts)
            }
            Fault::Isolate { node: target, with_clients, one_way, lasts } => {
                let Some(number) = self.resolve_target(target).await else { return };
                (self.links_around_node(number, with_clients, one_way), lasts)
            }
            Fault::PartClient { client, node: number, one_way, lasts } => {
                (links_between(self.clients[usize::from(client)], node(number), one_way), lasts)
            }
            _ => return,
        };
        self.world.recorder.record_fault(format!("{fault:?}"));
        self.cut_for(links, lasts);
    }

    /// Cuts a node's clients off from it. They notice this at once.
    pub fn cut_clients(self: &Arc<Self>, number: u64, lasts: Duration) {
        let id = self.world.machine(number).id();
        let links = self
            .clients_of(number)
            .into_iter()
            .flat_map(|client| links_both_ways(client, id))
            .collect();
        self.context.disconnect(number);
        self.cut_for(links, lasts);
    }

    fn cut_for(self: &Arc<Self>, links: Vec<(SimId, SimId)>, lasts: Duration) {
        self.world.recorder.count("partitions", 1);
        for (from, to) in &links {
            self.world.network.cut(*from, *to);
        }
        let world = self.world.clone();
        self.world.spawn_outside_nodes(async move {
            sleep(lasts).await;
            for (from, to) in links {
                world.network.restore(from, to);
            }
        });
    }

    fn links_between_nodes(&self) -> Vec<(SimId, SimId)> {
        let nodes = || self.world.machines.iter().map(|machine| machine.id());
        let from = |from: SimId| nodes().filter(move |to| *to != from).map(move |to| (from, to));
        nodes().flat_map(from).collect()
    }

    /// Paths to cut around a node. Its current clients stay on its side, or are cut off, too.
    fn links_around_node(
        &self,
        number: u64,
        with_clients: bool,
        one_way: bool,
    ) -> Vec<(SimId, SimId)> {
        let id = self.world.machine(number).id();
        let others = self.world.machines.iter().map(|machine| machine.id()).filter(|at| *at != id);
        let mut links: Vec<(SimId, SimId)> =
            others.clone().flat_map(|other| links_between(id, other, one_way)).collect();
        let own_clients = self.clients_of(number);
        for client in &self.clients {
            if !with_clients {
                links.extend(links_between(id, *client, one_way));
            } else if own_clients.contains(client) {
                links.extend(others.clone().flat_map(|other| links_both_ways(other, *client)));
            }
        }
        links
    }

    fn clients_of(&self, number: u64) -> Vec<SimId> {
        let client_nodes = self.context.client_nodes.lock();
        let here = client_nodes.iter().zip(&self.clients).filter(|(node, _)| **node == number);
        here.map(|(_, client)| *client).collect()
    }
}

fn links_between(a: SimId, b: SimId, one_way: bool) -> Vec<(SimId, SimId)> {
    if one_way { vec![(a, b)] } else { links_both_ways(a, b) }
}

fn links_both_ways(a: SimId, b: SimId) -> Vec<(SimId, SimId)> {
    vec![(a, b), (b, a)]
}
