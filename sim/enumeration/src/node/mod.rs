//! The keeper's ports to its node, and the life of the node's process.

mod client;
mod log;
mod volume;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_keeper::moving_volumes::{self, VolumePorts};
use holdfast_keeper::ports::{self, Clients, Log, Runtime, Storage};
use holdfast_keeper::response_hold::ResponseHold;
use holdfast_keeper::storage_health::StorageHealth;
use holdfast_keeper::storage_monitor;
use holdfast_machine::command::{ClusterCommand, Command, NodeIncarnation};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::VolumeId;
use parking_lot::Mutex;

use self::volume::Opener;
use crate::helper::HelperDevice;
use crate::kernel::mounts::Reference;
use crate::rules::Rule;
use crate::runtime::time::{sleep, timeout};
use crate::runtime::{Process, now};
use crate::world::{self, DeviceType, TICK, VOLUME};

/// How long a node that stops waits for its volumes to move.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);
const ACTIVATION_INTERVAL: Duration = Duration::from_secs(1);

pub struct Node {
    host: usize,
    incarnation: NodeIncarnation,
    health: StorageHealth,
    response_hold: ResponseHold,
    volume: Mutex<Option<Arc<Reference>>>,
    /// When the client's storage operation began that is in flight.
    operation_start: Mutex<Option<Duration>>,
    operations_begun: AtomicU64,
    is_draining: AtomicBool,
    /// Grows when the clients are disconnected, which discards the responses that they wait for.
    connection: AtomicU64,
}

impl ports::Node for Node {}

impl Runtime for Node {
    fn now(&self) -> Duration {
        now()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        sleep(duration)
    }

    /// While no step happens, a poll finds nothing new but the time, so polls are rare then.
    async fn sleep_until_poll(&self, interval: Duration) {
        let until_next = |period: Duration| {
            period - Duration::from_nanos((now().as_nanos() % period.as_nanos()) as u64)
        };
        let (steps, last_step_at) = world::with(|world| (world.steps, world.last_step_at));
        if interval >= TICK || now() < last_step_at + TICK {
            return sleep(until_next(interval)).await;
        }
        if timeout(until_next(TICK), world::until(|world| world.steps != steps)).await.is_ok() {
            sleep(until_next(interval)).await;
        }
    }

    fn random_number(&self) -> u64 {
        world::with(
            |world| if world.follows(Rule::GenerationsAreRandom) { world.new_number() } else { 4 },
        )
    }
}

impl Clients for Node {
    fn response_hold(&self) -> &ResponseHold {
        &self.response_hold
    }

    fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    /// The client of the model repeats every request.
    fn are_volume_clients_at_rest(self: &Arc<Node>, _: VolumeId) -> bool {
        true
    }

    fn disconnect_clients_of(&self, _: VolumeId, _reason: &'static str) {
        self.connection.fetch_add(1, Ordering::Relaxed);
    }

    /// The client of the model takes no delegation.
    async fn return_delegations(&self, _: VolumeId) {}
}

impl Node {
    /// The log refuses the new version until each member has joined with it, or has been removed.
    async fn wait_for_update(&self) {
        while self.state().version() < NEWEST
            && world::with(|world| world.follows(Rule::NodeWaitsForUpdate))
        {
            sleep(ACTIVATION_INTERVAL).await;
            self.submit(Command::Cluster(ClusterCommand::ActivateVersion { version: NEWEST }))
                .await;
        }
    }

    fn owns_volume(&self) -> bool {
        let state = self.state();
        state.moving_volumes().any(|volume| volume.phase_of(self.incarnation).is_some())
    }

    /// Ends the incarnation in the log, once no operation of a client is in flight.
    async fn leave(&self) {
        self.health.set_attached(VOLUME, false);
        self.disconnect_clients_of(VOLUME, "the node stops");
        while self.oldest_operation_start().is_some() {
            sleep(TICK).await;
        }
        self.submit(Command::Cluster(ClusterCommand::LeaveNode { incarnation: self.incarnation }))
            .await;
    }

    /// Gives up without a quorum.
    async fn stop(&self) {
        self.is_draining.store(true, Ordering::Relaxed);
        let has_lease = || self.has_lease_at(now());
        let started_at = now();
        while self.owns_volume() && has_lease() && now() < started_at + HAND_OVER_TIMEOUT {
            sleep(TICK).await;
        }
        // A node that cannot leave is fenced by the others.
        let _ = timeout(HAND_OVER_TIMEOUT, self.leave()).await;
    }
}

/// The life of a node's process.
pub async fn run(host: usize) {
    let is_stopping = || world::until(|world| world.hosts[host].is_shutting_down);
    tokio::select! {
        biased;
        () = is_stopping() => return,
        () = world::until(|world| world.is_in_contact(host)) => {}
    }
    let node = Arc::new(Node {
        host,
        incarnation: world::with(|world| world.join(host, NEWEST)),
        health: StorageHealth::default(),
        response_hold: ResponseHold::default(),
        volume: Mutex::default(),
        operation_start: Mutex::default(),
        operations_begun: AtomicU64::new(0),
        is_draining: AtomicBool::new(false),
        connection: AtomicU64::new(0),
    });
    let must_restart = || world::until(|world| world.must_restart(host, node.incarnation));
    tokio::select! {
        biased;
        () = node.wait_for_update() => {}
        () = must_restart() => return,
    }
    let ports = VolumePorts {
        id: VOLUME,
        is_replicated: world::with(|world| world.device_type == DeviceType::Drbd),
        user_id: None,
        device: Arc::new(HelperDevice { host }),
        opener: Arc::new(Opener { host }),
    };
    let process = Process::current();
    process.spawn(moving_volumes::start(&node, ports));
    if !world::with(|world| world.follows(Rule::OnlyKeeperAdmitsClients)) {
        node.health.set_attached(VOLUME, true);
    }
    process.spawn(storage_monitor::run(Arc::clone(&node)));
    process.spawn(client::run(Arc::clone(&node)));
    let ends_by_itself = async {
        tokio::select! {
            biased;
            () = is_stopping() => node.stop().await,
            () = node.health.restart_required() => node.leave().await,
        }
    };
    tokio::select! {
        biased;
        () = must_restart() => {}
        () = ends_by_itself => {}
    }
}
