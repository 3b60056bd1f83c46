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

use super::data_directory::{DataDirectoryRecord, DirectoryRecordError};
use crate::command::{ClusterCommand, FenceProof, SubmitId, VolumeStep};
use crate::disk::Disk;
use crate::encoding::{self, EncodingError};
use crate::kv::KeyValueStore;
use crate::outcome::Outcome;
use crate::ports::RandomSource;
use crate::raft::storage::log_store::LogStore;
use crate::raft::storage::snapshot_store::SnapshotStore;
use crate::raft::type_config::{
    CommandBytes, CommittedLeaderId, Entry, LogId, Membership, PeerNode, Vote,
};
use crate::raft::version_barrier;
use crate::state::{ClusterState, CommandEntry as StateEntry};
use crate::version;
use crate::wal::{LogPosition, WalConfig, WalError};

/// Why a data directory cannot be read, or not become a cluster.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error(transparent)]
    DataDirectory(#[from] DirectoryRecordError),
    #[error("the log cannot be used: {0}")]
    Log(#[from] WalError),
    #[error("the data directory cannot be used: {0}")]
    Storage(#[from] io::Error),
    #[error("the state cannot be read: {0}. If a newer Holdfast ran here, use that one")]
    State(#[from] EncodingError),
    #[error("entries of the log are missing before entry {0}: the data directory is damaged")]
    MissingEntries(u64),
    #[error("node {0} cannot recover the cluster: it is an arbiter, or has never joined")]
    NoServer(NodeId),
    #[error("node {0} is the only member already: there is nothing to recover. Start it")]
    OnlyMember(NodeId),
    #[error("node {0} is not the only member, so it keeps its address")]
    NotAlone(NodeId),
    #[error("the other nodes cannot be removed: {0}")]
    Refused(String),
}

/// A data directory whose node does not run, with the state in it.
pub struct SurvivingNode {
    data_directory: DataDirectoryRecord,
    log: LogStore,
    state: ClusterState,
    last: LogPosition,
    members: BTreeMap<u64, PeerNode>,
}

impl SurvivingNode {
    /// Reads a data directory. The caller holds its lock.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn open(
        kv: Arc<dyn KeyValueStore>,
        disk: Arc<dyn Disk>,
    ) -> Result<SurvivingNode, RecoveryError> {
        let data_directory = DataDirectoryRecord::open(kv.clone()).await?;
        let log = LogStore::open(disk, data_directory.log_identity(), WalConfig::default()).await?;
        let mut survivor = SurvivingNode {
            data_directory,
            log,
            state: ClusterState::default(),
            last: LogPosition { term: 0, index: 0 },
            members: BTreeMap::new(),
        };
        let mut next = 0;
        if let Some(saved) = SnapshotStore::new(kv).load().await? {
            survivor.state = encoding::decode_snapshot(&saved.snapshot)?;
            survivor.set_members(saved.meta.last_membership.membership());
            if let Some(last) = saved.meta.last_log_id {
                survivor.last = LogPosition { term: last.leader_id.term, index: last.index };
                next = last.index + 1;
            }
        }
        if let Some(purged) = survivor.log.wal().state().purged
            && purged.index >= next
        {
            return Err(RecoveryError::MissingEntries(purged.index));
        }
        survivor.replay(next).await?;
        Ok(survivor)
    }

    async fn replay(&mut self, next: u64) -> Result<(), RecoveryError> {
        let mut reader = self.log.clone();
        let mut entries = reader.entries_stream(next..).await;
        while let Some(entry) = entries.next().await {
            let Entry { log_id, payload } = entry?;
            self.last = LogPosition { term: log_id.leader_id.term, index: log_id.index };
            match payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(membership) => self.set_members(&membership),
                EntryPayload::Normal(CommandBytes(bytes)) => {
                    self.state.apply(log_id.index, &encoding::decode_entry(&bytes)?);
                }
            }
        }
        Ok(())
    }

    fn set_members(&mut self, membership: &Membership) {
        self.members = membership.nodes().map(|(node, peer)| (*node, peer.clone())).collect();
    }

    /// The node to which the data directory belongs.
    pub fn node(&self) -> NodeId {
        self.data_directory.node()
    }

    /// The state after the last entry in the log, decided or not.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// The index of the last entry in the log.
    pub fn last(&self) -> u64 {
        self.last.index
    }

    /// The other nodes of the cluster, and their addresses if they are members.
    pub fn other_nodes(&self) -> BTreeMap<NodeId, Option<String>> {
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
        self,
        volume_ids: &BTreeMap<VolumeId, Guid>,
        random: &dyn RandomSource,
    ) -> Result<(), RecoveryError> {
        let node = self.node();
        if self.other_nodes().is_empty() {
            return Err(RecoveryError::OnlyMember(node));
        }
        let peer = self.members.get(&node.0).filter(|peer| !peer.arbiter).cloned();
        let peer = peer.ok_or(RecoveryError::NoServer(node))?;
        let commands = self.recovery_entries(volume_ids, random)?;
        self.continue_alone(peer, &commands).await
    }

    /// The address at which other members would connect to this node.
    pub fn address(&self) -> Option<&str> {
        self.members.get(&self.node().0).map(|peer| peer.addr.as_str())
    }

    /// Gives the only member of a cluster another address. No other node could know the old one.
    ///
    /// # Errors
    /// The node has companions, or the log fails.
    pub async fn change_address(self, address: String) -> Result<(), RecoveryError> {
        if self.members.len() != 1 || !self.other_nodes().is_empty() {
            return Err(RecoveryError::NotAlone(self.node()));
        }
        self.continue_alone(PeerNode { addr: address, arbiter: false }, &[]).await
    }

    /// Appends a membership of this node alone, and `commands`.
    async fn continue_alone(
        mut self,
        peer: PeerNode,
        commands: &[StateEntry],
    ) -> Result<(), RecoveryError> {
        let node = self.node();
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

    /// The commands that end and remove the other nodes, open the version barrier, and mark the volumes anew. They are tried on
    /// the state.
    fn recovery_entries(
        &self,
        volume_ids: &BTreeMap<VolumeId, Guid>,
        random: &dyn RandomSource,
    ) -> Result<Vec<StateEntry>, RecoveryError> {
        let node = self.node();
        let own = self.state.node(node).ok_or(RecoveryError::NoServer(node))?;
        let mut identity = own.identity.clone();
        let mut dry_run = DryRun {
            node,
            random,
            state: self.state.clone(),
            next_index: self.last.index + 2,
            entries: Vec::new(),
        };
        let is_outdated = version_barrier::is_closed(&self.state);
        if is_outdated {
            // Only a join records this program.
            dry_run.fence(node)?;
            identity.machine_version = version::NEWEST;
        }
        if is_outdated || own.has_ended() {
            // The state removes a node only if another one can inherit from it. This incarnation ends when the node
            // starts.
            let proof = FenceProof::Rejoined;
            dry_run.submit(ClusterCommand::JoinNode { node, identity, proof })?;
        }
        for other in self.other_nodes().into_keys() {
            dry_run.fence(other)?;
            dry_run.submit(ClusterCommand::RemoveNode { node: other })?;
        }
        if is_outdated {
            dry_run.activate_newest_version()?;
        }
        for (&volume, &guid) in volume_ids {
            dry_run.submit(ClusterCommand::RecordVolumeGuid { volume, guid, replace: true })?;
        }
        for volume in dry_run.state.clone().moving_volumes() {
            let step = VolumeStep::DistrustCopies;
            dry_run.submit(ClusterCommand::ChangeVolume {
                volume: volume.id,
                epoch: volume.epoch,
                step,
            })?;
        }
        // Nobody else is left to run a fence command, and the node must not run it against its own host.
        if own.identity.requires_fence_command || !own.identity.fence_command_volumes.is_empty() {
            dry_run.fence(node)?;
        }
        Ok(dry_run.entries)
    }
}

/// Applies entries of `node` to a copy of the state.
struct DryRun<'a> {
    node: NodeId,
    random: &'a dyn RandomSource,
    state: ClusterState,
    next_index: u64,
    entries: Vec<StateEntry>,
}

impl DryRun<'_> {
    /// Ends the incarnation of a node, if it has one.
    fn fence(&mut self, node: NodeId) -> Result<(), RecoveryError> {
        let Some(record) = self.state.node(node).filter(|record| !record.has_ended()) else {
            return Ok(());
        };
        let incarnation = record.node_incarnation(node);
        let proof = FenceProof::Command { exit_status: 0 };
        self.submit(ClusterCommand::FenceNode { incarnation, proof, volumes: Vec::new() })
    }

    /// Only an incarnation may activate a version, so this must follow the node's join.
    fn activate_newest_version(&mut self) -> Result<(), RecoveryError> {
        let node = self.node;
        let incarnation = self.state.node(node).ok_or(RecoveryError::NoServer(node))?.incarnation;
        let command = ClusterCommand::ActivateVersion { version: version::NEWEST };
        self.submit_as(SubmitId { node, incarnation, sequence: 1 }, command)
    }

    fn submit(&mut self, command: ClusterCommand) -> Result<(), RecoveryError> {
        let sequence = self.random.next_u64() >> 1;
        self.submit_as(SubmitId { node: self.node, incarnation: Incarnation(0), sequence }, command)
    }

    fn submit_as(
        &mut self,
        submit: SubmitId,
        command: ClusterCommand,
    ) -> Result<(), RecoveryError> {
        let entry = StateEntry { elapsed_nanos: 0, submit, command: command.into() };
        if let Outcome::Refused(refusal) = self.state.apply(self.next_index, &entry).outcome {
            return Err(RecoveryError::Refused(format!("{refusal:?} for {:?}", entry.command)));
        }
        self.next_index += 1;
        self.entries.push(entry);
        Ok(())
    }
}
