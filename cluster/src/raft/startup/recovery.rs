//! Makes a cluster of one node whose companions are lost for good.
//!
//! The surviving node's log gets a membership of this node alone, and entries that remove the others. Everything in its
//! log counts as decided, because a lost majority may have decided it. What the node never received is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_proto::types::{Guid, Incarnation, NodeId, VolumeId};
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};

use super::folder::{Folder, FolderError};
use crate::command::{Command, FenceProof, SubmitId};
use crate::disk::Disk;
use crate::encoding::{self, EncodingError};
use crate::kv::Kv;
use crate::outcome::Outcome;
use crate::ports::Random;
use crate::raft::storage::log_store::LogStore;
use crate::raft::storage::snapshot_store::SnapshotStore;
use crate::raft::storage::type_config::{
    CommandBytes, CommittedLeaderId, Entry, LogId, Membership, PeerNode, Vote,
};
use crate::state::{Entry as StateEntry, State};
use crate::wal::{Position, WalConfig, WalError};

/// The version since which the state records the marks of volumes.
const MARKS_VERSION: u32 = 4;

/// Why a data directory cannot be read, or not become a cluster.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("the log cannot be used: {0}")]
    Log(#[from] WalError),
    #[error("the data directory cannot be used: {0}")]
    Storage(#[from] io::Error),
    #[error("the state cannot be read: {0}. If a newer Holdfast ran here, use that one")]
    State(#[from] EncodingError),
    #[error("entries of the log are missing before entry {0}: the data directory is damaged")]
    Gap(u64),
    #[error("node {0} has no part in the files of its cluster: it is an arbiter, or never joined")]
    NoServer(NodeId),
    #[error("node {0} is the only member already: there is nothing to recover. Start it")]
    Alone(NodeId),
    #[error("the state refuses to go on without the other nodes: {0}")]
    Refused(String),
}

/// A data directory whose node does not run, with the state in it.
pub struct Survivor {
    folder: Folder,
    log: LogStore,
    state: State,
    last: Position,
    members: BTreeMap<u64, PeerNode>,
}

impl Survivor {
    /// Reads a data directory. The caller holds its lock.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn open(kv: Arc<dyn Kv>, disk: Arc<dyn Disk>) -> Result<Survivor, RecoveryError> {
        let folder = Folder::open(kv.clone()).await?;
        let log = LogStore::open(disk, folder.log_identity(), WalConfig::default()).await?;
        let mut survivor = Survivor {
            folder,
            log,
            state: State::default(),
            last: Position { term: 0, index: 0 },
            members: BTreeMap::new(),
        };
        let mut next = 0;
        if let Some(saved) = SnapshotStore::new(kv).load().await? {
            survivor.state = encoding::decode_snapshot(&saved.snapshot)?;
            survivor.note_members(saved.meta.last_membership.membership());
            if let Some(last) = saved.meta.last_log_id {
                survivor.last = Position { term: last.leader_id.term, index: last.index };
                next = last.index + 1;
            }
        }
        if let Some(purged) = survivor.log.wal().state().purged
            && purged.index >= next
        {
            return Err(RecoveryError::Gap(purged.index));
        }
        survivor.replay(next).await?;
        Ok(survivor)
    }

    async fn replay(&mut self, next: u64) -> Result<(), RecoveryError> {
        let mut reader = self.log.clone();
        let mut entries = reader.entries_stream(next..).await;
        while let Some(entry) = entries.next().await {
            let Entry { log_id, payload } = entry?;
            self.last = Position { term: log_id.leader_id.term, index: log_id.index };
            match payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(membership) => self.note_members(&membership),
                EntryPayload::Normal(CommandBytes(bytes)) => {
                    self.state.apply(log_id.index, &encoding::decode_entry(&bytes)?);
                }
            }
        }
        Ok(())
    }

    fn note_members(&mut self, membership: &Membership) {
        self.members = membership.nodes().map(|(node, peer)| (*node, peer.clone())).collect();
    }

    /// The node to which the data directory belongs.
    pub fn node(&self) -> NodeId {
        self.folder.node()
    }

    /// The state after the last entry in the log, decided or not.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The index of the last entry in the log.
    pub fn last(&self) -> u64 {
        self.last.index
    }

    /// The other nodes of the cluster, and their addresses if they are members.
    pub fn others(&self) -> BTreeMap<NodeId, Option<String>> {
        let members = self.members.iter();
        let members = members.map(|(node, peer)| (NodeId(*node), Some(peer.addr.clone())));
        let mut others: BTreeMap<_, _> = self.state.nodes().map(|(node, _)| (node, None)).collect();
        others.extend(members);
        others.retain(|node, _| *node != self.node() && !self.state.is_removed(*node));
        others
    }

    /// Makes the node the only member of its cluster. The other nodes are removed for good, and volumes get new marks,
    /// so that the others do not serve them any more. The caller has made sure that they do not run.
    ///
    /// # Errors
    /// See [`RecoveryError`]. Nothing is changed then, unless the log fails.
    pub async fn take_over(
        mut self,
        marks: &BTreeMap<VolumeId, Guid>,
        random: &dyn Random,
    ) -> Result<(), RecoveryError> {
        let node = self.node();
        if self.others().is_empty() {
            return Err(RecoveryError::Alone(node));
        }
        let peer = self.members.get(&node.0).filter(|peer| !peer.arbiter).cloned();
        let peer = peer.ok_or(RecoveryError::NoServer(node))?;
        let commands = self.commands(marks, random)?;
        let members =
            Membership::new(vec![BTreeSet::from([node.0])], BTreeMap::from([(node.0, peer)]));
        let members = members.map_err(|error| RecoveryError::Refused(error.to_string()))?;
        let log = self.log.wal().state();
        // As if this node had been elected: its entries need a term of their own.
        let term = log.vote.map_or(0, |vote| vote.term).max(self.last.term) + 1;
        let payloads = [EntryPayload::Membership(members)].into_iter().chain(
            commands
                .iter()
                .map(|entry| EntryPayload::Normal(CommandBytes(encoding::encode_entry(entry)))),
        );
        let log_id = |index| LogId { leader_id: CommittedLeaderId::new(term), index };
        let entries = (self.last.index + 1..).zip(payloads);
        let entries: Vec<Entry> =
            entries.map(|(index, payload)| Entry { log_id: log_id(index), payload }).collect();
        if log.last.is_none_or(|last| last < self.last) {
            // The snapshot came from a leader, and the log did not follow yet.
            self.log.wal().purge(self.last).await?;
        }
        self.log.save_vote(&Vote::new_committed(term, node.0)).await?;
        self.log.blocking_append(entries).await.map_err(io::Error::other)?;
        Ok(self.log.wal().close().await?)
    }

    /// Ends the use of the data directory without a change.
    ///
    /// # Errors
    /// The log's failure.
    pub async fn close(self) -> Result<(), RecoveryError> {
        Ok(self.log.wal().close().await?)
    }

    /// The commands that end and remove the other nodes, and mark the volumes anew. They are tried on the state.
    fn commands(
        &self,
        marks: &BTreeMap<VolumeId, Guid>,
        random: &dyn Random,
    ) -> Result<Vec<StateEntry>, RecoveryError> {
        let node = self.node();
        let own = self.state.node(node).ok_or(RecoveryError::NoServer(node))?;
        let identity = own.identity.clone();
        let proof = FenceProof::Command { exit_status: 0 };
        let mut trial =
            Trial { state: self.state.clone(), next: self.last.index + 2, done: Vec::new() };
        let mut submit = |command| {
            let sequence = random.next_u64() >> 1;
            trial.submit(SubmitId { node, incarnation: Incarnation(0), sequence }, command)
        };
        if own.has_ended() {
            // The state removes a node only if another one can inherit from it. This life ends when the node starts.
            submit(Command::JoinNode {
                node,
                identity: identity.clone(),
                proof: FenceProof::Rejoined,
            })?;
        }
        for other in self.others().into_keys() {
            if let Some(record) = self.state.node(other).filter(|record| !record.has_ended()) {
                let life = record.life(other);
                submit(Command::FenceNode { life, proof: proof.clone(), volumes: Vec::new() })?;
            }
            submit(Command::RemoveNode { node: other })?;
        }
        if self.state.version() >= MARKS_VERSION {
            for (volume, mark) in marks {
                submit(Command::MarkVolume { volume: *volume, mark: *mark, replace: true })?;
            }
        }
        // Nobody else is left to run a fence command, and the node must not run it against its own host.
        if identity.fenced_by_command || !identity.volumes_by_command.is_empty() {
            let life = trial.state.node(node).map(|record| record.life(node));
            let life = life.ok_or(RecoveryError::NoServer(node))?;
            let submit =
                SubmitId { node, incarnation: Incarnation(0), sequence: random.next_u64() >> 1 };
            trial.submit(submit, Command::FenceNode { life, proof, volumes: Vec::new() })?;
        }
        Ok(trial.done)
    }
}

/// Applies entries to a copy of the state.
struct Trial {
    state: State,
    next: u64,
    done: Vec<StateEntry>,
}

impl Trial {
    fn submit(&mut self, submit: SubmitId, command: Command) -> Result<(), RecoveryError> {
        let entry = StateEntry { elapsed_nanos: 0, submit, command };
        if let Outcome::Refused(refusal) = self.state.apply(self.next, &entry).outcome {
            return Err(RecoveryError::Refused(format!("{refusal:?} for {:?}", entry.command)));
        }
        self.next += 1;
        self.done.push(entry);
        Ok(())
    }
}
