//! How a node starts. Its data directory names the cluster and the other members. The log and the snapshot restore the
//! state machine, and a join begins this incarnation.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_proto::types::{Guid, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::folder::{Folder, FolderError};
use super::founders::Founders;
use super::starting_view::StartingView;
use crate::command::NodeLife;
use crate::disk::Disk;
use crate::handle::NodeLease;
use crate::kv::Kv;
use crate::outcome::Refusal;
use crate::peer::PeerHandler;
use crate::ports::{Clock, Fencer, Random, StorageCheck};
use crate::raft::Raft;
use crate::raft::config::NodeConfig;
use crate::raft::deciding::tick_alone;
use crate::raft::leadership_transfer::resign_for_predecessor;
use crate::raft::log_health::{LogHealth, LogWatch};
use crate::raft::membership::folder_identity::FolderIdentities;
use crate::raft::membership::log_ends::OwnLog;
use crate::raft::membership::{MemberChanges, Roster, finish_unfinished_changes, follow};
use crate::raft::network::acceptor::{Acceptor, serve};
use crate::raft::network::{
    AddressRefused, HandshakeIdentity, Links, Listener, Network, describe, peer_socket,
};
use crate::raft::node::{Node, PeerServices};
use crate::raft::node_lease::expiry::NodeLeaseExpiry;
use crate::raft::node_lease::fencing::Fencing;
use crate::raft::node_lease::leader_loop::{LeaderLoop, UnderWay, doubt_the_lost};
use crate::raft::node_lease::lessor::Lessor;
use crate::raft::node_lease::renewal::Renewal;
use crate::raft::replica::{Effects, Replica};
use crate::raft::shutdown::Shutdown;
use crate::raft::storage::log_store::LogStore;
use crate::raft::storage::snapshot_store::SnapshotStore;
use crate::raft::storage::state_machine::StateMachine;
use crate::raft::submit::proposer::Proposer;
use crate::raft::submit::reconnect_limiter;
use crate::raft::submit::submit_limiter::SubmitLimiter;
use crate::raft::submit::submitter::Submitter;
use crate::wal::{Position, WalConfig, WalError};

/// How long this host may take to get the address at which the other nodes find this one.
const ADDRESS_WAIT: Duration = Duration::from_secs(30);
const ADDRESS_LOOK: Duration = Duration::from_secs(1);

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error("the data directory belongs to node {folder}, not to node {configured}")]
    OtherNode { folder: NodeId, configured: NodeId },
    #[error(
        "the data directory belongs to cluster {0}, but its log is gone. The node has lost its \
         votes and must not take part again: replace it («holdfast node replace»)"
    )]
    LogMissing(Guid),
    #[error(
        "the log begins after entry {purged}, but the saved snapshot ends with entry {covered}: \
         the entries between them are lost. Check the disk and replace this node: it comes back \
         with an empty data directory and under a new id"
    )]
    SnapshotMissing { purged: u64, covered: u64 },
    #[error(transparent)]
    Address(#[from] AddressRefused),
    #[error("node {0} is not among the members that its data directory names")]
    NotAMember(NodeId),
    #[error(
        "the other nodes connect to node {node} at {logged}, but its configuration file says \
         {configured}: restore cluster.listen. To give a node another address, replace it by one \
         with another id («holdfast node replace»)"
    )]
    OtherAddress { node: NodeId, logged: String, configured: String },
    #[error("the timers cannot be used: {0}")]
    Timers(#[from] openraft::ConfigError),
    #[error("the snapshot cannot be read: {0}")]
    Storage(#[from] std::io::Error),
    #[error("the log cannot be opened: {0}")]
    Log(#[from] WalError),
    #[error(
        "cannot listen for the other nodes on {0}: {1}. If that address is in use, this node runs \
         already, or a copy of it runs: never copy a data directory"
    )]
    Serve(SocketAddr, String),
    #[error("Raft does not run: {0}")]
    Raft(String),
    #[error("the cluster refuses this node: {0}")]
    TurnedAway(String),
    #[error("the cluster refuses the join: {0:?}")]
    JoinRefused(Refusal),
    #[error("the node was shut down before it had joined the cluster")]
    Closed,
}

/// Checks that the snapshot holds all purged entries. Entries are purged only once a durable snapshot holds them, so
/// otherwise that snapshot is lost.
fn check_covered(covered: Option<u64>, purged: Option<Position>) -> Result<(), StartError> {
    match purged {
        Some(Position { index: purged, .. }) if covered.is_none_or(|covered| covered < purged) => {
            Err(StartError::SnapshotMissing { purged, covered: covered.unwrap_or(0) })
        }
        _ => Ok(()),
    }
}

