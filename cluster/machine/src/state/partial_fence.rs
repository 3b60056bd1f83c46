//! Partial fencing: incarnations that have a fence proof for some volumes and not yet for others.
//!
//! Volumes may lie on different storage, each with its own way to fence a node. After a proof for some volumes, other
//! nodes take over what the incarnation held there, and it is partially fenced. It then gets no node lease and its
//! submits are refused, so that it can neither respond to clients nor obtain anything new. It keeps what it holds on
//! its other volumes until these have proofs, too. The last proof ends the incarnation.
//!
//! Invariant: a partially fenced incarnation is suspected and has opens only on its unfenced volumes. It keeps storage
//! steps on fenced volumes only while no other incarnation can take them over.
//!
//! A volume is *timed* if all of its shares accept the expiry of a node lease in place of a proof.

use std::collections::BTreeSet;

use holdfast_proto::types::{ClientGuid, FileKey, SessionId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeRecord, NodeStatus};
use crate::command::{FenceProof, NodeIdentity, NodeIncarnation};

/// A fence proof, and the volumes for which it was obtained.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScopedProof<'a> {
    pub proof: &'a FenceProof,
    /// Empty: all volumes for which this kind of proof is sufficient.
    pub volumes: &'a [VolumeId],
}

impl ScopedProof<'_> {
    /// True if the proof fences an incarnation with that identity on `volume`. An expired node lease counts only on a
    /// timed volume.
    fn covers(&self, state: &ClusterState, identity: &NodeIdentity, volume: VolumeId) -> bool {
        let is_in_scope = self.volumes.is_empty() || self.volumes.contains(&volume);
        let requires_command = identity.fence_command_volumes.contains(&volume);
        is_in_scope
            && match self.proof {
                FenceProof::LeaseExpired => state.is_timed(volume),
                proof => is_sufficient(proof, identity, requires_command),
            }
    }

    /// True if the proof is sufficient for at least one volume.
    pub fn is_valid(&self, state: &ClusterState, identity: &NodeIdentity) -> bool {
        match self.volumes.is_empty() {
            true if *self.proof == FenceProof::LeaseExpired => !state.timed_volumes().is_empty(),
            true => is_sufficient(self.proof, identity, false),
            false => self.volumes.iter().any(|volume| self.covers(state, identity, *volume)),
        }
    }
}

/// True if the proof shows that an incarnation can write no more. `requires_command`: for the volume in question, only
/// the fence command is a proof.
fn is_sufficient(proof: &FenceProof, identity: &NodeIdentity, requires_command: bool) -> bool {
    match proof {
        FenceProof::Command { exit_status } => *exit_status == 0,
        // Time proves nothing. The caller accepts it for timed volumes.
        FenceProof::LeaseExpired => false,
        // The storage may still carry out operations that the kernel holds, or has sent, when the process ends.
        _ if requires_command || identity.requires_fence_command => false,
        FenceProof::ProcessEnded { lock_dropped, .. } => *lock_dropped,
        FenceProof::Rejoined | FenceProof::HostRebooted => true,
    }
}

impl NodeRecord {
    /// True from the first proof about some of its volumes until there is one for all.
    pub fn is_partially_fenced(&self) -> bool {
        !self.unfenced_volumes.is_empty()
    }
}

impl ClusterState {
    /// The record of the incarnation's node, unless the node has joined again since.
    fn current_record(&self, incarnation: NodeIncarnation) -> Option<&NodeRecord> {
        self.node(incarnation.node).filter(|record| record.incarnation == incarnation.number)
    }

