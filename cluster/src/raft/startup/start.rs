//! How a node starts. Its data directory names the cluster and the other members. The log and the snapshot restore the
//! state machine, and a join begins this incarnation.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_proto::types::{Guid, Incarnation};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::context::{MemberPorts, MemberStartup, StartupServices};
use super::data_directory::{DataDirectoryRecord, DirectoryRecordError};
use super::error::StartError;
use super::founders::founding_members;
use super::view::StartupView;
use crate::command::NodeIncarnation;
use crate::delegation::maintenance::{run_maintenance, submit_requests};
use crate::handle::NodeLease;
use crate::peer_address::AddressSyntaxError;
use crate::raft::config::MemberConfig;
use crate::raft::leader_placement::attract_leadership;
use crate::raft::leadership_transfer::resign_for_predecessor;
use crate::raft::log_health::LogHealth;
use crate::raft::log_monitor::LogMonitor;
use crate::raft::member::{ClusterMember, MemberServices};
use crate::raft::membership::{MemberChangeExecutor, finish_unfinished_changes, track_membership};
use crate::raft::network::acceptor::{PeerAcceptor, serve};
use crate::raft::network::{
    HandshakeIdentity, PeerAddressError, PeerLinks, PeerListener, RaftClientFactory,
    format_error_chain, parse_peer_address,
};
use crate::raft::node_lease::expiry::GrantedLeases;
use crate::raft::node_lease::fencing::FencingService;
use crate::raft::node_lease::grantor::LeaseGrantor;
use crate::raft::node_lease::leader_loop::{InFlightCommands, LeaderLoop};
use crate::raft::node_lease::lost_links::LostLinkWatcher;
use crate::raft::node_lease::renewal::LeaseRenewer;
use crate::raft::peers::identities::PeerIdentities;
use crate::raft::peers::log_ends::OwnLogEnd;
use crate::raft::peers::roster::MemberRoster;
use crate::raft::replica::{EffectReceiver, LocalReplica};
use crate::raft::storage::Raft;
use crate::raft::storage::log_store::LogStore;
use crate::raft::storage::snapshot_store::SnapshotStore;
use crate::raft::storage::state_machine::StateMachine;
use crate::raft::submit::proposer::EntryProposer;
use crate::raft::submit::reconnect_limiter;
use crate::raft::submit::submit_limiter::SubmitLimiter;
use crate::raft::submit::submitter::CommandSubmitter;
use crate::raft::task_scope::TaskScope;
use crate::wal::{LogPosition, WalConfig};

/// How long this host may take to get the address at which the other nodes find this one.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(30);
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that the snapshot holds all purged entries. Entries are purged only once a durable snapshot holds them, so
/// otherwise that snapshot is lost.
fn check_snapshot_covers_purged(
    covered: Option<u64>,
    purged: Option<LogPosition>,
) -> Result<(), StartError> {
    match purged {
        Some(LogPosition { index: purged, .. })
            if covered.is_none_or(|covered| covered < purged) =>
        {
            Err(StartError::SnapshotMissing { purged, covered: covered.unwrap_or(0) })
        }
        _ => Ok(()),
    }
}

/// Checks the address of every member in the data directory, and returns this node's own.
fn check_addresses(
    config: &MemberConfig,
    data_directory: &DataDirectoryRecord,
) -> Result<SocketAddr, StartError> {
    for address in data_directory.members().values() {
        parse_peer_address(address, &config.security)?;
    }
    if !data_directory.members().contains_key(&config.node) {
        return Err(StartError::NotAMember(config.node));
    }
    parse_peer_address(&config.member_address(), &config.security)?;
    let own = &config.identity.peer_address;
    own.parse().map_err(|_| PeerAddressError::from(AddressSyntaxError::Address(own.clone())).into())
}

/// A node that has joined.
pub struct StartedMember {
    pub node: Arc<ClusterMember>,
    /// The effects for this node, from the join on. Earlier ones are derived from the state.
    pub effects: EffectReceiver,
}

