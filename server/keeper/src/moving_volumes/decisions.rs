//! What a host does with its device, as pure functions of the log's record and of an inspection.

use holdfast_cluster::command::VolumeStep;
use holdfast_cluster::state::{CopyStatus, MovingVolume};
use holdfast_device::{CopyPolicy, CopyState, DiskMark, MountState};
use holdfast_proto::types::NodeId;

/// What becomes of the node's copy. Nothing is discarded unless another host serves, and so has shown that it has every
/// acknowledged write.
pub fn copy_policy(volume: &MovingVolume, node: NodeId, copies: CopyState) -> CopyPolicy {
    let is_served_elsewhere = volume.server().is_some_and(|server| server != node);
    let is_superseded = is_served_elsewhere && volume.is_owner_alone;
    // The copy has caught up since the node's last report, which the log has yet to take into account.
    let has_caught_up = copies != CopyState::LocalBehind
        && volume.host(node).is_some_and(|host| host.report.is_behind);
    // A stale copy still has the log's generation then. If it filled a new disk, no mount could tell that from the right one.
    let could_pass_for_current = volume.is_generation_due && volume.owner.is_none();
    // The server may be this very host under its former node id.
    let has_former_id = volume.has_former_host();
    match volume.copy_status(node) {
        CopyStatus::Current => CopyPolicy::Keep,
        CopyStatus::Rejected if is_superseded && !has_former_id => CopyPolicy::Overwrite,
        CopyStatus::Rejected => CopyPolicy::Isolate,
        // Either copy may be the newer one. The device compares the two, and connects no empty disk.
        CopyStatus::Outdated | CopyStatus::Unverified if volume.is_newer_copy_unknown => {
            CopyPolicy::Keep
        }
        CopyStatus::Outdated if could_pass_for_current => CopyPolicy::Isolate,
        CopyStatus::Outdated | CopyStatus::Unverified if has_former_id => CopyPolicy::Keep,
        CopyStatus::Outdated | CopyStatus::Unverified if is_superseded => CopyPolicy::Discard,
        CopyStatus::Outdated if !has_caught_up => CopyPolicy::Outdate,
        CopyStatus::Outdated | CopyStatus::Unverified => CopyPolicy::Keep,
    }
}

/// The mark that the node's disk must have reached before it is connected.
pub fn required_mark(volume: &MovingVolume, node: NodeId) -> Option<DiskMark> {
    let mark = volume.host(node)?.progress?;
    Some(DiskMark { offset: mark.disk_offset?, value: mark.disk_value })
}

/// What the log must learn from an inspection. `before` is the record from before it. `has_lost_peer` says that the peer
/// was connected with a disk at the inspection before, and no longer is.
pub fn step_for_copies(
    before: &MovingVolume,
    node: NodeId,
    copies: CopyState,
    mount: MountState,
    has_lost_peer: bool,
) -> Option<VolumeStep> {
    let is_server = before.server() == Some(node);
    let are_all_current =
        !before.is_owner_alone && before.current_copies().count() == before.hosts.len();
    match copies {
        CopyState::InSync if before.has_current_data() && !are_all_current => {
            Some(VolumeStep::RecordInSync { revision: before.copy_revision })
        }
        // The device asks no query if the peer loses its disk, or disconnects in order or while it catches up.
        CopyState::PeerBehind if is_server && (!before.is_owner_alone || has_lost_peer) => {
            Some(VolumeStep::ConfirmOwner)
        }
        // A mount outlasts its own disk only on a peer that is up to date, which the log may not know yet.
        CopyState::LocalBehind
            if is_server
                && mount == (MountState::Mounted { epoch: before.epoch })
                && !before.is_outdated(node) =>
        {
            Some(VolumeStep::RecordOwnerBehind)
        }
        _ => None,
    }
}

/// True if a host without the grant may keep its mount: no other host has been granted the volume since, so the next grant
/// can continue with that mount. A host that has lost its disk gets no grant, and its disk is examined only without a mount.
pub fn may_keep_mount(volume: &MovingVolume, node: NodeId, mount: MountState) -> bool {
    volume.owner.is_none()
        && volume.failure.is_none()
        && volume.host(node).is_none_or(|host| !host.report.is_behind)
        && mount == MountState::Mounted { epoch: volume.epoch }
}

/// True if the server must not respond, because a copy that lacks its writes may have the same generation.
pub fn must_hold_responses(volume: &MovingVolume) -> bool {
    volume.is_generation_due && volume.generation.is_some()
}
