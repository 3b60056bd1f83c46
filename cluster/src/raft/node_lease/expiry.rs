//! The leader's record of when the leases that it granted expire, and of the incarnations that get no further lease
//! because a fence of them was proposed.
//!
//! A killed process serves no client. A process that has only lost access to the storage still serves from memory while
//! its node lease is valid. The success of a fence command therefore counts only after that lease has expired, and the
//! leader proposes the fence only then. From that moment it grants the incarnation no lease, even before the entry is
//! applied.
//!
//! Invariant: every valid lease is recorded here, or was granted before this term started and expires at most one lease
//! length after that. If a later leader commits entries of this one, it applies them before it grants any lease.
//!
//! The lease of the previous term's leader is known more precisely. No other node granted it one in that term, and a
//! leader's own lease is short ([`LEADER_LEASE_LENGTH`]). The clients of a stalled leader therefore wait little longer
//! than those of a stalled follower, although an election comes first.
//!
//! No fence waits for the lease of a process that is known to have exited because its successor holds the data
//! directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;

use super::timing::{LEADER_LEASE_LENGTH, TIMED_FENCING_DELAY};
use crate::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use crate::handle::NODE_LEASE_LENGTH;
use crate::sometimes;

/// How much two clocks may differ after the length of a lease.
const CLOCK_DRIFT_MAX: Duration = Duration::from_millis(30);

/// The leases that this node has granted in its current term as leader.
#[derive(Default)]
pub struct GrantedLeases {
    grants: Mutex<TermGrants>,
}

/// Whether the leader may propose a command now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalAdmission {
    Admitted,
    /// The command fences an incarnation whose node lease may still be valid. It may be admitted after this time.
    RetryAfter(Duration),
}

/// Another node that was seen to lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PreviousLeader {
    term: u64,
    node: NodeId,
    /// When this node first saw it lead. Leases that others have granted to it are older.
    first_seen_at: Duration,
}

/// The records of one term. Only `previous_leader` carries over to the next.
#[derive(Default)]
struct TermGrants {
    term: u64,
    /// When the term began here, on the boot clock.
    term_started_at: Duration,
    /// When each incarnation was granted its last lease.
    last_granted_at: BTreeMap<NodeIncarnation, Duration>,
    /// Incarnations of which a fence was proposed, with the number of proposals that were not refused.
    fences_proposed: BTreeMap<NodeIncarnation, usize>,
    /// Incarnations whose successor has reported that their process has ended.
    process_exited: BTreeSet<NodeIncarnation>,
    /// The last leader other than this node.
    previous_leader: Option<PreviousLeader>,
}

impl GrantedLeases {
    /// Records that another node leads in `term`.
    pub fn record_other_leader(&self, term: u64, node: NodeId, now: Duration) {
        let mut grants = self.grants.lock();
        if grants.previous_leader.is_none_or(|leader| leader.term < term) {
            grants.previous_leader = Some(PreviousLeader { term, node, first_seen_at: now });
        }
    }

    /// True if `incarnation` led the term before `term`, as far as this node knows.
    pub fn led_previous_term(&self, term: u64, incarnation: NodeIncarnation) -> bool {
        let leader = self.grants.lock().previous_leader;
        leader.is_some_and(|leader| leader.term + 1 == term && leader.node == incarnation.node)
    }

    /// Records that this node leads in `term`.
    pub fn start_term(&self, term: u64, now: Duration) {
        self.grants.lock().advance_to_term(term, now);
    }

    /// Records a lease that starts no later than `now`. Returns false if a fence of `incarnation` was proposed, or
    /// `term` is over.
    pub fn try_grant(&self, term: u64, incarnation: NodeIncarnation, now: Duration) -> bool {
        let mut grants = self.grants.lock();
        grants.advance_to_term(term, now);
        // A renewal that was checked in an older term must not be granted in the current one.
        let is_outdated = grants.term != term;
        // The replica shows the node as live until the fence is applied.
        let is_being_fenced = grants.fences_proposed.contains_key(&incarnation);
        if is_outdated || is_being_fenced {
            sometimes!("no_lease_for_whose_end_is_on_its_way");
            return false;
        }
        grants.last_granted_at.insert(incarnation, now);
        true
    }

