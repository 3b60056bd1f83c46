//! Handovers: a node suspends sessions, and then moves them to another incarnation. `docs/design/handover.md` has the steps.
//!
//! Invariant: no operation reaches the storage for an open of a suspended session, and its writes are stable.

use core::net::IpAddr;

use holdfast_proto::types::{FileKey, OpenId, SessionId, VolumeId};

use super::{ClusterState, LeaseId, WaitNumber, limits};
use crate::command::{NodeIncarnation, SubmitId};

impl ClusterState {
    pub(crate) fn can_move_session(
        &self,
        id: SessionId,
        source: NodeIncarnation,
        to: NodeIncarnation,
    ) -> bool {
        let is_ready = self.session(id).is_some_and(|session| {
            session.incarnation == source
                && session.is_suspended
                && session.moves < limits::SESSION_MOVES
        });
        let is_reachable = |file: FileKey| {
            self.moving_volume(file.volume).is_none() || self.volume_server(file.volume) == Some(to)
        };
        is_ready
            && !self.provisional_opens.contains_key(&id)
            && !self.intents().any(|(_, intent)| intent.terms.session == id)
            && self.session_opens(id).filter_map(|open| self.file_of_open(open)).all(is_reachable)
    }

    /// A delegation whose holder relies on `to` having none of the opens of these sessions.
    pub(super) fn delegation_against_move(
        &self,
        sessions: &[SessionId],
        to: NodeIncarnation,
    ) -> Option<FileKey> {
        let is_foreign =
            |dir: &FileKey| self.delegation(*dir).is_some_and(|delegation| delegation.holder != to);
        let conflict = |id: OpenId| {
            let (file, _, open) = self.open_with_file(id)?;
            let location = &open.location;
            let file = if location.is_stream() { location.parent } else { file };
            let shared = Some(location.listing_directory())
                .filter(|dir| self.may_have_unknown_claims(*dir, to));
            self.delegations_covering(location, Some(file)).find(is_foreign).or(shared)
        };
        sessions.iter().flat_map(|session| self.session_opens(*session)).find_map(conflict)
    }

    /// True if the incarnation may still change the volume. The opens of suspended sessions outlast an unmount.
    pub fn has_work_on(&self, incarnation: NodeIncarnation, volume: VolumeId) -> bool {
        let is_served = |id: &OpenId| {
            let session = self.open(*id).and_then(|open| self.session(open.bound_to()?.1));
            session.is_none_or(|session| !session.is_suspended)
        };
        let mut opens = self.node_opens_by_volume(incarnation).filter(|(id, _)| *id == volume);
        opens.any(|(_, opens)| opens.iter().any(is_served))
            || self.volumes_changed_by(incarnation).any(|id| id == volume)
    }

    /// True if the holder of an address keeps it for clients whose sessions wait for a moving volume.
    pub fn has_suspended_sessions_at(&self, address: IpAddr) -> bool {
        let sessions =
            self.address_holder(address).into_iter().flat_map(|id| self.node_sessions(id));
        sessions.filter_map(|id| self.session(id)).any(|session| {
            session.is_suspended && session.path.is_some_and(|path| path.address == address)
        })
    }

    /// The place of a request among those that wait in the log.
    pub fn wait_number(&self, submit: SubmitId) -> Option<WaitNumber> {
        self.indexes.waits.get(&submit).copied()
    }

    /// The incarnation that sends a lease's breaks in place of `former`, if a handover has brought it the client.
    pub fn moved_break_notifier(
        &self,
        id: LeaseId,
        former: NodeIncarnation,
    ) -> Option<NodeIncarnation> {
        let notifier = self.break_notifier(id).filter(|notifier| *notifier != former)?;
        let mut sessions =
            self.client_sessions(id.client_guid).filter_map(|(id, _)| self.session(id));
        sessions
            .any(|session| session.incarnation == notifier && session.moves > 0)
            .then_some(notifier)
    }
}
