//! Recognizes a node whose data directory was made anew. The node has forgotten its votes and what it had acknowledged,
//! and must not take part under its old id.
//!
//! A data directory draws an identity when its node first starts. Nodes send it in the handshake of every stream, in
//! both directions, so that no vote is asked for or given without it. The identity is compared with the one that the
//! log recorded at the node's joins, and with the one that this node saw itself. The latter is stored durably before
//! the first stream is used, because votes come before joins.
//!
//! The identity that belongs to an id never changes: a node that has lost its data directory comes back under a new id.
//! A node also needs a new id if its directory is older than what the node has acknowledged ([`super::log_ends`]).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{Guid, NodeId};
use prost::Message;
use tokio::sync::{Mutex, watch};

use super::log_ends::AcknowledgedLogEnds;
use crate::kv::KeyValueStore;
use crate::raft::incarnations;
use crate::raft::messages::pb;
use crate::raft::replica::LocalReplica;
use crate::sometimes;

/// Why a node must not take part in the cluster. Each variant holds the node's id.
#[derive(Debug, thiserror::Error)]
pub enum PeerIdentityError {
    #[error("node {0} does not send the id of its data directory")]
    MissingDirectoryId(u64),
    #[error(
        "node {0} was removed from the cluster, and its id cannot be used again. To use its \
         host again, create a data directory with a new id there, and add that node"
    )]
    Removed(u64),
    #[error(
        "the data directory of node {0} is not the one with which it took part in this cluster. \
         It lacks the node's votes, so the node must not return under its old id. Start it with \
         its former data directory. If that is lost, remove node {0} from the cluster, and let \
         a node with an empty data directory join under a new id"
    )]
    LostDirectory(u64),
    #[error(
        "the data directory of node {0} is older than what the node had acknowledged to this \
         cluster: it was restored from a backup or a snapshot, and lacks votes and changes on \
         which the other nodes rely. Replace the node: create a data directory with a new id on \
         its host (holdfast cluster init --join), and let the new node take the place of node \
         {0} (holdfast node replace)"
    )]
    OutdatedDirectory(u64),
    #[error("cannot check whether node {0} still has its data directory: {1}")]
    Store(u64, io::Error),
}

impl PeerIdentityError {
    /// True if the error is evidence against the other node, which then stops serving. A failure of this node's own store is
    /// none: that also occurs while this node shuts down.
    pub fn is_permanent(&self) -> bool {
        match self {
            PeerIdentityError::MissingDirectoryId(_)
            | PeerIdentityError::Removed(_)
            | PeerIdentityError::LostDirectory(_)
            | PeerIdentityError::OutdatedDirectory(_) => true,
            PeerIdentityError::Store(..) => false,
        }
    }
}

/// What this node knows about the other nodes' data directories.
pub struct PeerIdentities {
    kv: Arc<dyn KeyValueStore>,
    replica: Arc<LocalReplica>,
    /// The identities that this node saw; the store has the same ones.
    directory_ids: Mutex<BTreeMap<u64, Guid>>,
    /// How far the nodes' logs are known to reach.
    pub log_ends: AcknowledgedLogEnds,
    /// The part of `log_ends` that is in the store.
    saved_log_ends: Mutex<Vec<pb::LogEnd>>,
    rejection: watch::Sender<Option<String>>,
    /// The nodes whose last handshake showed a data directory that must not take part.
    refused_nodes: parking_lot::Mutex<BTreeSet<NodeId>>,
}

impl PeerIdentities {
    /// For the node with this store and replica.
    pub fn new(kv: Arc<dyn KeyValueStore>, replica: Arc<LocalReplica>) -> Arc<PeerIdentities> {
        let (rejection, _) = watch::channel(None);
        let directory_ids = Mutex::default();
        let log_ends = AcknowledgedLogEnds::default();
        let saved_log_ends = Mutex::default();
        Arc::new(PeerIdentities {
            kv,
            replica,
            directory_ids,
            log_ends,
            saved_log_ends,
            rejection,
            refused_nodes: parking_lot::Mutex::default(),
        })
    }

    /// Checks what a node sent in a handshake, and stores it if nothing is known yet.
    ///
    /// # Errors
    /// The node must not take part.
    pub async fn check(
        &self,
        node: u64,
        directory_id: &[u8],
        log: Option<&pb::LogEnd>,
    ) -> Result<(), PeerIdentityError> {
        let directory_id = directory_id
            .try_into()
            .map(Guid)
            .map_err(|_| PeerIdentityError::MissingDirectoryId(node))?;
        let mut directory_ids = self.directory_ids.lock().await;
        let state = self.replica.state();
        if let Some(reason) = self.removal_reason(node) {
            return Err(reason);
        }
        let logged = incarnations::identity_of_node(&state, NodeId(node))
            .and_then(|id| id.data_directory_id);
        let stored = match directory_ids.get(&node) {
            Some(directory_id) => Some(*directory_id),
            None => self.load(node).await.map_err(|error| PeerIdentityError::Store(node, error))?,
        };
        let has_other_directory =
            logged.or(stored).is_some_and(|expected| expected != directory_id);
        if has_other_directory {
            sometimes!("turned_away_without_its_folder");
            self.refused_nodes.lock().insert(NodeId(node));
            return Err(PeerIdentityError::LostDirectory(node));
        }
        if log.is_some_and(|log| !self.log_ends.admit(node, log)) {
            sometimes!("turned_away_with_an_older_folder");
            self.refused_nodes.lock().insert(NodeId(node));
            return Err(PeerIdentityError::OutdatedDirectory(node));
        }
        if stored.is_none() {
            self.save(node, directory_id)
                .await
                .map_err(|error| PeerIdentityError::Store(node, error))?;
        }
        directory_ids.insert(node, directory_id);
        self.refused_nodes.lock().remove(&NodeId(node));
        Ok(())
    }