    /// The incarnation that gets no further lease once `command` is admitted, if any.
    pub fn fence_target(command: &Command) -> Option<NodeIncarnation> {
        lease_dependent_fence(command).map(|(incarnation, _)| incarnation)
    }

    /// Whether the leader of `term` may propose `command` now. Once a fence is admitted, its target gets no further
    /// lease.
    pub fn admit_proposal(&self, term: u64, command: &Command, now: Duration) -> ProposalAdmission {
        // This proof comes from the successor, which holds the data directory. The log may refuse it for volumes that
        // require a fence command, but it still shows that the process has exited.
        if let Command::Cluster(ClusterCommand::FenceNode {
            incarnation,
            proof: FenceProof::Rejoined,
            ..
        }) = command
        {
            let mut grants = self.grants.lock();
            grants.advance_to_term(term, now);
            grants.process_exited.insert(*incarnation);
        }
        let Some((incarnation, extra_delay)) = lease_dependent_fence(command) else {
            return ProposalAdmission::Admitted;
        };
        let mut grants = self.grants.lock();
        grants.advance_to_term(term, now);
        // Timed fencing also waits for operations that the storage still carries out.
        let awaits_only_lease = extra_delay.is_zero();
        let remaining = match awaits_only_lease && grants.process_exited.contains(&incarnation) {
            true => Duration::ZERO,
            false => {
                (grants.lease_end(incarnation) + CLOCK_DRIFT_MAX + extra_delay).saturating_sub(now)
            }
        };
        if grants.term == term && remaining.is_zero() {
            *grants.fences_proposed.entry(incarnation).or_default() += 1;
            return ProposalAdmission::Admitted;
        }
        sometimes!("proof_waits_for_the_end_of_a_lease");
        ProposalAdmission::RetryAfter(remaining)
    }

    /// Called when a fence that was admitted in `term` was refused, or did not enter the log. The incarnation may get
    /// leases again, unless another fence is proposed. Fences of a later term are not affected.
    pub fn record_fence_not_applied(&self, term: u64, incarnation: NodeIncarnation) {
        let mut grants = self.grants.lock();
        if grants.term != term {
            return;
        }
        if let Some(proposed) = grants.fences_proposed.get_mut(&incarnation) {
            *proposed -= 1;
            if *proposed == 0 {
                grants.fences_proposed.remove(&incarnation);
            }
        }
    }

    /// Removes the incarnations for which `keep` is false. A valid lease is kept in any case: its incarnation may have
    /// joined after the caller read the state.
    pub fn retain(&self, now: Duration, keep: impl Fn(NodeIncarnation) -> bool) {
        let mut grants = self.grants.lock();
        grants.last_granted_at.retain(|incarnation, granted_at| {
            keep(*incarnation) || now < *granted_at + NODE_LEASE_LENGTH + CLOCK_DRIFT_MAX
        });
        grants.fences_proposed.retain(|incarnation, _| keep(*incarnation));
        grants.process_exited.retain(|incarnation| keep(*incarnation));
    }
}

impl TermGrants {
    fn advance_to_term(&mut self, term: u64, now: Duration) {
        if self.term < term {
            *self = TermGrants {
                term,
                term_started_at: now,
                previous_leader: self.previous_leader,
                ..TermGrants::default()
            };
        }
    }

    /// The latest time, on this node's boot clock, until which `incarnation` may hold a lease.
    fn lease_end(&self, incarnation: NodeIncarnation) -> Duration {
        let has_led = |leader: &PreviousLeader| {
            leader.node == incarnation.node && leader.term + 1 == self.term
        };
        let earlier_terms_end = match self.previous_leader.filter(has_led) {
            // Each term has one leader, so that no other node has granted it anything since it was seen to lead.
            Some(leader) => (self.term_started_at + LEADER_LEASE_LENGTH)
                .max(leader.first_seen_at + NODE_LEASE_LENGTH),
            None => self.term_started_at + NODE_LEASE_LENGTH,
        };
        self.last_granted_at.get(&incarnation).map_or(earlier_terms_end, |granted_at| {
            earlier_terms_end.max(*granted_at + NODE_LEASE_LENGTH)
        })
    }
}

