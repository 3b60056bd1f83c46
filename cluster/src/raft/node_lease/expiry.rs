//! When the leases expire that this leader granted. Also, which incarnations get no lease any more because their end is
//! being proposed.
//!
//! A killed process answers nothing. A process that was only cut off from the storage answers from memory as long as
//! its node lease holds. Therefore the success of a fence command counts only after the lease has expired. The leader
//! proposes such an end only then. From that moment on it grants the incarnation nothing, whether the entry is applied
//! here yet or not.
//!
//! Invariant: a lease that an incarnation has is in this book, or was granted before this term began and expires a
//! lease's length after that. If another leader commits entries of this one, it has them before it grants anything.
//!
//! The lease of the previous term's leader is known more precisely. No other node granted it one in that term, and a
//! leader's own lease is short ([`OWN_LENGTH`]). The clients of a leader that stands still therefore wait little longer
//! than others, although an election comes first.
//!
//! Nothing waits for the lease of a process that is known to have ended: its successor holds the data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_proto::types::NodeId;
use parking_lot::Mutex;

use super::{LENGTH, OWN_LENGTH, TIMED};
use crate::command::{Command, FenceProof, NodeLife};
use crate::planted::{self, PlantedBug};
use crate::sometimes;

/// How much two clocks may differ after the length of a lease.
const DRIFT: Duration = Duration::from_millis(30);

/// The leader's book of leases.
#[derive(Default)]
pub struct NodeLeaseExpiry {
    book: Mutex<Book>,
}

/// Another node that was seen to lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Leader {
    term: u64,
    node: NodeId,
    /// When this node first saw it lead. Leases that others have granted to it are older.
    seen: Duration,
}

#[derive(Default)]
struct Book {
    term: u64,
    /// When the term began here, on the boot clock.
    since: Duration,
    /// When each incarnation was granted its last lease.
    at: BTreeMap<NodeLife, Duration>,
    /// Incarnations whose end was proposed, and how many of these proposals were not refused.
    ending: BTreeMap<NodeLife, usize>,
    /// Incarnations whose successor has reported that their process has ended.
    without_process: BTreeSet<NodeLife>,
    /// The last leader other than this node.
    leader: Option<Leader>,
}

impl NodeLeaseExpiry {
    /// Records that another node leads in `term`.
    pub fn see_leader(&self, term: u64, node: NodeId, now: Duration) {
        let mut book = self.book.lock();
        if book.leader.is_none_or(|leader| leader.term < term) {
            book.leader = Some(Leader { term, node, seen: now });
        }
    }

    /// True if `life` led the term before `term`, as far as this node knows.
    pub fn led_before(&self, term: u64, life: NodeLife) -> bool {
        let leader = self.book.lock().leader;
        leader.is_some_and(|leader| leader.term + 1 == term && leader.node == life.node)
    }

    /// Records that this node leads in `term`.
    pub fn begin(&self, term: u64, now: Duration) {
        self.book.lock().turn_to(term, now);
    }

    /// Grants `life` a lease from before `now` on; false if its end was proposed.
    pub fn grant(&self, term: u64, life: NodeLife, now: Duration) -> bool {
        let mut book = self.book.lock();
        book.turn_to(term, now);
        // A renewal that was checked in an older term than the book's must not be granted in the newer one.
        if book.term != term || book.ending.contains_key(&life) {
            sometimes!("no_lease_for_whose_end_is_on_its_way");
            return false;
        }
        book.at.insert(life, now);
        true
    }

    /// The incarnation that `command` ends, if it gets no lease any more once `command` may be proposed.
    pub fn marked_by(command: &Command) -> Option<NodeLife> {
        end_by_word(command).map(|(life, _)| life)
    }

    /// How long the leader of `term` must wait before it may propose `command`. None: it may propose it now, and from
    /// now on the incarnation gets no lease.
    pub fn wait_for(&self, term: u64, command: &Command, now: Duration) -> Option<Duration> {
        if let Command::FenceNode { life, proof: FenceProof::Rejoined, .. } = command {
            let mut book = self.book.lock();
            book.turn_to(term, now);
            book.without_process.insert(*life);
        }
        let (life, over) = end_by_word(command)?;
        if planted::is(PlantedBug::ProofBeforeLeaseEnd) {
            return None;
        }
        let mut book = self.book.lock();
        book.turn_to(term, now);
        // Timed fencing also waits for operations that the storage still carries out.
        let left = match over.is_zero() && book.without_process.contains(&life) {
            true => Duration::ZERO,
            false => (book.lease_end(life) + DRIFT + over).saturating_sub(now),
        };
        if book.term == term && left.is_zero() {
            *book.ending.entry(life).or_default() += 1;
            return None;
        }
        sometimes!("proof_waits_for_the_end_of_a_lease");
        Some(left)
    }

