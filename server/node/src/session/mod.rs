//! Sessions, tree connects and opens as this node serves them ([MS-SMB2] 3.3.1.8 to 3.3.1.10).
//!
//! They last as long as the client's connections. What clients are promised beyond that is in the
//! cluster's state. Invariant: a [`Session`] exists only after a logon succeeded and its `LogOn` is
//! in the log.

mod activity;
mod channel_sequence;
mod client_signing;
mod frozen_times;
mod lingering;
mod local_open;
mod logon_state;
mod memberships;
mod missed_breaks;
pub mod open_alias;
mod open_requests;
mod pending_renames;
mod pipe_open;
mod table;
mod takeover_progress;
mod transfer;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use holdfast_cluster::command::OpenRef;
use holdfast_cluster::signal::OnceSignal;
use holdfast_cluster::state::{ClusterState, PrivilegeGrant};
use holdfast_proto::msg::create::AppleCapabilities;
use holdfast_proto::types::{ClientGuid, FileKey, SessionId, Sid, VolumeId};
use holdfast_vfs::DirRef;
use parking_lot::Mutex;

pub use channel_sequence::{ChannelSequenceState, OutstandingRequest};
pub use client_signing::ClientSigning;
pub use frozen_times::FrozenTimes;
pub use lingering::LingeringSessions;
pub use local_open::{LocalOpen, LocalOpenState, SearchState};
use logon_state::LogonState;
use memberships::{GroupMemberships, MembershipHistory};
pub use missed_breaks::MissedBreaks;
pub(crate) use missed_breaks::awaits_reclaim;
pub use open_requests::OpenRequests;
pub use pending_renames::{PendingRenameGuard, PendingRenames};
pub use pipe_open::PipeOpen;
pub use table::SessionTable;
use takeover_progress::SessionTakeover;
pub use tree::{
    DiskTree, TreeConnect, audit_mask, maximal_access, owner_of_new_files, security_descriptor,
    volume_for_share,
};

use crate::Node;
use crate::access::AccessToken;
use crate::connection::Connection;
use crate::framing::SessionSecurity;
use crate::limits;

/// An entry of Session.OpenTable.
#[derive(Clone, Debug)]
pub enum SessionOpen {
    /// A file or directory.
    File(Arc<LocalOpen>),
    /// A named pipe of IPC$.
    Pipe(Arc<PipeOpen>),
}

/// A table of the session is full, or the session is ending.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the session's table is full, or the session is ending")]
pub struct SessionFullError;

/// Where the user of a session is registered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccountKind {
    /// A user of the cluster. The relative id differs if the user is removed and added again under
    /// the same name.
    Cluster { rid: u32 },
    /// A user of the domain, who is identified by the SID alone.
    Domain,
}

/// The user who has logged on.
#[derive(Clone, Debug)]
pub struct LoggedOnUser {
    /// Name as the cluster's settings spell it, or name of a domain user with the domain.
    pub name: String,
    pub account: AccountKind,
    pub sid: Sid,
    pub groups: Vec<Sid>,
    /// Groups to which only entries apply that deny rights.
    pub deny_only: Vec<Sid>,
    /// Primary group of a domain user.
    pub primary_group: Option<Sid>,
    /// When the logon expires, by the boot clock. Only tickets expire.
    pub expires: Option<Duration>,
}

impl LoggedOnUser {
    /// The SID, if the user belongs to the domain.
    pub fn domain_sid(&self) -> Option<&Sid> {
        (self.account == AccountKind::Domain).then_some(&self.sid)
    }
}