/// Checks the address of every member in the data directory, and returns this node's own.
fn check_addresses(config: &NodeConfig, folder: &Folder) -> Result<SocketAddr, StartError> {
    for address in folder.members().values() {
        peer_socket(address, &config.security)?;
    }
    if !folder.members().contains_key(&config.node) {
        return Err(StartError::NotAMember(config.node));
    }
    Ok(peer_socket(&config.identity.peer_address, &config.security)?)
}

/// The ports that a node needs.
pub struct Ports {
    /// The directory of the log.
    pub disk: Arc<dyn Disk>,
    /// The key-value store of the data directory.
    pub kv: Arc<dyn Kv>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub fencer: Arc<dyn Fencer>,
    pub storage: Arc<dyn StorageCheck>,
    pub peer_handler: Arc<dyn PeerHandler>,
}

/// A node that has joined.
pub struct Started {
    pub node: Arc<Node>,
    /// The effects for this node, from the join on. Earlier ones are derived from the state.
    pub effects: Effects,
}

impl Node {
    /// Starts the node and joins the cluster. Returns once the join is applied here, which needs a quorum. The caller
    /// holds the exclusive lock of the data directory, which proves that earlier processes of this node have ended.
    ///
    /// # Errors
    /// See [`StartError`]. A missing quorum or missing storage is no error: the node waits for it.
    pub async fn start(config: NodeConfig, ports: Ports) -> Result<Started, StartError> {
        Node::start_visibly(config, ports, Arc::default()).await
    }

    /// Starts the node as [`Node::start`] does. Meanwhile, `view` shows what is in the data directory.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn start_visibly(
        config: NodeConfig,
        ports: Ports,
        view: Arc<StartingView>,
    ) -> Result<Started, StartError> {
        let folder = Folder::open(ports.kv.clone()).await?;
        if folder.node() != config.node {
            return Err(StartError::OtherNode { folder: folder.node(), configured: config.node });
        }
        let own_address = check_addresses(&config, &folder)?;
        let closing = Arc::new(Shutdown::default());
        let started =
            Starting { config, ports, folder, closing: closing.clone(), own_address, view };
        let result = started.run().await;
        if result.is_err() {
            closing.close();
        }
        result
    }
}

/// A node that is starting.
pub(super) struct Starting {
    pub(super) config: NodeConfig,
    pub(super) ports: Ports,
    pub(super) folder: Folder,
    closing: Arc<Shutdown>,
    own_address: SocketAddr,
    view: Arc<StartingView>,
}

impl Starting {
    /// Binds this node's address. After a boot, the network may come up later than this node.
    async fn listen(&self) -> Result<Listener, StartError> {
        let begun = Instant::now();
        loop {
            match Listener::bind(self.own_address).await {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrNotAvailable
                        && begun.elapsed() < ADDRESS_WAIT =>
                {
                    tracing::warn!(
                        address = %self.own_address,
                        "waiting until this host has the address of this node"
                    );
                    sleep(ADDRESS_LOOK).await;
                }
                bound => {
                    let failed =
                        |error: io::Error| StartError::Serve(self.own_address, error.to_string());
                    return bound.map_err(failed);
                }
            }
        }
    }

    async fn run(mut self) -> Result<Started, StartError> {
        let folder = self.folder.identity(self.ports.random.as_ref()).await?;
        self.config.identity.folder = Some(folder);
        let waits = self.folder.joins() && !self.folder.is_initialized();
        let roster =
            Roster::new(self.config.node, self.folder.members(), self.folder.arbiters(), waits);
        let speaker = self.handshake_identity(folder, &roster);
        let (replica, effects) = Replica::new(self.config.node);
        self.view.show(replica.clone());
        let known = FolderIdentities::new(self.ports.kv.clone(), replica.clone());
        let (events_tx, events) = mpsc::unbounded_channel();
        let security = self.config.security.clone();
        let closing = self.closing.clone();
        let links = Links::new(speaker.clone(), security, events_tx, known.clone(), closing);
        let (raft, log, led_term) = self.raft(&replica, &links, &speaker.log).await?;
        // Before any contact with other nodes. They would tell a copy of a running node that it has lost its data
        // directory, which would mislead the administrator.
        let listener = self.listen().await?;
        self.find_members(&raft, &roster, &links).await?;
        let parts = self.assemble(&raft, &log, &replica, &links, (&speaker, &known));
        let served = self.serve(listener, &speaker, &raft, &known, &parts);
        self.initialize(&raft, &log, &speaker, (&links, &known)).await?;
        if let Some(term) = led_term {
            let own = self.config.node.0;
            self.closing.spawn(resign_for_predecessor(own, term, roster.members(), links.clone()));
        }
        self.closing.spawn(doubt_the_lost(parts.grants.clone(), parts.submitter.clone(), events));
        let joined = async {
            self.be_brought_in(&raft, &log).await?;
            tokio::select! {
                biased;
                joined = self.join(&parts) => joined,
                never = self.say_who_is_missing(&roster, &links) => match never {},
            }
        };
        let (life, session_prefix) = tokio::select! {
            biased;
            why = served => {
                let why = why.unwrap_or_else(|_| "stopped".to_owned());
                return Err(StartError::Serve(self.own_address, why));
            }
            fatal = crate::raft::node::halted(raft.clone(), log.clone()) => {
                return Err(StartError::Raft(fatal));
            }
            why = known.turned_away() => return Err(StartError::TurnedAway(why)),
            joined = joined => joined?,
        };
        speaker.incarnation.store(life.incarnation.0, Ordering::Release);
        if !self.is_arbiter() {
            self.begin_life(life, &replica, &parts);
        }
        let node = Node {
            life,
            session_prefix,
            raft,
            replica,
            submitter: parts.submitter,
            reads: Default::default(),
            log,
            links,
            roster,
            changes: parts.changes,
            known,
            peer_handler: self.ports.peer_handler.clone(),
            grants: parts.grants,
            fencing: parts.fencing,
            closing: self.closing.clone(),
        };
        let node = Arc::new(node);
        self.closing.spawn(node.clone().watch_raft());
        self.closing.spawn(node.clone().watch_turned_away());
        Ok(Started { node, effects })
    }

