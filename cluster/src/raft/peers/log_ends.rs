//! Recognizes a node whose data directory was restored from an older copy. The node lacks votes and entries on which
//! others rely, and must not take part.
//!
//! The leader knows what each node has acknowledged in its term. It sends this to the others with each renewal of a
//! node lease, so that the knowledge outlives the leader. In the handshake of every stream, a node reports how far its
//! log reaches. The log must contain everything that an earlier process of the node has acknowledged.
//!
//! What a leader itself has acknowledged since the last renewal stays unknown. If its data directory is then restored
//! from a copy that lacks only that, nobody notices.
//!
//! An acknowledged entry may be replaced by a newer leader's. The node has voted in that leader's term by then.
//! Therefore the terms of the votes are compared first, and the last entries only if these terms are equal.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;

use crate::command::NodeIdentity;
use crate::raft::messages::pb;
use crate::raft::storage::Raft;
use crate::raft::type_config::LogId;
use crate::wal::{LogPosition, Wal};

/// One process of a node.
#[derive(Clone, Copy)]
pub struct NodeProcess {
    pub node: u64,
    /// Differs between all processes of the node. In `pb::LogEnd`, this is the field `life`.
    pub process_id: u64,
}

/// The [`NodeProcess::process_id`] of the process that joins with this identity.
pub fn process_id_of(identity: &NodeIdentity) -> u64 {
    let host = crc32c::crc32c(identity.boot_id.as_bytes());
    let process = crc32c::crc32c_append(host, &identity.pid.to_le_bytes());
    (u64::from(process) << 32) ^ identity.process_start ^ 1 << 63
}

/// This node's own log, as the node reports it.
pub struct OwnLogEnd {
    /// Identifies this process: no other process of this node has the same number.
    process_id: u64,
    /// The log and the last entry in the snapshot with which it was opened.
    log: OnceLock<(Wal, Option<LogPosition>)>,
}

impl OwnLogEnd {
    /// The log of a process, which is not open yet.
    pub fn new(identity: &NodeIdentity) -> OwnLogEnd {
        OwnLogEnd { process_id: process_id_of(identity), log: OnceLock::new() }
    }

    /// Sets the log when it is open. `snapshot_end` is the last entry in the saved snapshot.
    pub fn set_log(&self, wal: &Wal, snapshot_end: Option<LogPosition>) {
        // The log is opened only once.
        let _ = self.log.set((wal.clone(), snapshot_end));
    }

    /// How far the log reaches; none before it is open.
    pub fn end(&self) -> Option<pb::LogEnd> {
        let (wal, snapshot_end) = self.log.get()?;
        let state = wal.state();
        let vote = state.vote.map_or(0, |vote| vote.term);
        Some(end(0, self.process_id, vote, state.last.max(*snapshot_end)))
    }

    /// The number that identifies this process.
    pub fn process_id(&self) -> u64 {
        self.process_id
    }
}

/// What is known of the logs of all nodes.
#[derive(Default)]
pub struct AcknowledgedLogEnds(Mutex<BTreeMap<u64, pb::LogEnd>>);

impl AcknowledgedLogEnds {
    /// Accepts what a node's process reports about its log. False if an earlier process had acknowledged more.
    pub fn admit(&self, node: u64, reported: &pb::LogEnd) -> bool {
        let mut known = self.0.lock();
        let known = known.entry(node).or_insert_with(|| end(node, reported.life, 0, None));
        let has_lost_acknowledged =
            known.life != reported.life && sort_key(reported) < sort_key(known);
        if has_lost_acknowledged {
            return false;
        }
        // What the process reports may not be durable yet. It counts only once the process has acknowledged it.
        known.life = reported.life;
        true
    }

