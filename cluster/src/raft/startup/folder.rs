//! The record in a node's data directory: the cluster, the node, and the members with which it began.
//!
//! A data directory is made once, by an explicit command. Opening never makes one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{Guid, Incarnation, NodeId};
use prost::Message;

use crate::command::{Command, SubmitId, Timers};
use crate::disk::Disk;
use crate::encoding;
use crate::kv::Kv;
use crate::ports::Random;
use crate::raft::network::pb;
use crate::raft::storage::log_store::LogStore;
use crate::state::Entry;
use crate::wal::{WalError, WalIdentity};

const RECORD: &[u8] = b"folder";
const VERSION: u32 = 1;

/// How a cluster begins: the same on every founding member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founding {
    pub cluster_id: Guid,
    /// ServerGuid, the same on all nodes.
    pub server_guid: Guid,
    pub name: String,
    pub timers: Timers,
    /// Every member and the `ip:port` at which the others reach it. For a node that joins: the members that it knows
    /// of.
    pub members: BTreeMap<NodeId, String>,
    /// The members that are arbiters.
    pub arbiters: BTreeSet<NodeId>,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("the data directory belongs to no cluster: run «holdfast cluster init» first")]
    Empty,
    #[error("the data directory already belongs to node {node} of cluster {cluster}")]
    Taken { cluster: Guid, node: NodeId },
    #[error("the identity in the data directory cannot be read: {0}")]
    Damaged(&'static str),
    #[error("the data directory cannot be read or written: {0}")]
    Storage(#[from] io::Error),
    #[error("cannot create a log in the data directory: {0}")]
    Log(#[from] WalError),
}

/// The data directory of a node.
pub struct Folder {
    kv: Arc<dyn Kv>,
    record: pb::FolderRecord,
    cluster_id: Guid,
    members: BTreeMap<NodeId, String>,
    arbiters: BTreeSet<NodeId>,
    founding: Command,
}

impl Folder {
    /// Makes the data directory of `node` in a new cluster.
    ///
    /// # Errors
    /// The data directory belongs to a node already.
    pub async fn create(
        kv: Arc<dyn Kv>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        founding: &Founding,
    ) -> Result<(), FolderError> {
        Folder::make(kv, disk, node, founding, false).await
    }

    /// Makes the data directory of `node` in an existing cluster. Its log begins with what the leader sends, once the
    /// node was made a member.
    ///
    /// # Errors
    /// The data directory belongs to a node already.
    pub async fn prepare(
        kv: Arc<dyn Kv>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        founding: &Founding,
    ) -> Result<(), FolderError> {
        Folder::make(kv, disk, node, founding, true).await
    }

    async fn make(
        kv: Arc<dyn Kv>,
        disk: Arc<dyn Disk>,
        node: NodeId,
        founding: &Founding,
        joins: bool,
    ) -> Result<(), FolderError> {
        match Folder::open(kv.clone()).await {
            Err(FolderError::Empty) => {}
            Ok(folder) => {
                let cluster = folder.cluster_id();
                let node = folder.node();
                return Err(FolderError::Taken { cluster, node });
            }
            Err(error) => return Err(error),
        }
        let identity = WalIdentity { cluster: founding.cluster_id.0, node: node.0 };
        LogStore::create(disk, identity).await?;
        let entry = Entry {
            elapsed_nanos: 0,
            submit: SubmitId { node, incarnation: Incarnation(0), sequence: 0 },
            command: Command::FoundCluster {
                cluster_id: founding.cluster_id,
                server_guid: founding.server_guid,
                name: founding.name.clone(),
                timers: founding.timers,
            },
        };
        let member = |(node, address): (&NodeId, &String)| pb::Member {
            node: node.0,
            address: address.clone(),
            arbiter: founding.arbiters.contains(node),
        };
        let record = pb::FolderRecord {
            version: VERSION,
            cluster_id: founding.cluster_id.0.to_vec().into(),
            node: node.0,
            members: founding.members.iter().map(member).collect(),
            founding: encoding::encode_entry(&entry),
            initialized: false,
            // Drawn at the first start.
            identity: Bytes::new(),
            joins,
        };
        write(&kv, &record).await?;
        Ok(())
    }

    /// Reads the record in the data directory.
    ///
    /// # Errors
    /// The directory belongs to no cluster, or its record is damaged.
    pub async fn open(kv: Arc<dyn Kv>) -> Result<Folder, FolderError> {
        let bytes = kv.get(RECORD).await?.ok_or(FolderError::Empty)?;
        let record = pb::FolderRecord::decode(&bytes[..])
            .map_err(|_| FolderError::Damaged("its record cannot be decoded"))?;
        if record.version != VERSION {
            return Err(FolderError::Damaged("another version of Holdfast wrote it"));
        }
        let cluster_id = record.cluster_id[..]
            .try_into()
            .map(Guid)
            .map_err(|_| FolderError::Damaged("the cluster's id"))?;
        let members = record
            .members
            .iter()
            .map(|member| (NodeId(member.node), member.address.clone()))
            .collect();
        let arbiters = record.members.iter().filter(|member| member.arbiter);
        let arbiters = arbiters.map(|member| NodeId(member.node)).collect();
        let founding = encoding::decode_entry(&record.founding)
            .map_err(|_| FolderError::Damaged("the founding command"))?
            .command;
        Ok(Folder { kv, record, cluster_id, members, arbiters, founding })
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
    pub async fn identity(&mut self, random: &dyn Random) -> Result<Guid, FolderError> {
        if self.record.identity.is_empty() {
            let mut identity = [0; 16];
            random.fill(&mut identity);
            self.record.identity = identity.to_vec().into();
            write(&self.kv, &self.record).await?;
        }
        self.record.identity[..]
            .try_into()
            .map(Guid)
            .map_err(|_| FolderError::Damaged("its identity"))
    }

    /// The node and cluster to which the log must belong.
    pub fn log_identity(&self) -> WalIdentity {
        WalIdentity { cluster: self.cluster_id.0, node: self.record.node }
    }

    /// True if the cluster existed before this node, which gets its log from the others.
    pub fn joins(&self) -> bool {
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

    /// The command that founds the cluster.
    pub fn founding(&self) -> &Command {
        &self.founding
    }

    /// True once the log was begun with the members.
    pub fn is_initialized(&self) -> bool {
        self.record.initialized
    }

    /// Records that the log was begun. From now on, the data directory is refused if the log is missing.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn set_initialized(&mut self) -> io::Result<()> {
        self.record.initialized = true;
        write(&self.kv, &self.record).await
    }
}

async fn write(kv: &Arc<dyn Kv>, record: &pb::FolderRecord) -> io::Result<()> {
    let bytes = Bytes::from(record.encode_to_vec());
    kv.write(vec![(RECORD.to_vec(), Some(bytes))]).await?;
    kv.flush().await
}
