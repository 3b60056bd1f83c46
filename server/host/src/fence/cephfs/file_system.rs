//! Administrative operations on one CephFS file system: listing the sessions of clients, and evicting clients.
//!
//! A client is evicted when three things hold, each of which is read back from Ceph:
//!
//! 1. Its address is on the blocklist. The address contains a nonce, which no other mount of the host has.
//! 2. Every placement group of the data pools has an OSD map with that entry. Ceph's own epoch barrier reaches another
//!    client only with its next capability message, and one that already shares a file may get none.
//! 3. Every rank of the file system has such a map, and has closed the client's session.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use holdfast_cluster::command::StorageClient;
use holdfast_proto::types::VolumeId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::NAMESPACE;
use super::connection::CephCluster;
use super::placement::{RJENKINS, object_names_for_all_groups};
use super::reply::parse_reply;
use crate::fence::error::{FenceMethodError, method_error};

/// The first and the longest interval at which a metadata server is polled until it has closed a session.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(200);
/// How often the MDS map is read while a metadata server has not replied.
const MDS_MAP_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Four times the number that Ceph allows by default. Bounds the search for object names.
const PLACEMENT_GROUPS_MAX: u32 = 1 << 18;

pub(super) struct CephFileSystem {
    pub cluster: Arc<dyn CephCluster>,
    pub name: String,
}

/// A client's session with a metadata server.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct MdsSession {
    id: u64,
    state: String,
    /// Name and address of the client: `client.4174 v1:192.0.2.1:0/2396875680`.
    inst: String,
    #[serde(default)]
    client_metadata: Value,
}

impl MdsSession {
    /// The directory of the file system that the client has mounted.
    pub fn root(&self) -> &str {
        self.client_metadata["root"].as_str().unwrap_or("/")
    }

    fn address(&self) -> Result<String, FenceMethodError> {
        let address =
            without_protocol(self.inst.split_once(' ').map_or("", |(_, address)| address));
        match is_single_client_address(address) {
            true => Ok(address.to_owned()),
            false => Err(method_error!(
                "the address of \"{}\" does not distinguish it from other clients",
                self.inst
            )),
        }
    }
}

#[derive(Deserialize)]
struct FileSystemReply {
    mdsmap: MdsMap,
}

#[derive(Deserialize)]
struct MdsMap {
    #[serde(rename = "in")]
    ranks: Vec<i64>,
    info: BTreeMap<String, MdsDaemon>,
    data_pools: Vec<i64>,
}

#[derive(Deserialize)]
struct MdsDaemon {
    gid: u64,
    rank: i64,
    state: String,
}

#[derive(Deserialize)]
struct MdsStatus {
    osdmap_epoch: u64,
}

#[derive(Deserialize)]
struct OsdStatus {
    epoch: u64,
}

#[derive(Deserialize)]
struct MonitorMap {
    fsid: String,
}

#[derive(Deserialize)]
struct OsdPool {
    #[serde(alias = "pool")]
    pool_id: i64,
    pg_num: u32,
    object_hash: u32,
}

#[derive(Deserialize)]
struct BlocklistEntry {
    addr: String,
    until: String,
}

impl CephFileSystem {
    /// The id of the Ceph cluster.
    pub async fn cluster_id(&self) -> Result<String, FenceMethodError> {
        let map: MonitorMap = self.query_monitors(json!({"prefix": "fsid"})).await?;
        Ok(map.fsid)
    }

    /// `FSID/NAME`, which identifies this file system among those of all Ceph clusters. Nodes record it with their
    /// clients, as [`StorageClient::file_system`].
    async fn full_name(&self) -> Result<String, FenceMethodError> {
        Ok(format!("{}/{}", self.cluster_id().await?, self.name))
    }

    /// The open session of a client, if it has one with any rank.
    pub async fn find_session(&self, id: u64) -> Result<Option<MdsSession>, FenceMethodError> {
        for mds in active_mds_gids(&self.mds_map().await?)? {
            let session = self.session_at(mds, id).await?;
            if let Some(session) =
                session.filter(|session| matches!(session.state.as_str(), "open" | "stale"))
            {
                return Ok(Some(session));
            }
        }
        Ok(None)
    }

    /// Describes a client so that another node can evict it, even after its session is gone.
    pub async fn storage_client(
        &self,
        volume: VolumeId,
        session: &MdsSession,
    ) -> Result<StorageClient, FenceMethodError> {
        let file_system = self.full_name().await?;
        Ok(StorageClient { volume, file_system, id: session.id, address: session.address()? })
    }

