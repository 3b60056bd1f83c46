//! The leaders' real records of node leases, through renewals, elections and fences at random times.
//!
//! The promise: from the moment at which a leader admits a fence, and until that is refused, its node has no valid lease.

use std::time::Duration;

use anyhow::{Result, ensure};
use fastrand::Rng;
use holdfast_cluster::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use holdfast_cluster::raft::{
    GrantedLeases, LEADER_LEASE, NODE_LEASE, NODE_LEASE_DRAIN, ProposalAdmission,
};
use holdfast_proto::types::{Incarnation, NodeId};

use crate::random::RandomChoice;
use crate::{ContractViolation, case_result};

const STEPS: usize = 1_000;
const NODES: usize = 3;
/// How much longer a lease lasts on the slowest clock.
const SLOW_CLOCK_FACTOR: f64 = 1.01;

#[derive(Default)]
struct LeaseNode {
    /// What it has granted as a leader.
    granted: GrantedLeases,
    incarnation: u64,
    lease_end: Duration,
    has_exited: bool,
    /// The terms of its fences that were admitted and are not decided yet.
    proposed_fences: Vec<u64>,
    /// The terms of its fences that were lost with their leader's term, with that leader, which learns of it late.
    lost_fences: Vec<(u64, usize)>,
}

struct LeaseCluster {
    nodes: [LeaseNode; NODES],
    leader: usize,
    term: u64,
    now: Duration,
    random: Rng,
    transcript: Vec<String>,
}

/// Runs one case, and returns the number of events that were judged.
///
/// # Errors
/// The promise is broken.
pub fn check_lease_grants(seed: u64) -> Result<usize, ContractViolation> {
    let mut cluster = LeaseCluster {
        nodes: Default::default(),
        leader: 0,
        term: 0,
        now: Duration::ZERO,
        random: Rng::with_seed(seed),
        transcript: Vec::new(),
    };
    cluster.elect(0);
    let result = (0..STEPS).try_for_each(|_| cluster.step());
    case_result(result, &cluster.transcript)
}

impl LeaseCluster {
    fn step(&mut self) -> Result<()> {
        self.now += Duration::from_millis(self.random.pick(&[1, 10, 100]));
        let node = self.random.usize(..NODES);
        match self.random.u8(..20) {
            0..7 => self.renew(node)?,
            7..11 => self.announce_leader(node),
            11..14 if self.nodes[node].proposed_fences.is_empty() => self.elect(node),
            14..17 if node != self.leader => self.fence(node)?,
            17 if node != self.leader => self.report_exit(node)?,
            _ => self.decide_fence(node),
        }
        Ok(())
    }

    fn log(&mut self, node: usize, event: &str) {
        let LeaseCluster { now, term, leader, .. } = self;
        self.transcript.push(format!("{now:?}, term {term} of node {leader}: node {node} {event}"));
    }

    fn incarnation(&self, node: usize) -> NodeIncarnation {
        let number = Incarnation(self.nodes[node].incarnation);
        NodeIncarnation { node: NodeId(node as u64), number }
    }

    fn granted(&self) -> &GrantedLeases {
        &self.nodes[self.leader].granted
    }

    fn fence_command(&self, node: usize, proof: FenceProof) -> Command {
        Command::Cluster(ClusterCommand::FenceNode {
            incarnation: self.incarnation(node),
            proof,
            volumes: Vec::new(),
        })
    }

    fn renew(&mut self, node: usize) -> Result<()> {
        if self.nodes[node].has_exited
            || !self.granted().try_grant(self.term, self.incarnation(node), self.now)
        {
            return Ok(());
        }
        self.log(node, "gets a lease");
        let length = if node == self.leader { LEADER_LEASE } else { NODE_LEASE };
        let holder = &mut self.nodes[node];
        holder.lease_end = holder.lease_end.max(self.now + length.mul_f64(SLOW_CLOCK_FACTOR));
        ensure!(holder.proposed_fences.is_empty(), "node {node} gets a lease during its fence");
        Ok(())
    }

    fn announce_leader(&mut self, node: usize) {
        if node != self.leader {
            self.log(node, "sees the leader");
            let leader = NodeId(self.leader as u64);
            self.nodes[node].granted.record_other_leader(self.term, leader, self.now);
        }
    }

    /// The new leader lacks the fences that were not decided.
    fn elect(&mut self, node: usize) {
        if self.nodes[node].has_exited {
            return;
        }
        for other in &mut self.nodes {
            let lost = other.proposed_fences.drain(..).map(|term| (term, self.leader));
            other.lost_fences.extend(lost);
        }
        self.term += 1;
        self.leader = node;
        self.log(node, "is elected");
        self.granted().start_term(self.term, self.now);
    }

    /// Proposes a fence, in some cases again at the first moment at which it may be admitted.
    fn fence(&mut self, node: usize) -> Result<()> {
        let is_timed = self.random.percent(30);
        let proof = if is_timed {
            FenceProof::LeaseExpired
        } else {
            FenceProof::Command { exit_status: 0 }
        };
        let command = self.fence_command(node, proof);
        while let ProposalAdmission::RetryAfter(pause) =
            self.granted().admit_proposal(self.term, &command, self.now)
        {
            if self.random.bool() {
                return Ok(());
            }
            self.now += pause;
        }
        self.log(node, if is_timed { "is to be fenced by time" } else { "is to be fenced" });
        let target = &mut self.nodes[node];
        target.proposed_fences.push(self.term);
        // The storage may carry out operations of a process that has exited.
        let quiet_from = match (is_timed, target.has_exited) {
            (true, _) if !target.lease_end.is_zero() => target.lease_end + NODE_LEASE_DRAIN,
            (false, false) => target.lease_end,
            _ => Duration::ZERO,
        };
        ensure!(quiet_from <= self.now, "node {node} is fenced, and may act until {quiet_from:?}");
        Ok(())
    }

    fn report_exit(&mut self, node: usize) -> Result<()> {
        self.log(node, "exits");
        self.nodes[node].has_exited = true;
        self.nodes[node].granted = GrantedLeases::default();
        let command = self.fence_command(node, FenceProof::Rejoined);
        let admission = self.granted().admit_proposal(self.term, &command, self.now);
        ensure!(admission == ProposalAdmission::Admitted, "the report of an exit has to wait");
        Ok(())
    }

    fn decide_fence(&mut self, node: usize) {
        let incarnation = self.incarnation(node);
        if let Some((term, leader)) = self.nodes[node].lost_fences.pop() {
            self.nodes[leader].granted.record_fence_not_applied(term, incarnation);
        } else if let Some(term) = self.nodes[node].proposed_fences.pop() {
            if self.random.bool() {
                self.log(node, "is not fenced");
                self.granted().record_fence_not_applied(term, incarnation);
            } else {
                self.log(node, "is fenced, and restarts");
                let incarnation = self.nodes[node].incarnation + 1;
                self.nodes[node] = LeaseNode { incarnation, ..LeaseNode::default() };
            }
        }
    }
}
