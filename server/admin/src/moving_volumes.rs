//! Administration of moving volumes: who has each one, who could take it, and the commands that change that.

use holdfast_cluster::command::{Command, VolumeStep};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, MovingVolume, NodeStatus, OwnerPhase, VolumeHost};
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
    volume.is_outdated(host.incarnation.node) || host.report.is_behind
}

fn obstacle_of(state: &ClusterState, volume: &MovingVolume, host: &VolumeHost) -> Option<String> {
    let node = state.node(host.incarnation.node)?;
    let reason = match (&node.status, &host.report.obstacle) {
        (NodeStatus::Ended(_), _) => "it does not run",
        (NodeStatus::Suspected { .. }, _) => "it does not respond",
        _ if node.incarnation != host.incarnation.number => "it is starting",
        (NodeStatus::Live, Some(obstacle)) => obstacle.trim_end_matches('.'),
        _ if is_copy_outdated(volume, host) => "its copy is out of date",
        _ if host.report.is_draining => "it is drained",
        _ => return None,
    };
    Some(reason.to_owned())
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
    match (owner, volume.sole_current_copy) {
        (None, Some(NodeId(current))) => Some(format!(
            "No node can serve volume {id}.{obstacles} Only node {current} has every acknowledged write: bring it back. If \
             its disk is lost for good, see `holdfast volume force --help`."
        )),
        (None, None) => Some(format!("No node can serve volume {id}.{obstacles}")),
        (Some(owner), _) if state.standbys(volume).next().is_some() => {
            let obstacle = volume.host(owner)?.report.obstacle.as_ref()?.trim_end_matches('.');
            Some(format!("Volume {id} is at risk on its owner, node {}: {obstacle}.", owner.0))
        }
        (Some(_), _) if obstacles.is_empty() => Some(format!(
            "Volume {id} has no standby. Configure it on another node, and start that node."
        )),
        (Some(_), _) => Some(format!("Volume {id} has no standby.{obstacles}")),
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
) -> Result<Command, Status> {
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
        (Action::Move, _) if !state.can_take_volume(volume, node) => return cannot_take(),
        (Action::Move, _) => VolumeStep::Move { to: node },
        (Action::Force | Action::Forget, Some(owner)) => {
            return refuse(format!("node {} has volume {}", owner.incarnation.node.0, volume.id.0));
        }
        (Action::Force, None) if !state.has_usable_device(volume, node) => return cannot_take(),
        (Action::Force, None) => VolumeStep::Force { node },
        (Action::Forget, None) => VolumeStep::Forget,
    };
    Ok(Command::ChangeVolume { volume: volume.id, epoch: request.epoch, step })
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
