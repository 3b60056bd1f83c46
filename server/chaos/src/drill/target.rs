//! The node that a drill fences, and whom that disturbs.

use anyhow::{Context, bail};
use holdfast_admin::health::{self, HealthState};
use holdfast_admin::moving_volumes;
use holdfast_admin::pb::{self, node::Standing};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::fence::FENCE_TROUBLE_PREFIX;
use holdfast_system::input::printable;
use holdfast_terminal::plural::pluralize;

const LISTED_SESSIONS_MAX: usize = 20;

/// A moving volume that this node would take over from its owner, which must be the `requested` node if there is one.
pub fn moving_volume(
    status: &pb::StatusReply,
    requested: Option<u64>,
) -> Option<&pb::MovingVolume> {
    status.moving_volumes.iter().find(|volume| {
        volume.state == moving_volumes::state::SERVED
            && requested.is_none_or(|node| node == volume.owner)
            && volume.standbys().any(|node| node == status.node)
    })
}

/// Another node than this one that has a floating address.
pub fn address_holder(status: &pb::StatusReply) -> Option<u64> {
    let mut holders = status.addresses.iter().map(|address| address.node);
    holders.find(|node| *node != 0 && *node != status.node)
}

/// The node with the number `requested`, or else the one whose loss disturbs the fewest clients. That of the leader disturbs all.
///
/// # Errors
/// The cluster could not bear the loss, or the node cannot be fenced from here.
pub fn choose(status: &pb::StatusReply, requested: Option<u64>) -> anyhow::Result<&pb::Node> {
    let verdict = health::assess(status, HostClock.wall());
    let members = || status.nodes.iter().filter(|node| node.role == "votes");
    let is_impaired = |node: &pb::Node| {
        node.standing() != Standing::Live
            || node.withdrawn
            || !node.volume_troubles.is_empty()
            || node.troubles.iter().any(|trouble| trouble.starts_with(FENCE_TROUBLE_PREFIX))
    };
    if verdict.state == HealthState::Down || members().any(is_impaired) {
        bail!("a drill needs all nodes in service, and a working fence. {}", verdict.headline);
    }
    ensure_voters_reply(status)?;
    if status.arbiter {
        bail!("an arbiter has no storage: run the drill on the host of another node");
    }
    let mut others = members().filter(|node| node.id != status.node);
    match requested {
        Some(number) if number == status.node => {
            bail!(
                "the fence may end this host, and the drill with it: run the drill on another host"
            )
        }
        Some(number) => others.find(|node| node.id == number).with_context(|| {
            format!("node {number} serves no clients: `holdfast node status` lists the nodes")
        }),
        None => others
            .min_by_key(|node| (node.id == status.leader, node.sessions))
            .context("the cluster has only one node that serves clients: add another one first"),
    }
}

/// Fails if a voter does not reply, because the fence could then end the quorum.
fn ensure_voters_reply(status: &pb::StatusReply) -> anyhow::Result<()> {
    for voter in status.nodes.iter().filter(|node| node.is_voter()) {
        if let Some(problem) = voter.contact_problem(HostClock.wall()) {
            bail!(
                "{}node {} does not respond at {}, so the drill could stop the cluster: {problem}. Start it first",
                if voter.is_arbiter() { "the arbiter " } else { "" },
                voter.id,
                voter.peer_address
            );
        }
    }
    Ok(())
}

pub fn describe_disturbance(
    status: &pb::StatusReply,
    target: &pb::Node,
    sessions: &[pb::Session],
) -> String {
    let mut text = format!(
        "The drill fences node {} ({}). Depending on the fence, its process is killed, or its host loses power or \
         storage.\n",
        target.id,
        printable(&target.name)
    );
    let disturbed: Vec<&pb::Session> = sessions.iter().filter(|it| it.node == target.id).collect();
    text += match disturbed.len() {
        0 => "It has no clients now.\n",
        _ => {
            "These clients are disconnected, and lose their open files unless those are durable or persistent:\n"
        }
    };
    for session in disturbed.iter().take(LISTED_SESSIONS_MAX) {
        let files = pluralize(session.opens, "open file");
        text += &format!("  {} at {}, {files}\n", printable(&session.user), session.address);
    }
    if disturbed.len() > LISTED_SESSIONS_MAX {
        let rest = disturbed.len() - LISTED_SESSIONS_MAX;
        text += &format!("  and {rest} more: see `holdfast session list`\n");
    }
    if target.id == status.leader {
        text += "It is the leader, so the clients of all nodes may wait for an election.\n";
    }
    for volume in status.moving_volumes.iter().filter(|volume| volume.owner == target.id) {
        text += &format!("Volume {} moves to a standby, without an unmount.\n", volume.volume);
    }
    for address in status.addresses.iter().filter(|address| address.node == target.id) {
        text += &format!("The floating address {} moves to another node.\n", address.address);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy_cluster() -> pb::StatusReply {
        let node = |id, sessions| pb::Node {
            id,
            sessions,
            role: "votes".to_owned(),
            standing: Standing::Live.into(),
            contact: Some(pb::Contact {
                state: pb::contact::State::Reached.into(),
                ..Default::default()
            }),
            ..pb::Node::default()
        };
        let nodes = vec![node(1, 0), node(2, 5), node(3, 1)];
        pb::StatusReply { node: 1, leader: 1, serving: true, nodes, ..Default::default() }
    }

    #[test]
    fn the_follower_with_the_fewest_sessions_is_the_default() {
        let status = healthy_cluster();
        assert_eq!(choose(&status, None).unwrap().id, 3);
        assert_eq!(choose(&status, Some(2)).unwrap().id, 2);
        assert_eq!(
            choose(&pb::StatusReply { leader: 3, ..healthy_cluster() }, None).unwrap().id,
            2
        );
        assert!(choose(&status, Some(1)).unwrap_err().to_string().contains("on another host"));
        assert!(choose(&status, Some(9)).unwrap_err().to_string().contains("serves no clients"));
    }

    #[test]
    fn a_cluster_that_is_impaired_already_is_left_alone() {
        type Change = fn(&mut pb::Node);
        let cases: [(&str, Change); 4] = [
            ("could stop the cluster", |node| node.contact = Some(pb::Contact::default())),
            ("is drained", |node| node.withdrawn = true),
            ("does not respond", |node| node.set_standing(Standing::Suspected)),
            ("no fence", |node| node.troubles = vec![format!("{FENCE_TROUBLE_PREFIX}no fence")]),
        ];
        for (cause, change) in cases {
            let mut status = healthy_cluster();
            change(&mut status.nodes[1]);
            let refusal = choose(&status, Some(3)).unwrap_err().to_string();
            assert!(refusal.contains(cause), "{refusal}");
        }
    }

    #[test]
    fn only_the_clients_of_the_target_are_listed() {
        let session =
            |node| pb::Session { node, user: format!("user{node}"), ..Default::default() };
        let mut sessions = vec![session(3); LISTED_SESSIONS_MAX + 2];
        sessions.insert(0, session(2));
        let status = healthy_cluster();
        let text = describe_disturbance(&status, &status.nodes[2], &sessions);
        assert_eq!(text.matches("user3").count(), LISTED_SESSIONS_MAX);
        assert!(text.contains("and 2 more") && !text.contains("user2"), "{text}");
    }
}
