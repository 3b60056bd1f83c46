//! Administration of moving volumes: who has each one, who could take it, and the commands that change that.

use holdfast_cluster::command::{ClusterCommand, VolumeStep};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{
    ClusterState, CopyStatus, HostMismatch, IncarnationEnd, MovingVolume, NodeStatus, OwnerPhase,
    VolumeHost,
};
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use crate::pb::{self, change_volume_request::Action};
use crate::refusals::refusal_status;

/// The values of [`pb::MovingVolume::state`]. Programs match them.
pub mod state {
    pub const SERVED: &str = "served";
    pub const ATTACHING: &str = "attaching";
    pub const MOVING: &str = "moving";
    pub const UNOWNED: &str = "unowned";
    pub const FAILED: &str = "failed";
}

impl pb::MovingVolume {
    /// True if no node has the volume, or is about to.
    pub fn is_down(&self) -> bool {
        self.owner == 0
    }

    /// The nodes other than the owner that could take the volume now.
    pub fn standbys(&self) -> impl Iterator<Item = u64> {
        self.hosts
            .iter()
            .filter(|host| host.can_take && host.node != self.owner)
            .map(|host| host.node)
    }

    /// Describes the owner and the standbys of the volume, such as "served by node 1, standby node 2".
    pub fn summary(&self) -> String {
        let ownership = match self.state.as_str() {
            state::SERVED => format!("served by node {}", self.owner),
            state::ATTACHING => format!("being mounted by node {}", self.owner),
            state::MOVING => format!("leaving node {}", self.owner),
            _ => return "not served".to_owned(),
        };
        let standbys: Vec<String> = self.standbys().map(|node| node.to_string()).collect();
        match standbys.is_empty() {
            true => format!("{ownership}, no standby"),
            false => format!("{ownership}, standby node {}", standbys.join(", ")),
        }
    }
}

pub(super) fn list(state: &ClusterState) -> Vec<pb::MovingVolume> {
    state.moving_volumes().map(|volume| to_proto(state, volume)).collect()
}

/// Like [`list`], which is cheap enough for every status because it counts no opens.
pub(super) fn list_with_opens(state: &ClusterState) -> Vec<pb::MovingVolume> {
    let count_opens = |volume: pb::MovingVolume| {
        let files = state.files().filter(|(key, _)| key.volume.0 == volume.volume);
        pb::MovingVolume {
            opens: files.map(|(_, file)| file.opens().count() as u64).sum(),
            ..volume
        }
    };
    list(state).into_iter().map(count_opens).collect()
}

fn to_proto(state: &ClusterState, volume: &MovingVolume) -> pb::MovingVolume {
    let host_to_proto = |host: &VolumeHost| pb::VolumeHost {
        node: host.incarnation.node.0,
        can_take: state.can_take_volume(volume, host.incarnation.node),
        copy_outdated: is_copy_outdated(volume, host),
        obstacle: obstacle_of(state, volume, host).unwrap_or_default(),
    };
    let name = match volume.owner.map(|owner| owner.phase) {
        Some(OwnerPhase::Serving) => state::SERVED,
        Some(OwnerPhase::Attaching | OwnerPhase::Resuming) => state::ATTACHING,
        Some(OwnerPhase::Draining | OwnerPhase::Detaching) => state::MOVING,
        None if volume.failure.is_some() => state::FAILED,
        None => state::UNOWNED,
    };
    pb::MovingVolume {
        volume: volume.id.0,
        epoch: volume.epoch,
        state: name.to_owned(),
        owner: volume.owner.map_or(0, |owner| owner.incarnation.node.0),
        problem: problem_of(state, volume).unwrap_or_default(),
        hosts: volume.hosts.iter().map(host_to_proto).collect(),
        opens: 0,
    }
}

fn is_copy_outdated(volume: &MovingVolume, host: &VolumeHost) -> bool {
    let status = volume.copy_status(host.incarnation.node);
    matches!(status, CopyStatus::Outdated | CopyStatus::Rejected) || host.report.is_behind
}

fn obstacle_of(state: &ClusterState, volume: &MovingVolume, host: &VolumeHost) -> Option<String> {
    let node = state.node(host.incarnation.node)?;
    let reason = match (&node.status, &host.report.obstacle) {
        // A node whose disk hangs is fenced, and cannot start again before the disk has answered.
        (NodeStatus::Ended(IncarnationEnd::Fenced(_)), Some(obstacle)) => {
            return Some(format!("it does not run, and last reported: {}", cause_of(obstacle)));
        }
        (NodeStatus::Ended(_), _) => "it does not run",
        (NodeStatus::Suspected { .. }, _) => "it does not respond",
        _ if node.incarnation != host.incarnation.number => "it is starting",
        (NodeStatus::Live, Some(obstacle)) => obstacle.trim_end_matches('.'),
        _ if host.report.is_draining && !is_copy_outdated(volume, host) => "it is drained",
        _ => return data_obstacle_of(volume, host),
    };
    Some(reason.to_owned())
}