    /// Called when an end that was proposed in `term` was refused, or did not get into the log. The incarnation may get
    /// leases again, unless another end is proposed. Ends of a later term are not affected.
    pub fn go_on(&self, term: u64, life: NodeLife) {
        let mut book = self.book.lock();
        if book.term != term {
            return;
        }
        if let Some(proposed) = book.ending.get_mut(&life) {
            *proposed -= 1;
            if *proposed == 0 {
                book.ending.remove(&life);
            }
        }
    }

    /// Forgets incarnations that `keep` does not name and whose leases have expired. An incarnation with a lease may
    /// have joined after the caller read the state.
    pub fn forget_others(&self, now: Duration, keep: impl Fn(NodeLife) -> bool) {
        let mut book = self.book.lock();
        book.at.retain(|life, at| keep(*life) || now < *at + LENGTH + DRIFT);
        book.ending.retain(|life, _| keep(*life));
        book.without_process.retain(|life| keep(*life));
    }
}

impl Book {
    fn turn_to(&mut self, term: u64, now: Duration) {
        if self.term < term {
            *self = Book { term, since: now, leader: self.leader, ..Book::default() };
        }
    }

    /// When the last lease of a life is over, as this node's clock counts.
    fn lease_end(&self, life: NodeLife) -> Duration {
        let of_before = match self.leader {
            // Each term has one leader, so that no other node has granted it anything since it was seen to lead.
            Some(leader) if leader.term + 1 == self.term && leader.node == life.node => {
                (self.since + OWN_LENGTH).max(leader.seen + LENGTH)
            }
            _ => self.since + LENGTH,
        };
        self.at.get(&life).map_or(of_before, |at| of_before.max(*at + LENGTH))
    }
}