/// A session of this node.
#[derive(Debug)]
pub struct Session {
    pub id: SessionId,
    /// Name of the user, as in [`LoggedOnUser`].
    pub user: String,
    /// The user's SID, from which Open.DurableOwner is made.
    pub sid: Sid,
    /// Groups of the user that the cluster's settings or the ticket name.
    memberships: MembershipHistory,
    /// ClientGuid of the connection on which the session was created.
    pub client_guid: ClientGuid,
    /// Keys, and whether encryption is required. Each channel but the first signs with a key of its
    /// own.
    pub security: Arc<SessionSecurity>,
    /// Whether requests have to come signed.
    pub signing: ClientSigning,
    logon: Mutex<LogonState>,
    tables: Mutex<SessionTables>,
    next_tree_id: AtomicU32,
    /// Names that renames in progress are about to give.
    pub pending_renames: PendingRenames,
    /// Set before the response to the logon, if there are any.
    pub lingering_sessions: OnceLock<LingeringSessions>,
    pub(crate) takeover: SessionTakeover,
    /// The lease breaks that have begun before the logon. Set before a connection serves the session.
    pub missed_breaks: OnceLock<MissedBreaks>,
    /// The client has sent Apple's create context AAPL, on any channel.
    negotiated_aapl: AtomicBool,
    /// READ_DIR_ATTR was agreed on in that context.
    lists_apple_attributes: AtomicBool,
    /// The session is ending, and its I/O has drained.
    pub(crate) drained: AtomicBool,
    pub(crate) ended: OnceSignal,
}

#[derive(Debug, Default)]
struct SessionTables {
    /// The session is ending: no entry is added any more.
    closing: bool,
    /// Session.ChannelList: the session's connections, oldest first.
    channels: Vec<Weak<Connection>>,
    trees: BTreeMap<u32, TreeConnect>,
    /// When each tree connect was made, by the boot clock.
    tree_times: BTreeMap<u32, Duration>,
    opens: BTreeMap<u64, SessionOpen>,
    /// Volatile ids of the opens of files.
    volatile_ids: BTreeMap<OpenRef, u64>,
    has_had_reclaimable_open: bool,
}

impl Session {
    /// A session whose logon is in the log.
    pub fn new(
        id: SessionId,
        user: LoggedOnUser,
        grants: &[PrivilegeGrant],
        now: Duration,
        security: Arc<SessionSecurity>,
        connection: &Arc<Connection>,
    ) -> Session {
        let memberships = MembershipHistory::new(GroupMemberships::new(&user, grants));
        let LoggedOnUser { name, account, sid, expires, .. } = user;
        Session {
            id,
            user: name,
            sid,
            memberships,
            client_guid: connection.client_guid(),
            security,
            signing: ClientSigning::default(),
            logon: Mutex::new(LogonState::new(account, expires, now)),
            tables: Mutex::new(SessionTables {
                channels: vec![Arc::downgrade(connection)],
                ..SessionTables::default()
            }),
            next_tree_id: AtomicU32::new(1),
            pending_renames: PendingRenames::default(),
            lingering_sessions: OnceLock::new(),
            takeover: SessionTakeover::default(),
            missed_breaks: OnceLock::new(),
            negotiated_aapl: AtomicBool::new(false),
            lists_apple_attributes: AtomicBool::new(false),
            drained: AtomicBool::new(false),
            ended: OnceSignal::new(),
        }
    }

    /// Records that the client has sent the create context AAPL. macOS does so once for a session.
    pub fn record_aapl(&self, common: AppleCapabilities) {
        self.negotiated_aapl.store(true, Ordering::Relaxed);
        if common.contains(AppleCapabilities::READ_DIR_ATTR) {
            self.lists_apple_attributes.store(true, Ordering::Relaxed);
        }
    }

    /// True if the client expects Apple's variant of directory listings.
    pub fn lists_apple_attributes(&self) -> bool {
        self.lists_apple_attributes.load(Ordering::Relaxed)
    }

    /// True if the client has identified itself as macOS by the create context AAPL.
    pub fn has_negotiated_aapl(&self) -> bool {
        self.negotiated_aapl.load(Ordering::Relaxed)
    }

    /// True if Session.State is Expired: the user has to authenticate again.
    pub fn is_expired(&self, node: &Node) -> bool {
        self.logon.lock().is_expired(&self.user, node.clock.boot(), || node.cluster.state())
    }

    /// None unless the logon has a ticket that has expired.
    pub fn time_since_ticket_expiry(&self, node: &Node) -> Option<Duration> {
        self.logon.lock().time_since_ticket_expiry(node.clock.boot())
    }

    /// True if the user was removed or disabled.
    pub fn is_account_revoked(&self, state: &ClusterState) -> bool {
        self.logon.lock().is_account_revoked(&self.user, state)
    }

