//! Encoding of snapshots: the tables of the state, each in its own order. Indexes, reservations and the waiting
//! requests of each file are derived again, so that they cannot contradict the tables.

use std::convert::identity;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::pb::snapshot as pb;
use holdfast_proto::types::{FileKey, FoldedName, NodeId, OpenId, SessionId, Sid};
use imbl::{OrdMap, OrdSet};
use prost::Message;

use super::file::{OpenInterner, file_from_pb, file_to_pb};
use super::record::record;
use super::value::ProtobufCodec;
use super::{EncodingError, SNAPSHOT_FORMAT, required};
use crate::command::{IntentId, MachineAccount, NodeIncarnation};
use crate::log_time::LogTime;
use crate::outcome::Outcome;
use crate::state::{
    ClusterInfo, ClusterState, CoherenceRecord, Delegation, DelegationScope, DutyRecord, FileState,
    GroupRecord, IdCounters, IncarnationEnd, Intent, LostIncarnation, NameKey, NodeRecord,
    NodeStatus, ReplayCache, SessionRecord, ShareRecord, StateIndexes, SubmitHistory,
    SubmitHistoryParts, UnfitVolume, UserRecord, VolumeGuidRecord, WaitNumber, WaitTarget,
    WaitingRequest,
};
use crate::state::{
    MovingVolume, NameChangeHistory, NameDigest, PageCache, PrivilegeGrant, StagedSettings,
};

record!(ClusterInfo => pb::ClusterInfo {
    cluster_id: bare, server_guid: bare, name: bare, timers: msg, encrypt_data: bare,
    unfit_volumes: many, accept_unencrypted: bare, version: bare, volume_marks: many,
    domain: opt, audit: bare, access_changed: bare, coherence_records: many, exempt_volumes: many,
    machine_account: default, encrypt_marked_shares_only: bare,
    console_tokens: many, staged_settings: opt, privileges: many, snapshots: default,
    counted_days: many
});
record!(PrivilegeGrant => pb::PrivilegeGrant { sid: msg, privileges: bare });
record!(MachineAccount => pb::MachineAccount {
    domain: opt, change_requests: bare, pending_password: opt, owns_password: bare, failure: opt
});
record!(StagedSettings => pb::StagedSettings { transaction: bare, parts: bare, commands: many });
record!(VolumeGuidRecord => pb::VolumeGuidRecord { volume: bare, guid: bare });
record!(CoherenceRecord => pb::CoherenceRecord { volume: bare, node: bare, passed: bare, has_other_storage: bare });
record!(UnfitVolume => pb::UnfitVolume { volume: bare, reason: bare });
record!(IdCounters => pb::Counters {
    joins: bare, open: bare, intent: bare, duty: bare, wait: bare, share: bare, rid: bare
});
record!(ShareRecord => pb::Share { id: bare, settings: msg, access: many, audit: bare });
record!(UserRecord => pb::User { rid: bare, settings: msg, member_of: many });
record!(GroupRecord => pb::Group { rid: bare, name: bare, sid: opt });
record!(LostIncarnation => pb::LostIncarnation { incarnation: msg, was_fenced: bare, lost_page_cache: bare });
record!(NameKey => pb::NameKey { parent: msg, name: bare });
record!(NameChangeHistory => pb::NameChangeHistory { count: bare, latest: map, added: map });
record!(DutyRecord => pb::DutyRecord { owner: msg, duty: msg, session: opt });

impl ProtobufCodec for NodeStatus {
    type Pb = pb::NodeStatus;
    fn to_pb(&self) -> pb::NodeStatus {
        use pb::node_status::{self as message, Kind};
        let kind = match self {
            NodeStatus::Live => Kind::Live(message::Live {}),
            NodeStatus::Suspected { fencer } => {
                Kind::Suspected(message::Suspected { fencer: fencer.to_pb() })
            }
            NodeStatus::Ended(IncarnationEnd::Fenced(proof)) => {
                Kind::Fenced(message::Fenced { proof: Some(proof.to_pb()) })
            }
            NodeStatus::Ended(IncarnationEnd::Left) => Kind::Left(message::Left {}),
        };
        pb::NodeStatus { kind: Some(kind) }
    }
    fn from_pb(pb: pb::NodeStatus) -> Result<NodeStatus, EncodingError> {
        use pb::node_status::Kind;
        Ok(match pb.kind.ok_or(EncodingError::Missing("node status"))? {
            Kind::Live(_) => NodeStatus::Live,
            Kind::Suspected(inner) => {
                NodeStatus::Suspected { fencer: ProtobufCodec::from_pb(inner.fencer)? }
            }
            Kind::Fenced(inner) => {
                NodeStatus::Ended(IncarnationEnd::Fenced(required(inner.proof, "proof")?))
            }
            Kind::Left(_) => NodeStatus::Ended(IncarnationEnd::Left),
        })
    }
}