/// The incarnation that a command ends or cuts off while its process may run on, and for how long its lease must have
/// expired before. None: the lease does not matter.
fn end_by_word(command: &Command) -> Option<(NodeLife, Duration)> {
    match command {
        // If it was cut off while its lease holds, it would return errors to clients, and close files that it cannot
        // sync.
        Command::NoteFencing { life, under_way: true, .. } => Some((*life, Duration::ZERO)),
        Command::FenceNode { life, proof, .. } => match proof {
            FenceProof::Command { .. } => Some((*life, Duration::ZERO)),
            FenceProof::LeaseOver if planted::is(PlantedBug::TimedTakeoverAtOnce) => {
                Some((*life, Duration::ZERO))
            }
            FenceProof::LeaseOver => Some((*life, TIMED)),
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

    use super::*;

    const LIFE: NodeLife = NodeLife { node: NodeId(2), incarnation: Incarnation(5) };

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn fence(proof: FenceProof) -> Command {
        Command::FenceNode { life: LIFE, proof, volumes: Vec::new() }
    }

    fn by_command() -> Command {
        fence(FenceProof::Command { exit_status: 0 })
    }

    #[test]
    fn nothing_but_timed_fencing_waits_for_the_lease_of_an_ended_process() {
        let granted = NodeLeaseExpiry::default();
        assert!(granted.grant(3, LIFE, ms(10_000)));
        assert!(granted.wait_for(3, &by_command(), ms(10_001)).is_some());
        assert_eq!(granted.wait_for(3, &fence(FenceProof::Rejoined), ms(10_002)), None);
        assert_eq!(granted.wait_for(3, &by_command(), ms(10_003)), None);
        assert!(granted.wait_for(3, &fence(FenceProof::LeaseOver), ms(10_004)).is_some());
        let life = NodeLife { incarnation: Incarnation(6), ..LIFE };
        let note = Command::NoteFencing { life, fencer: NodeId(1), under_way: true };
        assert!(granted.wait_for(3, &note, ms(10_005)).is_some(), "the successor has a process");
    }

    #[test]
    fn a_fence_command_counts_only_after_the_lease() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(10_000));
        // The lease of an earlier leader may hold for its whole length.
        assert_eq!(granted.wait_for(3, &by_command(), ms(11_500)), Some(ms(30)));
        assert!(granted.grant(3, LIFE, ms(11_500)));
        assert_eq!(granted.wait_for(3, &by_command(), ms(13_000)), Some(ms(30)));
        assert_eq!(granted.wait_for(3, &by_command(), ms(13_030)), None);
    }

    #[test]
    fn the_lease_of_a_former_leader_ends_sooner() {
        let left = |term, seen, led_by| {
            let granted = NodeLeaseExpiry::default();
            granted.see_leader(4, NodeId(led_by), ms(seen));
            // The leader is seen repeatedly.
            granted.see_leader(4, NodeId(led_by), ms(8_000));
            granted.begin(term, ms(10_000));
            granted.wait_for(term, &by_command(), ms(10_000)).unwrap() - DRIFT
        };
        assert_eq!(left(5, 1_000, 2), OWN_LENGTH);
        // A leader that had just been elected may have a lease from its predecessor.
        assert_eq!(left(5, 9_500, 2), ms(1_000));
        // Another node may have led between them, and have granted more.
        assert_eq!(left(6, 1_000, 2), LENGTH);
        assert_eq!(left(5, 1_000, 3), LENGTH);
    }

    #[test]
    fn no_lease_is_granted_in_a_term_that_has_proposed_the_end() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert_eq!(granted.wait_for(3, &by_command(), ms(2_000)), None);
        assert!(!granted.grant(3, LIFE, ms(2_001)));
        // The new term's leader has the entry, or the entry is lost.
        assert!(granted.grant(4, LIFE, ms(2_002)));
        assert!(!granted.grant(3, LIFE, ms(2_003)));
        assert!(granted.wait_for(3, &by_command(), ms(9_000)).is_some());
    }

    #[test]
    fn a_lease_is_remembered_until_it_expires() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert!(granted.grant(3, LIFE, ms(5_000)));
        granted.forget_others(ms(5_001), |_| false);
        assert!(granted.wait_for(3, &by_command(), ms(5_001)).is_some());
        granted.forget_others(ms(6_530), |_| false);
        assert_eq!(granted.wait_for(3, &by_command(), ms(6_530)), None);
    }

    #[test]
    fn timed_fencing_waits_longer_than_the_lease() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert!(granted.grant(3, LIFE, ms(1_000)));
        let timed = fence(FenceProof::LeaseOver);
        assert_eq!(granted.wait_for(3, &timed, ms(2_600)), Some(TIMED - ms(70)));
        // The incarnation has renewed its lease meanwhile.
        assert!(granted.grant(3, LIFE, ms(2_700)));
        let over = ms(2_700) + LENGTH + DRIFT + TIMED;
        assert!(granted.wait_for(3, &timed, over - ms(1)).is_some());
        assert_eq!(granted.wait_for(3, &timed, over), None);
        assert_eq!(granted.wait_for(3, &by_command(), over), None);
        // Two ends were proposed, and one of them is refused.
        granted.go_on(3, LIFE);
        assert!(!granted.grant(3, LIFE, over));
        granted.go_on(3, LIFE);
        assert!(granted.grant(3, LIFE, over));
    }

    #[test]
    fn a_refused_end_of_an_older_term_does_not_affect_a_newer_one() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert_eq!(granted.wait_for(3, &by_command(), ms(2_000)), None);
        granted.begin(5, ms(3_000));
        assert_eq!(granted.wait_for(5, &by_command(), ms(5_000)), None);
        granted.go_on(3, LIFE);
        assert!(!granted.grant(5, LIFE, ms(5_001)));
        granted.go_on(5, LIFE);
        assert!(granted.grant(5, LIFE, ms(5_002)));
    }

    #[test]
    fn a_node_is_cut_off_only_after_its_lease() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert!(granted.grant(3, LIFE, ms(2_000)));
        let note = |under_way| Command::NoteFencing { life: LIFE, fencer: NodeId(1), under_way };
        assert_eq!(granted.wait_for(3, &note(false), ms(2_001)), None);
        assert_eq!(granted.wait_for(3, &note(true), ms(3_500)), Some(ms(30)));
        assert_eq!(granted.wait_for(3, &note(true), ms(3_530)), None);
        assert!(!granted.grant(3, LIFE, ms(3_531)));
    }

    #[test]
    fn the_lease_of_an_ended_process_is_not_awaited() {
        let granted = NodeLeaseExpiry::default();
        granted.begin(3, ms(0));
        assert!(granted.grant(3, LIFE, ms(1)));
        let ended = FenceProof::ProcessEnded { pid: 7, lock_dropped: true };
        assert_eq!(granted.wait_for(3, &fence(ended), ms(2)), None);
        assert_eq!(granted.wait_for(3, &Command::Tick, ms(2)), None);
    }
}