/// The first sentence of an obstacle. The others are its remedy.
pub(crate) fn cause_of(obstacle: &str) -> &str {
    obstacle.split_once(". ").map_or(obstacle, |(cause, _)| cause).trim_end_matches('.')
}

/// Why a running node with a working device is not expected to serve the volume.
fn data_obstacle_of(volume: &MovingVolume, host: &VolumeHost) -> Option<String> {
    let node = host.incarnation.node;
    if is_copy_outdated(volume, host) {
        return Some(match host.copy {
            CopyStatus::Rejected | CopyStatus::Outdated if volume.has_former_host() => {
                "its copy is out of date, and none is overwritten while the mirror has three nodes. Remove the former \
                 node, which `holdfast node status` shows"
                    .to_owned()
            }
            CopyStatus::Rejected => {
                "its copy is out of date, or new to the cluster, and is overwritten as soon as another node serves"
                    .to_owned()
            }
            // A connected copy would be catching up, which is an obstacle of its device.
            _ if volume.server().is_some_and(|server| server != node) => {
                "its copy is out of date, and DRBD is not connected. If that lasts, check the replication link".to_owned()
            }
            _ => "its copy is out of date".to_owned(),
        });
    }
    if let Some(mismatch) = volume.mismatch_of(node) {
        return Some(describe_mismatch(mismatch));
    }
    if let Some(failure) = &host.failure {
        return Some(format!(
            "it could not serve the volume: {}. Correct that, then run `holdfast volume move {} --to {}`",
            failure.trim_end_matches('.'),
            volume.id.0,
            node.0
        ));
    }
    (host.copy == CopyStatus::Unverified).then(|| {
        "it is unknown whether its copy is current, until DRBD has compared both copies".to_owned()
    })
}

fn describe_mismatch(mismatch: HostMismatch) -> String {
    match mismatch {
        HostMismatch::UserId { own, expected } => format!(
            "it runs with the user id {own}, but the files belong to {expected}. On that host, run `systemctl stop \
             holdfast`, `usermod --uid {expected} holdfast`, `chown -R holdfast /var/lib/holdfast \
             /etc/holdfast/certificates`, and `systemctl start holdfast`"
        ),
        HostMismatch::SmallerDevice { own_bytes, expected_bytes } => format!(
            "it sees a disk of {own_bytes} bytes, but the disk has grown to {expected_bytes}. Rescan it on that host, \
             for iSCSI with `iscsiadm -m session --rescan`"
        ),
    }
}

/// Cause and remedy, in sentences.
fn problem_of(state: &ClusterState, volume: &MovingVolume) -> Option<String> {
    let id = volume.id.0;
    if let Some(failure) = &volume.failure {
        let failure = failure.trim_end_matches('.');
        return Some(format!(
            "Volume {id} cannot be served: {failure}. Correct that, then run `holdfast volume move {id}`."
        ));
    }
    let owner = volume.owner.map(|owner| owner.incarnation.node);
    let others = volume.hosts.iter().filter(|host| Some(host.incarnation.node) != owner);
    let describe = |host: &VolumeHost| {
        Some(format!(" Node {}: {}.", host.incarnation.node.0, obstacle_of(state, volume, host)?))
    };
    let obstacles: String = others.filter_map(describe).collect();
    let Some(owner) = owner else {
        return Some(format!(
            "No node can serve volume {id}.{obstacles}{}",
            advise_on_data(volume)
        ));
    };
    let own_obstacle = volume.host(owner).and_then(|host| host.report.obstacle.as_deref());
    let risk = own_obstacle.map(|obstacle| {
        let obstacle = obstacle.trim_end_matches('.');
        format!("Volume {id} is at risk on its owner, node {}: {obstacle}.", owner.0)
    });
    // The administrator of a single server knows that it has no standby.
    let has_always_been_alone =
        state.nodes().count() == 1 && state.removed_nodes().next().is_none();
    if has_always_been_alone || state.standbys(volume).next().is_some() {
        return risk;
    }
    let remedy = match obstacles.is_empty() {
        true => " Configure it on another node, and start that node.",
        false => &obstacles,
    };
    let risk = risk.map(|risk| format!(" {risk}")).unwrap_or_default();
    Some(format!("Volume {id} has no standby.{remedy}{risk}"))
}

