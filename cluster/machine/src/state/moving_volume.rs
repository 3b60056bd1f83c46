//! Moving volumes: file systems that one host mounts at a time.
//!
//! Invariants: a volume has at most one owner, and each grant has a new epoch. A node that serves the volume loses it only
//! after it has stopped, or is fenced there. No grant goes to an outdated copy, unless an administrator forces it. A copy
//! that the log cannot vouch for is granted only if no better one is available, and its owner compares the generation.
//!
//! The log does not know when the former owner's kernel stops writing. The device sees to that before the next owner mounts.

use holdfast_proto::types::{NodeId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeStatus};
use crate::command::{DeviceReport, NodeIncarnation, ProgressMark};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct MovingVolume {
    pub id: VolumeId,
    /// The number of the latest grant.
    pub epoch: u64,
    pub owner: Option<VolumeOwner>,
    /// The node to which a planned move is under way.
    pub destination: Option<NodeId>,
    /// Why no host could mount the file system. No node gets the volume until an administrator moves it.
    pub failure: Option<String>,
    /// The last report of each node that has a device, ordered by node.
    pub hosts: Vec<VolumeHost>,
    /// Only before version 24: the only node whose copy has every acknowledged write, unless all copies have.
    pub sole_current_copy: Option<NodeId>,
    /// Grows whenever a copy may fall behind, so that an older observation cannot declare it current.
    pub copy_revision: u64,
    /// A random number that only copies with every acknowledged write contain. `None` until a server has written one.
    pub generation: Option<u64>,
    /// A copy that has fallen behind may still contain the generation. The server holds its responses until it has replaced it.
    pub is_generation_due: bool,
    /// The owner may write without its peer. That outdates no copy before the owner serves.
    pub is_owner_alone: bool,
    pub last_server: Option<NodeId>,
    /// The last grant from before version 24, whose reservation key names no cluster.
    pub last_untagged_epoch: u64,
    /// A mark that every copy with all acknowledged writes has reached.
    pub progress: Option<ProgressMark>,
    /// Both disks may have failed within one generation, in an unknown order. Only the device can tell which has the last
    /// writes, once both are back.
    pub is_newer_copy_unknown: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct VolumeOwner {
    pub incarnation: NodeIncarnation,
    pub phase: OwnerPhase,
    /// The grant comes from [`VolumeStep::Force`](crate::command::VolumeStep::Force).
    pub is_forced: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum OwnerPhase {
    /// The node fences earlier mounts, and mounts.
    Attaching,
    /// The node's process has restarted, and syncs the mount that the earlier one has left. Until then, disconnected opens
    /// may have writes that are only in that mount's cache.
    Resuming,
    Serving,
    /// The node ends the sessions that use the volume.
    Draining,
    /// The node unmounts.
    Detaching,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VolumeHost {
    /// The report counts only while this incarnation lasts.
    pub incarnation: NodeIncarnation,
    pub report: DeviceReport,
    pub copy: CopyStatus,
    /// Why this incarnation could not serve the volume. It is not granted it again until an administrator asks for that.
    pub failure: Option<String>,
    /// The mark that the host's copy has reached, unless it is being resynchronized. A disk below it has been restored.
    pub progress: Option<ProgressMark>,
}

/// What the log knows about the data that a host has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum CopyStatus {
    /// The copy has every acknowledged write. All hosts of a shared device have this status.
    #[default]
    Current,
    /// The log has no evidence either way.
    Unverified,
    /// The copy has fallen behind, and the device knows what it lacks.
    Outdated,
    /// The copy has another generation, is below its mark, or belongs to a new host. The device may be wrong about what the copy lacks.
    Rejected,
}

/// A difference from the last server, because of which a host would probably fail to serve the volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostMismatch {
    UserId { own: u32, expected: u32 },
    SmallerDevice { own_bytes: u64, expected_bytes: u64 },
}

impl VolumeOwner {
    /// True while the owner may use the volume for clients.
    pub fn is_server(&self) -> bool {
        matches!(self.phase, OwnerPhase::Serving | OwnerPhase::Draining)
    }
}

impl MovingVolume {
    pub fn host(&self, node: NodeId) -> Option<&VolumeHost> {
        self.hosts.iter().find(|host| host.incarnation.node == node)
    }

    /// The phase of `incarnation`, if it is the owner.
    pub fn phase_of(&self, incarnation: NodeIncarnation) -> Option<OwnerPhase> {
        self.owner.filter(|owner| owner.incarnation == incarnation).map(|owner| owner.phase)
    }

    pub fn is_replicated(&self) -> bool {
        self.hosts.iter().any(|host| host.report.is_replicated)
    }

    /// The node that may use the volume for clients, unless it is fenced.
    pub fn server(&self) -> Option<NodeId> {
        self.owner.filter(VolumeOwner::is_server).map(|owner| owner.incarnation.node)
    }

    pub fn copy_status(&self, node: NodeId) -> CopyStatus {
        if self.sole_current_copy.is_some_and(|current| current != node) {
            return CopyStatus::Outdated;
        }
        self.host(node).map_or(CopyStatus::Unverified, |host| host.copy)
    }

    /// True if the log says that the node's copy may lack acknowledged writes.
    pub fn is_outdated(&self, node: NodeId) -> bool {
        self.copy_status(node) == CopyStatus::Outdated
    }

    /// The hosts whose copies have every acknowledged write.
    pub fn current_copies(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.hosts.iter().map(|host| host.incarnation.node);
        nodes.filter(|node| self.copy_status(*node) == CopyStatus::Current)
    }

    /// True if a host is known to have every acknowledged write.
    pub fn has_current_data(&self) -> bool {
        self.server().is_some() || self.current_copies().next().is_some()
    }

    /// True if the log knows that the owner may write without its peer.
    pub fn is_written_alone(&self) -> bool {
        self.is_owner_alone || self.sole_current_copy.is_some()
    }

    pub(crate) fn has_rejected_copy(&self) -> bool {
        self.hosts.iter().any(|host| host.copy == CopyStatus::Rejected)
    }

    /// True if a host of a mirror, which has two copies, also has a record under a former node id.
    pub fn has_former_host(&self) -> bool {
        self.is_replicated() && self.hosts.len() > 2
    }

    /// Lets the node try to mount the volume again.
    pub(crate) fn forget_failures_of(&mut self, node: NodeId) {
        self.failure = None;
        let hosts = self.hosts.iter_mut().filter(|host| host.incarnation.node == node);
        hosts.for_each(|host| host.failure = None);
    }

    pub fn mismatch_of(&self, node: NodeId) -> Option<HostMismatch> {
        let own = &self.host(node)?.report;
        let expected = &self.host(self.last_server?)?.report;
        // Root can open any file, and gives what it creates to the owner of the volume.
        let user_ids = own.user_id.zip(expected.user_id).filter(|ids| ids.0 != 0 && ids.1 != 0);
        if let Some((own, expected)) = user_ids.filter(|(own, expected)| own != expected) {
            return Some(HostMismatch::UserId { own, expected });
        }
        let (own_bytes, expected_bytes) = own.size_bytes.zip(expected.size_bytes)?;
        (own_bytes < expected_bytes)
            .then_some(HostMismatch::SmallerDevice { own_bytes, expected_bytes })
    }

    /// True if a mount of the host's copy either has every acknowledged write, or shows that it has not.
    fn is_verifiable(&self, host: &VolumeHost) -> bool {
        let lacks_writes =
            |host: &VolumeHost| matches!(host.copy, CopyStatus::Outdated | CopyStatus::Rejected);
        match self.copy_status(host.incarnation.node) {
            CopyStatus::Current => true,
            CopyStatus::Outdated => false,
            // Both copies may have the generation and the mark. A peer that confirms is never an empty disk.
            CopyStatus::Unverified | CopyStatus::Rejected if self.is_newer_copy_unknown => {
                host.report.is_confirmed_by_peer && !self.has_rejected_copy()
            }
            CopyStatus::Unverified | CopyStatus::Rejected if self.generation.is_some() => true,
            // The peer's word is worthless if that copy is a stale one, from which this one may have been filled.
            CopyStatus::Unverified | CopyStatus::Rejected => {
                host.report.is_confirmed_by_peer && !self.hosts.iter().any(lacks_writes)
            }
        }
    }
}

impl ClusterState {
    pub fn moving_volume(&self, volume: VolumeId) -> Option<&MovingVolume> {
        self.moving_volumes.get(&volume)
    }

    pub fn moving_volumes(&self) -> impl Iterator<Item = &MovingVolume> {
        self.moving_volumes.values()
    }

    /// The only incarnation that may use a moving volume now.
    pub fn volume_server(&self, volume: VolumeId) -> Option<NodeIncarnation> {
        let owner = self.moving_volume(volume)?.owner.filter(VolumeOwner::is_server)?;
        Some(owner.incarnation).filter(|server| !self.is_fenced_on(*server, volume))
    }

    /// True if the node runs and could attach its device, whatever its copy is worth.
    pub fn has_usable_device(&self, volume: &MovingVolume, node: NodeId) -> bool {
        let is_live = self.node(node).is_some_and(|record| record.status == NodeStatus::Live);
        volume.host(node).is_some_and(|VolumeHost { incarnation, report, .. }| {
            is_live
                && self.is_active(*incarnation)
                && report.obstacle.is_none()
                && !report.is_draining
        })
    }

    /// True if the node could be granted the volume now, and is expected to serve it.
    pub fn can_take_volume(&self, volume: &MovingVolume, node: NodeId) -> bool {
        let is_current = volume.copy_status(node) == CopyStatus::Current;
        self.is_ready_to_attach(volume, node) && is_current && volume.mismatch_of(node).is_none()
    }

    /// True if the node may try to serve a volume that no other node can take.
    pub fn may_try_volume(&self, volume: &MovingVolume, node: NodeId) -> bool {
        self.is_ready_to_attach(volume, node)
            && volume.host(node).is_some_and(|host| volume.is_verifiable(host))
    }

    /// True if an administrator may move the volume to the node, which also ends the effect of its failures.
    pub fn may_move_volume(&self, volume: &MovingVolume, node: NodeId) -> bool {
        let mut volume = volume.clone();
        volume.forget_failures_of(node);
        self.can_take_volume(&volume, node)
            || volume.owner.is_none() && self.may_try_volume(&volume, node)
    }

    fn is_ready_to_attach(&self, volume: &MovingVolume, node: NodeId) -> bool {
        self.has_usable_device(volume, node)
            && volume.host(node).is_some_and(|it| !it.report.is_behind && it.failure.is_none())
    }

    /// The nodes that may be granted a volume without an owner.
    pub(crate) fn grant_candidates<'s>(
        &'s self,
        volume: &'s MovingVolume,
    ) -> impl Iterator<Item = NodeId> + 's {
        let nodes = volume.hosts.iter().map(|host| host.incarnation.node);
        nodes.filter(|node| {
            volume.failure.is_none()
                && (self.can_take_volume(volume, *node) || self.may_try_volume(volume, *node))
        })
    }

    /// The nodes other than the owner that could be granted the volume now.
    pub fn standbys<'s>(&'s self, volume: &'s MovingVolume) -> impl Iterator<Item = NodeId> + 's {
        let owner = volume.owner.map(|owner| owner.incarnation.node);
        let nodes = volume.hosts.iter().map(|host| host.incarnation.node);
        nodes.filter(move |node| Some(*node) != owner && self.can_take_volume(volume, *node))
    }

    pub(crate) fn check_moving_volumes(&self) -> Result<(), InvariantViolation> {
        for volume in self.moving_volumes() {
            let description = match volume.owner {
                Some(owner) if self.is_fenced_on(owner.incarnation, volume.id) => {
                    "its owner is fenced"
                }
                Some(_) if volume.failure.is_some() => "it has an owner although it has failed",
                Some(owner)
                    if volume.is_owner_alone
                        && owner.is_server()
                        && volume.current_copies().any(|node| node != owner.incarnation.node) =>
                {
                    "a copy counts as current although its server writes alone"
                }
                None if self.grant_candidates(volume).next().is_some() => "no node was granted it",
                Some(_) | None => continue,
            };
            return Err(violation!("volume {}: {description}", volume.id.0));
        }
        Ok(())
    }
}