    fn handshake_identity(&self, folder: Guid, roster: &Arc<Roster>) -> HandshakeIdentity {
        HandshakeIdentity {
            cluster_id: self.folder.cluster_id(),
            node: self.config.node.0,
            incarnation: Arc::new(AtomicU64::new(0)),
            folder,
            machine_version: self.config.identity.known_version(),
            boot_id: self.config.identity.boot_id.as_str().into(),
            roster: roster.clone(),
            founders: Founders::of(&self.folder),
            log: Arc::new(OwnLog::new(&self.config.identity)),
        }
    }

    /// Reads the members from the log, and follows their changes from now on.
    async fn find_members(
        &self,
        raft: &Raft,
        roster: &Arc<Roster>,
        links: &Arc<Links>,
    ) -> Result<(), StartError> {
        // Once Raft replies, its metrics show the membership in the log.
        let answers = raft.is_initialized().await;
        answers.map_err(|fatal| StartError::Raft(fatal.to_string()))?;
        roster.learn(&raft.server_metrics().borrow_watched().membership_config);
        let configured = &self.config.identity.peer_address;
        if let Some(logged) = roster.own_address().filter(|logged| logged != configured) {
            let node = self.config.node;
            let configured = configured.clone();
            return Err(StartError::OtherAddress { node, logged, configured });
        }
        // A node that waits to be made a member has no members to contact.
        if !roster.is_waiting() {
            links.follow(&roster.members());
        }
        self.closing.spawn(follow(raft.clone(), roster.clone(), links.clone()));
        Ok(())
    }

    pub(super) fn is_arbiter(&self) -> bool {
        self.folder.arbiters().contains(&self.config.node)
    }

    /// Starts Raft. Also returns the term in which the node's previous process led, if it ended as the leader.
    async fn raft(
        &self,
        replica: &Arc<Replica>,
        links: &Arc<Links>,
        own_log: &OwnLog,
    ) -> Result<(Raft, Arc<LogHealth>, Option<u64>), StartError> {
        let identity = self.folder.log_identity();
        let segment_bytes = self.config.snapshots.segment_bytes;
        let sizes = WalConfig { segment_bytes, ..WalConfig::default() };
        let log = LogStore::open(self.ports.disk.clone(), identity, sizes).await?;
        let health = LogHealth::new(log.wal().clone());
        let snapshots = Arc::new(SnapshotStore::new(self.ports.kv.clone()));
        let cluster_id = self.folder.cluster_id();
        let known = self.config.identity.known_version();
        let machine =
            StateMachine::open(known, cluster_id, replica.clone(), snapshots, health.clone())
                .await?;
        check_covered(machine.covered(), log.wal().state().purged)?;
        own_log.opened(log.wal(), machine.position());
        let vote = log.wal().state().vote;
        let won = vote.filter(|vote| vote.committed && vote.node == self.config.node.0);
        let config = Arc::new(self.config.raft(self.is_arbiter())?);
        let network = Network::new(self.config.node.0, links.clone());
        let raft = Raft::new(self.config.node.0, config, network, log, machine)
            .await
            .map_err(|fatal| StartError::Raft(fatal.to_string()))?;
        Ok((raft, health, won.map(|vote| vote.term)))
    }

