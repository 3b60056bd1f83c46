//! Encoding of snapshots: the tables of the state, each in its own order. Indexes, reservations and the waiting
//! requests of each file are derived again, so that they cannot contradict the tables.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_proto::pb::snapshot as pb;
use holdfast_proto::types::{FileKey, FoldedName, NodeId, SessionId, Sid};
use imbl::OrdSet;
use prost::Message;

use super::file::{file_from_pb, file_to_pb};
use super::record::record;
use super::value::Encoded;
use super::{EncodingError, SNAPSHOT_FORMAT};
use crate::command::{IntentId, NodeLife};
use crate::outcome::Outcome;
use crate::state::{
    ClusterInfo, CoherenceRecord, Counters, Delegation, DutyRecord, GroupRecord, Indexes, Intent,
    NameKey, NodeEnd, NodeRecord, NodeStatus, ReplayCache, SessionRecord, ShareRecord, State,
    SubmitHistory, SubmitHistoryParts, UnfitVolume, UserRecord, VolumeMark, Wait, WaitNumber,
    WaitOn,
};

record!(ClusterInfo => pb::ClusterInfo {
    cluster_id: bare, server_guid: bare, name: bare, timers: msg, encrypt_data: bare,
    unfit_volumes: many, accept_unencrypted: bare, version: bare, volume_marks: many,
    domain: opt, audit: bare, access_changed: bare, coherence_records: many, exempt_volumes: many
});
record!(VolumeMark => pb::VolumeMark { volume: bare, mark: bare });
record!(CoherenceRecord => pb::CoherenceRecord { volume: bare, node: bare, passed: bare });
record!(UnfitVolume => pb::UnfitVolume { volume: bare, why: bare });
record!(Counters => pb::Counters {
    joins: bare, open: bare, intent: bare, duty: bare, wait: bare, share: bare, rid: bare
});
record!(ShareRecord => pb::Share { id: bare, settings: msg, access: many, audit: bare });
record!(UserRecord => pb::User { rid: bare, settings: msg, member_of: many });
record!(GroupRecord => pb::Group { rid: bare, name: bare, sid: opt });
record!(NameKey => pb::NameKey { parent: msg, name: bare });
record!(DutyRecord => pb::DutyRecord { owner: msg, duty: msg });

fn must<T: Encoded>(item: Option<T::Pb>, what: &'static str) -> Result<T, EncodingError> {
    T::from_pb(item.ok_or(EncodingError::Missing(what))?)
}

impl Encoded for NodeStatus {
    type Pb = pb::NodeStatus;
    fn to_pb(&self) -> pb::NodeStatus {
        use pb::node_status::{self as message, Kind};
        let kind = match self {
            NodeStatus::Live => Kind::Live(message::Live {}),
            NodeStatus::Suspected { fencer } => {
                Kind::Suspected(message::Suspected { fencer: fencer.to_pb() })
            }
            NodeStatus::Ended(NodeEnd::Fenced(proof)) => {
                Kind::Fenced(message::Fenced { proof: Some(proof.to_pb()) })
            }
            NodeStatus::Ended(NodeEnd::Left) => Kind::Left(message::Left {}),
        };
        pb::NodeStatus { kind: Some(kind) }
    }
    fn from_pb(pb: pb::NodeStatus) -> Result<NodeStatus, EncodingError> {
        use pb::node_status::Kind;
        Ok(match pb.kind.ok_or(EncodingError::Missing("node status"))? {
            Kind::Live(_) => NodeStatus::Live,
            Kind::Suspected(inner) => {
                NodeStatus::Suspected { fencer: Encoded::from_pb(inner.fencer)? }
            }
            Kind::Fenced(inner) => NodeStatus::Ended(NodeEnd::Fenced(must(inner.proof, "proof")?)),
            Kind::Left(_) => NodeStatus::Ended(NodeEnd::Left),
        })
    }
}

