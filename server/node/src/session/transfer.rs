//! A session with its tree connects and opens, as a handover carries it. Clients keep every id that they know.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::command::{OpenRef, ShareSettings};
use holdfast_cluster::encoding::{EncodingError, ProtobufCodec, required};
use holdfast_cluster::signal::OnceSignal;
use holdfast_proto::pb::handover as pb;
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateOptions, Privileges, SessionId, ShareAccess, ShareId,
};
use holdfast_vfs::{DirRef, VolumePath};
use parking_lot::Mutex;
use tokio::sync::{RwLock, Semaphore};

use super::logon_state::LogonState;
use super::memberships::{GroupMemberships, MembershipHistory};
use super::{
    AccountKind, ChannelSequenceState, ClientSigning, DiskTree, FrozenTimes, LocalOpen,
    LocalOpenState, MissedBreaks, SearchState, Session, SessionOpen, SessionTables, TreeConnect,
    volume_for_share,
};
use crate::Node;
use crate::connection::Connection;
use crate::descriptors::OpenDescriptor;
use crate::framing::SessionSecurity;

impl Session {
    /// Describes a session on which no request runs. `now` is on the boot clock.
    pub(crate) fn export(&self, moves: u32, now: Duration) -> pb::Session {
        let connections = self.connections().iter().map(|connection| connection.id.0).collect();
        let opens = self.file_opens().iter().map(|open| open.export()).collect();
        let logon = *self.logon.lock();
        let tables = self.tables.lock();
        let trees = tables.trees.iter().map(|(id, tree)| pb::Tree {
            id: *id,
            age_millis: tables.tree_times.get(id).map_or(0, |time| millis_between(*time, now)),
            disk: match tree {
                TreeConnect::Disk(tree) => Some(tree.export()),
                TreeConnect::Ipc(_) => None,
            },
        });
        let missed_breaks = self.missed_breaks.get().into_iter().flat_map(|missed| &missed.0);
        pb::Session {
            id: self.id.0,
            moves,
            client_guid: self.client_guid.to_pb(),
            user: Some(self.export_user(logon.account())),
            keys: Some(self.security.to_pb()),
            is_signing: self.signing.is_signing(),
            logon: Some(pb::Logon {
                ticket_millis_left: logon.expires.map(|end| millis_between(now, end)),
                is_anonymous: logon.is_anonymous,
                is_expired: logon.expired,
                age_millis: millis_between(logon.started_at, now),
                idle_millis: millis_between(logon.checked_at, now),
            }),
            connections,
            trees: trees.collect(),
            next_tree_id: self.next_tree_id.load(Ordering::Relaxed),
            opens,
            has_had_reclaimable_open: tables.has_had_reclaimable_open,
            negotiated_aapl: self.has_negotiated_aapl(),
            lists_apple_attributes: self.lists_apple_attributes(),
            missed_breaks: missed_breaks
                .map(|(lease, epoch)| pb::MissedBreak {
                    lease: lease.to_pb(),
                    epoch: epoch.to_pb(),
                })
                .collect(),
        }
    }

    fn export_user(&self, account: AccountKind) -> pb::User {
        let memberships = self.memberships.current();
        pb::User {
            name: self.user.clone(),
            rid: match account {
                AccountKind::Cluster { rid } => Some(rid),
                AccountKind::Domain => None,
            },
            sid: Some(self.sid.to_pb()),
            groups: memberships.groups.iter().map(ProtobufCodec::to_pb).collect(),
            deny_only: memberships.deny_only.iter().map(ProtobufCodec::to_pb).collect(),
            primary_group: memberships.primary_group.as_ref().map(ProtobufCodec::to_pb),
            privileges: memberships.privileges.0,
        }
    }