/// If `command` fences an incarnation whose process may still run: that incarnation, and for how long its lease must
/// have been expired. `None` if the command does not depend on a lease.
fn lease_dependent_fence(command: &Command) -> Option<(NodeIncarnation, Duration)> {
    match command {
        // A node that loses its storage while its lease is valid would return errors to clients, and close files that
        // it cannot sync.
        Command::Cluster(ClusterCommand::RecordFencing {
            incarnation, in_progress: true, ..
        }) => Some((*incarnation, Duration::ZERO)),
        Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, .. }) => match proof {
            FenceProof::Command { .. } => Some((*incarnation, Duration::ZERO)),
            FenceProof::LeaseExpired => Some((*incarnation, TIMED_FENCING_DELAY)),
            // The process is gone: it neither answers nor writes.
            FenceProof::ProcessEnded { .. } | FenceProof::Rejoined | FenceProof::HostRebooted => {
                None
            }
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Incarnation;

    use super::ProposalAdmission::{Admitted, RetryAfter};
    use super::*;

    const INCARNATION: NodeIncarnation =
        NodeIncarnation { node: NodeId(2), number: Incarnation(5) };

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn fence(proof: FenceProof) -> Command {
        Command::Cluster(ClusterCommand::FenceNode {
            incarnation: INCARNATION,
            proof,
            volumes: Vec::new(),
        })
    }

    fn by_command() -> Command {
        fence(FenceProof::Command { exit_status: 0 })
    }

    #[test]
    fn nothing_but_timed_fencing_waits_for_the_lease_of_an_ended_process() {
        let leases = GrantedLeases::default();
        assert!(leases.try_grant(3, INCARNATION, ms(10_000)));
        assert_ne!(leases.admit_proposal(3, &by_command(), ms(10_001)), Admitted);
        assert_eq!(leases.admit_proposal(3, &fence(FenceProof::Rejoined), ms(10_002)), Admitted);
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(10_003)), Admitted);
        assert_ne!(
            leases.admit_proposal(3, &fence(FenceProof::LeaseExpired), ms(10_004)),
            Admitted
        );
        let incarnation = NodeIncarnation { number: Incarnation(6), ..INCARNATION };
        let note = Command::Cluster(ClusterCommand::RecordFencing {
            incarnation,
            fencer: NodeId(1),
            in_progress: true,
        });
        assert_ne!(
            leases.admit_proposal(3, &note, ms(10_005)),
            Admitted,
            "the successor has a process"
        );
    }

    #[test]
    fn a_fence_command_counts_only_after_the_lease() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(10_000));
        // The lease of an earlier leader may hold for its whole length.
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(11_500)), RetryAfter(ms(30)));
        assert!(leases.try_grant(3, INCARNATION, ms(11_500)));
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(13_000)), RetryAfter(ms(30)));
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(13_030)), Admitted);
    }

    #[test]
    fn the_lease_of_a_former_leader_ends_sooner() {
        let left = |term, seen, led_by| {
            let leases = GrantedLeases::default();
            leases.record_other_leader(4, NodeId(led_by), ms(seen));
            // The leader is seen repeatedly.
            leases.record_other_leader(4, NodeId(led_by), ms(8_000));
            leases.start_term(term, ms(10_000));
            match leases.admit_proposal(term, &by_command(), ms(10_000)) {
                RetryAfter(delay) => delay - CLOCK_DRIFT_MAX,
                Admitted => panic!("admitted at once"),
            }
        };
        assert_eq!(left(5, 1_000, 2), LEADER_LEASE_LENGTH);
        // A leader that had just been elected may have a lease from its predecessor.
        assert_eq!(left(5, 9_500, 2), ms(1_000));
        // Another node may have led between them, and have granted more.
        assert_eq!(left(6, 1_000, 2), NODE_LEASE_LENGTH);
        assert_eq!(left(5, 1_000, 3), NODE_LEASE_LENGTH);
    }

    #[test]
    fn no_lease_is_granted_in_a_term_that_has_proposed_the_end() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(2_000)), Admitted);
        assert!(!leases.try_grant(3, INCARNATION, ms(2_001)));
        // The new term's leader has the entry, or the entry is lost.
        assert!(leases.try_grant(4, INCARNATION, ms(2_002)));
        assert!(!leases.try_grant(3, INCARNATION, ms(2_003)));
        assert_ne!(leases.admit_proposal(3, &by_command(), ms(9_000)), Admitted);
    }

    #[test]
    fn a_lease_is_remembered_until_it_expires() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert!(leases.try_grant(3, INCARNATION, ms(5_000)));
        leases.retain(ms(5_001), |_| false);
        assert_ne!(leases.admit_proposal(3, &by_command(), ms(5_001)), Admitted);
        leases.retain(ms(6_530), |_| false);
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(6_530)), Admitted);
    }

    #[test]
    fn timed_fencing_waits_longer_than_the_lease() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert!(leases.try_grant(3, INCARNATION, ms(1_000)));
        let timed = fence(FenceProof::LeaseExpired);
        assert_eq!(
            leases.admit_proposal(3, &timed, ms(2_600)),
            RetryAfter(TIMED_FENCING_DELAY - ms(70))
        );
        // The incarnation has renewed its lease meanwhile.
        assert!(leases.try_grant(3, INCARNATION, ms(2_700)));
        let over = ms(2_700) + NODE_LEASE_LENGTH + CLOCK_DRIFT_MAX + TIMED_FENCING_DELAY;
        assert_ne!(leases.admit_proposal(3, &timed, over - ms(1)), Admitted);
        assert_eq!(leases.admit_proposal(3, &timed, over), Admitted);
        assert_eq!(leases.admit_proposal(3, &by_command(), over), Admitted);
        // Two ends were proposed, and one of them is refused.
        leases.record_fence_not_applied(3, INCARNATION);
        assert!(!leases.try_grant(3, INCARNATION, over));
        leases.record_fence_not_applied(3, INCARNATION);
        assert!(leases.try_grant(3, INCARNATION, over));
    }

    #[test]
    fn a_refused_end_of_an_older_term_does_not_affect_a_newer_one() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert_eq!(leases.admit_proposal(3, &by_command(), ms(2_000)), Admitted);
        leases.start_term(5, ms(3_000));
        assert_eq!(leases.admit_proposal(5, &by_command(), ms(5_000)), Admitted);
        leases.record_fence_not_applied(3, INCARNATION);
        assert!(!leases.try_grant(5, INCARNATION, ms(5_001)));
        leases.record_fence_not_applied(5, INCARNATION);
        assert!(leases.try_grant(5, INCARNATION, ms(5_002)));
    }

    #[test]
    fn a_node_is_cut_off_only_after_its_lease() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert!(leases.try_grant(3, INCARNATION, ms(2_000)));
        let note = |in_progress| {
            Command::Cluster(ClusterCommand::RecordFencing {
                incarnation: INCARNATION,
                fencer: NodeId(1),
                in_progress,
            })
        };
        assert_eq!(leases.admit_proposal(3, &note(false), ms(2_001)), Admitted);
        assert_eq!(leases.admit_proposal(3, &note(true), ms(3_500)), RetryAfter(ms(30)));
        assert_eq!(leases.admit_proposal(3, &note(true), ms(3_530)), Admitted);
        assert!(!leases.try_grant(3, INCARNATION, ms(3_531)));
    }

    #[test]
    fn the_lease_of_an_ended_process_is_not_awaited() {
        let leases = GrantedLeases::default();
        leases.start_term(3, ms(0));
        assert!(leases.try_grant(3, INCARNATION, ms(1)));
        let ended = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
        assert_eq!(leases.admit_proposal(3, &fence(ended), ms(2)), Admitted);
        assert_eq!(leases.admit_proposal(3, &Command::Tick, ms(2)), Admitted);
    }
}