impl Encoded for WaitOn {
    type Pb = pb::WaitOn;
    fn to_pb(&self) -> pb::WaitOn {
        use pb::wait_on::{self as message, Kind};
        let kind = match self {
            WaitOn::File(file) => Kind::File(message::File { file: Some(file.to_pb()) }),
            WaitOn::Name(name) => Kind::Name(message::Name { name: Some(name.to_pb()) }),
            WaitOn::Intent(intent) => Kind::Intent(message::Intent { intent: intent.to_pb() }),
        };
        pb::WaitOn { kind: Some(kind) }
    }
    fn from_pb(pb: pb::WaitOn) -> Result<WaitOn, EncodingError> {
        use pb::wait_on::Kind;
        Ok(match pb.kind.ok_or(EncodingError::Missing("what is waited for"))? {
            Kind::File(inner) => WaitOn::File(must(inner.file, "file")?),
            Kind::Name(inner) => WaitOn::Name(must(inner.name, "name")?),
            Kind::Intent(inner) => WaitOn::Intent(Encoded::from_pb(inner.intent)?),
        })
    }
}

impl Encoded for (NodeId, NodeRecord) {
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
            left_volumes: record.left.iter().map(Encoded::to_pb).collect(),
            fencers: record.fencers.iter().map(Encoded::to_pb).collect(),
            volume_troubles: record.volume_troubles.iter().map(Encoded::to_pb).collect(),
        }
    }
    fn from_pb(pb: pb::Node) -> Result<(NodeId, NodeRecord), EncodingError> {
        let record = NodeRecord {
            identity: must(pb.identity, "identity")?,
            incarnation: Encoded::from_pb(pb.incarnation)?,
            session_prefix: pb.session_prefix,
            join_sequence: pb.join_sequence,
            status: must(pb.status, "node status")?,
            left: pb.left_volumes.into_iter().map(Encoded::from_pb).collect::<Result<_, _>>()?,
            fencers: pb.fencers.into_iter().map(Encoded::from_pb).collect::<Result<_, _>>()?,
            volume_troubles: pb
                .volume_troubles
                .into_iter()
                .map(Encoded::from_pb)
                .collect::<Result<_, _>>()?,
        };
        Ok((Encoded::from_pb(pb.node)?, record))
    }
}

impl Encoded for (SessionId, SessionRecord) {
    type Pb = pb::Session;
    fn to_pb(&self) -> pb::Session {
        let (id, session) = self;
        pb::Session {
            id: id.to_pb(),
            life: Some(session.life.to_pb()),
            user: session.user.clone(),
            client_guid: session.client_guid.to_pb(),
            dialect: session.dialect.to_pb(),
            path: session.path.as_ref().map(Encoded::to_pb),
            domain_sid: session.domain_sid.as_ref().map(Encoded::to_pb),
        }
    }
    fn from_pb(pb: pb::Session) -> Result<(SessionId, SessionRecord), EncodingError> {
        let session = SessionRecord {
            life: must(pb.life, "life")?,
            user: pb.user,
            client_guid: Encoded::from_pb(pb.client_guid)?,
            dialect: Encoded::from_pb(pb.dialect)?,
            path: pb.path.map(Encoded::from_pb).transpose()?,
            domain_sid: pb.domain_sid.map(Encoded::from_pb).transpose()?,
        };
        Ok((Encoded::from_pb(pb.id)?, session))
    }
}

impl Encoded for (IntentId, Arc<Intent>) {
    type Pb = pb::Intent;
    fn to_pb(&self) -> pb::Intent {
        let (id, intent) = self;
        pb::Intent {
            id: id.to_pb(),
            owner: Some(intent.owner.to_pb()),
            orphaned: intent.orphaned,
            terms: Some(intent.terms.to_pb()),
            place: Some(intent.place.to_pb()),
            target: intent.target.as_ref().map(Encoded::to_pb),
            directory: intent.directory,
        }
    }
    fn from_pb(pb: pb::Intent) -> Result<(IntentId, Arc<Intent>), EncodingError> {
        let intent = Intent {
            owner: must(pb.owner, "owner")?,
            orphaned: pb.orphaned,
            terms: must(pb.terms, "terms")?,
            place: must(pb.place, "place")?,
            target: pb.target.map(Encoded::from_pb).transpose()?,
            directory: pb.directory,
            waiters: OrdSet::new(),
        };
        Ok((Encoded::from_pb(pb.id)?, Arc::new(intent)))
    }
}

