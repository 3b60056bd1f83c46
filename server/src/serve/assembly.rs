//! Assembles a node: connects each port with its implementation.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use holdfast_admin::monitoring::{self, LogTimes};
use holdfast_admin::{AdminService, BeforeJoin, Membership, NodeView};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::Member;
use holdfast_cluster::ports::{Clock, Random};
use holdfast_cluster::raft::{self, PeerCredentials, PeerSecurity};
use holdfast_cluster::signal::Signal;
use holdfast_host::addresses::AddressPort;
use holdfast_host::addresses::linux::{HostInterface, HostInterfaces};
use holdfast_host::audit;
use holdfast_host::certificates::{
    CertificateFolder, ENDS_SOON, ParcelFolder, Validity, date, keep_current,
};
use holdfast_host::clock::HostClock;
use holdfast_host::config::NodeConfig;
use holdfast_host::fence::{FenceContext, FenceLog, NodeFencer, WatchdogFeeder, start_watchdog};
use holdfast_host::folder::NodeFolder;
use holdfast_host::random::HostRandom;
use holdfast_node::Node;
use holdfast_node::auth::{NameService, SystemKerberos, Winbind};
use holdfast_node::doctor::network::PathLimits;
use holdfast_node::service::TroubleReport;
use holdfast_node::tasks::coherence_keeper;
use holdfast_node::tasks::domain_keeper::DomainKeeper;
use holdfast_node::tasks::peer_responder::PeerResponder;
use holdfast_node::tasks::storage_monitor;
use holdfast_proto::types::{Guid, NodeId};
use holdfast_smb::incarnation::{Incarnation, LEAVE_WAIT, leave};
use holdfast_smb::witness::WitnessService;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::faults::OwnProcess;
use super::readmission::ReadmittedStorage;
use super::storage::{Storage, Unserved, Volumes};
use super::systemd::Reports;
use super::{Held, identity, process, watchdog_device};

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// How the life of a node ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// The process was asked to end.
    Asked,
    /// A mount is dead, or is not the cluster's volume. The process has to start anew and wait for
    /// the right storage.
    WithoutStorage,
}

/// Runs the node until it is asked to end, or cannot go on.
pub async fn run(
    config: &NodeConfig,
    snapshots: raft::Snapshots,
    held: &Held,
    asked_to_end: impl Future<Output = ()>,
) -> Result<Ended, Error> {
    let reports = Reports::from_environment();
    let asked_to_end = async {
        asked_to_end.await;
        reports.stop();
    };
    tokio::pin!(asked_to_end);
    let clock: Arc<dyn Clock> = Arc::new(HostClock);
    let random: Arc<dyn Random> = Arc::new(HostRandom);
    let fencings = Arc::<FenceLog>::default();
    let peers = Arc::<PeerResponder>::default();
    let floating = open_interface(config)?;
    let descriptors = process::descriptors_for_opens();

    let view = Arc::<raft::StartingView>::default();
    let (ports, storage, cluster_id, waits) =
        ports(config, held, &clock, &random, &fencings, &peers).await?;
    let security = security(config, held, cluster_id, &clock)?;
    let credentials = security.credentials().cloned();
    let cluster_config = cluster_config(config, held, security, snapshots);
    let membership = Arc::<OnceLock<Membership>>::default();
    let stop = Signal::default();
    let before = BeforeJoin { view: view.clone(), last_written: held.folder.log_written() };
    let admin = admin_service(config, &membership, fencings.clone(), waits, &storage, before);
    monitoring::begin(config.metrics.as_ref(), &admin);
    let cluster_runtime = Arc::default();
    reports.begin(&admin, &cluster_runtime);
    let admin = holdfast_admin::serve(&held.folder, admin, stop.wait());
    tokio::pin!(admin);

    let cluster_thread = raft::ClusterThread::begin()?;
    cluster_thread.handle().map(|runtime| cluster_runtime.set(runtime));
    let started = tokio::select! {
        biased;
        () = &mut asked_to_end => return Ok(Ended::Asked),
        ended = &mut admin => return Err(admin_ended(ended)),
        started = cluster_thread.start_node(cluster_config, ports, view) => started?,
    };
    let member = started.node;
    tracing::info!(incarnation = member.life().incarnation.0, "joined");
    // The join has proven that the earlier lives of this node are over. No other node needs their
    // locks any more.
    held.life_lock.forget_earlier(&held.folder)?;

    let joined =
        Joined { config, member, clock, random, credentials, descriptors, fencings, membership };
    if joined.member.is_arbiter() {
        joined.server(Volumes::new());
        return arbitrate(&joined.member, asked_to_end, admin).await.map(|()| Ended::Asked);
    }
    let settled = tokio::select! {
        biased;
        () = &mut asked_to_end => Ok(None),
        ended = &mut admin => Err(Unserved::Failed(admin_ended(ended))),
        settled = storage.volumes.settle(&*joined.member) => settled.map(Some),
    };
    let volumes = match settled {
        Ok(Some(volumes)) => volumes,
        ended => return end_unserved(&joined.member, ended).await,
    };
    let node = joined.server(volumes);
    let feeder = joined.start_watchdogs(&node).await?;
    let _keeper = follow_domain(&node, &held.folder);
    test_coherence(config, &node);
    let listen = &config.smb_listen;
    let incarnation = Incarnation::begin(node.clone(), &peers, started.effects, listen, floating);
    let serving = Serving::new(config, &node, incarnation);
    joined.serve(&node, &serving, &storage, feeder, asked_to_end, admin).await
}

