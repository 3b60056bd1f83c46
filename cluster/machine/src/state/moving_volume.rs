//! Moving volumes: file systems that one host mounts at a time.
//!
//! Invariants: a volume has at most one owner, and each grant has a new epoch. A node that serves the volume loses it only
//! after it has stopped, or is fenced there. No grant goes to an outdated copy, unless an administrator forces it.
//!
//! The log does not know when the former owner's kernel stops writing. The device sees to that before the next owner mounts.

use holdfast_proto::types::{NodeId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeStatus};
use crate::command::{DeviceReport, NodeIncarnation};
use crate::planted::{self, PlantedBug};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct MovingVolume {
    pub id: VolumeId,
    /// The number of the latest grant.
    pub epoch: u64,
    pub owner: Option<VolumeOwner>,
    /// The node to which a planned move is under way.
    pub destination: Option<NodeId>,
    /// Why the file system could not be mounted. No node gets the volume until an administrator moves it.
    pub failure: Option<String>,
    /// The last report of each node that has a device, ordered by node.
    pub hosts: Vec<VolumeHost>,
    /// The only node whose copy has every acknowledged write. `None` if all copies have, or the device is shared.
    pub sole_current_copy: Option<NodeId>,
    /// Grows whenever a copy may fall behind, so that an older observation cannot declare it current.
    pub copy_revision: u64,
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

    /// True if the log says that the node's copy may lack acknowledged writes.
    pub fn is_outdated(&self, node: NodeId) -> bool {
        self.sole_current_copy.is_some_and(|current| current != node)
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
        volume.host(node).is_some_and(|VolumeHost { incarnation, report }| {
            is_live
                && self.is_active(*incarnation)
                && report.obstacle.is_none()
                && !report.is_draining
        })
    }

    /// True if the node could be granted the volume now.
    pub fn can_take_volume(&self, volume: &MovingVolume, node: NodeId) -> bool {
        let is_outdated =
            planted::suppress(PlantedBug::OutdatedCopyGranted, volume.is_outdated(node));
        self.has_usable_device(volume, node)
            && !is_outdated
            && volume.host(node).is_some_and(|host| !host.report.is_behind)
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
                None if volume.failure.is_none() && self.standbys(volume).next().is_some() => {
                    "no node was granted it"
                }
                Some(_) | None => continue,
            };
            return Err(violation!("volume {}: {description}", volume.id.0));
        }
        Ok(())
    }
}