impl ClusterMember {
    /// Starts the node and joins the cluster. Returns once the join is applied here, which needs a quorum, and the
    /// version barrier is open. The caller holds the exclusive lock of the data directory, which proves that earlier
    /// processes of this node have ended.
    ///
    /// # Errors
    /// See [`StartError`]. A missing quorum or missing storage is no error: the node waits for it.
    pub async fn start(
        config: MemberConfig,
        ports: MemberPorts,
    ) -> Result<StartedMember, StartError> {
        ClusterMember::start_with_view(config, ports, Arc::default()).await
    }

    /// Starts the node as [`ClusterMember::start`] does. Meanwhile, `view` shows what is in the data directory.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_with_view(
        config: MemberConfig,
        ports: MemberPorts,
        view: Arc<StartupView>,
    ) -> BoxFuture<'static, Result<StartedMember, StartError>> {
        // An `async fn` is compiled in the crate that awaits it. Boxed here, Raft is optimised with this crate, and not
        // compiled again for each change of the command line.
        Box::pin(ClusterMember::open_and_join(config, ports, view))
    }

    async fn open_and_join(
        config: MemberConfig,
        ports: MemberPorts,
        view: Arc<StartupView>,
    ) -> Result<StartedMember, StartError> {
        let data_directory = DataDirectoryRecord::open(ports.kv.clone()).await?;
        if data_directory.node() != config.node {
            return Err(StartError::OtherNode {
                stored: data_directory.node(),
                configured: config.node,
            });
        }
        let own_address = check_addresses(&config, &data_directory)?;
        let tasks = Arc::new(TaskScope::default());
        let startup = MemberStartup {
            config,
            ports,
            data_directory,
            tasks: tasks.clone(),
            own_address,
            view,
        };
        let result = startup.run().await;
        if result.is_err() {
            tasks.close();
        }
        result
    }
}

impl MemberStartup {
    /// Binds this node's address. After a boot, the network may come up later than this node.
    async fn listen(&self) -> Result<PeerListener, StartError> {
        let started_at = Instant::now();
        loop {
            match PeerListener::bind(self.own_address).await {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrNotAvailable
                        && started_at.elapsed() < ADDRESS_TIMEOUT =>
                {
                    tracing::warn!(
                        address = %self.own_address,
                        "waiting until this host has the address in cluster.listen"
                    );
                    sleep(ADDRESS_POLL_INTERVAL).await;
                }
                bound => {
                    let failed =
                        |error: io::Error| StartError::Serve(self.own_address, error.to_string());
                    return bound.map_err(failed);
                }
            }
        }
    }

    async fn run(mut self) -> Result<StartedMember, StartError> {
        let directory_id = self.data_directory.directory_id(self.ports.random.as_ref()).await?;
        self.config.identity.data_directory_id = Some(directory_id);
        let roster = self.initial_roster();
        let handshake = self.handshake_identity(directory_id, &roster);
        let (replica, effects) = LocalReplica::new(self.config.node);
        self.view.set_replica(replica.clone());
        let identities = PeerIdentities::new(self.ports.kv.clone(), replica.clone());
        let (events_tx, events) = mpsc::unbounded_channel();
        let security = self.config.security.clone();
        let tasks = self.tasks.clone();
        let links =
            PeerLinks::new(handshake.clone(), security, events_tx, identities.clone(), tasks);
        let (raft, log_health, led_term) =
            self.start_raft(&replica, &links, &handshake.log_end).await?;
        // Before any contact with other nodes. They would tell a copy of a running node that it has lost its data
        // directory, which would mislead the administrator.
        let listener = self.listen().await?;
        self.load_members(&raft, &roster, &links).await?;
        let services =
            self.start_services(&raft, &log_health, &replica, &links, (&handshake, &identities));
        let served = self.serve(listener, &handshake, &raft, &identities, &services);
        self.initialize(&raft, &log_health, &handshake, (&links, &identities)).await?;
        if let Some(term) = led_term {
            let own = self.config.node.0;
            self.tasks.spawn(resign_for_predecessor(own, term, roster.members(), links.clone()));
        }
        let lost_links = LostLinkWatcher {
            grantor: services.grantor.clone(),
            submitter: services.submitter.clone(),
            roster: roster.clone(),
            log_health: log_health.clone(),
        };
        self.tasks.spawn(lost_links.run(events));
        let joined = async {
            self.wait_for_admission(&raft, &log_health).await?;
            let no_incarnation = NodeIncarnation { node: self.config.node, number: Incarnation(0) };
            let voter = self.new_member(no_incarnation, 0, &services, &identities);
            self.wait_for_updated_programs(&services, voter).await;
            self.ports.storage.begin();
            tokio::select! {
                biased;
                joined = self.join(&services) => joined,
                never = self.log_missing_members(&roster, &links) => match never {},
            }
        };
        let (incarnation, session_prefix) = tokio::select! {
            biased;
            reason = served => {
                let reason = reason.unwrap_or_else(|_| "stopped".to_owned());
                return Err(StartError::Serve(self.own_address, reason));
            }
            fatal = crate::raft::member::halted(raft.clone(), log_health.clone()) => {
                return Err(StartError::Raft(fatal));
            }
            reason = identities.wait_rejected() => return Err(StartError::Rejected(reason)),
            joined = joined => joined?,
        };
        handshake.incarnation.store(incarnation.number.0, Ordering::Release);
        let node = self.start_member(incarnation, session_prefix, &services, &identities);
        self.activate_founding_version(&node).await?;
        self.wait_for_activation(&node).await?;
        self.ports.kv.drop_legacy_format().await.map_err(DirectoryRecordError::from)?;
        Ok(StartedMember { node, effects })
    }

