//! Makes the settings of a file and the drawn settings fit together.

use holdfast_cluster::disk::sim::SimRandom;
use toml::{Table, Value};

use super::faults::FaultProfile;
use super::{ClientWorkload, Fault, Plan, SimFencingMode};
use crate::random_stream::RandomStream;

/// Number of seeds that together contain every kind of fault.
const TEMPLATE_SEEDS: u64 = 1_000;

impl Fault {
    /// Kind and settings of the fault, as in a file.
    fn kind_and_settings(&self) -> Option<(String, Table)> {
        match Value::try_from(self).ok()?.as_table()?.iter().next()? {
            (kind, Value::Table(settings)) => Some((kind.clone(), settings.clone())),
            _ => None,
        }
    }

    /// The number of nodes and clients that the fault requires by the numbers that it names.
    pub(super) fn required_nodes_and_clients(&self) -> (u64, u8) {
        let Some((_, settings)) = self.kind_and_settings() else { return (0, 0) };
        let number = |key: &str| settings.get(key).and_then(Value::as_integer);
        let nodes = ["node", "a", "b"].into_iter().filter_map(number).max().unwrap_or(0);
        let clients = number("client").map_or(0, |client| client + 1);
        (nodes as u64, u8::try_from(clients).unwrap_or(u8::MAX))
    }
}

impl ClientWorkload {
    fn total_weight(&self) -> u64 {
        let ClientWorkload { open, write, read, lock, close, create, switch_node, .. } = *self;
        [open, write, read, lock, close, create, switch_node].into_iter().map(u64::from).sum()
    }
}

impl Plan {
    /// A fault of the given kind, as another seed has drawn it, for the nodes and clients of this plan. None if
    /// there is no such fault.
    pub(super) fn find_fault_template(&self, kind: &str, random: &mut SimRandom) -> Option<Fault> {
        let first = random.below(u64::from(u32::MAX));
        let faults =
            (first..first + TEMPLATE_SEEDS).flat_map(|seed| Plan::from_seed(seed, None).faults);
        faults.map(|(_, fault)| fault).find(|fault| {
            let (nodes, clients) = fault.required_nodes_and_clients();
            let has_kind = fault.kind_and_settings().is_some_and(|(name, _)| name == kind);
            has_kind && nodes <= self.nodes && clients <= self.clients
        })
    }

    /// The faults of the seed, or others if the file has changed the size of the cluster or of the run.
    pub(super) fn draw_faults(&mut self, drawn: &Plan) {
        let shape = |plan: &Plan| (plan.nodes, plan.clients, plan.fault_phase);
        if shape(self) == shape(drawn) {
            self.faults = drawn.faults.clone();
        } else {
            let mut random = self.stream(RandomStream::RedrawnFaults);
            let profile = FaultProfile::draw(&mut random, self.planted);
            self.faults = profile.schedule(&mut random, self);
        }
        if self.fencing == SimFencingMode::Time {
            self.remove_freezing_faults();
        }
    }

    /// The number of nodes and clients that the faults require by the numbers that they name.
    pub(super) fn required_nodes_and_clients(&self) -> (u64, u8) {
        let named = self.faults.iter().map(|(_, fault)| fault.required_nodes_and_clients());
        named
            .fold((0, 0), |(nodes, clients), (node, client)| (nodes.max(node), clients.max(client)))
    }

    /// Gives every node a clock.
    pub(super) fn resize_clock_skews(&mut self) {
        let mut random = self.stream(RandomStream::ClockSkews);
        self.clock_skew_ppm.resize_with(self.nodes as usize, || random.below(8_000) as i64 - 4_000);
    }

    /// A setting that makes the plan impossible, and the reason.
    pub(super) fn find_invalid_setting(&self) -> Option<(&'static str, String)> {
        let workload = &self.workload;
        let weights = workload.total_weight();
        let (node, client) = self.required_nodes_and_clients();
        let lost = self.faults.iter().filter(|(_, fault)| fault.loses_log()).count();
        if let Some((key, description)) = self.elections.conflicts().into_iter().next() {
            return Some(("elections", format!("{key}: {description}")));
        }
        if self.moving && self.conflicts_with_moving_volumes() {
            let needs = "three nodes, fencing = \"storage\", and no setting for shared storage";
            return Some(("moving", format!("moving volumes need {needs}")));
        }
        let conflicts = [
            ("nodes", !(1..=9).contains(&self.nodes), "a cluster has 1 to 9".to_owned()),
            ("clients", !(1..=100).contains(&self.clients), "there are 1 to 100".to_owned()),
            ("faults", node > self.nodes, format!("there is no node {node}")),
            (
                "rules",
                self.rules && (self.histories || self.clients > 1 || !self.faults.is_empty()),
                "rules are checked by one client, without histories and faults".to_owned(),
            ),
            (
                "failure_case",
                self.has_invalid_failure_case(),
                "it needs the name of a case, and histories of one client on three nodes"
                    .to_owned(),
            ),
            ("pair", self.has_unknown_pair(), "no pair has this name".to_owned()),
            (
                "shortcuts",
                self.shortcuts && (!self.rules || self.nodes != 3),
                "shortcuts are checked as rules, on three nodes".to_owned(),
            ),
            ("races", self.races && !self.histories, "races need histories".to_owned()),
            (
                "pairs",
                self.pairs
                    && (!self.histories
                        || self.races
                        || self.clients > 1
                        || !self.faults.is_empty()),
                "pairs are histories of one client, without races and faults".to_owned(),
            ),
            ("faults", client > self.clients, format!("there is no client {}", client.max(1) - 1)),
            (
                "faults",
                lost > usize::from(self.nodes > 1),
                "one node may lose its log, and not the only one".to_owned(),
            ),
            ("network", self.network.0 == self.network.1, "the times must differ".to_owned()),
            ("snapshot_every", self.snapshot_every == 0, "at least 1".to_owned()),
            ("workload.files", workload.files == 0, "at least 1".to_owned()),
            ("workload.blocks", workload.blocks == 0, "at least 1".to_owned()),
            (
                "workload.in_a_row",
                !(1..=1_000).contains(&workload.in_a_row),
                "1 to 1000".to_owned(),
            ),
            (
                "workload.unhurried",
                !(1..=1_000).contains(&workload.long_run_slowdown),
                "1 to 1000".to_owned(),
            ),
            (
                "workload",
                !(1..=1_000_000).contains(&weights),
                "the weights make 1 to 1000000 together".to_owned(),
            ),
        ];
        let found = conflicts.into_iter().find(|(_, is_wrong, _)| *is_wrong);
        found.map(|(key, _, description)| (key, description))
    }
}
