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

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::types::{Guid, NodeId};
use prost::Message;
use tokio::sync::{Mutex, watch};

use super::log_ends::LogEnds;
use crate::kv::Kv;
use crate::planted::{self, PlantedBug};
use crate::raft::network::pb;
use crate::raft::node_lease::incarnations;
use crate::raft::replica::Replica;
use crate::sometimes;

/// What this node knows about the other nodes' data directories.
pub struct FolderIdentities {
    kv: Arc<dyn Kv>,
    replica: Arc<Replica>,
    /// The identities that this node saw; the store has the same ones.
    seen: Mutex<BTreeMap<u64, Guid>>,
    /// How far the nodes' logs are known to reach.
    pub logs: LogEnds,
    /// The part of `logs` that is in the store.
    saved: Mutex<Vec<pb::LogEnd>>,
    turned_away: watch::Sender<Option<String>>,
}

impl FolderIdentities {
    /// For the node with this store and replica.
    pub fn new(kv: Arc<dyn Kv>, replica: Arc<Replica>) -> Arc<FolderIdentities> {
        let (turned_away, _) = watch::channel(None);
        let seen = Mutex::default();
        let logs = LogEnds::default();
        let saved = Mutex::default();
        Arc::new(FolderIdentities { kv, replica, seen, logs, saved, turned_away })
    }

    /// Checks what a node sent in a handshake, and stores it if nothing is known yet.
    ///
    /// # Errors
    /// Why the node must not take part, for people.
    pub async fn check(
        &self,
        node: u64,
        folder: &[u8],
        log: Option<&pb::LogEnd>,
    ) -> Result<(), String> {
        let folder = folder
            .try_into()
            .map(Guid)
            .map_err(|_| format!("node {node} does not send the id of its data directory"))?;
        let mut seen = self.seen.lock().await;
        let state = self.replica.state();
        if let Some(why) = self.removed(node) {
            return Err(why);
        }
        let logged = incarnations::identity_of_node(&state, NodeId(node)).and_then(|id| id.folder);
        let noted = match seen.get(&node) {
            Some(folder) => Some(*folder),
            None => self.load(node).await.map_err(|error| cannot_tell(node, &error))?,
        };
        if logged.or(noted).is_some_and(|known| known != folder)
            && !planted::is(PlantedBug::WipedNodeRejoins)
        {
            sometimes!("turned_away_without_its_folder");
            return Err(forgot(node));
        }
        if log.is_some_and(|log| !self.logs.admit(node, log)) {
            sometimes!("turned_away_with_an_older_folder");
            return Err(outdated(node));
        }
        if noted.is_none() {
            self.save(node, folder).await.map_err(|error| cannot_tell(node, &error))?;
        }
        seen.insert(node, folder);
        Ok(())
    }

    /// Why a node that was removed must not take part.
    pub fn removed(&self, node: u64) -> Option<String> {
        self.replica.state().is_removed(NodeId(node)).then(|| removed(node))
    }

    async fn load(&self, node: u64) -> io::Result<Option<Guid>> {
        let Some(bytes) = self.kv.get(&key(node)).await? else { return Ok(None) };
        let text = "the saved id of its data directory is damaged";
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, text);
        let (folder, log) = bytes.split_first_chunk().ok_or_else(damaged)?;
        if !log.is_empty() {
            self.logs.note(pb::LogEnd::decode(log).map_err(|_| damaged())?);
        }
        Ok(Some(Guid(*folder)))
    }

    async fn save(&self, node: u64, folder: Guid) -> io::Result<()> {
        let value = Bytes::copy_from_slice(&folder.0);
        self.kv.write(vec![(key(node), Some(value))]).await?;
        self.kv.flush().await
    }

    /// Saves how far the nodes' logs are known to reach, if that has changed.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn save_logs(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().await;
        let known = self.logs.all();
        if *saved == known {
            return Ok(());
        }
        let folders = self.seen.lock().await.clone();
        let value = |log: &pb::LogEnd| {
            let folder = folders.get(&log.node)?;
            let value = [&folder.0[..], &log.encode_to_vec()].concat();
            Some((key(log.node), Some(Bytes::from(value))))
        };
        self.kv.write(known.iter().filter_map(value).collect()).await?;
        self.kv.flush().await?;
        *saved = known;
        Ok(())
    }

    /// Records that another node has refused this one.
    pub fn note_turned_away(&self, why: String) {
        self.turned_away.send_replace(Some(why));
    }

    /// Resolves when this node was turned away, with the reason.
    pub async fn turned_away(&self) -> String {
        let mut turned_away = self.turned_away.subscribe();
        loop {
            if let Some(why) = turned_away.borrow_and_update().clone() {
                return why;
            }
            // The sender lives as long as `self`.
            let _ = turned_away.changed().await;
        }
    }
}