/// Says where the data of a volume without an owner is, unless every host has it.
fn advise_on_data(volume: &MovingVolume) -> String {
    let current: Vec<NodeId> = volume.current_copies().collect();
    let has_stale_copy = volume.hosts.iter().any(|host| is_copy_outdated(volume, host));
    match current[..] {
        _ if current.len() == volume.hosts.len() => String::new(),
        _ if volume.is_newer_copy_unknown => {
            " Either disk may have the last writes: bring back both, so that DRBD compares them. If one is lost for \
             good, see `holdfast volume force --help`."
                .to_owned()
        }
        [NodeId(node), ..] => format!(
            " Only node {node} has every acknowledged write: bring it back. If its disk is lost for good, see \
             `holdfast volume force --help`."
        ),
        [] if has_stale_copy || volume.generation.is_some() => {
            " No copy is known to have every acknowledged write: bring back the disk that was served last. If it is \
             lost for good, see `holdfast volume force --help`."
                .to_owned()
        }
        [] => " Connect both hosts of the DRBD resource. If one is lost for good, or has an empty disk, see \
               `holdfast volume force --help`."
            .to_owned(),
    }
}

fn find(state: &ClusterState, id: u64) -> Result<&MovingVolume, Status> {
    state.moving_volume(VolumeId(id)).ok_or_else(|| {
        Status::not_found(format!(
            "there is no moving volume {id}: `holdfast volume list` shows them"
        ))
    })
}

/// The volume that a new address is to follow. 0 stands for the default.
pub(super) fn volume_for_address(
    state: &ClusterState,
    id: u64,
) -> Result<Option<VolumeId>, Status> {
    (id != 0).then(|| find(state, id).map(|volume| volume.id)).transpose()
}

/// The command for a request. Refused with the reason if the state machine would refuse it.
pub(super) fn change_command(
    state: &ClusterState,
    request: &pb::ChangeVolumeRequest,
) -> Result<ClusterCommand, Status> {
    let volume = find(state, request.volume)?;
    let node = NodeId(request.node);
    let refuse = |reason: String| Err(Status::failed_precondition(reason));
    let cannot_take = || {
        let obstacle = volume.host(node).and_then(|host| obstacle_of(state, volume, host));
        let obstacle = obstacle.unwrap_or_else(|| "it has no device for the volume".to_owned());
        refuse(format!("node {} cannot take volume {}: {obstacle}", node.0, volume.id.0))
    };
    let action = Action::try_from(request.action)
        .map_err(|_| Status::invalid_argument("this node does not know that action: update it"))?;
    let step = match (action, volume.owner) {
        (Action::Move, _) if !state.may_move_volume(volume, node) => return cannot_take(),
        (Action::Move, _) => VolumeStep::Move { to: node },
        (Action::Force | Action::Forget, Some(owner)) => {
            return refuse(format!("node {} has volume {}", owner.incarnation.node.0, volume.id.0));
        }
        (Action::Force, None) if !state.has_usable_device(volume, node) => return cannot_take(),
        (Action::Force, None) => VolumeStep::Force { node },
        (Action::Forget, None) => VolumeStep::Forget,
    };
    Ok(ClusterCommand::ChangeVolume { volume: volume.id, epoch: request.epoch, step })
}

pub(super) fn change_refusal_status(refusal: CommandRefusal, volume: u64) -> Status {
    match refusal {
        CommandRefusal::InUse => Status::failed_precondition(format!(
            "volume {volume} is in use, or a node that has its device still runs"
        )),
        CommandRefusal::NotFound | CommandRefusal::InvalidParameter => Status::aborted(format!(
            "the state of volume {volume} has changed meanwhile: see `holdfast volume list`"
        )),
        other => refusal_status(other, &format!("volume {volume}")),
    }
}

/// True if the node serves moving volumes. Fails if its drain would leave one of them without a node.
pub(super) fn ensure_standbys_for(state: &ClusterState, node: NodeId) -> Result<bool, Status> {
    let is_served_there = |volume: &&MovingVolume| {
        volume
            .owner
            .is_some_and(|it| it.incarnation.node == node && it.phase == OwnerPhase::Serving)
    };
    let served: Vec<&MovingVolume> = state.moving_volumes().filter(is_served_there).collect();
    match served.iter().find_map(|volume| problem_of(state, volume)) {
        Some(problem) => Err(Status::failed_precondition(format!(
            "{problem} --force drains node {} anyway, and leaves the volume unserved",
            node.0
        ))),
        None => Ok(!served.is_empty()),
    }
}
