//! Indexes: derived from the tables, and kept because they are read often.
//!
//! Invariant: equal to what [`StateIndexes::rebuild`] derives from the tables, as `ClusterState::check_invariants`
//! verifies. Snapshots do not contain them.

use core::net::IpAddr;
use holdfast_proto::types::VolumeId;

use holdfast_proto::types::{ClientGuid, CreateGuid, FileKey, OpenId, SessionId, ShareId, Sid};
use imbl::{OrdMap, OrdSet};

use super::ClusterState;
use super::address::FloatingAddress;
use super::deadline::DeadlineAction;
use super::file_state::{FileState, Lease, LeaseId, Open, OpenBinding};
use super::guards::{GuardTable, GuardUser, guards_of_close, guards_of_duty, guards_of_intent};
use super::intent::{DutyRecord, Intent, NameHolder};
use super::path_quota::PathQuota;
use super::session::SessionRecord;
use super::settings::UserRecord;
use super::wait::{NameKey, NameReservation, WaitNumber, WaitTarget, WaitingRequest};
use crate::collections::MultiMap;
use crate::command::{DutyId, FileLocation, IntentId, NodeIncarnation, SubmitId};
use crate::log_time::LogTime;
use holdfast_proto::types::FoldedName;

/// What uses a CreateGuid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum GuidUse {
    Intent(IntentId),
    Open(OpenId),
    /// A CREATE that waits.
    Wait(WaitNumber),
}

/// An open or a storage step at any depth beneath a directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum SubtreeItem {
    Open(OpenId),
    Intent(IntentId),
    Duty(DutyId),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct StateIndexes {
    pub opens: OrdMap<OpenId, FileKey>,
    pub session_opens: MultiMap<SessionId, OpenId>,
    pub node_opens: MultiMap<(NodeIncarnation, VolumeId), OpenId>,
    pub disconnected_opens: MultiMap<ClientGuid, OpenId>,
    pub create_guids: OrdSet<(CreateGuid, ClientGuid, GuidUse)>,
    /// The opens beneath each directory. An open has a row for each of its ancestors, so the rows are bare ids.
    pub subtree_opens: MultiMap<FileKey, OpenId>,
    /// The intents and duties beneath each directory.
    pub subtree_steps: MultiMap<FileKey, SubtreeItem>,
    pub leases: OrdMap<LeaseId, FileKey>,
    /// Leases with a break notification that may not have reached the client yet.
    pub pending_notifications: OrdSet<LeaseId>,
    pub client_sessions: OrdSet<(ClientGuid, SessionId)>,
    pub node_sessions: OrdSet<(NodeIncarnation, SessionId)>,
    pub reservations: OrdMap<NameKey, NameReservation>,
    pub guards: GuardTable,
    pub waits: OrdMap<SubmitId, WaitNumber>,
    pub deadlines: OrdSet<(LogTime, DeadlineAction)>,
    pub shares: OrdMap<ShareId, FoldedName>,
    /// Users whose settings have a SID, by that SID.
    pub user_sids: OrdSet<(Sid, FoldedName)>,
    /// Names that are deleted as soon as nothing reserves them, with their files.
    pub queued_deletions: OrdSet<(NameKey, FileKey)>,
    /// Memory that long locations of opens and intents use.
    pub path_quota: PathQuota,
}

/// The directories above `location`, without `file` itself: the root of a volume is its own parent.
fn enclosing_directories(
    location: &FileLocation,
    file: Option<FileKey>,
) -> impl Iterator<Item = FileKey> {
    location.enclosing_directories().filter(move |dir| Some(*dir) != file)
}

fn deadline_of(open: &Open) -> Option<(LogTime, DeadlineAction)> {
    match open.binding {
        OpenBinding::Bound { .. } | OpenBinding::Closing { .. } => None,
        OpenBinding::Disconnected { deadline } => {
            Some((deadline, DeadlineAction::Open { open: open.id, generation: open.generation }))
        }
    }
}