    /// Starts the tasks of a node whose join is applied.
    fn start_member(
        &self,
        incarnation: NodeIncarnation,
        session_prefix: u32,
        services: &StartupServices,
        identities: &Arc<PeerIdentities>,
    ) -> Arc<ClusterMember> {
        if !self.is_arbiter() {
            self.start_incarnation(incarnation, &services.submitter.replica, services);
        }
        let node = self.new_member(incarnation, session_prefix, services, identities);
        self.tasks.spawn(node.clone().watch_raft());
        self.tasks.spawn(node.clone().watch_rejection());
        node
    }

    fn new_member(
        &self,
        incarnation: NodeIncarnation,
        session_prefix: u32,
        services: &StartupServices,
        identities: &Arc<PeerIdentities>,
    ) -> Arc<ClusterMember> {
        Arc::new(ClusterMember {
            incarnation,
            session_prefix,
            raft: services.submitter.raft.clone(),
            replica: services.submitter.replica.clone(),
            links: services.submitter.links.clone(),
            submitter: services.submitter.clone(),
            read_batcher: Default::default(),
            is_replication_paced: !self.config.replication_delay.is_zero(),
            log_health: services.log_health.clone(),
            roster: services.member_changes.roster.clone(),
            member_changes: services.member_changes.clone(),
            identities: identities.clone(),
            peer_handler: self.ports.peer_handler.clone(),
            grantor: services.grantor.clone(),
            fencing: services.fencing.clone(),
            tasks: self.tasks.clone(),
        })
    }

    /// The members that the data directory lists.
    fn initial_roster(&self) -> Arc<MemberRoster> {
        let awaits_admission =
            self.data_directory.joins_existing_cluster() && !self.data_directory.is_initialized();
        MemberRoster::new(
            self.config.node,
            self.data_directory.members(),
            self.data_directory.arbiters(),
            awaits_admission,
        )
    }

    fn handshake_identity(
        &self,
        directory_id: Guid,
        roster: &Arc<MemberRoster>,
    ) -> HandshakeIdentity {
        HandshakeIdentity {
            cluster_id: self.data_directory.cluster_id(),
            node: self.config.node.0,
            incarnation: Arc::new(AtomicU64::new(0)),
            directory_id,
            machine_version: self.config.identity.supported_version(),
            boot_id: self.config.identity.boot_id.as_str().into(),
            roster: roster.clone(),
            founders: Arc::new(founding_members(&self.data_directory)),
            log_end: Arc::new(OwnLogEnd::new(&self.config.identity)),
        }
    }

    /// Reads the members from the log, and follows their changes from now on.
    async fn load_members(
        &self,
        raft: &Raft,
        roster: &Arc<MemberRoster>,
        links: &Arc<PeerLinks>,
    ) -> Result<(), StartError> {
        // Once Raft replies, its metrics show the membership in the log.
        let initialized = raft.is_initialized().await;
        initialized.map_err(|fatal| StartError::Raft(fatal.to_string()))?;
        roster.update(&raft.server_metrics().borrow_watched().membership_config);
        let configured = self.config.member_address();
        if let Some(logged) = roster.own_address().filter(|logged| *logged != configured) {
            let node = self.config.node;
            return Err(StartError::OtherAddress { node, logged, configured });
        }
        // A node that waits to be made a member has no members to contact.
        if !roster.awaits_admission() {
            links.update_members(&roster.members());
        }
        self.tasks.spawn(track_membership(raft.clone(), roster.clone(), links.clone()));
        Ok(())
    }