fn admin_service(
    config: &NodeConfig,
    membership: &Arc<OnceLock<Membership>>,
    fencings: Arc<FenceLog>,
    waits: bool,
    storage: &Arc<ReadmittedStorage>,
    before: BeforeJoin,
) -> Arc<AdminService> {
    let volumes = config.volumes.keys().copied().collect();
    let membership = membership.clone();
    let storage = storage.clone();
    let service =
        AdminService::new(config.id, membership, fencings, volumes, waits, storage, before);
    Arc::new(service.with_audit_directory(config.folder.join(audit::DIRECTORY)))
}

/// Ends a node that has served no client, because it was asked to end or its storage has failed.
async fn end_unserved(
    member: &raft::Node,
    ended: Result<Option<Volumes>, Unserved>,
) -> Result<Ended, Error> {
    leave(member).await;
    member.shutdown().await;
    ended.map_or_else(without_storage, |_| Ok(Ended::Asked))
}

/// How long a node leaves a directory to the log after another node has needed it.
const DELEGATION_REST: Duration = Duration::from_secs(2);

fn cluster_config(
    config: &NodeConfig,
    held: &Held,
    security: PeerSecurity,
    snapshots: raft::Snapshots,
) -> raft::NodeConfig {
    if !config.delegation {
        tracing::info!("cluster.delegation is off: every open of this node takes a log entry");
    }
    raft::NodeConfig {
        node: config.id,
        identity: identity(config, held),
        security,
        timing: config.timers.into(),
        snapshots,
        delegation: config.delegation.then_some(DELEGATION_REST),
    }
}

/// What serves clients.
struct Serving {
    incarnation: Incarnation,
    witness: Option<WitnessService>,
}

impl Serving {
    fn new(config: &NodeConfig, node: &Arc<Node>, incarnation: Incarnation) -> Serving {
        let begin = |settings| WitnessService::begin(node.clone(), &settings);
        Serving { incarnation, witness: config.witness.map(begin) }
    }
}

/// A process that has joined the cluster, and what its server needs.
struct Joined<'a> {
    config: &'a NodeConfig,
    member: Arc<raft::Node>,
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    credentials: Option<Arc<PeerCredentials>>,
    /// How many file descriptors opens may have at a time.
    descriptors: usize,
    fencings: Arc<FenceLog>,
    /// Where the admin service finds the node.
    membership: Arc<OnceLock<Membership>>,
}