impl StateIndexes {
    pub fn link_user(&mut self, name: &FoldedName, user: &UserRecord) {
        if let Some(sid) = &user.settings.sid {
            self.user_sids.insert((sid.clone(), name.clone()));
        }
    }

    pub fn unlink_user(&mut self, name: &FoldedName, user: &UserRecord) {
        if let Some(sid) = &user.settings.sid {
            self.user_sids.remove(&(sid.clone(), name.clone()));
        }
    }

    /// The users whose settings have this SID.
    pub fn users_with_sid<'a>(&'a self, sid: &'a Sid) -> impl Iterator<Item = &'a FoldedName> {
        let rows = self.user_sids.range((sid.clone(), FoldedName::new(""))..);
        rows.take_while(move |(other, _)| other == sid).map(|(_, name)| name)
    }

    pub fn link_open(&mut self, file: FileKey, open: &Open) {
        self.opens.insert(open.id, file);
        self.link_binding(file, open);
        self.link_create_guid(open);
        self.link_location(file, open);
    }

    pub fn unlink_open(&mut self, file: FileKey, open: &Open) {
        self.opens.remove(&open.id);
        self.unlink_binding(file, open);
        self.unlink_create_guid(open);
        self.unlink_location(file, open);
    }

    /// Updates the indexes of an open that was `before` until now. Only what differs is updated, because reclaims
    /// change little and come by the ten thousand.
    pub fn relink_open(&mut self, file: FileKey, before: &Open, open: &Open) {
        let moved = before.location != open.location;
        let binding_key = |open: &Open| {
            (open.binding, open.client_guid, open.generation, open.excess_path_bytes())
        };
        // The guards of a closing open follow its name.
        if binding_key(before) != binding_key(open) || moved && open.is_closing() {
            self.unlink_binding(file, before);
            self.link_binding(file, open);
        }
        if (before.create_guid, before.client_guid) != (open.create_guid, open.client_guid) {
            self.unlink_create_guid(before);
            self.link_create_guid(open);
        }
        if moved {
            self.unlink_location(file, before);
            self.link_location(file, open);
        }
    }

    fn link_create_guid(&mut self, open: &Open) {
        if let Some(guid) = open.create_guid {
            self.create_guids.insert((guid, open.client_guid, GuidUse::Open(open.id)));
        }
    }

    fn unlink_create_guid(&mut self, open: &Open) {
        if let Some(guid) = open.create_guid {
            self.create_guids.remove(&(guid, open.client_guid, GuidUse::Open(open.id)));
        }
    }

    fn link_location(&mut self, file: FileKey, open: &Open) {
        for dir in enclosing_directories(&open.location, Some(file)) {
            self.subtree_opens.insert(dir, open.id);
        }
    }

    fn unlink_location(&mut self, file: FileKey, open: &Open) {
        for dir in enclosing_directories(&open.location, Some(file)) {
            self.subtree_opens.remove(dir, open.id);
        }
    }

    /// Adds the rows that follow from the binding of an open.
    pub fn link_binding(&mut self, file: FileKey, open: &Open) {
        self.path_quota.add(open.bound_to().map(|(_, session)| session), open.excess_path_bytes());
        if let Some((incarnation, session)) = open.bound_to() {
            self.session_opens.insert(session, open.id);
            self.node_opens.insert((incarnation, file.volume), open.id);
        }
        if let Some(row) = deadline_of(open) {
            self.deadlines.insert(row);
            self.disconnected_opens.insert(open.client_guid, open.id);
        }
        if open.is_closing() {
            self.guards.insert(GuardUser::Closing(open.id), &guards_of_close(file, open));
        }
    }

