//! One server node: what all its connections share.

pub mod access;
pub mod active_work;
pub mod caching;
pub mod change_listeners;
pub mod change_notify;
pub mod coherence_status;
pub mod connection;
pub mod descriptors;
pub mod duties;
pub mod faults;
pub mod framing;
pub mod gate;
pub mod handover;
pub mod home_budget;
pub mod home_directories;
pub mod limits;
pub mod locations;
pub mod lock_holders;
pub mod logon;
pub mod lost_names;
pub mod mac_reconnect;
mod managed_directories;
pub mod metrics;
pub mod moving_volumes;
pub mod offload_tokens;
pub mod open_files;
pub mod opens;
pub mod password_attempts;
pub mod peers;
pub mod planned_stop;
pub mod ports;
pub mod recycle_bin;
mod recycling;
pub mod request;
pub mod restores;
pub mod server_identity;
pub mod service;
pub mod session;
pub mod snapshots;
pub mod takeover;
pub mod tasks;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod time_machine;
pub mod tunnel_cache;
pub mod volume;
pub mod volume_conditions;
pub mod wildcard;
pub mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::join_all;
use holdfast_auth::{
    DomainNameCache, DomainPasswordVerifier, DomainQuery, DomainServiceError, HostUsers,
    KerberosVerifier, NameServiceError, OfferedMechanisms, UnixIds,
};
use holdfast_cluster::command::{ClientPath, NtlmRule};
use holdfast_host::addresses::{InterfaceAddress, NodeAddresses};
use holdfast_host::audit::{AuditEvent, AuditKind, AuditLog};
pub use holdfast_keeper::storage_health;
use holdfast_keeper::storage_health::StorageHealth;
use holdfast_proto::types::{ClientGuid, FileKey, SessionId, ShareId, VolumeId};
use holdfast_vfs::IoIssuer;
use holdfast_vfs::{VfsError, VfsResult};
use parking_lot::Mutex;

use crate::active_work::ActiveWork;
use crate::caching::breaks::BreakSender;
use crate::change_listeners::ChangeListeners;
use crate::change_notify::DirectoryWatches;
use crate::coherence_status::CoherenceStatus;
use crate::connection::{Connection, ConnectionId, NodeLoad};
use crate::descriptors::DescriptorPool;
use crate::faults::NodeFaultInjector;
use crate::gate::IoGate;
use crate::gate::StoragePermit;
use crate::handover::Handovers;
use crate::lock_holders::ClusterLockHolders;
use crate::metrics::NodeMetrics;
use crate::offload_tokens::TokenBudget;
use crate::opens::syncs::SyncTracker;
use crate::password_attempts::PasswordAttempts;
use crate::planned_stop::PlannedStops;
use crate::ports::{Clock, Cluster, RandomSource, Vfs};
use crate::service::{ProblemReporter, ServiceState};
use crate::session::SessionTable;
use crate::time_machine::BackupUsageCache;
use crate::tunnel_cache::TunnelCache;
use crate::volume::{PermittedVolume, Volume, VolumeTable};
use crate::volume_conditions::VolumeConditions;
use crate::witness::WitnessRegistry;