impl Encoded for (WaitNumber, Arc<Wait>) {
    type Pb = pb::Wait;
    fn to_pb(&self) -> pb::Wait {
        let (number, wait) = self;
        pb::Wait {
            number: number.0,
            submit: Some(wait.submit.to_pb()),
            on: Some(wait.on.to_pb()),
            deadline: wait.deadline.as_ref().map(Encoded::to_pb),
            command: Some(wait.command.to_pb()),
        }
    }
    fn from_pb(pb: pb::Wait) -> Result<(WaitNumber, Arc<Wait>), EncodingError> {
        let wait = Wait {
            submit: must(pb.submit, "submit")?,
            on: must(pb.on, "what is waited for")?,
            deadline: pb.deadline.map(Encoded::from_pb).transpose()?,
            command: must(pb.command, "command")?,
        };
        Ok((WaitNumber(pb.number), Arc::new(wait)))
    }
}

impl Encoded for (FileKey, Delegation) {
    type Pb = pb::Delegation;
    fn to_pb(&self) -> pb::Delegation {
        let (dir, delegation) = self;
        pb::Delegation {
            dir: Some(dir.to_pb()),
            holder: Some(delegation.holder.to_pb()),
            place: Some(delegation.place.to_pb()),
            since: delegation.since,
            first_id: delegation.first_id,
        }
    }
    fn from_pb(pb: pb::Delegation) -> Result<(FileKey, Delegation), EncodingError> {
        let delegation = Delegation {
            holder: must(pb.holder, "holder")?,
            place: must(pb.place, "place")?,
            since: pb.since,
            first_id: pb.first_id,
        };
        Ok((must(pb.dir, "directory")?, delegation))
    }
}

fn window_to_pb(life: NodeLife, window: &SubmitHistory) -> pb::Window {
    let SubmitHistoryParts { floor, outstanding, outcomes } = window.parts();
    let outcomes = outcomes
        .into_iter()
        .map(|(sequence, outcome)| pb::Remembered { sequence, outcome: Some(outcome.to_pb()) })
        .collect();
    pb::Window { life: Some(life.to_pb()), floor, outcomes, outstanding }
}

fn window_from_pb(pb: pb::Window) -> Result<(NodeLife, SubmitHistory), EncodingError> {
    let mut outcomes: Vec<(u64, Outcome)> = Vec::with_capacity(pb.outcomes.len());
    for remembered in pb.outcomes {
        outcomes.push((remembered.sequence, must(remembered.outcome, "outcome")?));
    }
    Ok((must(pb.life, "life")?, SubmitHistory::from_parts(pb.floor, pb.outstanding, outcomes)))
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
        authenticators.insert((row.time, Encoded::from_pb(row.digest)?));
    }
    Ok(ReplayCache { authenticators, forgotten_before })
}

/// Encodes a snapshot. Equal states give equal bytes.
pub fn encode_snapshot(state: &State) -> Bytes {
    let pairs = pb::Snapshot {
        format: SNAPSHOT_FORMAT,
        time: state.time.to_pb(),
        cluster: state.cluster.as_ref().map(Encoded::to_pb),
        counters: Some(state.counters.to_pb()),
        nodes: state.nodes.iter().map(|(id, node)| (*id, node.clone()).to_pb()).collect(),
        shares: state.shares.values().map(Encoded::to_pb).collect(),
        users: state.users.values().map(Encoded::to_pb).collect(),
        sessions: state.sessions.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        files: state.files.iter().map(|(key, file)| file_to_pb(*key, file)).collect(),
        intents: state.intents.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        duties: state.duties.values().map(|row| row.as_ref().to_pb()).collect(),
        waits: state.waits.iter().map(|(id, row)| (*id, row.clone()).to_pb()).collect(),
        windows: state.windows.iter().map(|(life, row)| window_to_pb(*life, row)).collect(),
        addresses: state.addresses.iter().map(|(at, row)| (at, row.clone()).to_pb()).collect(),
        carriers: state.addresses.carriers().map(|life| life.to_pb()).collect(),
        removed_nodes: state.removed.iter().map(Encoded::to_pb).collect(),
        delegations: state.delegations.iter().map(|(dir, it)| (*dir, it.clone()).to_pb()).collect(),
        domain_users: state.domain_users.iter().map(domain_user_to_pb).collect(),
        groups: state.groups.values().map(Encoded::to_pb).collect(),
        authenticators: state.replay_cache.authenticators.iter().map(authenticator_to_pb).collect(),
        authenticators_forgotten_before: state.replay_cache.forgotten_before,
    };
    pairs.encode_to_vec().into()
}