impl ProtobufCodec for (NodeId, NodeRecord) {
    type Pb = pb::Node;
    fn to_pb(&self) -> pb::Node {
        let (node, record) = self;
        pb::Node {
            node: node.to_pb(),
            identity: Some(record.identity.to_pb()),
            incarnation: record.incarnation.to_pb(),
            session_prefix: record.session_prefix,
            join_sequence: record.join_sequence,
            status: Some(record.status.to_pb()),
            unfenced_volumes: record.unfenced_volumes.iter().map(ProtobufCodec::to_pb).collect(),
            fencers: record.fencers.iter().map(ProtobufCodec::to_pb).collect(),
            volume_troubles: record.volume_troubles.iter().map(ProtobufCodec::to_pb).collect(),
        }
    }
    fn from_pb(pb: pb::Node) -> Result<(NodeId, NodeRecord), EncodingError> {
        let record = NodeRecord {
            identity: required(pb.identity, "identity")?,
            incarnation: ProtobufCodec::from_pb(pb.incarnation)?,
            session_prefix: pb.session_prefix,
            join_sequence: pb.join_sequence,
            status: required(pb.status, "node status")?,
            unfenced_volumes: pb
                .unfenced_volumes
                .into_iter()
                .map(ProtobufCodec::from_pb)
                .collect::<Result<_, _>>()?,
            fencers: pb
                .fencers
                .into_iter()
                .map(ProtobufCodec::from_pb)
                .collect::<Result<_, _>>()?,
            volume_troubles: pb
                .volume_troubles
                .into_iter()
                .map(ProtobufCodec::from_pb)
                .collect::<Result<_, _>>()?,
        };
        Ok((ProtobufCodec::from_pb(pb.node)?, record))
    }
}

impl ProtobufCodec for (SessionId, SessionRecord) {
    type Pb = pb::Session;
    fn to_pb(&self) -> pb::Session {
        let (id, session) = self;
        pb::Session {
            id: id.to_pb(),
            incarnation: Some(session.incarnation.to_pb()),
            user: session.user.clone(),
            client_guid: session.client_guid.to_pb(),
            dialect: session.dialect.to_pb(),
            path: session.path.as_ref().map(ProtobufCodec::to_pb),
            domain_sid: session.domain_sid.as_ref().map(ProtobufCodec::to_pb),
            moves: session.moves,
            is_suspended: session.is_suspended,
        }
    }
    fn from_pb(pb: pb::Session) -> Result<(SessionId, SessionRecord), EncodingError> {
        let session = SessionRecord {
            incarnation: required(pb.incarnation, "incarnation")?,
            user: pb.user,
            client_guid: ProtobufCodec::from_pb(pb.client_guid)?,
            dialect: ProtobufCodec::from_pb(pb.dialect)?,
            path: pb.path.map(ProtobufCodec::from_pb).transpose()?,
            domain_sid: pb.domain_sid.map(ProtobufCodec::from_pb).transpose()?,
            moves: pb.moves,
            is_suspended: pb.is_suspended,
        };
        Ok((ProtobufCodec::from_pb(pb.id)?, session))
    }
}