impl Joined<'_> {
    /// Makes the server over these volumes, and shows it to the admin service.
    fn server(&self, volumes: Volumes) -> Arc<Node> {
        let clock = self.clock.clone();
        let random = self.random.clone();
        let node = Node::new(self.member.clone(), volumes, clock, random, self.descriptors);
        let node = Arc::new(node);
        node.storage.set_timers(self.config.timers.storage);
        node.audit.write_to(self.config.folder.join(audit::DIRECTORY));
        node.set_host_users(Arc::new(NameService::default()));
        if self.config.allow_faults {
            tracing::warn!("administrators may let this node fail (testing.allow_faults)");
            let fencings = self.fencings.clone();
            node.allow_faults(Arc::new(OwnProcess { fencings }));
        }
        if self.config.metrics.is_some() {
            node.metrics.enable();
            // Ends with the process.
            tokio::spawn(monitoring::time_takeovers(node.clone()));
        }
        let listened = self.config.smb_listen.iter().map(SocketAddr::ip).collect();
        node.addresses.set_host(Arc::new(HostInterfaces), listened);
        let report =
            trouble_report(self.member.clone(), self.credentials.clone(), self.fencings.clone());
        node.set_trouble_report(report);
        let clock = (self.clock.clone(), self.credentials.clone());
        let membership = membership(self.config, &self.member, &node, clock);
        assert!(self.membership.set(membership).is_ok(), "a process joins once");
        node
    }

    /// Starts the watchdog of this process, and arms the device of the host. A node that cannot arm it leaves.
    async fn start_watchdogs(&self, node: &Node) -> Result<Option<WatchdogFeeder>, Error> {
        let lease = self.member.node_lease().clone();
        start_watchdog(lease, node.gate.operations(), self.clock.clone())?;
        let armed = watchdog_device::arm(self.config, node);
        if armed.is_err() {
            leave(&self.member).await;
            self.member.shutdown().await;
        }
        armed
    }

    /// Serves clients until the node is asked to end, is removed, or cannot go on.
    async fn serve(
        &self,
        node: &Arc<Node>,
        serving: &Serving,
        storage: &Arc<ReadmittedStorage>,
        feeder: Option<WatchdogFeeder>,
        mut asked_to_end: Pin<&mut impl Future<Output = ()>>,
        mut admin: Pin<&mut impl Future<Output = Result<(), Error>>>,
    ) -> Result<Ended, Error> {
        let member = &self.member;
        let own = node.clone();
        let lease = member.node_lease().clone();
        let may_touch = move || lease.holds(own.clock.boot()) && !own.service.is_withdrawn();
        let collecting = tokio::spawn(storage.volumes.clone().collect_streams(may_touch));
        // Ends with the process.
        tokio::spawn(storage_monitor::run(node.clone()));
        let why = tokio::select! {
            biased;
            () = &mut asked_to_end => Ok(Ended::Asked),
            // Without the log no open can be released. The nodes that take over must not wait for this one.
            halted = member.halted() => return Err(format!("this node cannot go on: {halted}").into()),
            () = node.service.retired() => {
                tracing::info!("removed from the cluster: nothing is left to do here");
                member.shutdown().await;
                watchdog_device::disarm(feeder, self.config, node).await;
                return Ok(Ended::Asked);
            }
            ended = &mut admin => Err(admin_ended(ended)),
            () = node.storage.lost() => Ok(Ended::WithoutStorage),
            unserved = storage.volumes.watch(&**member) => without_storage(unserved),
        };
        collecting.abort();
        if matches!(why, Ok(Ended::WithoutStorage)) {
            storage.end_if_clients_are_evicted();
        }
        if let Some(witness) = &serving.witness {
            witness.leave().await;
        }
        let why = match why {
            // Calls that hang can delay this end for any time.
            Ok(Ended::WithoutStorage) => tokio::select! {
                biased;
                () = serving.incarnation.end_without_storage(member) => why,
                () = asked_to_end => Ok(Ended::Asked),
                ended = admin => Err(admin_ended(ended)),
            },
            _ => {
                serving.incarnation.end(member).await;
                why
            }
        };
        watchdog_device::disarm(feeder, self.config, node).await;
        why
    }
}