    fn assemble(
        &self,
        raft: &Raft,
        log: &Arc<LogHealth>,
        replica: &Arc<Replica>,
        links: &Arc<Links>,
        (speaker, known): (&HandshakeIdentity, &Arc<FolderIdentities>),
    ) -> Parts {
        let roster = &speaker.roster;
        let clock = self.ports.clock.clone();
        let granted = Arc::new(NodeLeaseExpiry::default());
        let (proposer, stamping) = Proposer::new(
            raft.clone(),
            log.clone(),
            granted.clone(),
            replica.clone(),
            clock.clone(),
        );
        self.closing.spawn(stamping.run());
        let submitter = Arc::new(Submitter {
            node: self.config.node,
            raft: raft.clone(),
            replica: replica.clone(),
            proposer,
            links: links.clone(),
            lease: Arc::new(NodeLease::default()),
            closing: self.closing.clone(),
            // Before the join, ids belong to no incarnation, and must differ from those of an earlier boot.
            sequence: AtomicU64::new(self.ports.random.next_u64() >> 1),
            delegating: Default::default(),
            turns: SubmitLimiter::new({
                let log = log.clone();
                let raft = raft.clone();
                move || match raft.as_leader() {
                    Ok(_) => log.sync_time(),
                    Err(_) => log.sync_time() + reconnect_limiter::ROUND_TRIP,
                }
            }),
            clock: clock.clone(),
            commits: Arc::default(),
        });
        let grants = Lessor::new(submitter.clone(), clock.clone(), granted);
        let fencing = Fencing::new(submitter.clone(), self.ports.fencer.clone(), clock.clone());
        let duties = LeaderLoop {
            submitter: submitter.clone(),
            grants: grants.clone(),
            clock,
            founding: self.folder.founding().clone(),
            known_version: self.config.identity.known_version(),
            roster: roster.clone(),
            under_way: Arc::new(UnderWay::default()),
        };
        self.closing.spawn(duties.run());
        let waits_for_storage = Arc::<AtomicBool>::default();
        let watch = LogWatch {
            waits_for_storage: waits_for_storage.clone(),
            known: known.clone(),
            own: (speaker.node, speaker.log.life()),
            health: log.clone(),
            submitter: submitter.clone(),
            grants: grants.clone(),
            roster: roster.clone(),
            patience: self.config.timing.election_max,
            arbiter: self.is_arbiter(),
            log_bytes: self.config.snapshots.log_bytes,
        };
        self.closing.spawn(watch.run());
        let changes = MemberChanges::new(submitter.clone(), roster.clone(), links.clone());
        self.closing.spawn(finish_unfinished_changes(changes.clone()));
        Parts { submitter, grants, fencing, changes, log: log.clone(), waits_for_storage }
    }

    /// Serves the other nodes; resolves only if that fails.
    fn serve(
        &self,
        listener: Listener,
        speaker: &HandshakeIdentity,
        raft: &Raft,
        known: &Arc<FolderIdentities>,
        parts: &Parts,
    ) -> oneshot::Receiver<String> {
        let services = PeerServices {
            submitter: parts.submitter.clone(),
            grants: parts.grants.clone(),
            fencing: parts.fencing.clone(),
            changes: parts.changes.clone(),
            peer_handler: self.ports.peer_handler.clone(),
        };
        let acceptor = Acceptor {
            me: speaker.clone(),
            raft: raft.clone(),
            log: parts.log.clone(),
            known: known.clone(),
            services: Arc::new(services),
            closing: self.closing.clone(),
        };
        let (failed_tx, failed) = oneshot::channel();
        let address = self.own_address;
        let security = self.config.security.clone();
        self.closing.spawn(async move {
            let why = match serve(acceptor, listener, security).await {
                Ok(()) => "closed".to_owned(),
                Err(error) => describe(&error),
            };
            tracing::warn!(%address, why, "no longer listening for the other nodes");
            // After the start there is no receiver. The node then counts as cut off.
            let _ = failed_tx.send(why);
        });
        failed
    }

    fn begin_life(&self, life: NodeLife, replica: &Replica, parts: &Parts) {
        replica.begin_life(life);
        parts.submitter.sequence.store(1, Ordering::Release);
        self.closing.spawn(parts.fencing.clone().run());
        let renewal = Renewal {
            life,
            submitter: parts.submitter.clone(),
            grants: parts.grants.clone(),
            log: parts.log.clone(),
            clock: self.ports.clock.clone(),
        };
        self.closing.spawn(renewal.run());
        if let Some(rest) = self.config.delegation {
            replica.decide_alone(life, rest);
            self.closing.spawn(tick_alone(parts.submitter.clone()));
        }
    }
}

/// What several tasks of the node share.
pub(super) struct Parts {
    pub(super) submitter: Arc<Submitter>,
    grants: Arc<Lessor>,
    fencing: Arc<Fencing>,
    pub(super) changes: Arc<MemberChanges>,
    log: Arc<LogHealth>,
    pub(super) waits_for_storage: Arc<AtomicBool>,
}