    /// The nodes that this process has refused for their data directories, for administrators.
    pub fn refused_nodes(&self) -> Vec<NodeId> {
        self.refused_nodes.lock().iter().copied().collect()
    }

    /// Why a node that was removed must not take part.
    pub fn removal_reason(&self, node: u64) -> Option<PeerIdentityError> {
        self.replica.state().is_removed(NodeId(node)).then_some(PeerIdentityError::Removed(node))
    }

    async fn load(&self, node: u64) -> io::Result<Option<Guid>> {
        let Some(bytes) = self.kv.get(&store_key(node)).await? else { return Ok(None) };
        let text = "the saved id of its data directory is damaged";
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, text);
        let (directory_id, log) = bytes.split_first_chunk().ok_or_else(damaged)?;
        if !log.is_empty() {
            self.log_ends.merge(pb::LogEnd::decode(log).map_err(|_| damaged())?);
        }
        Ok(Some(Guid(*directory_id)))
    }

    async fn save(&self, node: u64, directory_id: Guid) -> io::Result<()> {
        let value = Bytes::copy_from_slice(&directory_id.0);
        self.kv.write(vec![(store_key(node), Some(value))]).await?;
        self.kv.flush().await
    }

    /// Saves how far the nodes' logs are known to reach, if that has changed.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn save_log_ends(&self) -> io::Result<()> {
        let mut saved = self.saved_log_ends.lock().await;
        let log_ends = self.log_ends.all();
        if *saved == log_ends {
            return Ok(());
        }
        let directory_ids = self.directory_ids.lock().await.clone();
        let value = |log: &pb::LogEnd| {
            let directory_id = directory_ids.get(&log.node)?;
            let value = [&directory_id.0[..], &log.encode_to_vec()].concat();
            Some((store_key(log.node), Some(Bytes::from(value))))
        };
        self.kv.write(log_ends.iter().filter_map(value).collect()).await?;
        self.kv.flush().await?;
        *saved = log_ends;
        Ok(())
    }

    /// Records that another node has refused this one.
    pub fn record_rejection(&self, reason: String) {
        self.rejection.send_replace(Some(reason));
    }

    /// Resolves when another node has rejected this one, with the reason.
    pub async fn wait_rejected(&self) -> String {
        let mut rejection = self.rejection.subscribe();
        loop {
            if let Some(reason) = rejection.borrow_and_update().clone() {
                return reason;
            }
            // The sender lives as long as `self`.
            let _ = rejection.changed().await;
        }
    }
}

fn store_key(node: u64) -> Vec<u8> {
    format!("peer/{node}/folder").into_bytes()
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::disk::sim::{SimDisk, SimLatency};
    use crate::kv::DiskStore;

    async fn known(disk: &SimDisk) -> Arc<PeerIdentities> {
        let kv = Arc::new(DiskStore::open(disk.boot()).await.unwrap());
        let (replica, _effects) = LocalReplica::new(NodeId(1));
        PeerIdentities::new(kv, replica)
    }

    #[tokio::test]
    async fn a_failure_of_the_own_store_is_no_verdict_on_another_node() {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let identities = known(&disk).await;
        identities.check(2, &[7; 16], None).await.unwrap();
        assert!(identities.check(2, &[8; 16], None).await.unwrap_err().is_permanent());
        disk.crash();
        assert!(!identities.check(3, &[9; 16], None).await.unwrap_err().is_permanent());
    }

    #[tokio::test]
    async fn a_node_is_bound_to_its_first_data_directory() {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let identities = known(&disk).await;
        assert!(
            identities.check(2, &[], None).await.is_err(),
            "every node reports its data directory"
        );
        identities.check(2, &[7; 16], None).await.unwrap();
        identities.check(2, &[7; 16], None).await.unwrap();
        identities.check(3, &[8; 16], None).await.unwrap();
        let refused = identities.check(2, &[8; 16], None).await.unwrap_err().to_string();
        assert!(refused.contains("node 2") && refused.contains("new id"), "{refused}");
        disk.crash();
        let identities = known(&disk).await;
        assert!(identities.check(2, &[8; 16], None).await.is_err(), "it is durable");
        identities.check(2, &[7; 16], None).await.unwrap();
    }

    #[tokio::test]
    async fn an_outdated_data_directory_is_refused() {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let identities = known(&disk).await;
        let last = |index| Some(pb::LogId { term: 3, index });
        let log = |incarnation, index| pb::LogEnd {
            node: 0,
            life: incarnation,
            vote: 3,
            last: last(index),
        };
        identities.check(2, &[7; 16], Some(&log(1, 5))).await.unwrap();
        identities.log_ends.merge(pb::LogEnd { node: 2, ..log(1, 9) });
        identities.save_log_ends().await.unwrap();
        disk.crash();
        let identities = known(&disk).await;
        let refused =
            identities.check(2, &[7; 16], Some(&log(2, 8))).await.unwrap_err().to_string();
        assert!(refused.contains("backup") && refused.contains("node replace"), "{refused}");
        identities.check(2, &[7; 16], Some(&log(2, 9))).await.unwrap();
        identities.check(2, &[7; 16], None).await.unwrap();
    }
}