    /// Evicts a client, and succeeds only if all three conditions in the module's documentation hold.
    ///
    /// Returns the expiry time of the client's blocklist entry, in RFC 3339. If the entry existed before, it may expire
    /// earlier than after `lifetime`: Ceph does not extend entries.
    pub async fn evict(
        &self,
        client: &StorageClient,
        lifetime: Duration,
    ) -> Result<String, FenceMethodError> {
        let own_file_system = self.full_name().await?;
        if client.file_system != own_file_system {
            return Err(method_error!(
                "the node has mounted {}, and this node's fence is for {own_file_system}. Give all nodes the same [fence.cephfs]",
                client.file_system
            ));
        }
        if !is_single_client_address(&client.address) {
            return Err(method_error!("\"{}\" is not the address of one client", client.address));
        }
        // Each addition makes a new OSD map, even if it changes nothing.
        if self.blocklisted_until(&client.address).await?.is_none() {
            self.cluster.monitor_command(blocklist_command(&client.address, lifetime)).await?;
        }
        let until = self.blocklisted_until(&client.address).await?;
        let until =
            until.ok_or_else(|| method_error!("{} is not on the blocklist", client.address))?;
        let OsdStatus { epoch } = self.query_monitors(json!({"prefix": "osd stat"})).await?;
        let map = self.mds_map().await?;
        let mds_gids = active_mds_gids(&map)?;
        let sessions_closed =
            mds_gids.iter().map(|mds| self.await_session_closed(*mds, client.id, epoch));
        futures::try_join!(
            self.await_osd_map_on_placement_groups(&map),
            try_join_all(sessions_closed)
        )?;
        Ok(until)
    }