    /// Starts Raft. Also returns the term in which the node's previous process led, if it ended as the leader.
    async fn start_raft(
        &self,
        replica: &Arc<LocalReplica>,
        links: &Arc<PeerLinks>,
        own_log: &OwnLogEnd,
    ) -> Result<(Raft, Arc<LogHealth>, Option<u64>), StartError> {
        let identity = self.data_directory.log_identity();
        let segment_bytes = self.config.snapshots.segment_bytes;
        let sizes = WalConfig { segment_bytes, ..WalConfig::default() };
        let log = LogStore::open(self.ports.disk.clone(), identity, sizes).await?;
        let log = log.with_pacer(replica.pacer.clone());
        let health = LogHealth::new(log.wal().clone());
        let snapshots = Arc::new(SnapshotStore::new(self.ports.kv.clone()));
        let cluster_id = self.data_directory.cluster_id();
        let supported_version = self.config.identity.supported_version();
        let machine = StateMachine::open(
            supported_version,
            cluster_id,
            replica.clone(),
            snapshots,
            health.clone(),
        )
        .await?;
        check_snapshot_covers_purged(machine.applied_index(), log.wal().state().purged)?;
        own_log.set_log(log.wal(), machine.applied_position());
        let vote = log.wal().state().vote;
        let won = vote.filter(|vote| vote.committed && vote.node == self.config.node.0);
        let config = Arc::new(self.config.to_raft_config(self.is_arbiter())?);
        let network = RaftClientFactory {
            own_id: self.config.node.0,
            links: links.clone(),
            pacer: replica.pacer.clone(),
            replication_delay: self.config.replication_delay,
        };
        let raft = Raft::new(self.config.node.0, config, network, log, machine)
            .await
            .map_err(|fatal| StartError::Raft(fatal.to_string()))?;
        Ok((raft, health, won.map(|vote| vote.term)))
    }

    /// Starts the proposer, and returns the submitter that feeds it.
    fn start_submitter(
        &self,
        raft: &Raft,
        log: &Arc<LogHealth>,
        replica: &Arc<LocalReplica>,
        links: &Arc<PeerLinks>,
        granted_leases: &Arc<GrantedLeases>,
    ) -> Arc<CommandSubmitter> {
        let clock = &self.ports.clock;
        let (proposer, proposer_task) = EntryProposer::new(
            raft.clone(),
            log.clone(),
            granted_leases.clone(),
            replica.clone(),
            clock.clone(),
        );
        self.tasks.spawn(proposer_task.run(self.config.batch_linger));
        Arc::new(CommandSubmitter {
            node: self.config.node,
            raft: raft.clone(),
            replica: replica.clone(),
            proposer,
            links: links.clone(),
            lease: Arc::new(NodeLease::default()),
            tasks: self.tasks.clone(),
            // Before the join, ids belong to no incarnation, and must differ from those of an earlier boot.
            sequence: AtomicU64::new(self.ports.random.next_u64() >> 1),
            deferred_ends: Arc::default(),
            delegation_request_lock: Default::default(),
            is_leaving: AtomicBool::new(false),
            limiter: SubmitLimiter::new({
                let log = log.clone();
                let raft = raft.clone();
                move || match raft.as_leader() {
                    Ok(_) => log.sync_time(),
                    Err(_) => log.sync_time() + reconnect_limiter::ROUND_TRIP,
                }
            }),
            clock: clock.clone(),
            commit_latencies: Arc::default(),
        })
    }