/// Decodes a snapshot, and checks the invariants between its tables.
pub fn decode_snapshot(bytes: &[u8]) -> Result<State, EncodingError> {
    let message =
        pb::Snapshot::decode(bytes).map_err(|error| EncodingError::Malformed(error.to_string()))?;
    if message.format != SNAPSHOT_FORMAT {
        return Err(EncodingError::UnknownFormat { found: message.format, known: SNAPSHOT_FORMAT });
    }
    let state = tables(message)?;
    state.check_tables().map_err(EncodingError::Inconsistent)?;
    if encode_snapshot(&state) != bytes {
        return Err(EncodingError::UnknownFields);
    }
    Ok(super::forgetful::forget(state))
}

fn tables(message: pb::Snapshot) -> Result<State, EncodingError> {
    let forgotten_before = message.authenticators_forgotten_before;
    let mut state = State {
        time: Encoded::from_pb(message.time)?,
        cluster: message.cluster.map(Encoded::from_pb).transpose()?,
        counters: must(message.counters, "counters")?,
        replay_cache: replay_cache_from_pb(message.authenticators, forgotten_before)?,
        ..State::default()
    };
    for node in message.nodes {
        let (id, node) = Encoded::from_pb(node)?;
        state.nodes.insert(id, node);
    }
    for node in message.removed_nodes {
        state.removed.insert(Encoded::from_pb(node)?);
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
        state.domain_users.insert(must(user.sid, "SID")?, user.name);
    }
    for group in message.groups {
        let group = GroupRecord::from_pb(group)?;
        state.groups.insert(FoldedName::new(&group.name), group);
    }
    for session in message.sessions {
        let (id, session) = Encoded::from_pb(session)?;
        state.sessions.insert(id, session);
    }
    for file in message.files {
        let (key, file) = file_from_pb(file)?;
        state.files.insert(key, Arc::new(file));
    }
    for intent in message.intents {
        let (id, intent) = Encoded::from_pb(intent)?;
        state.intents.insert(id, intent);
    }
    for duty in message.duties {
        let record = DutyRecord::from_pb(duty)?;
        state.duties.insert(record.duty.id, Arc::new(record));
    }
    for window in message.windows {
        let (life, window) = window_from_pb(window)?;
        state.windows.insert(life, window);
    }
    for address in message.addresses {
        let (at, record) = Encoded::from_pb(address)?;
        state.addresses.insert(at, record);
    }
    for life in message.carriers {
        state.addresses.note_carrier(Encoded::from_pb(life)?, true);
    }
    for delegation in message.delegations {
        let (dir, delegation) = Encoded::from_pb(delegation)?;
        state.delegations.insert(dir, delegation);
    }
    for wait in message.waits {
        let (number, wait) = Encoded::from_pb(wait)?;
        link_waiter(&mut state, number, &wait);
        state.waits.insert(number, wait);
    }
    state.indexes = Indexes::rebuild(&state);
    Ok(state)
}

/// Adds a waiting request to the file or intent that it waits for. If that is missing, the state's check reports it.
fn link_waiter(state: &mut State, number: WaitNumber, wait: &Wait) {
    match &wait.on {
        WaitOn::File(key) => {
            if let Some(file) = state.files.get_mut(key) {
                Arc::make_mut(file).waiters.insert(number);
            }
        }
        WaitOn::Intent(id) => {
            if let Some(intent) = state.intents.get_mut(id) {
                Arc::make_mut(intent).waiters.insert(number);
            }
        }
        WaitOn::Name(_) => {}
    }
}