impl ProtobufCodec for (IntentId, Arc<Intent>) {
    type Pb = pb::Intent;
    fn to_pb(&self) -> pb::Intent {
        let (id, intent) = self;
        pb::Intent {
            id: id.to_pb(),
            owner: Some(intent.owner.to_pb()),
            orphaned: intent.orphaned,
            terms: Some(intent.terms.to_pb()),
            location: Some(intent.location.to_pb()),
            target: intent.target.as_ref().map(ProtobufCodec::to_pb),
            directory: intent.directory,
            staged: intent.staged.as_ref().map(ProtobufCodec::to_pb),
        }
    }
    fn from_pb(pb: pb::Intent) -> Result<(IntentId, Arc<Intent>), EncodingError> {
        let intent = Intent {
            owner: required(pb.owner, "owner")?,
            orphaned: pb.orphaned,
            terms: required(pb.terms, "terms")?,
            location: required(pb.location, "location")?,
            target: pb.target.map(ProtobufCodec::from_pb).transpose()?,
            directory: pb.directory,
            staged: pb.staged.map(ProtobufCodec::from_pb).transpose()?,
            waiters: OrdSet::new(),
        };
        Ok((ProtobufCodec::from_pb(pb.id)?, Arc::new(intent)))
    }
}

impl ProtobufCodec for (WaitNumber, Arc<WaitingRequest>) {
    type Pb = pb::Wait;
    fn to_pb(&self) -> pb::Wait {
        let (number, wait) = self;
        pb::Wait {
            number: number.0,
            submit: Some(wait.submit.to_pb()),
            target: Some(wait.target.to_pb()),
            deadline: wait.deadline.as_ref().map(ProtobufCodec::to_pb),
            command: Some(wait.command.to_pb()),
        }
    }
    fn from_pb(pb: pb::Wait) -> Result<(WaitNumber, Arc<WaitingRequest>), EncodingError> {
        let wait = WaitingRequest {
            submit: required(pb.submit, "submit")?,
            target: required(pb.target, "what is waited for")?,
            deadline: pb.deadline.map(ProtobufCodec::from_pb).transpose()?,
            command: required(pb.command, "command")?,
        };
        Ok((WaitNumber(pb.number), Arc::new(wait)))
    }
}

/// A file, and the number of its last change in a `NameChangeHistory`.
impl ProtobufCodec for (FileKey, u64) {
    type Pb = pb::NameChange;
    fn to_pb(&self) -> pb::NameChange {
        pb::NameChange { file: Some(self.0.to_pb()), number: self.1 }
    }
    fn from_pb(pb: pb::NameChange) -> Result<(FileKey, u64), EncodingError> {
        Ok((required(pb.file, "file")?, pb.number))
    }
}

/// A name, and the number of the change in a `NameChangeHistory` that has last given it to a file.
impl ProtobufCodec for (NameDigest, u64) {
    type Pb = pb::AddedName;
    fn to_pb(&self) -> pb::AddedName {
        pb::AddedName { digest: self.0.0, number: self.1 }
    }
    fn from_pb(pb: pb::AddedName) -> Result<(NameDigest, u64), EncodingError> {
        Ok((NameDigest(pb.digest), pb.number))
    }
}

impl ProtobufCodec for (FileKey, Delegation) {
    type Pb = pb::Delegation;
    fn to_pb(&self) -> pb::Delegation {
        let (dir, delegation) = self;
        pb::Delegation {
            dir: Some(dir.to_pb()),
            holder: Some(delegation.holder.to_pb()),
            location: Some(delegation.location.to_pb()),
            request_sequence: delegation.request_sequence,
            first_id: delegation.first_id,
            shared_since: delegation.shared_since,
            covers_tree: delegation.scope.to_pb(),
        }
    }
    fn from_pb(pb: pb::Delegation) -> Result<(FileKey, Delegation), EncodingError> {
        let delegation = Delegation {
            holder: required(pb.holder, "holder")?,
            location: required(pb.location, "location")?,
            request_sequence: pb.request_sequence,
            first_id: pb.first_id,
            shared_since: pb.shared_since,
            scope: DelegationScope::from_pb(pb.covers_tree)?,
        };
        Ok((required(pb.dir, "directory")?, delegation))
    }
}

/// A member of a delegated tree, and the top of that tree.
impl ProtobufCodec for (FileKey, FileKey) {
    type Pb = pb::TreeMember;
    fn to_pb(&self) -> pb::TreeMember {
        pb::TreeMember { dir: Some(self.0.to_pb()), top: Some(self.1.to_pb()) }
    }
    fn from_pb(pb: pb::TreeMember) -> Result<(FileKey, FileKey), EncodingError> {
        Ok((required(pb.dir, "directory")?, required(pb.top, "top")?))
    }
}