/// The shared services of a node. There is one value for each incarnation.
pub struct Node {
    pub cluster: Arc<dyn Cluster>,
    pub volumes: Arc<VolumeTable>,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn RandomSource>,
    /// The sessions of this node.
    pub sessions: SessionTable,
    /// Checks every storage operation and every response.
    pub gate: IoGate,
    pub signing_queue: connection::SigningQueue,
    /// File descriptors of the opens. Operations get them after they have passed the gate.
    pub descriptors: Arc<DescriptorPool>,
    /// Sends break notifications to clients.
    pub break_sender: BreakSender,
    /// Directory watches of this node's clients.
    pub watches: Arc<DirectoryWatches>,
    name_syncs: lost_names::NameSyncs,
    /// Held by the task that syncs the files of an ended process.
    cached_write_syncs: tokio::sync::Mutex<()>,
    /// Names that were removed recently, for file name tunneling.
    pub tunnel_cache: Arc<TunnelCache>,
    /// Work items that tasks of this node are finishing.
    pub active_work: Arc<ActiveWork>,
    /// Syncs in progress.
    pub syncs: Arc<SyncTracker>,
    /// Whether this node serves clients.
    pub service: ServiceState,
    pub planned_stops: PlannedStops,
    pub handovers: Handovers,
    /// Progress and results of the tests between hosts.
    pub coherence_status: CoherenceStatus,
    /// Whether this node reaches its volumes.
    pub storage_health: StorageHealth,
    /// Free space and failing snapshots, for administrators.
    pub volume_conditions: VolumeConditions,
    /// Counters for monitoring.
    pub metrics: NodeMetrics,
    /// The floating addresses that this node holds.
    pub addresses: NodeAddresses,
    /// Actions of users and administrators, of the kinds that the settings enable.
    pub audit: AuditLog,
    /// Users and groups of the cluster's domain.
    pub domain_names: DomainNameCache,
    /// Clients of other nodes that have registered for a notification when their node is lost.
    pub witness: WitnessRegistry,
    /// Recent attempts of users to change their passwords, through any node.
    pub password_attempts: PasswordAttempts,
    /// Shares in which a staged file could not be moved into a subvolume, or below a quota.
    pub shares_without_staging: Mutex<BTreeSet<ShareId>>,
    offload_budget: TokenBudget,
    backup_usage: BackupUsageCache,
    takeovers: takeover::NodeTakeovers,
    connections: Mutex<BTreeMap<ConnectionId, Arc<Connection>>>,
    load: Arc<NodeLoad>,
    next_connection_id: AtomicU64,
    next_volatile_id: AtomicU64,
    next_session_number: AtomicU32,
    host_users: OnceLock<Arc<dyn HostUsers>>,
    problem_reporter: OnceLock<ProblemReporter>,
    faults: OnceLock<Arc<dyn NodeFaultInjector>>,
    kerberos: OnceLock<Arc<dyn KerberosVerifier>>,
    domain_passwords: OnceLock<Arc<dyn DomainPasswordVerifier>>,
}

/// Why a node refuses a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConnectionLimitError {
    #[error("there are too many. Spread the clients over more nodes")]
    Connections,
    #[error("file descriptors are running out. Raise the limit (ulimit -n)")]
    Descriptors,
}

impl Node {
    /// Creates a node over its ports. `descriptors_max` is the maximum number of file descriptors
    /// that its opens have at the same time.
    pub fn new(
        cluster: Arc<dyn Cluster>,
        volumes: BTreeMap<VolumeId, Arc<dyn Vfs>>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn RandomSource>,
        descriptors_max: usize,
    ) -> Node {
        let table = Arc::<VolumeTable>::default();
        let watches = Arc::<DirectoryWatches>::default();
        let tunnel_cache = Arc::new(TunnelCache::new(Arc::clone(&clock)));
        let listeners = ChangeListeners {
            watches: watches.clone(),
            volumes: Arc::clone(&table),
            tunnel_cache: Arc::clone(&tunnel_cache),
        };
        cluster.changes().set_listener(Arc::new(listeners));
        let node = Node {
            gate: IoGate::new(Arc::clone(&cluster), Arc::clone(&clock)),
            descriptors: Arc::new(DescriptorPool::new(descriptors_max)),
            break_sender: BreakSender::default(),
            signing_queue: connection::SigningQueue::default(),
            watches,
            tunnel_cache,
            active_work: Arc::default(),
            syncs: Arc::default(),
            service: ServiceState::default(),
            planned_stops: PlannedStops::default(),
            handovers: Handovers::default(),
            coherence_status: CoherenceStatus::default(),
            name_syncs: lost_names::NameSyncs::default(),
            cached_write_syncs: tokio::sync::Mutex::default(),
            storage_health: StorageHealth::new(volumes.keys().copied()),
            volume_conditions: VolumeConditions::default(),
            metrics: NodeMetrics::default(),
            addresses: NodeAddresses::default(),
            audit: AuditLog::default(),
            domain_names: DomainNameCache::default(),
            witness: WitnessRegistry::default(),
            password_attempts: Default::default(),
            cluster,
            volumes: table,
            clock,
            random,
            sessions: SessionTable::default(),
            shares_without_staging: Mutex::default(),
            offload_budget: TokenBudget::default(),
            backup_usage: BackupUsageCache::default(),
            takeovers: takeover::NodeTakeovers::default(),
            connections: Mutex::default(),
            load: Arc::default(),
            next_connection_id: AtomicU64::new(1),
            next_volatile_id: AtomicU64::new(1),
            next_session_number: AtomicU32::new(1),
            host_users: OnceLock::new(),
            problem_reporter: OnceLock::new(),
            faults: OnceLock::new(),
            kerberos: OnceLock::new(),
            domain_passwords: OnceLock::new(),
        };
        volumes.into_values().for_each(|vfs| node.volumes.insert(node.new_volume(vfs)));
        node
    }