    /// The session as it will be once the log has moved it to this node. Until then, the gate lets none of its opens pass.
    pub(crate) fn import(
        node: &Node,
        exported: pb::Session,
        connections: &[Arc<Connection>],
    ) -> Result<Session, EncodingError> {
        let id = SessionId(exported.id);
        let now = node.clock.boot();
        let user = exported.user.ok_or(EncodingError::Missing("user"))?;
        let logon = exported.logon.ok_or(EncodingError::Missing("logon"))?;
        let moves = exported.moves + 1;
        let security = exported.keys.and_then(|keys| SessionSecurity::from_pb(id, &keys, moves));
        let memberships = GroupMemberships {
            groups: decode_all(user.groups)?,
            deny_only: decode_all(user.deny_only)?,
            primary_group: user.primary_group.map(ProtobufCodec::from_pb).transpose()?,
            privileges: Privileges(user.privileges),
        };
        let missed_breaks = exported.missed_breaks.into_iter().map(|missed| {
            Ok((ProtobufCodec::from_pb(missed.lease)?, ProtobufCodec::from_pb(missed.epoch)?))
        });
        let tables = SessionTables {
            channels: connections.iter().map(Arc::downgrade).collect(),
            has_had_reclaimable_open: exported.has_had_reclaimable_open,
            ..SessionTables::import(node, id, exported.trees, exported.opens)?
        };
        let account = user.rid.map_or(AccountKind::Domain, |rid| AccountKind::Cluster { rid });
        Ok(Session {
            id,
            user: user.name,
            sid: required(user.sid, "sid")?,
            memberships: MembershipHistory::new(memberships),
            client_guid: ProtobufCodec::from_pb(exported.client_guid)?,
            security: Arc::new(security.ok_or(EncodingError::OutOfRange("the keys"))?),
            signing: ClientSigning::restore(exported.is_signing),
            logon: Mutex::new(LogonState::import(account, logon, now)),
            tables: Mutex::new(tables),
            next_tree_id: exported.next_tree_id.into(),
            pending_renames: Default::default(),
            lingering_sessions: OnceLock::new(),
            takeover: Default::default(),
            missed_breaks: MissedBreaks(missed_breaks.collect::<Result<_, EncodingError>>()?)
                .into(),
            negotiated_aapl: exported.negotiated_aapl.into(),
            lists_apple_attributes: exported.lists_apple_attributes.into(),
            drained: AtomicBool::new(false),
            ended: OnceSignal::new(),
        })
    }
}

impl LogonState {
    fn import(account: AccountKind, logon: pb::Logon, now: Duration) -> LogonState {
        let expires = logon.ticket_millis_left.map(|left| now + Duration::from_millis(left));
        let mut state = LogonState::new(account, expires, millis_before(now, logon.age_millis));
        state.is_anonymous = logon.is_anonymous;
        state.expired = logon.is_expired;
        state.checked_at = millis_before(now, logon.idle_millis);
        state
    }
}

impl SessionTables {
    fn import(
        node: &Node,
        session: SessionId,
        trees: Vec<pb::Tree>,
        opens: Vec<pb::Open>,
    ) -> Result<SessionTables, EncodingError> {
        let mut tables = SessionTables::default();
        for pb::Tree { id, age_millis, disk } in trees {
            let tree = match disk {
                Some(disk) => TreeConnect::Disk(Arc::new(DiskTree::import(node, id, disk)?)),
                None => TreeConnect::Ipc(id),
            };
            tables.trees.insert(id, tree);
            tables.tree_times.insert(id, millis_before(node.clock.boot(), age_millis));
        }
        for open in opens {
            node.reserve_volatile_id(open.volatile);
            let open = Arc::new(LocalOpen::import(node, session, open)?);
            tables.volatile_ids.insert(open.open_ref, open.volatile);
            tables.opens.insert(open.volatile, SessionOpen::File(open));
        }
        Ok(tables)
    }
}

impl DiskTree {
    fn export(&self) -> pb::DiskTree {
        pb::DiskTree {
            share: self.share.0,
            settings: Some(self.settings.to_pb()),
            maximal_access: self.maximal_access.0,
            audit: self.audit,
            root: Some(self.root.key.to_pb()),
            root_path: self.root.path.as_str().to_owned(),
            root_ancestors: self.root.ancestors.iter().map(ProtobufCodec::to_pb).collect(),
        }
    }

    fn import(node: &Node, id: u32, tree: pb::DiskTree) -> Result<DiskTree, EncodingError> {
        let settings: ShareSettings = required(tree.settings, "settings")?;
        let volume = node.volume(settings.volume).ok_or_else(|| {
            EncodingError::Inconsistent(format!("volume {} is not mounted", settings.volume.0))
        })?;
        Ok(DiskTree {
            id,
            share: ShareId(tree.share),
            volume: volume_for_share(&volume, &settings),
            settings,
            maximal_access: AccessMask(tree.maximal_access),
            // No log has this index, so the next request evaluates the rights again.
            access_changed: u64::MAX,
            audit: tree.audit,
            root: DirRef {
                key: required(tree.root, "root")?,
                path: decode_path(&tree.root_path)?,
                ancestors: decode_all(tree.root_ancestors)?,
            },
        })
    }
}