/// The message about a node that was removed.
pub fn removed(node: u64) -> String {
    format!(
        "node {node} was removed from the cluster, and its id cannot be used again. To use its \
         host again, create a data directory with a new id there, and add that node"
    )
}

/// The message about a node that has lost its data directory.
pub fn forgot(node: u64) -> String {
    format!(
        "the data directory of node {node} is not the one with which it took part in this cluster. \
         It lacks the node's votes, so the node must not return under its old id. Start it with \
         its former data directory. If that is lost, remove node {node} from the cluster, and let \
         a node with an empty data directory join under a new id"
    )
}

/// The message about a node whose data directory was restored from a copy.
fn outdated(node: u64) -> String {
    format!(
        "the data directory of node {node} is older than what the node had acknowledged to this \
         cluster: it was restored from a backup or a snapshot, and lacks votes and changes on \
         which the other nodes rely. Replace the node: create a data directory with a new id on \
         its host (holdfast cluster init --join), and let the new node take the place of node \
         {node} (holdfast node replace)"
    )
}

fn cannot_tell(node: u64, error: &io::Error) -> String {
    format!("cannot check whether node {node} still has its data directory: {error}")
}

fn key(node: u64) -> Vec<u8> {
    format!("peer/{node}/folder").into_bytes()
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::disk::sim::{SimDisk, SimLatency};
    use crate::kv::DiskStore;

    async fn known(disk: &SimDisk) -> Arc<FolderIdentities> {
        let kv = Arc::new(DiskStore::open(disk.boot()).await.unwrap());
        let (replica, _effects) = Replica::new(NodeId(1));
        FolderIdentities::new(kv, replica)
    }

    #[tokio::test]
    async fn a_node_is_bound_to_its_first_data_directory() {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let known_folders = known(&disk).await;
        assert!(known_folders.check(2, &[], None).await.is_err(), "every node says its folder");
        known_folders.check(2, &[7; 16], None).await.unwrap();
        known_folders.check(2, &[7; 16], None).await.unwrap();
        known_folders.check(3, &[8; 16], None).await.unwrap();
        let refused = known_folders.check(2, &[8; 16], None).await.unwrap_err();
        assert!(refused.contains("node 2") && refused.contains("new id"), "{refused}");
        disk.crash();
        let known_folders = known(&disk).await;
        assert!(known_folders.check(2, &[8; 16], None).await.is_err(), "it is durable");
        known_folders.check(2, &[7; 16], None).await.unwrap();
    }

    #[tokio::test]
    async fn an_outdated_data_directory_is_refused() {
        let disk = SimDisk::new(1, SimLatency::NONE);
        let known_folders = known(&disk).await;
        let last = |index| Some(pb::LogId { term: 3, index });
        let log = |life, index| pb::LogEnd { node: 0, life, vote: 3, last: last(index) };
        known_folders.check(2, &[7; 16], Some(&log(1, 5))).await.unwrap();
        known_folders.logs.note(pb::LogEnd { node: 2, ..log(1, 9) });
        known_folders.save_logs().await.unwrap();
        disk.crash();
        let known_folders = known(&disk).await;
        let refused = known_folders.check(2, &[7; 16], Some(&log(2, 8))).await.unwrap_err();
        assert!(refused.contains("backup") && refused.contains("node replace"), "{refused}");
        known_folders.check(2, &[7; 16], Some(&log(2, 9))).await.unwrap();
        known_folders.check(2, &[7; 16], None).await.unwrap();
    }
}