    fn new_volume(&self, vfs: Arc<dyn Vfs>) -> Volume {
        let holders =
            ClusterLockHolders { cluster: self.cluster.clone(), clock: self.clock.clone() };
        vfs.set_lock_holder_source(Arc::new(holders));
        Volume::new(vfs)
    }

    /// Sets the service that finds clients' users among the users of the host. May be called once;
    /// without it no user is found.
    pub fn set_host_users(&self, users: Arc<dyn HostUsers>) {
        assert!(self.host_users.set(users).is_ok(), "the host users are set once");
    }

    /// Sets the source of problems with this node's log and certificates. May be called once.
    pub fn set_problem_reporter(&self, report: ProblemReporter) {
        assert!(self.problem_reporter.set(report).is_ok(), "the problem reporter is set once");
    }

    /// Allows administrators to inject faults into this node. May be called once.
    pub fn allow_faults(&self, injector: Arc<dyn NodeFaultInjector>) {
        assert!(self.faults.set(injector).is_ok(), "the fault injector is set once");
    }

    /// The fault injector. None if the node's configuration allows no faults.
    pub fn faults(&self) -> Option<&Arc<dyn NodeFaultInjector>> {
        self.faults.get()
    }

    /// This node's problems, as `holdfast status` shows them on any node.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.problem_reporter.get().map(|report| report()).unwrap_or_default();
        problems.extend(self.coherence_status.problems());
        let listen_error = self.service.listen_error();
        problems.extend(listen_error.map(|why| format!("clients cannot connect to {why}")));
        problems
    }

    /// The Unix ids of a client's user. None if the host has no such user.
    pub async fn unix_ids(&self, user: &str) -> Result<Option<UnixIds>, NameServiceError> {
        match self.host_users.get() {
            Some(users) => users.find(user).await,
            None => Ok(None),
        }
    }

    /// Sets the service that verifies Kerberos tickets. May be called once; without it Kerberos is
    /// not offered.
    pub fn set_kerberos(&self, kerberos: Arc<dyn KerberosVerifier>) {
        assert!(self.kerberos.set(kerberos).is_ok(), "a node has one Kerberos library");
    }

    /// The service that verifies Kerberos tickets, if it can do so now.
    pub fn kerberos(&self) -> Option<&Arc<dyn KerberosVerifier>> {
        let is_member = self.cluster.state().domain().is_some();
        self.kerberos.get().filter(|kerberos| is_member && kerberos.is_ready())
    }

    /// Why this node cannot verify Kerberos tickets, if that is so.
    pub fn kerberos_unavailable_reason(&self) -> Option<String> {
        self.kerberos.get().and_then(|kerberos| kerberos.unavailable_reason())
    }

    /// Sets the service that has domain controllers verify passwords. May be called once.
    pub fn set_domain_passwords(&self, passwords: Arc<dyn DomainPasswordVerifier>) {
        assert!(self.domain_passwords.set(passwords).is_ok(), "the password verifier is set once");
    }

    /// NetBIOS name of the domain whose controllers can verify passwords for this node.
    pub async fn password_domain_name(&self) -> Result<String, DomainServiceError> {
        match self.domain_passwords.get() {
            Some(passwords) => passwords.domain().await,
            None => Err(DomainServiceError::new("this node can ask no domain controller")),
        }
    }

    /// The service that verifies the passwords of domain users, if they may use NTLM.
    pub fn domain_passwords(&self) -> Option<&Arc<dyn DomainPasswordVerifier>> {
        let state = self.cluster.state();
        let allows_ntlm = state.domain().is_some_and(|domain| domain.ntlm == NtlmRule::AllUsers);
        self.domain_passwords.get().filter(|_| allows_ntlm)
    }

    /// Queries a domain controller for users and groups, if the cluster is a member of a domain.
    pub async fn look_up_in_domain(&self, queries: Vec<DomainQuery>) {
        if self.cluster.state().domain().is_some() {
            self.domain_names.look_up(queries, self.clock.boot()).await;
        }
    }

    /// The mechanisms by which clients can log on now.
    pub fn offered_mechanisms(&self) -> OfferedMechanisms {
        let ntlm = self.cluster.state().domain().map(|domain| domain.ntlm);
        OfferedMechanisms {
            kerberos: self.kerberos().is_some(),
            ntlm: ntlm != Some(NtlmRule::Nobody),
        }
    }

    /// The tag of this node's storage operations; add the open with [`IoIssuer::for_open`].
    pub fn issuer(&self) -> IoIssuer {
        let own = self.cluster.incarnation();
        IoIssuer::node(own.node, own.number)
    }

    /// Ends this incarnation because the storage refuses it: a fencer has acted. The log may never
    /// record that, because the fencer may have died of the same fault. This incarnation can keep
    /// no promise now, and its end lets its opens move to other nodes.
    pub fn mark_fenced_by_storage(&self) {
        tracing::error!("the storage refuses this node: it was fenced and has to restart");
        self.cluster.node_lease().set_fenced();
    }

    /// True while clients are to use other nodes: this one is drained, or lacks its storage.
    pub fn rejects_clients(&self) -> bool {
        self.service.is_withdrawn() || self.storage_health.rejects_clients()
    }

    /// Returns a FileId.Volatile that this node has never used. 0 and all ones are never used.
    pub fn next_volatile_id(&self) -> u64 {
        self.next_volatile_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Keeps this node from giving out a FileId.Volatile that a session brings from another node.
    fn reserve_volatile_id(&self, id: u64) {
        self.next_volatile_id.fetch_max(id.saturating_add(1), Ordering::Relaxed);
    }

    /// Returns the number of a transient open. Its upper part belongs to this incarnation, because a client may name the
    /// open at another node ([`session::open_alias`]).
    pub fn next_transient_number(&self) -> u64 {
        const COUNTER_BITS: u32 = 40;
        const PREFIX_BITS: u32 = 22;
        let prefix = u64::from(self.cluster.session_prefix()) % (1 << PREFIX_BITS);
        (prefix << COUNTER_BITS) | (self.next_volatile_id() % (1 << COUNTER_BITS))
    }

    /// Returns a session id that is unique in the cluster without a log entry: its upper half
    /// belongs to this incarnation.
    pub fn next_session_id(&self) -> SessionId {
        let counter = self.next_session_number.fetch_add(1, Ordering::Relaxed);
        SessionId::new(self.cluster.session_prefix(), counter)
    }

    /// Records an event that concerns no share, if the cluster's settings enable its kind.
    pub fn record_audit_event(&self, kind: AuditKind, event: impl FnOnce() -> AuditEvent) {
        let state = self.cluster.state();
        if state.cluster().is_some_and(|cluster| cluster.audit & kind.bit() != 0) {
            self.audit.record(event());
        }
    }

    /// The volume of that id, for the holder of a permit.
    pub fn volume_with<'p>(
        &'p self,
        id: VolumeId,
        permit: &'p impl StoragePermit,
    ) -> VfsResult<PermittedVolume<'p>> {
        Ok(self.volume(id).ok_or(VfsError::NotSupported)?.into_permitted(permit))
    }

    /// The volume of that id, if it is mounted. A moving volume cannot be unmounted while the result is kept.
    pub fn volume(&self, id: VolumeId) -> Option<Volume> {
        self.volumes.get(id)
    }

    /// True if the node works, and takes no clients only because it owns none of its volumes.
    pub fn is_standby(&self) -> bool {
        !self.service.is_draining() && self.storage_health.has_only_detached_volumes()
    }

    /// Returns this node's delegations of some directories. One whose return takes long may be left.
    async fn return_delegations_where(&self, includes: impl Fn(FileKey) -> bool) {
        let state = self.cluster.state();
        let own = state.delegations().filter(|(dir, delegation)| {
            includes(*dir) && delegation.holder == self.cluster.incarnation()
        });
        let directories: Vec<FileKey> = own.map(|(dir, _)| dir).collect();
        drop(state);
        let returns = directories.into_iter().map(|dir| self.cluster.return_delegation(dir));
        if let Some(error) = join_all(returns).await.into_iter().find_map(Result::err) {
            tracing::debug!(%error, "a delegation is not returned yet");
        }
    }

    /// The moving volume with which a floating address moves.
    fn volume_followed_by(&self, address: IpAddr) -> Option<VolumeId> {
        let state = self.cluster.state();
        state.followed_volume(state.addresses().get(address)?)
    }

    /// Registers a new connection. If there are too many, the oldest one without a logon is closed,
    /// so that clients that only connect keep no others out.
    ///
    /// # Errors
    /// There are too many, and every connection has a logon.
    pub fn add_connection(
        &self,
        peer: String,
        path: Option<ClientPath>,
    ) -> Result<Arc<Connection>, ConnectionLimitError> {
        let mut connections = self.connections.lock();
        let refusal = if connections.len() >= limits::CONNECTIONS_MAX {
            Some(ConnectionLimitError::Connections)
        } else {
            (!self.descriptors.has_room_for_connections(1))
                .then_some(ConnectionLimitError::Descriptors)
        };
        if let Some(refusal) = refusal {
            let is_unauthenticated = |connection: &&Arc<Connection>| {
                !connection.is_closed() && !connection.core(|core| core.is_authenticated())
            };
            let oldest = connections.values().find(is_unauthenticated).ok_or(refusal)?;
            oldest.close("no user has logged on, and a new connection needs its place");
        }
        let id = ConnectionId(self.next_connection_id.fetch_add(1, Ordering::Relaxed));
        let connection = Arc::new(Connection::new(id, peer, path, Arc::clone(&self.load)));
        connections.insert(id, connection.clone());
        self.descriptors.set_connection_count(connections.len());
        Ok(connection)
    }

    /// Removes a connection whose sessions have ended.
    pub fn remove_connection(&self, id: ConnectionId) {
        let mut connections = self.connections.lock();
        connections.remove(&id);
        self.descriptors.set_connection_count(connections.len());
        self.break_sender.notify_client_change();
    }

    /// Every open connection, oldest first.
    pub fn connections(&self) -> Vec<Arc<Connection>> {
        self.connections.lock().values().filter(|c| !c.is_closed()).cloned().collect()
    }

    /// The connections that came through an address of this node and whose sessions have not ended, except for those that
    /// are leaving or arriving in a handover.
    pub fn connections_through(&self, address: IpAddr) -> Vec<Arc<Connection>> {
        let connections = self.connections.lock();
        let through = |connection: &&Arc<Connection>| {
            connection.path.is_some_and(|path| path.address == address)
                && !connection.transit.is_leaving()
                && !connection.transit.is_pause_requested()
        };
        connections.values().filter(through).cloned().collect()
    }

    /// Addresses at which the client may open further connections for its sessions.
    pub fn multichannel_addresses(&self, connection: &Connection) -> Vec<InterfaceAddress> {
        // A connection that does not run over the network has no address.
        let Some(path) = connection.path else { return Vec::new() };
        let state = self.cluster.state();
        self.addresses.multichannel_addresses(path.address, |address| {
            state.addresses().get(address).is_some()
        })
    }

    /// The open connections of a client, oldest first: its break notifications are sent over them.
    /// A connection that was bound to a session of the client may have another ClientGuid.
    pub fn connections_of(&self, client: ClientGuid) -> Vec<Arc<Connection>> {
        let mut connections = self.connections();
        connections.retain(|connection| connection.serves(client));
        connections
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("incarnation", &self.cluster.incarnation())
            .finish_non_exhaustive()
    }
}
