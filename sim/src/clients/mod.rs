//! Clients as in [MS-SMB2] 3.2. They are built on `proto` alone and use no type of the server, so that they can
//! disagree with it.
//!
//! Each client runs one operation at a time and acknowledges lease breaks meanwhile.

use holdfast_client::SmbConnection;
mod app_instance;
mod channel;
mod channel_loss;
mod client;
mod connection;
mod dependent_requests;
mod foreign_reclaim;
mod handle;
mod io;
mod leases;
mod lifecycle;
mod listing;
mod logon;
mod name_conflicts;
mod names;
mod opening;
mod paging;
mod probing;
mod reading;
mod reclaim;
mod renaming;
mod segments;
mod two_nodes;
mod watching;
mod workload;
mod write_back;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;
use holdfast_proto::types::{CreateGuid, FileId, Guid, LeaseKey, VolumeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::event::{OperationId, SimClientId, SimHandleId, SimTime, Stamp};
use crate::plan::Plan;
use crate::shared_recorder::SharedRecorder;
pub use client::SimClient;
use connection::SimConnection;
use handle::ClientHandle;

/// Name of the share of a volume.
pub fn share_of(volume: VolumeId) -> String {
    format!("demo{}", volume.0)
}
/// Name of a second share of a volume, which is not continuously available. Runs have it if a client probes nodes.
pub fn ordinary_share_of(volume: VolumeId) -> String {
    format!("ordinary{}", volume.0)
}
pub const USER: &str = "user";
/// Another user, in runs in which clients ask for opens that are not theirs.
pub const OTHER_USER: &str = "stranger";
pub const PASSWORD: &str = "a password";
/// Port at which every node listens.
pub const SMB_PORT: u16 = 445;

/// State that all clients of a run share with the scenario.
pub struct ClientContext {
    pub plan: Plan,
    pub recorder: Arc<SharedRecorder>,
    /// True once the faults are over and clients must finish.
    pub faults_ended: AtomicBool,
    /// The node that each client uses, from 1; 0 if none. Faults that follow clients need it.
    pub client_nodes: Mutex<Vec<u64>>,
    /// The connection of each client, so that a fault can end it.
    connections: Mutex<Vec<Option<SimConnection>>>,
    /// Called when a client learns that an open, lock or close is done.
    pub on_operation_done: Box<dyn Fn() + Send + Sync>,
    /// Called when a client learns that a name was created, moved or removed.
    pub on_name_changed: Box<dyn Fn() + Send + Sync>,
    next_number: AtomicU64,
    /// A file with an operation in flight, and since when. Other clients may use it at the same time.
    hot_file: Mutex<Option<(VolumeId, String, SimTime)>>,
    hot_file_chosen: Notify,
    /// The latest opens of all clients, for clients that try to reclaim opens of others.
    published_opens: Mutex<VecDeque<ReclaimInfo>>,
}

/// Prefix of the names of files that all clients share.
const SHARED_FILE_PREFIX: &str = "shared-";
/// How long a file stays hot, and the pause until the next one may become hot.
const HOT_FILE_DURATION: Duration = Duration::from_millis(150);
const HOT_FILE_INTERVAL: Duration = Duration::from_millis(700);

/// Number of opens to remember for clients that try to reclaim them.
const PUBLISHED_OPENS_MAX: usize = 16;

/// Everything that a client must know to reclaim an open.
#[derive(Clone, Debug)]
struct ReclaimInfo {
    volume: VolumeId,
    file: String,
    file_id: FileId,
    create_guid: CreateGuid,
    is_persistent: bool,
    lease: Option<LeaseKey>,
}

impl ReclaimInfo {
    /// None for a handle without a FileId.
    fn of(handle: &ClientHandle, volume: VolumeId) -> Option<ReclaimInfo> {
        Some(ReclaimInfo {
            volume,
            file: handle.file.clone(),
            file_id: handle.file_id?,
            create_guid: handle.create_guid,
            is_persistent: handle.is_persistent,
            lease: handle.lease,
        })
    }
}

impl ClientContext {
    pub fn new(
        plan: Plan,
        recorder: Arc<SharedRecorder>,
        on_operation_done: Box<dyn Fn() + Send + Sync>,
        on_name_changed: Box<dyn Fn() + Send + Sync>,
    ) -> Self {
        let client_nodes = Mutex::new(vec![0; usize::from(plan.total_clients())]);
        let connections = Mutex::new((0..plan.total_clients()).map(|_| None).collect());
        ClientContext {
            connections,
            plan,
            recorder,
            faults_ended: AtomicBool::new(false),
            client_nodes,
            on_operation_done,
            on_name_changed,
            next_number: AtomicU64::new(1),
            published_opens: Mutex::default(),
            hot_file: Mutex::default(),
            hot_file_chosen: Notify::new(),
        }
    }

    /// Reports an operation that affects other opens of a file. In some runs all clients then use that file.
    fn propose_hot_file(&self, volume: VolumeId, file: &str) {
        let mut hot_file = self.hot_file.lock();
        let now = self.recorder.now();
        let is_too_soon =
            hot_file.as_ref().is_some_and(|(_, _, since)| now < *since + HOT_FILE_INTERVAL);
        if self.plan.options.hot_files
            && !is_too_soon
            && !self.have_faults_ended()
            && file.starts_with(SHARED_FILE_PREFIX)
        {
            *hot_file = Some((volume, file.to_owned(), now));
            self.hot_file_chosen.notify_waiters();
        }
    }

    /// The file that all clients use now, if there is one on the volume.
    fn current_hot_file(&self, volume: VolumeId) -> Option<String> {
        let hot_file = self.hot_file.lock();
        let (hot_volume, file, since) = hot_file.as_ref()?;
        let is_current = *hot_volume == volume && self.recorder.now() < *since + HOT_FILE_DURATION;
        is_current.then(|| file.clone())
    }

    fn publish_open(&self, open: Option<ReclaimInfo>) {
        let mut published = self.published_opens.lock();
        published.extend(open);
        if published.len() > PUBLISHED_OPENS_MAX {
            published.pop_front();
        }
    }

    /// A random open on the volume, from those that were remembered.
    fn random_published_open(
        &self,
        volume: VolumeId,
        random: &mut SimRandom,
    ) -> Option<ReclaimInfo> {
        let published = self.published_opens.lock();
        let candidates: Vec<&ReclaimInfo> =
            published.iter().filter(|open| open.volume == volume).collect();
        candidates.get(random.below(candidates.len() as u64) as usize).map(|open| (*open).clone())
    }

    pub fn have_faults_ended(&self) -> bool {
        self.faults_ended.load(Ordering::Relaxed)
    }

    /// Ends the connections of a node's clients, as when the network path is lost and both sides notice.
    pub fn disconnect(&self, node: u64) {
        let client_nodes = self.client_nodes.lock();
        for (at, connection) in client_nodes.iter().zip(self.connections.lock().iter_mut()) {
            if *at == node
                && let Some(connection) = connection.take()
            {
                connection.close();
            }
        }
    }

    /// The volume that a client uses. Each client uses one.
    fn volume_of(&self, client: SimClientId) -> VolumeId {
        self.plan.volume_for(usize::from(client.0))
    }

    fn set_connection(&self, client: SimClientId, node: u64, connection: Option<SimConnection>) {
        self.client_nodes.lock()[usize::from(client.0)] = node;
        self.connections.lock()[usize::from(client.0)] = connection;
    }

    fn unique_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    fn new_handle_id(&self) -> SimHandleId {
        SimHandleId(self.unique_number())
    }

    fn new_operation_id(&self) -> OperationId {
        OperationId(self.unique_number())
    }

    fn new_stamp(&self) -> Stamp {
        Stamp(self.unique_number())
    }
}

/// Random numbers of one client. They do not depend on other clients.
fn client_random(seed: u64, client: SimClientId) -> SimRandom {
    SimRandom::new(seed ^ (u64::from(client.0) + 1).wrapping_mul(0x0123_4567_89ab_cdef))
}

fn random_guid(random: &mut SimRandom) -> Guid {
    let mut bytes = [0; 16];
    random.fill(&mut bytes);
    Guid(bytes)
}
