//! What the status shows of a drill that has gone wrong, so that it fails early and with the cause.

use std::time::Duration;

use holdfast_admin::AdminClient;
use holdfast_admin::moving_volumes::state;
use holdfast_admin::pb::{self, contact::State, node::Standing};
use holdfast_system::input::printable;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The cluster as it was before the fence.
pub struct Baseline {
    pub status: pb::StatusReply,
    pub target: u64,
    /// The volume that the target has to give up, if the client works on one that moves.
    pub moving_volume: Option<u64>,
}

impl Baseline {
    /// Returns when the drill cannot pass any more, with the reason.
    pub async fn wait_for_setback(&self, admin: &mut AdminClient) -> String {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(setback) = self.look_for_setback(admin).await {
                return setback;
            }
        }
    }

    pub async fn look_for_setback(&self, admin: &mut AdminClient) -> Option<String> {
        match admin.status().await {
            Ok(status) => self.setback_in(&status),
            // A node that runs gives its status even without a quorum.
            Err(_) => Some(self.wrong_victim(self.status.node)),
        }
    }

    fn setback_in(&self, status: &pb::StatusReply) -> Option<String> {
        let has_restarted = |node: &pb::Node| {
            self.status
                .nodes
                .iter()
                .any(|it| it.id == node.id && it.incarnation != node.incarnation)
        };
        if status.incarnation != self.status.incarnation {
            return Some(self.wrong_victim(status.node));
        }
        let mut others = status.nodes.iter().filter(|it| it.is_voter() && it.id != self.target);
        let has_stopped = |node: &&pb::Node| {
            has_restarted(node)
                || matches!(node.standing(), Standing::Fenced | Standing::Left)
                || node.contact_state() == Some(State::Lost)
        };
        if let Some(victim) = others.find(has_stopped) {
            return Some(self.wrong_victim(victim.id));
        }
        let volume =
            status.moving_volumes.iter().find(|it| Some(it.volume) == self.moving_volume)?;
        let is_back = volume.state == state::SERVED
            && volume.owner == self.target
            && status.nodes.iter().any(|node| node.id == self.target && has_restarted(node))
            && self
                .status
                .moving_volumes
                .iter()
                .all(|it| (it.volume, it.epoch) != (volume.volume, volume.epoch));
        let outcome = match volume.state.as_str() {
            state::FAILED => "",
            _ if is_back => ", so it has returned to the fenced node",
            _ => return None,
        };
        let text =
            format!("no standby could serve volume {}{outcome}. {}", volume.volume, volume.problem);
        Some(printable(text.trim_end()))
    }

    fn wrong_victim(&self, node: u64) -> String {
        format!(
            "node {node} has stopped, although only node {} was to be fenced. Check that the fence acts on the right host",
            self.target
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is found after `change`, in a drill on node 1 that fences node 2, the owner of volume 1.
    fn setback(change: fn(&mut pb::StatusReply)) -> Option<String> {
        let node = |id| pb::Node {
            id,
            role: "votes".to_owned(),
            standing: Standing::Live.into(),
            ..pb::Node::default()
        };
        let state = state::SERVED.to_owned();
        let volume = pb::MovingVolume { volume: 1, owner: 2, state, ..Default::default() };
        let nodes = vec![node(1), node(2), node(3)];
        let mut status =
            pb::StatusReply { node: 1, nodes, moving_volumes: vec![volume], ..Default::default() };
        let baseline = Baseline { status: status.clone(), target: 2, moving_volume: Some(1) };
        change(&mut status);
        baseline.setback_in(&status)
    }

    #[test]
    fn the_end_of_any_node_but_the_target_is_blamed_on_the_fence() {
        assert_eq!(setback(|status| status.nodes[1].set_standing(Standing::Fenced)), None);
        let fenced = setback(|status| status.nodes[2].set_standing(Standing::Fenced)).unwrap();
        assert!(fenced.starts_with("node 3 has stopped, although only node 2"), "{fenced}");
        assert_eq!(setback(|status| status.nodes[2].incarnation = 9), Some(fenced));
    }

    #[test]
    fn a_volume_that_fails_or_returns_to_the_target_has_no_working_standby() {
        assert_eq!(setback(|status| status.nodes[1].incarnation = 9), None);
        let returned = setback(|status| {
            status.nodes[1].incarnation = 9;
            status.moving_volumes[0].epoch = 2;
        });
        assert!(returned.unwrap().contains("has returned to the fenced node"));
        let failed = setback(|status| {
            status.moving_volumes[0].state = state::FAILED.to_owned();
            status.moving_volumes[0].problem = "The mount fails.".to_owned();
        });
        assert_eq!(failed.unwrap(), "no standby could serve volume 1. The mount fails.");
    }
}