fn submit_history_to_pb(
    incarnation: NodeIncarnation,
    history: &SubmitHistory,
) -> pb::SubmitHistory {
    let SubmitHistoryParts { floor, missing, outcomes } = history.parts();
    let outcomes = outcomes
        .into_iter()
        .map(|(sequence, outcome)| pb::RetainedOutcome { sequence, outcome: Some(outcome.to_pb()) })
        .collect();
    pb::SubmitHistory { incarnation: Some(incarnation.to_pb()), floor, outcomes, missing }
}

fn submit_history_from_pb(
    pb: pb::SubmitHistory,
) -> Result<(NodeIncarnation, SubmitHistory), EncodingError> {
    let mut outcomes: Vec<(u64, Outcome)> = Vec::with_capacity(pb.outcomes.len());
    for remembered in pb.outcomes {
        outcomes.push((remembered.sequence, required(remembered.outcome, "outcome")?));
    }
    Ok((
        required(pb.incarnation, "incarnation")?,
        SubmitHistory::from_parts(pb.floor, pb.missing, outcomes),
    ))
}

fn domain_user_to_pb((sid, name): (&Sid, &String)) -> pb::DomainUser {
    pb::DomainUser { sid: Some(sid.to_pb()), name: name.clone() }
}

fn authenticator_to_pb((time, digest): &(u64, [u8; 16])) -> pb::Authenticator {
    pb::Authenticator { time: *time, digest: digest.to_pb() }
}

fn replay_cache_from_pb(
    rows: Vec<pb::Authenticator>,
    forgotten_before: u64,
) -> Result<ReplayCache, EncodingError> {
    let mut authenticators = OrdSet::new();
    for row in rows {
        authenticators.insert((row.time, ProtobufCodec::from_pb(row.digest)?));
    }
    Ok(ReplayCache { authenticators, forgotten_before })
}

fn provisional_opens_to_pb(
    (session, opens): (&SessionId, &OrdMap<OpenId, LogTime>),
) -> impl Iterator<Item = pb::ProvisionalOpen> {
    opens.iter().map(|(open, deadline)| pb::ProvisionalOpen {
        session: session.0,
        open: open.0,
        deadline: deadline.0,
    })
}

fn provisional_opens_from_pb(
    rows: Vec<pb::ProvisionalOpen>,
) -> OrdMap<SessionId, OrdMap<OpenId, LogTime>> {
    let mut sessions: OrdMap<_, OrdMap<_, _>> = OrdMap::new();
    for row in rows {
        sessions
            .entry(SessionId(row.session))
            .or_default()
            .insert(OpenId(row.open), LogTime(row.deadline));
    }
    sessions
}

fn page_cache_to_pb((cache, opens): (&PageCache, &OrdSet<OpenId>)) -> pb::PageCache {
    pb::PageCache {
        boot_id: cache.boot_id.clone(),
        volume: cache.volume.to_pb(),
        opens: opens.iter().map(|open| open.0).collect(),
    }
}

fn unsynced_opens_from_pb(
    rows: Vec<pb::PageCache>,
) -> Result<OrdMap<PageCache, OrdSet<OpenId>>, EncodingError> {
    let entry = |row: pb::PageCache| {
        let cache = PageCache { boot_id: row.boot_id, volume: ProtobufCodec::from_pb(row.volume)? };
        Ok((cache, OrdSet::from_iter(row.opens.into_iter().map(OpenId))))
    };
    rows.into_iter().map(entry).collect()
}

/// Decodes the rows of a table. `entry` returns the key and the value of a row.
fn table<R: ProtobufCodec, K: Ord + Clone, V: Clone>(
    rows: Vec<R::Pb>,
    entry: impl Fn(R) -> (K, V),
) -> Result<OrdMap<K, V>, EncodingError> {
    rows.into_iter().map(|row| R::from_pb(row).map(&entry)).collect()
}

/// The number of `Snapshot.files`.
const FILES_FIELD: u32 = 9;