    pub fn unlink_binding(&mut self, file: FileKey, open: &Open) {
        self.path_quota
            .remove(open.bound_to().map(|(_, session)| session), open.excess_path_bytes());
        if let Some((incarnation, session)) = open.bound_to() {
            self.session_opens.remove(session, open.id);
            self.node_opens.remove((incarnation, file.volume), open.id);
        }
        if let Some(row) = deadline_of(open) {
            self.deadlines.remove(&row);
            self.disconnected_opens.remove(open.client_guid, open.id);
        }
        if open.is_closing() {
            self.guards.remove(GuardUser::Closing(open.id), &guards_of_close(file, open));
        }
    }

    pub fn link_lease(&mut self, file: FileKey, id: LeaseId, lease: &Lease) {
        self.leases.insert(id, file);
        if lease.pending_notification().is_some() {
            self.pending_notifications.insert(id);
        }
        if let Some(timer) = lease.breaking.and_then(|breaking| breaking.timer) {
            let row = DeadlineAction::Break { file, lease: id, epoch: lease.epoch };
            self.deadlines.insert((timer.deadline, row));
        }
    }

    pub fn unlink_lease(&mut self, file: FileKey, id: LeaseId, lease: &Lease) {
        self.leases.remove(&id);
        self.pending_notifications.remove(&id);
        if let Some(timer) = lease.breaking.and_then(|breaking| breaking.timer) {
            let row = DeadlineAction::Break { file, lease: id, epoch: lease.epoch };
            self.deadlines.remove(&(timer.deadline, row));
        }
    }

    pub fn link_session(&mut self, id: SessionId, session: &SessionRecord) {
        self.client_sessions.insert((session.client_guid, id));
        self.node_sessions.insert((session.incarnation, id));
    }

    pub fn unlink_session(&mut self, id: SessionId, session: &SessionRecord) {
        self.client_sessions.remove(&(session.client_guid, id));
        self.node_sessions.remove(&(session.incarnation, id));
    }

    /// Adds an intent and reserves its name, which the caller has found free.
    pub fn link_intent(&mut self, id: IntentId, intent: &Intent) {
        self.reserve(&intent.location, NameHolder::Intent(id));
        self.guards.insert(GuardUser::Step(NameHolder::Intent(id)), &guards_of_intent(intent));
        self.path_quota.add(Some(intent.terms.session), intent.excess_path_bytes());
        if let Some(guid) = intent.terms.create_guid {
            self.create_guids.insert((guid, intent.terms.client_guid, GuidUse::Intent(id)));
        }
        for dir in enclosing_directories(&intent.location, intent.target) {
            self.subtree_steps.insert(dir, SubtreeItem::Intent(id));
        }
    }

    /// Removes an intent, but not its guards and the reservation of its name: the caller must wake the requests that wait
    /// for these.
    pub fn unlink_intent(&mut self, id: IntentId, intent: &Intent) {
        self.path_quota.remove(Some(intent.terms.session), intent.excess_path_bytes());
        if let Some(guid) = intent.terms.create_guid {
            self.create_guids.remove(&(guid, intent.terms.client_guid, GuidUse::Intent(id)));
        }
        for dir in enclosing_directories(&intent.location, intent.target) {
            self.subtree_steps.remove(dir, SubtreeItem::Intent(id));
        }
    }

    pub fn link_duty(&mut self, record: &DutyRecord) {
        let step = GuardUser::Step(NameHolder::Duty(record.duty.id));
        self.guards.insert(step, &guards_of_duty(&record.duty.kind));
        for location in record.locations() {
            self.reserve(location, NameHolder::Duty(record.duty.id));
            for dir in enclosing_directories(location, Some(record.file())) {
                self.subtree_steps.insert(dir, SubtreeItem::Duty(record.duty.id));
            }
        }
    }

    /// Removes a duty, but not its guards and the reservations of its names, as [`Self::unlink_intent`].
    pub fn unlink_duty(&mut self, record: &DutyRecord) {
        for location in record.locations() {
            for dir in enclosing_directories(location, Some(record.file())) {
                self.subtree_steps.remove(dir, SubtreeItem::Duty(record.duty.id));
            }
        }
    }