    /// True if `incarnation` has not ended but is fenced on some volumes: it waits for the proofs about the others.
    pub fn is_partially_fenced(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation).is_some_and(NodeRecord::is_partially_fenced)
    }

    /// True while a fencer is at work on `incarnation`. The suspicion cannot end unless all fencers fail.
    pub fn is_being_fenced(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation).is_some_and(|record| !record.fencers.is_empty())
    }

    /// True if `incarnation` joined, has not ended and is not partially fenced: its submits are accepted.
    pub fn is_active(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation)
            .is_some_and(|record| !record.has_ended() && !record.is_partially_fenced())
    }

    /// True once the log shows that `incarnation` can no longer access the volume: it has ended, or is partially fenced
    /// there.
    pub fn is_fenced_on(&self, incarnation: NodeIncarnation, volume: VolumeId) -> bool {
        let is_volume_fenced = |record: &NodeRecord| {
            record.is_partially_fenced() && !record.unfenced_volumes.contains(&volume)
        };
        self.has_ended(incarnation)
            || self.current_record(incarnation).is_some_and(is_volume_fenced)
    }

    /// The volumes on which an incarnation has opens, intents, duties or delegations. It can change no other volume,
    /// because every change needs one of these.
    pub fn volumes_used_by(&self, incarnation: NodeIncarnation) -> BTreeSet<VolumeId> {
        let with_opens = self.node_opens_by_volume(incarnation).map(|(volume, _)| volume);
        with_opens.chain(self.volumes_changed_by(incarnation)).collect()
    }

    /// The volumes on which an incarnation has intents, duties or delegations.
    pub(super) fn volumes_changed_by(
        &self,
        incarnation: NodeIncarnation,
    ) -> impl Iterator<Item = VolumeId> {
        let intents = self.intents().filter(move |(_, intent)| intent.owner == incarnation);
        let duties = self.duties().filter(move |record| record.owner == incarnation);
        intents
            .map(|(_, intent)| intent.volume())
            .chain(duties.map(|record| record.file().volume))
            .chain(self.volumes_delegated_to(incarnation))
    }

    /// The volumes that the incarnation uses and that would still be unfenced after `proof`. Empty: the proof ends the
    /// incarnation.
    pub(crate) fn unfenced_volumes_after(
        &self,
        incarnation: NodeIncarnation,
        proof: ScopedProof<'_>,
    ) -> BTreeSet<VolumeId> {
        let Some(record) = self.current_record(incarnation) else { return BTreeSet::new() };
        let mut unfenced = match record.is_partially_fenced() {
            true => record.unfenced_volumes.clone(),
            false => self.volumes_used_by(incarnation),
        };
        unfenced.retain(|volume| !proof.covers(self, &record.identity, *volume));
        unfenced
    }

    /// True if the expiry of its node lease is enough to end an incarnation, because it uses only timed volumes.
    pub fn can_be_fenced_by_time(&self, incarnation: NodeIncarnation) -> bool {
        let proof = ScopedProof { proof: &FenceProof::LeaseExpired, volumes: &[] };
        let is_valid = |record: &NodeRecord| proof.is_valid(self, &record.identity);
        self.current_record(incarnation).is_some_and(is_valid)
            && self.unfenced_volumes_after(incarnation, proof).is_empty()
    }

    /// The incarnation that serves a session, if that incarnation is active.
    pub(crate) fn active_session_server(&self, session: SessionId) -> Option<NodeIncarnation> {
        self.session(session)
            .map(|session| session.incarnation)
            .filter(|incarnation| self.is_active(*incarnation))
    }

    /// The sessions of a client, except those on incarnations that are fenced on `volume`: their opens there may have
    /// moved to other nodes.
    pub fn unfenced_client_sessions(
        &self,
        client: ClientGuid,
        volume: VolumeId,
    ) -> impl Iterator<Item = (SessionId, NodeIncarnation)> {
        self.client_sessions(client)
            .filter(move |(_, incarnation)| !self.is_fenced_on(*incarnation, volume))
    }

    /// True if the client has a session on an incarnation that is not fenced on the file's volume, and so may still get
    /// a break notification.
    pub(crate) fn can_reach_client(&self, client: ClientGuid, file: FileKey) -> bool {
        self.unfenced_client_sessions(client, file.volume).next().is_some()
    }

    /// Checks that each partially fenced incarnation is suspected, and has no open on a fenced volume.
    pub(crate) fn check_partial_fences(&self) -> Result<(), InvariantViolation> {
        for (node, record) in self.nodes().filter(|(_, record)| record.is_partially_fenced()) {
            let incarnation = record.node_incarnation(node);
            if !matches!(record.status, NodeStatus::Suspected { .. }) {
                return Err(violation!(
                    "{incarnation:?} is partially fenced and {:?}",
                    record.status
                ));
            }
            let mut files = self.node_opens(incarnation).filter_map(|open| self.file_of_open(open));
            if let Some(file) = files.find(|file| !record.unfenced_volumes.contains(&file.volume)) {
                return Err(violation!(
                    "{incarnation:?} is fenced on volume {} and has {file} open",
                    file.volume.0
                ));
            }
        }
        Ok(())
    }
}