/// Encodes a snapshot. Equal states give equal bytes.
pub fn encode_snapshot(state: &ClusterState) -> Bytes {
    // Concatenated messages decode as one. Files are encoded one by one, because their messages together would need more
    // memory than the state. The parts are in the order of their field numbers.
    let before_files = pb::Snapshot {
        format: SNAPSHOT_FORMAT,
        time: state.time.to_pb(),
        cluster: state.cluster().map(ProtobufCodec::to_pb),
        counters: Some(state.counters.to_pb()),
        nodes: state.nodes.iter().map(|(id, node)| (*id, node.clone()).to_pb()).collect(),
        shares: state.shares.values().map(ProtobufCodec::to_pb).collect(),
        users: state.users.values().map(ProtobufCodec::to_pb).collect(),
        sessions: state.sessions.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        ..pb::Snapshot::default()
    };
    let mut bytes = before_files.encode_to_vec();
    for (key, file) in &state.files {
        prost::encoding::message::encode(FILES_FIELD, &file_to_pb(*key, file), &mut bytes);
    }
    let after_files = pb::Snapshot {
        intents: state.intents.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        duties: state.duties.values().map(|row| row.as_ref().to_pb()).collect(),
        waits: state.waits.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        windows: state
            .submit_histories
            .iter()
            .map(|(incarnation, row)| submit_history_to_pb(*incarnation, row))
            .collect(),
        addresses: state.addresses.iter().map(|(at, row)| (at, row.clone()).to_pb()).collect(),
        carriers: state
            .addresses
            .eligible_holders()
            .map(|incarnation| incarnation.to_pb())
            .collect(),
        removed_nodes: state.removed_nodes.iter().map(ProtobufCodec::to_pb).collect(),
        delegations: state
            .delegations
            .iter()
            .map(|(dir, row)| (*dir, row.clone()).to_pb())
            .collect(),
        domain_users: state.domain_users.iter().map(domain_user_to_pb).collect(),
        groups: state.groups.values().map(ProtobufCodec::to_pb).collect(),
        authenticators: state.replay_cache.authenticators.iter().map(authenticator_to_pb).collect(),
        authenticators_forgotten_before: state.replay_cache.forgotten_before,
        lost_incarnations: state.lost_incarnations.values().map(ProtobufCodec::to_pb).collect(),
        provisional_opens: state
            .provisional_opens
            .iter()
            .flat_map(provisional_opens_to_pb)
            .collect(),
        shared_delegations: state
            .shared_delegations
            .iter()
            .map(|((dir, _), row)| (*dir, row.clone()).to_pb())
            .collect(),
        name_changes: (state.name_changes.count > 0).then(|| state.name_changes.to_pb()),
        timeouts_restarted_at: state.timeouts_restarted_at.as_ref().map(ProtobufCodec::to_pb),
        promised_deletions: state
            .promised_deletions
            .iter()
            .map(|(key, file)| file_to_pb(*key, file))
            .collect(),
        last_holder_loss: state.last_holder_loss,
        tree_members: state.tree_members.iter().map(|(dir, top)| (*dir, *top).to_pb()).collect(),
        moving_volumes: state.moving_volumes().map(ProtobufCodec::to_pb).collect(),
        unsynced_opens: state.unsynced_opens.iter().map(page_cache_to_pb).collect(),
        ..pb::Snapshot::default()
    };
    bytes.extend(after_files.encode_to_vec());
    bytes.into()
}

/// Decodes a snapshot, and checks the invariants between its tables.
pub fn decode_snapshot(bytes: &[u8]) -> Result<ClusterState, EncodingError> {
    let message =
        pb::Snapshot::decode(bytes).map_err(|error| EncodingError::Malformed(error.to_string()))?;
    if message.format != SNAPSHOT_FORMAT {
        return Err(EncodingError::UnknownFormat { found: message.format, known: SNAPSHOT_FORMAT });
    }
    let state = state_from_pb(message)?;
    state.check_tables().map_err(|violation| EncodingError::Inconsistent(violation.to_string()))?;
    if encode_snapshot(&state) != bytes {
        return Err(EncodingError::UnknownFields);
    }
    Ok(state)
}