    fn reserve(&mut self, location: &FileLocation, holder: NameHolder) {
        let reservation = NameReservation { holder, waiters: OrdSet::new() };
        self.reservations.entry(NameKey::of(location)).or_insert(reservation);
    }

    pub fn link_wait(&mut self, number: WaitNumber, wait: &WaitingRequest) {
        self.waits.insert(wait.submit, number);
        if let Some((user, guards)) = wait.target.guard_rows(number) {
            self.guards.insert(user, guards);
        }
        if let Some((guid, client)) = wait.create_guid() {
            self.create_guids.insert((guid, client, GuidUse::Wait(number)));
        }
        if let Some(deadline) = wait.deadline {
            self.deadlines.insert((deadline, DeadlineAction::Wait(number)));
        }
        if let WaitTarget::Name(key) = &wait.target
            && let Some(reservation) = self.reservations.get_mut(key)
        {
            reservation.waiters.insert(number);
        }
    }

    pub fn unlink_wait(&mut self, number: WaitNumber, wait: &WaitingRequest) {
        self.waits.remove(&wait.submit);
        if let Some((user, guards)) = wait.target.guard_rows(number) {
            self.guards.remove(user, guards);
        }
        if let Some((guid, client)) = wait.create_guid() {
            self.create_guids.remove(&(guid, client, GuidUse::Wait(number)));
        }
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, DeadlineAction::Wait(number)));
        }
        if let WaitTarget::Name(key) = &wait.target
            && let Some(reservation) = self.reservations.get_mut(key)
        {
            reservation.waiters.remove(&number);
        }
    }

    pub fn link_address(&mut self, address: IpAddr, record: &FloatingAddress) {
        if let Some(at) = record.assignable_at {
            self.deadlines.insert((at, DeadlineAction::Address(address)));
        }
    }

    pub fn unlink_address(&mut self, address: IpAddr, record: &FloatingAddress) {
        if let Some(at) = record.assignable_at {
            self.deadlines.remove(&(at, DeadlineAction::Address(address)));
        }
    }

    /// Removes everything that follows from the state of a file.
    pub fn unlink_file(&mut self, key: FileKey, file: &FileState) {
        for open in file.opens() {
            self.unlink_open(key, open);
        }
        for (id, lease) in file.leases() {
            self.unlink_lease(key, id, lease);
        }
        for (_, location) in &*file.queued_deletions {
            self.queued_deletions.remove(&(NameKey::of(location), key));
        }
    }

    /// Derives all indexes from the tables.
    pub fn rebuild(state: &ClusterState) -> StateIndexes {
        let mut indexes = StateIndexes::default();
        for (name, user) in &state.users {
            indexes.link_user(name, user);
        }
        for (name, share) in &state.shares {
            indexes.shares.insert(share.id, name.clone());
        }
        for (id, session) in &state.sessions {
            indexes.link_session(*id, session);
        }
        for (key, file) in &state.files {
            indexes.link_file(*key, file);
        }
        for (id, intent) in &state.intents {
            indexes.link_intent(*id, intent);
        }
        for record in state.duties.values() {
            indexes.link_duty(record);
        }
        for (number, wait) in &state.waits {
            indexes.link_wait(*number, wait);
        }
        for (address, record) in state.addresses.iter() {
            indexes.link_address(address, record);
        }
        indexes
    }

    /// Adds everything that follows from the state of a file.
    pub fn link_file(&mut self, key: FileKey, file: &FileState) {
        for open in file.opens() {
            self.link_open(key, open);
        }
        for (id, lease) in file.leases() {
            self.link_lease(key, id, lease);
        }
        for (_, location) in &*file.queued_deletions {
            self.queued_deletions.insert((NameKey::of(location), key));
        }
    }
}