/// Tests the volumes against other hosts. A node that only its own host can reach needs no test.
fn test_coherence(config: &NodeConfig, node: &Arc<Node>) {
    if !config.peer_listen.ip().is_loopback() {
        // The task ends with the process.
        coherence_keeper::start(node);
    }
}

/// Lets users of the cluster's domain log on, and keeps the node's keytab current until the result is dropped. The first
/// keytab is read before a client connects.
fn follow_domain(node: &Arc<Node>, folder: &NodeFolder) -> JoinSet<()> {
    let kerberos = Arc::<SystemKerberos>::default();
    node.set_kerberos(kerberos.clone());
    let winbind = Arc::<Winbind>::default();
    node.set_domain_passwords(winbind.clone());
    node.domain_names.set_directory(winbind);
    let mut keeper = DomainKeeper::new(node.clone(), kerberos, folder.clone());
    keeper.follow();
    let mut tasks = JoinSet::new();
    tasks.spawn(keeper.run());
    tasks
}

/// What the admin service needs of a node that has joined.
fn membership(
    config: &NodeConfig,
    member: &Arc<raft::Node>,
    node: &Arc<Node>,
    (clock, credentials): (Arc<dyn Clock>, Option<Arc<PeerCredentials>>),
) -> Membership {
    let path_limits = PathLimits {
        heartbeat: config.timers.heartbeat,
        election: config.timers.election_min,
        lease: raft::NODE_LEASE,
    };
    let view = MemberView { member: member.clone(), node: node.clone(), clock, credentials };
    let cluster: Arc<dyn Cluster> = member.clone();
    let log_times = LogTimes { commits: member.commits(), syncs: member.syncs() };
    Membership { cluster, view: Arc::new(view), node: node.clone(), path_limits, log_times }
}

/// Finds out what is wrong with the log, the certificates and the fence of this node, for the status on other nodes.
fn trouble_report(
    member: Arc<raft::Node>,
    credentials: Option<Arc<PeerCredentials>>,
    fencings: Arc<FenceLog>,
) -> TroubleReport {
    Arc::new(move || {
        let log = member.log_trouble().map(|why| format!("log: {why}"));
        let until = credentials.as_ref().and_then(|it| Validity::of(it));
        let until = until.map(|until| until.node.min(until.authority));
        let ends = until.filter(|until| *until < HostClock.wall() + ENDS_SOON);
        let ends = ends.map(|until| format!("its certificate is valid until {}", date(until)));
        log.into_iter().chain(ends).chain(fencings.troubles()).collect()
    })
}

/// Runs an arbiter, which votes and keeps the log. It uses no storage, and has nothing to give back
/// at the end.
async fn arbitrate(
    member: &raft::Node,
    asked_to_end: Pin<&mut impl Future<Output = ()>>,
    admin: Pin<&mut impl Future<Output = Result<(), Error>>>,
) -> Result<(), Error> {
    let why = tokio::select! {
        biased;
        () = asked_to_end => Ok(()),
        halted = member.halted() => return Err(format!("this node cannot go on: {halted}").into()),
        why = member.turned_away() => Err(format!("the cluster refuses this node: {why}").into()),
        ended = admin => Err(admin_ended(ended)),
    };
    if timeout(LEAVE_WAIT, member.leave()).await.is_err() {
        tracing::warn!("nobody took leadership over");
    }
    member.shutdown().await;
    why
}

fn admin_ended(how: Result<(), Error>) -> Error {
    match how {
        Ok(()) => "the admin service ended by itself".into(),
        Err(error) => format!("the admin service: {error}").into(),
    }
}

/// Decides whether a node without its storage starts anew, to wait for it, or fails.
fn without_storage(why: Unserved) -> Result<Ended, Error> {
    match why {
        Unserved::Other(volume, why) => {
            tracing::error!("volume {} {why}", volume.0);
            Ok(Ended::WithoutStorage)
        }
        Unserved::Failed(error) => Err(error),
    }
}

/// What the admin service reports about this node besides the cluster's state.
struct MemberView {
    member: Arc<raft::Node>,
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    credentials: Option<Arc<PeerCredentials>>,
}