    /// True after an anonymous reauthentication: nothing new may begin.
    pub fn is_anonymous(&self) -> bool {
        self.logon.lock().is_anonymous
    }

    /// Records whether a reauthentication was anonymous.
    pub fn set_anonymous(&self, is_anonymous: bool) {
        self.logon.lock().is_anonymous = is_anonymous;
    }

    /// True if the session belongs to this user, and not to another one of the same name. A user of
    /// the domain may have been renamed.
    pub fn belongs_to(&self, user: &LoggedOnUser) -> bool {
        let same = match user.account {
            AccountKind::Cluster { .. } => self.user == user.name,
            AccountKind::Domain => self.sid == user.sid,
        };
        same && self.logon.lock().account() == user.account
    }

    /// True if the session belongs to the cluster's own user with this relative id.
    pub fn is_cluster_user(&self, rid: u32) -> bool {
        self.logon.lock().account() == AccountKind::Cluster { rid }
    }

    /// Records that the user has authenticated again. New requests are checked against the groups
    /// of this authentication. Opens keep the access that they were granted. Fails if the groups
    /// have changed too often.
    pub fn reauthenticate(
        &self,
        user: &LoggedOnUser,
        grants: &[PrivilegeGrant],
    ) -> Result<(), SessionFullError> {
        let mut logon = self.logon.lock();
        self.memberships.replace(GroupMemberships::new(user, grants))?;
        logon.renew(user.expires);
        Ok(())
    }

    /// The oldest open connection of the session; none once all are closed.
    pub fn connection(&self) -> Option<Arc<Connection>> {
        self.connections().into_iter().next()
    }

    /// Every connection of the session that is open, oldest first.
    pub fn connections(&self) -> Vec<Arc<Connection>> {
        let tables = self.tables.lock();
        let open = tables.channels.iter().filter_map(Weak::upgrade);
        open.filter(|connection| !connection.is_closed()).collect()
    }

    /// Binds another connection to the session ([MS-SMB2] 3.3.5.5.3).
    pub fn add_channel(&self, connection: &Arc<Connection>) -> Result<(), SessionFullError> {
        let mut tables = self.tables.lock();
        tables.channels.retain(|channel| channel.strong_count() > 0);
        if tables.closing || tables.channels.len() >= limits::CHANNELS_PER_SESSION_MAX {
            return Err(SessionFullError);
        }
        tables.channels.push(Arc::downgrade(connection));
        Ok(())
    }

    /// Removes a connection that was closed ([MS-SMB2] 3.3.7.1). True if it was the last one.
    #[must_use]
    pub fn remove_channel(&self, connection: &Connection) -> bool {
        let mut tables = self.tables.lock();
        let other = |channel: &Weak<Connection>| {
            channel.upgrade().is_some_and(|channel| channel.id != connection.id)
        };
        tables.channels.retain(other);
        tables.channels.is_empty()
    }