fn state_from_pb(message: pb::Snapshot) -> Result<ClusterState, EncodingError> {
    let forgotten_before = message.authenticators_forgotten_before;
    let mut state = ClusterState {
        time: ProtobufCodec::from_pb(message.time)?,
        cluster: message.cluster.map(ClusterInfo::from_pb).transpose()?.map(Arc::new),
        counters: required(message.counters, "counters")?,
        replay_cache: replay_cache_from_pb(message.authenticators, forgotten_before)?,
        provisional_opens: provisional_opens_from_pb(message.provisional_opens),
        unsynced_opens: unsynced_opens_from_pb(message.unsynced_opens)?,
        lost_incarnations: table(message.lost_incarnations, |lost: LostIncarnation| {
            (lost.incarnation, lost)
        })?,
        name_changes: NameChangeHistory::from_pb(message.name_changes.unwrap_or_default())?,
        timeouts_restarted_at: message.timeouts_restarted_at.map(LogTime),
        last_holder_loss: message.last_holder_loss,
        nodes: table(message.nodes, identity)?,
        sessions: table(message.sessions, identity)?,
        intents: table(message.intents, identity)?,
        delegations: table(message.delegations, identity)?,
        tree_members: table(message.tree_members, identity)?,
        moving_volumes: table(message.moving_volumes, |row: MovingVolume| (row.id, row))?,
        shared_delegations: table(
            message.shared_delegations,
            |(dir, row): (FileKey, Delegation)| ((dir, row.holder), row),
        )?,
        ..ClusterState::default()
    };
    for node in message.removed_nodes {
        state.removed_nodes.insert(ProtobufCodec::from_pb(node)?);
    }
    for share in message.shares {
        let share = ShareRecord::from_pb(share)?;
        state.shares.insert(FoldedName::new(&share.settings.name), share);
    }
    for user in message.users {
        let user = UserRecord::from_pb(user)?;
        state.users.insert(FoldedName::new(&user.settings.name), user);
    }
    for user in message.domain_users {
        state.domain_users.insert(required(user.sid, "SID")?, user.name);
    }
    for group in message.groups {
        let group = GroupRecord::from_pb(group)?;
        state.groups.insert(FoldedName::new(&group.name), group);
    }
    state.files = files_from_pb(message.files)?;
    state.promised_deletions = files_from_pb(message.promised_deletions)?;
    for duty in message.duties {
        let record = DutyRecord::from_pb(duty)?;
        state.duties.insert(record.duty.id, Arc::new(record));
    }
    for history in message.windows {
        let (incarnation, history) = submit_history_from_pb(history)?;
        state.submit_histories.insert(incarnation, history);
    }
    for address in message.addresses {
        let (at, record) = ProtobufCodec::from_pb(address)?;
        state.addresses.insert(at, record);
    }
    for incarnation in message.carriers {
        state.addresses.set_eligible(ProtobufCodec::from_pb(incarnation)?, true);
    }
    for wait in message.waits {
        let (number, wait) = ProtobufCodec::from_pb(wait)?;
        link_waiter(&mut state, number, &wait);
        state.waits.insert(number, wait);
    }
    state.indexes = StateIndexes::rebuild(&state);
    Ok(state)
}

fn files_from_pb(files: Vec<pb::File>) -> Result<OrdMap<FileKey, Arc<FileState>>, EncodingError> {
    let mut interner = OpenInterner::default();
    let decoded = files.into_iter().map(|file| file_from_pb(file, &mut interner));
    decoded.map(|result| result.map(|(key, file)| (key, Arc::new(file)))).collect()
}

/// Adds a waiting request to the file or intent that it waits for. If that is missing, the state's check reports it.
fn link_waiter(state: &mut ClusterState, number: WaitNumber, wait: &WaitingRequest) {
    match &wait.target {
        WaitTarget::File(key) => {
            if let Some(file) = state.files.get_mut(key) {
                Arc::make_mut(file).waiters.insert(number);
            }
        }
        WaitTarget::Intent(id) => {
            if let Some(intent) = state.intents.get_mut(id) {
                Arc::make_mut(intent).waiters.insert(number);
            }
        }
        WaitTarget::Name(_) | WaitTarget::Guards(_) | WaitTarget::Lookup(_) => {}
    }
}
