//! The record in a node's data directory: the cluster, the node, and the members with which it began.
//!
//! A data directory is made once, by an explicit command. Opening never makes one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{Guid, Incarnation, NodeId};
use prost::Message;

use crate::command::{ClusterCommand, ClusterTimers, Command, SubmitId};
use crate::disk::Disk;
use crate::encoding;
use crate::kv::KeyValueStore;
use crate::ports::RandomSource;
use crate::raft::messages::pb;
use crate::raft::storage::log_store::LogStore;
use crate::state::CommandEntry;
use crate::wal::{WalError, WalIdentity};

const RECORD_KEY: &[u8] = b"folder";
const RECORD_VERSION: u32 = 1;

/// How a cluster is bootstrapped: the same on every founding member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BootstrapConfig {
    pub cluster_id: Guid,
    /// ServerGuid, the same on all nodes.
    pub server_guid: Guid,
    pub name: String,
    pub timers: ClusterTimers,
    /// Every member and the address at which the others reach it. For a node that joins: the members that it knows
    /// of.
    pub members: BTreeMap<NodeId, String>,
    /// The members that are arbiters.
    pub arbiters: BTreeSet<NodeId>,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryRecordError {
    #[error("the data directory belongs to no cluster: run `holdfast cluster init` first")]
    Empty,
    #[error("the data directory already belongs to node {node} of cluster {cluster}")]
    AlreadyInitialized { cluster: Guid, node: NodeId },
    #[error("the identity in the data directory cannot be read: {0}")]
    Damaged(&'static str),
    #[error("the data directory cannot be read or written: {0}")]
    Storage(#[from] io::Error),
    #[error("cannot create a log in the data directory: {0}")]
    Log(#[from] WalError),
}

/// How a node becomes a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeOrigin {
    Founder,
    AddedLater,
}

/// The record that binds a data directory to one node of one cluster.
pub struct DataDirectoryRecord {
    kv: Arc<dyn KeyValueStore>,
    record: pb::FolderRecord,
    cluster_id: Guid,
    members: BTreeMap<NodeId, String>,
    arbiters: BTreeSet<NodeId>,
    bootstrap_command: Command,
}

impl DataDirectoryRecord {
    /// Makes the data directory of `node` in a new cluster.
    ///
    /// # Errors
    /// The data directory belongs to a node already.
    pub async fn create(
        kv: Arc<dyn KeyValueStore>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        bootstrap: &BootstrapConfig,
    ) -> Result<(), DirectoryRecordError> {
        DataDirectoryRecord::write_new(kv, disk, node, bootstrap, NodeOrigin::Founder).await
    }

    /// Makes the data directory of `node` in an existing cluster. Its log begins with what the leader sends, once the
    /// node was made a member.
    ///
    /// # Errors
    /// The data directory belongs to a node already.
    pub async fn create_for_join(
        kv: Arc<dyn KeyValueStore>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        bootstrap: &BootstrapConfig,
    ) -> Result<(), DirectoryRecordError> {
        DataDirectoryRecord::write_new(kv, disk, node, bootstrap, NodeOrigin::AddedLater).await
    }

    async fn write_new(
        kv: Arc<dyn KeyValueStore>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        bootstrap: &BootstrapConfig,
        origin: NodeOrigin,
    ) -> Result<(), DirectoryRecordError> {
        match DataDirectoryRecord::open(kv.clone()).await {
            Err(DirectoryRecordError::Empty) => {}
            Ok(existing) => {
                let cluster = existing.cluster_id();
                let node = existing.node();
                return Err(DirectoryRecordError::AlreadyInitialized { cluster, node });
            }
            Err(error) => return Err(error),
        }
        let identity = WalIdentity { cluster: bootstrap.cluster_id.0, node: node.0 };
        LogStore::create(disk, identity).await?;
        let entry = CommandEntry {
            elapsed_nanos: 0,
            submit: SubmitId { node, incarnation: Incarnation(0), sequence: 0 },
            command: Command::Cluster(ClusterCommand::BootstrapCluster {
                cluster_id: bootstrap.cluster_id,
                server_guid: bootstrap.server_guid,
                name: bootstrap.name.clone(),
                timers: bootstrap.timers,
            }),
        };
        let member = |(node, address): (&NodeId, &String)| pb::Member {
            node: node.0,
            address: address.clone(),
            arbiter: bootstrap.arbiters.contains(node),
        };
        let record = pb::FolderRecord {
            version: RECORD_VERSION,
            cluster_id: bootstrap.cluster_id.0.to_vec().into(),
            node: node.0,
            members: bootstrap.members.iter().map(member).collect(),
            founding: encoding::encode_entry(&entry),
            initialized: false,
            // Drawn at the first start.
            identity: Bytes::new(),
            joins: origin == NodeOrigin::AddedLater,
            founding_version: 0,
        };
        write(&kv, &record).await?;
        Ok(())
    }

    /// Reads the record in the data directory.
    ///
    /// # Errors
    /// The directory belongs to no cluster, or its record is damaged.
    pub async fn open(
        kv: Arc<dyn KeyValueStore>,
    ) -> Result<DataDirectoryRecord, DirectoryRecordError> {
        let bytes = kv.get(RECORD_KEY).await?.ok_or(DirectoryRecordError::Empty)?;
        let record = pb::FolderRecord::decode(&bytes[..])
            .map_err(|_| DirectoryRecordError::Damaged("its record cannot be decoded"))?;
        if record.version != RECORD_VERSION {
            return Err(DirectoryRecordError::Damaged("another version of Holdfast wrote it"));
        }
        let cluster_id = record.cluster_id[..]
            .try_into()
            .map(Guid)
            .map_err(|_| DirectoryRecordError::Damaged("the cluster's id"))?;
        let members = record
            .members
            .iter()
            .map(|member| (NodeId(member.node), member.address.clone()))
            .collect();
        let arbiters = record.members.iter().filter(|member| member.arbiter);
        let arbiters = arbiters.map(|member| NodeId(member.node)).collect();
        let bootstrap_command = encoding::decode_entry(&record.founding)
            .map_err(|_| DirectoryRecordError::Damaged("the founding command"))?
            .command;
        Ok(DataDirectoryRecord { kv, record, cluster_id, members, arbiters, bootstrap_command })
    }

    /// The cluster to which the data directory belongs.
    pub fn cluster_id(&self) -> Guid {
        self.cluster_id
    }

    /// The node to which the data directory belongs.
    pub fn node(&self) -> NodeId {
        NodeId(self.record.node)
    }

    /// The identity of the data directory, which its node sends to the others. Drawn at the first call.
    ///
    /// # Errors
    /// The store fails, or the record is damaged.
    pub async fn directory_id(
        &mut self,
        random: &dyn RandomSource,
    ) -> Result<Guid, DirectoryRecordError> {
        if self.record.identity.is_empty() {
            let mut identity = [0; 16];
            random.fill(&mut identity);
            self.record.identity = identity.to_vec().into();
            write(&self.kv, &self.record).await?;
        }
        self.record.identity[..]
            .try_into()
            .map(Guid)
            .map_err(|_| DirectoryRecordError::Damaged("its identity"))
    }

    /// The node and cluster to which the log must belong.
    pub fn log_identity(&self) -> WalIdentity {
        WalIdentity { cluster: self.cluster_id.0, node: self.record.node }
    }

    /// True if the cluster existed before this node, which gets its log from the others.
    pub fn joins_existing_cluster(&self) -> bool {
        self.record.joins
    }

    /// The members with which the cluster began. For a node that joins: the members that it knew of.
    pub fn members(&self) -> &BTreeMap<NodeId, String> {
        &self.members
    }

    /// The members that are arbiters.
    pub fn arbiters(&self) -> &BTreeSet<NodeId> {
        &self.arbiters
    }

    /// The command that bootstraps the cluster.
    pub fn bootstrap_command(&self) -> &Command {
        &self.bootstrap_command
    }

    /// True once the log was initialized with the members.
    pub fn is_initialized(&self) -> bool {
        self.record.initialized
    }

    /// The state machine version of the program with which this node has founded the cluster. None if the node was
    /// added later, or if that program did not record it.
    pub fn founding_version(&self) -> Option<u32> {
        Some(self.record.founding_version).filter(|version| *version != 0)
    }

    /// Records that this founder has initialized the log, with a program that supports `version`.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn set_founded(&mut self, version: u32) -> io::Result<()> {
        self.record.founding_version = version;
        self.set_initialized().await
    }

    /// Records that the log was initialized. From now on, the data directory is refused if the log is missing.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn set_initialized(&mut self) -> io::Result<()> {
        self.record.initialized = true;
        write(&self.kv, &self.record).await
    }
}

async fn write(kv: &Arc<dyn KeyValueStore>, record: &pb::FolderRecord) -> io::Result<()> {
    let bytes = Bytes::from(record.encode_to_vec());
    kv.write(vec![(RECORD_KEY.to_vec(), Some(bytes))]).await?;
    kv.flush().await
}