impl LocalOpen {
    fn export(&self) -> pb::Open {
        let state = self.state.lock().clone();
        let search =
            |SearchState { pattern, last_name, end }| pb::Search { pattern, last_name, end };
        pb::Open {
            volatile: self.volatile,
            open: Some(self.open_ref.to_pb()),
            tree: self.tree,
            share: self.share.0,
            root_path: self.root.as_str().to_owned(),
            file: Some(self.file.to_pb()),
            directory: self.directory,
            access: self.access.0,
            share_access: self.share_access.0,
            create_options: self.create_options.0,
            durability: Some(self.durability.to_pb()),
            create_guid: self.create_guid.as_ref().map(ProtobufCodec::to_pb),
            lease_key: self.lease_key.as_ref().map(ProtobufCodec::to_pb),
            stable_writes: self.stable_writes,
            channel_sequence: self.channel_sequence.lock().sequence().into(),
            is_used: self.is_used(),
            location: Some(state.location.to_pb()),
            position: state.position,
            mode: state.mode,
            is_access_time_frozen: state.frozen_times.access,
            is_write_time_frozen: state.frozen_times.write,
            is_change_time_frozen: state.frozen_times.change,
            eas_returned: state.eas_returned as u64,
            search: state.search.map(search),
            changes: self.descriptor.changes().0,
            is_listing_stale: self.descriptor.is_listing_stale(),
        }
    }

    fn import(node: &Node, session: SessionId, open: pb::Open) -> Result<LocalOpen, EncodingError> {
        let mut open_ref: OpenRef = required(open.open, "open")?;
        open_ref.generation += u64::from(!open_ref.is_transient());
        // Other sessions of this node may have the same volatile id.
        let descriptor = OpenDescriptor::new(&node.descriptors, node.next_volatile_id(), open_ref);
        descriptor.restore_changes(CompletionFilter(open.changes), open.is_listing_stale);
        let search =
            |pb::Search { pattern, last_name, end }| SearchState { pattern, last_name, end };
        let state = LocalOpenState {
            location: required(open.location, "location")?,
            position: open.position,
            mode: open.mode,
            frozen_times: FrozenTimes {
                access: open.is_access_time_frozen,
                write: open.is_write_time_frozen,
                change: open.is_change_time_frozen,
            },
            eas_returned: open.eas_returned as usize,
            search: open.search.map(search),
            // The client has missed no notification.
            is_notified_since_reclaim: true,
        };
        let response_queued = OnceSignal::new();
        response_queued.raise();
        let channel_sequence = ProtobufCodec::from_pb(open.channel_sequence)?;
        Ok(LocalOpen {
            volatile: open.volatile,
            open_ref,
            session,
            tree: open.tree,
            share: ShareId(open.share),
            root: decode_path(&open.root_path)?,
            file: required(open.file, "file")?,
            descriptor,
            entry: None,
            stands_for: None,
            directory: open.directory,
            access: AccessMask(open.access),
            share_access: ShareAccess(open.share_access),
            create_options: CreateOptions(open.create_options),
            durability: required(open.durability, "durability")?,
            create_guid: open.create_guid.map(ProtobufCodec::from_pb).transpose()?,
            lease_key: open.lease_key.map(ProtobufCodec::from_pb).transpose()?,
            stable_writes: open.stable_writes,
            channel_sequence: Mutex::new(ChannelSequenceState::new(channel_sequence)),
            requests: Default::default(),
            state: Mutex::new(state),
            listing_lock: Semaphore::new(1),
            times_lock: RwLock::new(()),
            final_sync: Default::default(),
            used: open.is_used.into(),
            response_queued,
            allows_breaks: AtomicBool::new(true),
        })
    }
}

fn decode_all<T: ProtobufCodec>(list: Vec<T::Pb>) -> Result<Vec<T>, EncodingError> {
    list.into_iter().map(T::from_pb).collect()
}

fn decode_path(text: &str) -> Result<VolumePath, EncodingError> {
    VolumePath::parse(text).map_err(|_| EncodingError::OutOfRange("a path"))
}

fn millis_between(earlier: Duration, later: Duration) -> u64 {
    u64::try_from(later.saturating_sub(earlier).as_millis()).unwrap_or(u64::MAX)
}

fn millis_before(now: Duration, millis: u64) -> Duration {
    now.saturating_sub(Duration::from_millis(millis))
}