    /// Starts the tasks that every member runs, even before its join.
    fn start_services(
        &self,
        raft: &Raft,
        log: &Arc<LogHealth>,
        replica: &Arc<LocalReplica>,
        links: &Arc<PeerLinks>,
        (handshake, identities): (&HandshakeIdentity, &Arc<PeerIdentities>),
    ) -> StartupServices {
        let roster = &handshake.roster;
        let clock = self.ports.clock.clone();
        let granted_leases = Arc::new(GrantedLeases::default());
        let submitter = self.start_submitter(raft, log, replica, links, &granted_leases);
        let suspect_after = self.config.timing.suspect_after;
        let grantor =
            LeaseGrantor::new(submitter.clone(), clock.clone(), granted_leases, suspect_after);
        let fencing =
            FencingService::new(submitter.clone(), self.ports.fencer.clone(), clock.clone());
        let leader_loop = LeaderLoop {
            submitter: submitter.clone(),
            grantor: grantor.clone(),
            clock,
            bootstrap_command: self.data_directory.bootstrap_command().clone(),
            supported_version: self.config.identity.supported_version(),
            roster: roster.clone(),
            in_flight: Arc::new(InFlightCommands::default()),
        };
        self.tasks.spawn(leader_loop.run());
        let only_votes = Arc::<AtomicBool>::default();
        let log_monitor = LogMonitor {
            only_votes: only_votes.clone(),
            identities: identities.clone(),
            own_process: handshake.process(),
            health: log.clone(),
            submitter: submitter.clone(),
            grantor: grantor.clone(),
            roster: roster.clone(),
            slow_write_threshold: self.config.timing.election_max,
            arbiter: self.is_arbiter(),
            log_bytes: self.config.snapshots.log_bytes,
        };
        self.tasks.spawn(log_monitor.run());
        let member_changes =
            MemberChangeExecutor::new(submitter.clone(), roster.clone(), links.clone());
        self.tasks.spawn(finish_unfinished_changes(member_changes.clone()));
        StartupServices {
            submitter,
            grantor,
            fencing,
            member_changes,
            log_health: log.clone(),
            only_votes,
        }
    }

    /// Serves the other nodes; resolves only if that fails.
    fn serve(
        &self,
        listener: PeerListener,
        handshake: &HandshakeIdentity,
        raft: &Raft,
        identities: &Arc<PeerIdentities>,
        services: &StartupServices,
    ) -> oneshot::Receiver<String> {
        let peer_services = MemberServices {
            submitter: services.submitter.clone(),
            grantor: services.grantor.clone(),
            fencing: services.fencing.clone(),
            member_changes: services.member_changes.clone(),
            peer_handler: self.ports.peer_handler.clone(),
        };
        let acceptor = PeerAcceptor {
            identity: handshake.clone(),
            raft: raft.clone(),
            log: services.log_health.clone(),
            identities: identities.clone(),
            services: Arc::new(peer_services),
            tasks: self.tasks.clone(),
        };
        let (failed_tx, failed) = oneshot::channel();
        let address = self.own_address;
        let security = self.config.security.clone();
        self.tasks.spawn(async move {
            let reason = match serve(acceptor, listener, security).await {
                Ok(()) => "closed".to_owned(),
                Err(error) => format_error_chain(&error),
            };
            tracing::warn!(%address, why = reason, "no longer listening for the other nodes");
            // After the start there is no receiver. The node then counts as cut off.
            let _ = failed_tx.send(reason);
        });
        failed
    }

    fn start_incarnation(
        &self,
        incarnation: NodeIncarnation,
        replica: &LocalReplica,
        services: &StartupServices,
    ) {
        replica.set_incarnation(incarnation);
        services.submitter.sequence.store(1, Ordering::Release);
        self.tasks.spawn(services.fencing.clone().run());
        let renewer = LeaseRenewer {
            incarnation,
            submitter: services.submitter.clone(),
            grantor: services.grantor.clone(),
            log_health: services.log_health.clone(),
            roster: services.member_changes.roster.clone(),
            clock: self.ports.clock.clone(),
        };
        self.tasks.spawn(renewer.run());
        if let Some(commands_min) = self.config.commands_to_lead {
            let log_health = services.log_health.clone();
            self.tasks.spawn(attract_leadership(
                services.submitter.clone(),
                log_health,
                commands_min,
            ));
        }
        if let Some(policy) = self.config.delegation {
            replica.enable_delegation(incarnation, policy);
            self.tasks.spawn(submit_requests(services.submitter.clone()));
            self.tasks.spawn(run_maintenance(services.submitter.clone()));
        }
    }
}
