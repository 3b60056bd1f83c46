//! Stands in for the node around the real keeper of moving volumes and the real storage monitor.
//!
//! The types have the names and the methods that those use of `holdfast_node`.

mod client;
pub mod cluster;
pub mod volume;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_machine::command::{ClusterCommand, Command};
use holdfast_proto::types::VolumeId;

use self::cluster::{Cluster, Ended};
use self::volume::{Opener, Vfs, Volume, Volumes};
use crate::helper::HelperDevice;
use crate::moving_volumes::{self, VolumePorts};
use crate::response_hold::ResponseHold;
use crate::runtime::time::{sleep, timeout};
use crate::runtime::{self, Process};
use crate::storage_health::StorageHealth;
use crate::storage_monitor;
use crate::world::{self, DeviceType, TICK, VOLUME};

/// How long a node that stops waits for its volumes to move.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Node {
    pub cluster: Cluster,
    pub clock: Box<dyn Clock>,
    pub random: Random,
    pub gate: Gate,
    pub service: Service,
    pub storage_health: StorageHealth,
    pub volumes: Volumes,
    pub watches: Watches,
    /// Grows when the clients are disconnected, which discards the responses that they wait for.
    connection: AtomicU64,
}

pub trait Clock: Send + Sync {
    fn boot(&self) -> Duration;
}

struct VirtualClock;

impl Clock for VirtualClock {
    fn boot(&self) -> Duration {
        runtime::now()
    }
}

pub struct Random;

impl Random {
    pub fn next_u64(&self) -> u64 {
        world::with(|world| world.new_number())
    }
}

pub struct Gate {
    cluster: Cluster,
    pub response_hold: ResponseHold,
    /// When the client's storage operation began that is in flight.
    operation_start: runtime::mutex::Mutex<Option<Duration>>,
}

impl Gate {
    pub async fn wait_for_node_lease(&self) -> Result<(), Ended> {
        self.cluster.node_lease().wait_until_valid(&VirtualClock).await.then_some(()).ok_or(Ended)
    }

    pub fn oldest_start(&self) -> Option<Duration> {
        *self.operation_start.lock()
    }
}

#[derive(Default)]
pub struct Service {
    is_draining: AtomicBool,
}

impl Service {
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }
}

pub struct Watches;

impl Watches {
    pub fn forget_volume(&self, _: VolumeId) {}
}

/// The name under which a node's files on a volume are made.
pub struct Issuer;

impl Node {
    pub fn volume(&self, _: VolumeId) -> Option<Volume> {
        self.volumes.get()
    }

    pub fn new_volume(&self, vfs: Arc<dyn Vfs>) -> Volume {
        Volume::new(vfs)
    }

    pub fn issuer(&self) -> Issuer {
        Issuer
    }

    /// The model has no floating addresses: a client tries each node.
    pub fn holds_address_of(&self, _: VolumeId) -> bool {
        false
    }

    /// The client of the model repeats every request.
    pub fn are_volume_clients_at_rest(&self, _: VolumeId) -> bool {
        true
    }

    pub fn disconnect_clients_of(&self, _: VolumeId, _reason: &str) {
        self.connection.fetch_add(1, Ordering::Relaxed);
    }

    pub fn mark_fenced_by_storage(&self) {
        unreachable!("the file system of the model reports no fence")
    }

    fn owns_volume(&self) -> bool {
        let state = self.cluster.state();
        state.moving_volumes().any(|volume| volume.phase_of(self.cluster.incarnation()).is_some())
    }

    /// Ends the incarnation in the log, once no operation of a client is in flight.
    async fn leave(&self) {
        self.storage_health.set_attached(VOLUME, false);
        self.disconnect_clients_of(VOLUME, "the node stops");
        while self.gate.oldest_start().is_some() {
            sleep(TICK).await;
        }
        self.cluster
            .submit(Command::Cluster(ClusterCommand::LeaveNode {
                incarnation: self.cluster.incarnation(),
            }))
            .await;
    }

    /// Gives up without a quorum.
    async fn stop(&self) {
        self.service.is_draining.store(true, Ordering::Relaxed);
        let has_lease = || self.cluster.node_lease().is_valid_at(runtime::now());
        let started_at = runtime::now();
        while self.owns_volume() && has_lease() && runtime::now() < started_at + HAND_OVER_TIMEOUT {
            sleep(TICK).await;
        }
        // A node that cannot leave is fenced by the others.
        let _ = timeout(HAND_OVER_TIMEOUT, self.leave()).await;
    }
}

/// The life of a node's process.
pub async fn run(host: usize) {
    let is_stopping = || world::until(|world| world.hosts[host].is_shutting_down);
    real_tokio::select! {
        biased;
        () = is_stopping() => return,
        () = world::until(|world| world.is_in_contact(host)) => {}
    }
    let cluster = Cluster::join(host);
    let node = Arc::new(Node {
        cluster,
        clock: Box::new(VirtualClock),
        random: Random,
        gate: Gate {
            cluster,
            response_hold: Default::default(),
            operation_start: Default::default(),
        },
        service: Service::default(),
        storage_health: StorageHealth::new(std::iter::empty()),
        volumes: Volumes::default(),
        watches: Watches,
        connection: AtomicU64::new(0),
    });
    let ports = VolumePorts {
        id: VOLUME,
        is_replicated: world::with(|world| world.device_type == DeviceType::Drbd),
        user_id: None,
        device: Arc::new(HelperDevice { host }),
        opener: Arc::new(Opener { host }),
    };
    let process = Process::current();
    process.spawn(moving_volumes::start(&node, ports));
    process.spawn(storage_monitor::run(Arc::clone(&node)));
    process.spawn(client::run(host, Arc::clone(&node)));
    let ends_by_itself = async {
        real_tokio::select! {
            biased;
            () = is_stopping() => node.stop().await,
            () = node.storage_health.restart_required() => node.leave().await,
        }
    };
    real_tokio::select! {
        biased;
        () = world::until(|world| world.must_restart(host, cluster.incarnation())) => {}
        () = ends_by_itself => {}
    }
}