#[async_trait]
impl NodeView for MemberView {
    async fn leader(&self) -> Option<NodeId> {
        self.member.leader().await
    }

    fn log_trouble(&self) -> Option<String> {
        self.member.log_trouble()
    }

    fn listen_trouble(&self) -> Option<String> {
        self.node.service.listen_trouble()
    }

    fn is_arbiter(&self) -> bool {
        self.member.is_arbiter()
    }

    fn is_serving(&self) -> bool {
        let lease = self.member.node_lease();
        lease.is_connected()
            && lease.holds(self.clock.boot())
            && !self.is_withdrawn()
            && !self.node.storage.is_down(self.clock.boot())
            && self.node.service.is_listening()
    }

    fn is_withdrawn(&self) -> bool {
        self.node.service.is_withdrawn()
    }

    async fn unreached(&self) -> Vec<(Member, String)> {
        match self.member.node_lease().is_connected() {
            true => Vec::new(),
            false => self.member.unreached().await,
        }
    }

    fn certificates(&self) -> Option<Validity> {
        Validity::of(self.credentials.as_ref()?)
    }
}

async fn ports(
    config: &NodeConfig,
    held: &Held,
    clock: &Arc<dyn Clock>,
    random: &Arc<dyn Random>,
    fencings: &Arc<FenceLog>,
    peers: &Arc<PeerResponder>,
) -> Result<(raft::Ports, Arc<ReadmittedStorage>, Guid, bool), Error> {
    let stores = held.folder.open_stores().await?;
    let cluster_id = held.folder.check_members(config, &stores).await?;
    let waits = held.folder.waits_to_be_added(&stores).await?;
    let fencer = fencer(config, held, cluster_id, clock, fencings);
    let storage = ReadmittedStorage::begin(config, Storage::new(config, cluster_id), &fencer);
    let ports = raft::Ports {
        disk: stores.disk,
        kv: stores.kv,
        clock: Arc::clone(clock),
        random: Arc::clone(random),
        fencer,
        storage: storage.clone(),
        peer_handler: peers.clone(),
    };
    Ok((ports, storage, cluster_id, waits))
}

fn fencer(
    config: &NodeConfig,
    held: &Held,
    cluster_id: Guid,
    clock: &Arc<dyn Clock>,
    fencings: &Arc<FenceLog>,
) -> Arc<NodeFencer> {
    let context = FenceContext {
        own: config.id,
        own_address: config.peer_listen.ip(),
        process: held.stamp.clone(),
        cluster: cluster_id,
        volume: None,
        volumes: config.volumes.clone(),
        folder: config.folder.clone(),
        clock: Arc::clone(clock),
        log: Arc::clone(fencings),
    };
    let fencer = Arc::new(NodeFencer::new(&config.fence, context));
    // The task ends with the runtime, and so with the process.
    tokio::spawn(fencer.clone().keep_checking());
    fencer
}

/// How this node and the others authenticate each other.
fn security(
    config: &NodeConfig,
    held: &Held,
    cluster_id: Guid,
    clock: &Arc<dyn Clock>,
) -> Result<PeerSecurity, Error> {
    let Some(path) = &config.certificates else { return Ok(PeerSecurity::Loopback) };
    let folder = CertificateFolder::at(path);
    let credentials = folder
        .credentials(cluster_id, config.id)
        .map_err(|error| format!("cluster.certificates: {error}"))?;
    let parcels = ParcelFolder::at(held.folder.parcels(), Arc::clone(clock));
    let credentials = Arc::new(credentials.with_parcels(Arc::new(parcels)));
    // The task ends with the runtime, and so with the process.
    tokio::spawn(keep_current(folder, credentials.clone(), Arc::clone(clock)));
    Ok(PeerSecurity::Certificates(credentials))
}

fn open_interface(config: &NodeConfig) -> Result<Option<Arc<dyn AddressPort>>, Error> {
    let Some(name) = &config.address_interface else { return Ok(None) };
    let interface =
        HostInterface::open(name).map_err(|why| format!("addresses.interface: {why}"))?;
    Ok(Some(Arc::new(interface)))
}
