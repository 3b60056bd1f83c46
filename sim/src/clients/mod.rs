//! Clients as in [MS-SMB2] 3.2. They are built on `proto` alone and use no type of the server, so that they can
//! disagree with it.
//!
//! Each client runs one operation at a time and acknowledges lease breaks meanwhile.

use holdfast_client::Exchange;
mod channels;
mod client;
mod connection;
mod finale;
mod handle;
mod io;
mod leases;
mod line;
mod listing;
mod logon;
mod moving;
mod names;
mod opening;
mod own_waits;
mod paging;
mod probing;
mod quarrelling;
mod reading;
mod reclaim;
mod renaming;
mod segments;
mod stealing;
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

use crate::event::{At, ClientId, HandleId, OpNumber, Stamp};
use crate::plan::Plan;
use crate::shared_recorder::SharedRecorder;
pub use client::Client;
use connection::Connection;
use handle::Handle;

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
pub const STRANGER: &str = "stranger";
pub const PASSWORD: &str = "a password";
/// Port at which every node listens.
pub const SMB_PORT: u16 = 445;

/// State that all clients of a run share with the scenario.
pub struct Surroundings {
    pub plan: Plan,
    pub recorder: Arc<SharedRecorder>,
    /// True once the faults are over and clients must finish.
    pub calm: AtomicBool,
    /// The node that each client uses, from 1; 0 if none. Faults that follow clients need it.
    pub whereabouts: Mutex<Vec<u64>>,
    /// The connection of each client, so that a fault can end it.
    connections: Mutex<Vec<Option<Connection>>>,
    /// Called when a client learns that an open, lock or close is done.
    pub on_answer: Box<dyn Fn() + Send + Sync>,
    /// Called when a client learns that a name was created, moved or removed.
    pub on_name: Box<dyn Fn() + Send + Sync>,
    numbers: AtomicU64,
    /// A file with an operation under way, and since when. Other clients may use it at the same time.
    crowd: Mutex<Option<(VolumeId, String, At)>>,
    crowd_came: Notify,
    /// The latest opens of all clients, for clients that try to reclaim opens of others.
    shown: Mutex<VecDeque<Loot>>,
}

/// Prefix of the names of files that all clients share.
const SHARED: &str = "shared-";
/// How long a crowd stays on a file, and the pause until the next crowd.
const CROWD_LASTS: Duration = Duration::from_millis(150);
const CROWD_EVERY: Duration = Duration::from_millis(700);

/// Number of opens to remember for clients that try to reclaim them.
const SHOWN_MAX: usize = 16;

/// Everything that a client must know to reclaim an open.
#[derive(Clone, Debug)]
struct Loot {
    volume: VolumeId,
    file: String,
    file_id: FileId,
    create_guid: CreateGuid,
    promised: bool,
    lease: Option<LeaseKey>,
}

impl Loot {
    /// None for a handle without a FileId.
    fn of(handle: &Handle, volume: VolumeId) -> Option<Loot> {
        Some(Loot {
            volume,
            file: handle.file.clone(),
            file_id: handle.file_id?,
            create_guid: handle.create_guid,
            promised: handle.promised,
            lease: handle.lease,
        })
    }
}

impl Surroundings {
    pub fn new(
        plan: Plan,
        recorder: Arc<SharedRecorder>,
        on_answer: Box<dyn Fn() + Send + Sync>,
        on_name: Box<dyn Fn() + Send + Sync>,
    ) -> Self {
        let whereabouts = Mutex::new(vec![0; usize::from(plan.all_clients())]);
        let connections = Mutex::new((0..plan.all_clients()).map(|_| None).collect());
        Surroundings {
            connections,
            plan,
            recorder,
            calm: AtomicBool::new(false),
            whereabouts,
            on_answer,
            on_name,
            numbers: AtomicU64::new(1),
            shown: Mutex::default(),
            crowd: Mutex::default(),
            crowd_came: Notify::new(),
        }
    }

    /// Reports an operation that affects other opens of a file. In some runs all clients then use that file.
    fn draw_crowd(&self, volume: VolumeId, file: &str) {
        let mut crowd = self.crowd.lock();
        let now = self.recorder.now();
        let rests = crowd.as_ref().is_some_and(|(_, _, since)| now < *since + CROWD_EVERY);
        if self.plan.extras.crowds && !rests && !self.is_calm() && file.starts_with(SHARED) {
            *crowd = Some((volume, file.to_owned(), now));
            self.crowd_came.notify_waiters();
        }
    }

    /// The file that all clients use now, if there is one on the volume.
    fn crowded(&self, volume: VolumeId) -> Option<String> {
        let crowd = self.crowd.lock();
        let (of, file, since) = crowd.as_ref()?;
        let lasts = *of == volume && self.recorder.now() < *since + CROWD_LASTS;
        lasts.then(|| file.clone())
    }

    fn show(&self, open: Option<Loot>) {
        let mut shown = self.shown.lock();
        shown.extend(open);
        if shown.len() > SHOWN_MAX {
            shown.pop_front();
        }
    }

    /// A random open on the volume, from those that were remembered.
    fn shown(&self, volume: VolumeId, random: &mut SimRandom) -> Option<Loot> {
        let shown = self.shown.lock();
        let there: Vec<&Loot> = shown.iter().filter(|open| open.volume == volume).collect();
        there.get(random.below(there.len() as u64) as usize).map(|open| (*open).clone())
    }

    pub fn is_calm(&self) -> bool {
        self.calm.load(Ordering::Relaxed)
    }

    /// Ends the connections of a node's clients, as when the network path is lost and both sides notice.
    pub fn disconnect(&self, node: u64) {
        let whereabouts = self.whereabouts.lock();
        for (at, connection) in whereabouts.iter().zip(self.connections.lock().iter_mut()) {
            if *at == node
                && let Some(connection) = connection.take()
            {
                connection.close();
            }
        }
    }

    /// The volume that a client uses. Each client uses one.
    fn volume_of(&self, client: ClientId) -> VolumeId {
        let volumes: Vec<VolumeId> = self.plan.volumes().collect();
        volumes[usize::from(client.0) % volumes.len()]
    }

    fn linked(&self, client: ClientId, node: u64, connection: Option<Connection>) {
        self.whereabouts.lock()[usize::from(client.0)] = node;
        self.connections.lock()[usize::from(client.0)] = connection;
    }

    fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    fn handle_id(&self) -> HandleId {
        HandleId(self.number())
    }

    fn op_number(&self) -> OpNumber {
        OpNumber(self.number())
    }

    fn stamp(&self) -> Stamp {
        Stamp(self.number())
    }
}

/// Random numbers of one client. They do not depend on other clients.
fn random_of(seed: u64, client: ClientId) -> SimRandom {
    SimRandom::new(seed ^ (u64::from(client.0) + 1).wrapping_mul(0x0123_4567_89ab_cdef))
}

fn guid(random: &mut SimRandom) -> Guid {
    let mut bytes = [0; 16];
    random.fill(&mut bytes);
    Guid(bytes)
}