    /// Records how far the logs of all nodes reach, if this node leads.
    pub fn record_followers(&self, raft: &Raft, own_process: NodeProcess) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if let Some(acknowledged) = &metrics.replication {
            self.record_acknowledged(own_process, metrics.current_term, acknowledged);
        }
    }

    /// Records what the nodes have acknowledged to this one, which leads in `term`.
    fn record_acknowledged(
        &self,
        own_process: NodeProcess,
        term: u64,
        acknowledged: &BTreeMap<u64, Option<LogId>>,
    ) {
        for (node, last) in acknowledged {
            let Some(last) = last else { continue };
            let process_id = match own_process.node == *node {
                true => Some(own_process.process_id),
                false => self.0.lock().get(node).map(|known| known.life),
            };
            // A node that has not named its process runs an older version.
            let Some(process_id) = process_id else { continue };
            let last = LogPosition { term: last.leader_id.term, index: last.index };
            self.merge(end(*node, process_id, term, Some(last)));
        }
    }

    /// Records what another node knows, or what was saved.
    pub fn merge(&self, reported: pb::LogEnd) {
        let mut known = self.0.lock();
        if known.get(&reported.node).is_none_or(|known| sort_key(known) <= sort_key(&reported)) {
            known.insert(reported.node, reported);
        }
    }

    /// Everything that is known.
    pub fn all(&self) -> Vec<pb::LogEnd> {
        self.0.lock().values().cloned().collect()
    }
}

fn end(node: u64, process_id: u64, vote: u64, last: Option<LogPosition>) -> pb::LogEnd {
    let last = last.map(|last| pb::LogId { term: last.term, index: last.index });
    pb::LogEnd { node, life: process_id, vote, last }
}

/// The values by which ends are compared.
fn sort_key(end: &pb::LogEnd) -> (u64, Option<(u64, u64)>) {
    (end.vote, end.last.as_ref().map(|last| (last.term, last.index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeProcess = NodeProcess { node: 1, process_id: 100 };

    fn reported(process_id: u64, vote: u64, term: u64, index: u64) -> pb::LogEnd {
        end(0, process_id, vote, Some(LogPosition { term, index }))
    }

    /// Node 2, process 7, acknowledged entry 50 of term 3 to the leader of term 4.
    fn known() -> AcknowledgedLogEnds {
        let ends = AcknowledgedLogEnds::default();
        assert!(ends.admit(2, &reported(7, 4, 3, 20)));
        let last = LogId::new_term_index(3, 50);
        ends.record_acknowledged(LEADER, 4, &BTreeMap::from([(2, Some(last)), (3, None)]));
        ends
    }

    #[test]
    fn a_log_without_acknowledged_entries_or_votes_is_refused() {
        let ends = known();
        assert!(!ends.admit(2, &reported(8, 4, 3, 49)), "entries are missing");
        assert!(!ends.admit(2, &reported(8, 3, 3, 60)), "a vote is missing");
        let other = AcknowledgedLogEnds::default();
        ends.all().into_iter().for_each(|end| other.merge(end));
        assert!(!other.admit(2, &reported(8, 4, 3, 49)), "others were told");
    }

    #[test]
    fn a_complete_log_is_accepted() {
        let ends = known();
        assert!(
            ends.admit(2, &reported(7, 4, 3, 49)),
            "the same process, told before it acknowledged"
        );
        assert!(ends.admit(2, &reported(8, 4, 3, 50)), "nothing is missing");
        assert!(ends.admit(2, &reported(9, 4, 4, 51)));
        assert!(ends.admit(2, &reported(10, 5, 3, 40)), "entries gave way to a newer leader's");
        assert!(ends.admit(3, &reported(1, 0, 0, 0)), "nothing is known of it");
    }

    #[test]
    fn an_older_report_does_not_replace_a_newer_one() {
        let ends = known();
        ends.merge(end(2, 7, 4, Some(LogPosition { term: 3, index: 30 })));
        assert!(!ends.admit(2, &reported(8, 4, 3, 49)));
        assert_eq!(ends.all()[0].last.as_ref().unwrap().index, 50);
    }
}