    /// The user and groups that the session acts for.
    pub fn token(&self) -> AccessToken<'_> {
        self.memberships.current().token(&self.sid)
    }

    /// True once the session has begun to end: nothing is added to it any more.
    pub fn is_closing(&self) -> bool {
        self.tables.lock().closing
    }

    /// True once the end of the session has drained its I/O, and goes on to the log.
    pub fn is_drained(&self) -> bool {
        self.drained.load(Ordering::Relaxed)
    }

    /// Returns once the session's end is in the log, or is left to the end of this incarnation.
    pub async fn wait_ended(&self) {
        self.ended.wait().await;
    }

    /// The tree connect of that id.
    pub fn tree(&self, id: u32) -> Option<TreeConnect> {
        self.tables.lock().trees.get(&id).cloned()
    }

    /// Returns a tree connect with the rights that its share grants now. They are evaluated again
    /// only after somebody has changed who may use a share, or a reauthentication has changed the
    /// user's groups.
    pub fn with_current_access(&self, tree: Arc<DiskTree>, state: &ClusterState) -> Arc<DiskTree> {
        let access_changed = state.access_changed_index();
        if tree.access_changed == access_changed && !self.memberships.has_changed() {
            return tree;
        }
        let Some(share) = state.share(tree.share) else { return tree };
        // A shadow copy becomes read-only while its client is connected.
        let is_shadow_share = state.snapshots().is_shadow_share(share.id);
        let settings = if is_shadow_share { &share.settings } else { &tree.settings };
        let maximal_access = maximal_access(settings, &share.access, self.token());
        if tree.access_changed == access_changed && tree.maximal_access == maximal_access {
            return tree;
        }
        let audit = audit_mask(state, share);
        let current =
            Arc::new(DiskTree { maximal_access, access_changed, audit, ..DiskTree::clone(&tree) });
        if let Some(entry) = self.tables.lock().trees.get_mut(&tree.id) {
            *entry = TreeConnect::Disk(Arc::clone(&current));
        }
        current
    }

    /// Gives a tree connect another root, if it still has the root `former`.
    pub fn replace_root(&self, id: u32, former: FileKey, root: &DirRef) {
        if let Some(TreeConnect::Disk(tree)) = self.tables.lock().trees.get_mut(&id)
            && tree.root.key == former
        {
            Arc::make_mut(tree).root = root.clone();
        }
    }

    /// Adds a tree connect; `make` is given its id.
    pub fn insert_tree(
        &self,
        make: impl FnOnce(u32) -> TreeConnect,
    ) -> Result<TreeConnect, SessionFullError> {
        let now = self.logon.lock().checked_at;
        let mut tables = self.tables.lock();
        if tables.closing || tables.trees.len() >= limits::TREES_PER_SESSION_MAX {
            return Err(SessionFullError);
        }
        let id = loop {
            let id = self.next_tree_id.fetch_add(1, Ordering::Relaxed);
            // 0 and all ones are reserved.
            if id != 0 && id != u32::MAX && !tables.trees.contains_key(&id) {
                break id;
            }
        };
        let tree = make(id);
        tables.trees.insert(id, tree.clone());
        tables.tree_times.insert(id, now);
        Ok(tree)
    }

    /// Removes a tree connect and returns it.
    pub fn remove_tree(&self, id: u32) -> Option<TreeConnect> {
        let mut tables = self.tables.lock();
        tables.tree_times.remove(&id);
        tables.trees.remove(&id)
    }

    /// True if a tree connect leads to a share on the volume.
    pub fn uses_volume(&self, volume: VolumeId) -> bool {
        let is_on_volume = |tree: &TreeConnect| matches!(tree, TreeConnect::Disk(tree) if tree.settings.volume == volume);
        self.tables.lock().trees.values().any(is_on_volume)
    }

    /// The volumes of the tree connects.
    pub(crate) fn volumes(&self) -> BTreeSet<VolumeId> {
        let volume = |tree: &TreeConnect| match tree {
            TreeConnect::Disk(tree) => Some(tree.settings.volume),
            TreeConnect::Ipc(_) => None,
        };
        self.tables.lock().trees.values().filter_map(volume).collect()
    }

    pub(crate) fn has_open_pipe(&self) -> bool {
        let tables = self.tables.lock();
        // Most sessions have no tree connect to IPC$, and need no look at their opens.
        tables.trees.values().any(|tree| matches!(tree, TreeConnect::Ipc(_)))
            && tables.opens.values().any(|open| matches!(open, SessionOpen::Pipe(_)))
    }

    /// Number of tree connects.
    pub fn tree_count(&self) -> usize {
        self.tables.lock().trees.len()
    }

    /// Adds an open under its volatile id. Refused if a table is full, or if the session or the
    /// tree connect is ending. The caller then has to close the open.
    pub fn insert_open(
        &self,
        volatile: u64,
        tree: u32,
        open: SessionOpen,
    ) -> Result<(), SessionFullError> {
        let mut tables = self.tables.lock();
        let pipe = |open: &SessionOpen| matches!(open, SessionOpen::Pipe(_));
        let has_capacity = tables.opens.len() < limits::OPENS_PER_SESSION_MAX
            && (!pipe(&open)
                || tables.opens.values().filter(|open| pipe(open)).count()
                    < limits::PIPES_PER_SESSION_MAX);
        if tables.closing || !has_capacity || !tables.trees.contains_key(&tree) {
            return Err(SessionFullError);
        }
        if let SessionOpen::File(file) = &open {
            tables.volatile_ids.insert(file.open_ref, volatile);
            tables.has_had_reclaimable_open |= file.is_reclaimable();
        }
        tables.opens.insert(volatile, open);
        Ok(())
    }

    /// Puts an open in the place of the one with its volatile id. False if that one, its tree connect or the session is ending.
    pub fn replace_open(&self, open: Arc<LocalOpen>) -> bool {
        let mut tables = self.tables.lock();
        let Some(SessionOpen::File(earlier)) = tables.opens.get(&open.volatile).cloned() else {
            return false;
        };
        if tables.closing || !tables.trees.contains_key(&open.tree) {
            return false;
        }
        tables.volatile_ids.remove(&earlier.open_ref);
        tables.volatile_ids.insert(open.open_ref, open.volatile);
        tables.opens.insert(open.volatile, SessionOpen::File(open));
        true
    }

    /// The open of that volatile id.
    pub fn open(&self, volatile: u64) -> Option<SessionOpen> {
        self.tables.lock().opens.get(&volatile).cloned()
    }

    /// Removes an open and returns it, for a CLOSE or another end.
    pub fn remove_open(&self, volatile: u64) -> Option<SessionOpen> {
        let mut tables = self.tables.lock();
        let open = tables.opens.remove(&volatile)?;
        if let SessionOpen::File(file) = &open {
            tables.volatile_ids.remove(&file.open_ref);
        }
        Some(open)
    }

    /// True if the client has shown that it can continue on a new connection.
    pub(crate) fn has_had_reclaimable_open(&self) -> bool {
        self.tables.lock().has_had_reclaimable_open
    }

    /// The session's opens of files.
    pub fn file_opens(&self) -> Vec<Arc<LocalOpen>> {
        files(self.tables.lock().opens.values())
    }

    /// The open of a file with this id in the cluster's state.
    pub fn file_open(&self, open: OpenRef) -> Option<Arc<LocalOpen>> {
        let tables = self.tables.lock();
        match tables.opens.get(tables.volatile_ids.get(&open)?)? {
            SessionOpen::File(file) => Some(Arc::clone(file)),
            SessionOpen::Pipe(_) => None,
        }
    }

    /// True once breaks of the lease of `open` may be sent.
    pub fn allows_breaks_of(&self, open: OpenRef) -> bool {
        self.file_open(open).is_some_and(|local| local.allows_breaks.load(Ordering::SeqCst))
    }

    /// Stops additions to the tables. True for the first caller.
    pub(crate) fn begin_closing(&self) -> bool {
        !std::mem::replace(&mut self.tables.lock().closing, true)
    }

    /// The opens of files of one tree connect.
    pub(crate) fn opens_of_tree(&self, tree: u32) -> Vec<Arc<LocalOpen>> {
        let mut opens = files(self.tables.lock().opens.values());
        opens.retain(|open| open.tree == tree);
        opens
    }

    /// Removes every open of a tree connect that was removed before.
    pub(crate) fn remove_opens_of_tree(&self, tree: u32) {
        let SessionTables { opens, volatile_ids, .. } = &mut *self.tables.lock();
        opens.retain(|_, open| open.tree() != tree);
        volatile_ids.retain(|_, volatile| opens.contains_key(volatile));
    }

    /// Removes every open and every tree connect.
    pub(crate) fn clear(&self) {
        let mut tables = self.tables.lock();
        tables.trees.clear();
        tables.opens.clear();
        tables.volatile_ids.clear();
    }
}

impl SessionOpen {
    /// TreeId of the tree connect through which it was opened.
    pub fn tree(&self) -> u32 {
        match self {
            SessionOpen::File(open) => open.tree,
            SessionOpen::Pipe(pipe) => pipe.tree,
        }
    }
}

fn files<'a>(opens: impl Iterator<Item = &'a SessionOpen>) -> Vec<Arc<LocalOpen>> {
    opens
        .filter_map(|open| match open {
            SessionOpen::File(open) => Some(open.clone()),
            SessionOpen::Pipe(_) => None,
        })
        .collect()
}