    /// Sends every kind of request that an eviction sends, without changing anything.
    pub async fn check_permissions(&self) -> Result<(), FenceMethodError> {
        let map = self.mds_map().await?;
        // The monitors check the rights before they parse the address.
        match self.cluster.monitor_command(blocklist_command("no-address", Duration::ZERO)).await {
            Err(error) if error.kind != ErrorKind::InvalidInput => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
        for mds in active_mds_gids(&map)? {
            self.session_at(mds, 1).await?;
        }
        for pool in self.data_pools(&map).await? {
            self.cluster
                .probe_objects(pool.pool_id, object_names_for_all_groups(NAMESPACE, 1))
                .await?;
        }
        Ok(())
    }

    /// Waits until a metadata server has the OSD map `epoch`, or a later one, and no open session of the client.
    async fn await_session_closed(
        &self,
        mds_gid: u64,
        client: u64,
        epoch: u64,
    ) -> Result<(), FenceMethodError> {
        let mut poll_interval = POLL_INTERVAL_MIN;
        loop {
            // The map comes first: without it, the server would let the client open another session.
            let status: MdsStatus = self.query_mds(mds_gid, json!({"prefix": "status"})).await?;
            let session = self.session_at(mds_gid, client).await?;
            if status.osdmap_epoch >= epoch
                && session.is_none_or(|session| session.state == "closed")
            {
                return Ok(());
            }
            sleep(poll_interval).await;
            poll_interval = (poll_interval * 2).min(POLL_INTERVAL_MAX);
        }
    }

    /// Waits until every placement group of the data pools has the newest OSD map, by probing one object in each.
    async fn await_osd_map_on_placement_groups(
        &self,
        map: &MdsMap,
    ) -> Result<(), FenceMethodError> {
        for pool in self.data_pools(map).await? {
            let names = object_names_for_all_groups(NAMESPACE, pool.pg_num);
            self.cluster.probe_objects(pool.pool_id, names).await?;
        }
        Ok(())
    }

    /// The data pools of the file system. Fails unless the placement of objects can be computed for all of them.
    async fn data_pools(&self, map: &MdsMap) -> Result<Vec<OsdPool>, FenceMethodError> {
        let mut pools: Vec<OsdPool> =
            self.query_monitors(json!({"prefix": "osd pool ls", "detail": "detail"})).await?;
        pools.retain(|pool| map.data_pools.contains(&pool.pool_id));
        let has_known_placement =
            |pool: &OsdPool| pool.object_hash == RJENKINS && pool.pg_num <= PLACEMENT_GROUPS_MAX;
        match pools.len() == map.data_pools.len() && pools.iter().all(has_known_placement) {
            true => Ok(pools),
            false => Err(method_error!(
                "cannot determine how the data pools {:?} place objects",
                map.data_pools
            )),
        }
    }

    /// The expiry time of the address's blocklist entry. `None` if there is no entry.
    async fn blocklisted_until(&self, address: &str) -> Result<Option<String>, FenceMethodError> {
        let entries: Vec<BlocklistEntry> =
            self.query_monitors(json!({"prefix": "osd blocklist ls"})).await?;
        let entry = entries.into_iter().find(|entry| without_protocol(&entry.addr) == address);
        Ok(entry.map(|entry| entry.until))
    }

    async fn mds_map(&self) -> Result<MdsMap, FenceMethodError> {
        let command = json!({"prefix": "fs get", "fs_name": self.name, "format": "json"});
        match self.cluster.monitor_command(command).await {
            Ok(output) => {
                parse_reply::<FileSystemReply>(&output, "fs get").map(|reply| reply.mdsmap)
            }
            Err(error) if error.kind == ErrorKind::NotFound => Err(method_error!(
                "Ceph has no file system \"{}\". Correct fence.cephfs.file_system: \"ceph fs ls\" lists the names",
                self.name
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// The session of the client `id` with one metadata server, in whatever state.
    async fn session_at(
        &self,
        mds_gid: u64,
        id: u64,
    ) -> Result<Option<MdsSession>, FenceMethodError> {
        let command = json!({"prefix": "session ls", "filters": [format!("id={id}")]});
        let sessions: Vec<MdsSession> = self.query_mds(mds_gid, command).await?;
        Ok(sessions.into_iter().find(|session| session.id == id))
    }

    async fn query_monitors<T: DeserializeOwned>(
        &self,
        mut command: Value,
    ) -> Result<T, FenceMethodError> {
        command["format"] = "json".into();
        let command_name = command["prefix"].to_string();
        parse_reply(&self.cluster.monitor_command(command).await?, &command_name)
    }

    async fn query_mds<T: DeserializeOwned>(
        &self,
        mds_gid: u64,
        mut command: Value,
    ) -> Result<T, FenceMethodError> {
        command["format"] = "json".into();
        let command_name = command["prefix"].to_string();
        tokio::select! {
            biased;
            output = self.cluster.mds_command(mds_gid, command) => parse_reply(&output?, &command_name),
            error = self.await_mds_failure(mds_gid) => Err(error),
        }
    }

    /// Returns when the monitors no longer list the metadata server as active, or cannot be asked. A dead server never
    /// replies, and its standby has another id.
    async fn await_mds_failure(&self, mds_gid: u64) -> FenceMethodError {
        loop {
            sleep(MDS_MAP_POLL_INTERVAL).await;
            match self.mds_map().await.and_then(|map| active_mds_gids(&map)) {
                Ok(active) if active.contains(&mds_gid) => {}
                Ok(_) => {
                    return method_error!(
                        "metadata server {mds_gid} was replaced before it replied"
                    );
                }
                Err(error) => return error,
            }
        }
    }
}

/// The global id of the server of each rank. Fails unless every rank has one that serves clients.
fn active_mds_gids(map: &MdsMap) -> Result<Vec<u64>, FenceMethodError> {
    if map.ranks.is_empty() {
        return Err(method_error!(
            "the file system has no metadata server. See \"ceph fs status\""
        ));
    }
    let is_active = |mds: &&MdsDaemon| matches!(mds.state.as_str(), "up:active" | "up:stopping");
    let gid_of_rank = |rank: &i64| {
        let mds = map.info.values().filter(is_active).find(|mds| mds.rank == *rank);
        mds.map(|mds| mds.gid).ok_or_else(|| {
            method_error!("rank {rank} of the file system has no active metadata server. See \"ceph fs status\"")
        })
    };
    map.ranks.iter().map(gid_of_rank).collect()
}

fn blocklist_command(address: &str, lifetime: Duration) -> Value {
    json!({"prefix": "osd blocklist", "blocklistop": "add", "addr": address, "expire": lifetime.as_secs_f64()})
}

/// The blocklist does not distinguish the versions of Ceph's protocol.
fn without_protocol(address: &str) -> &str {
    ["v1:", "v2:", "any:"].iter().find_map(|prefix| address.strip_prefix(prefix)).unwrap_or(address)
}

/// An entry without a nonce would blocklist the whole host.
fn is_single_client_address(address: &str) -> bool {
    let nonce = address.rsplit_once('/').and_then(|(_, nonce)| nonce.parse::<u32>().ok());
    nonce.is_some_and(|nonce| nonce != 0)
}
