//! Nodes, storage and addresses, as the console shows them.

use std::collections::BTreeSet;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::state::ClusterState;
use holdfast_system::input::printable;
use serde_json::{Value, json};

use super::tables::TableRow;
use crate::health::{self, Problem, QuorumMargin, Topic};
use crate::pb::{self, node::Standing};

/// In place of what the replica says, which may be outdated.
const NO_QUORUM: &str = "unknown without a quorum";

pub(super) fn build(status: &pb::StatusReply, state: &ClusterState) -> Value {
    let verdict = health::assess(status, HostClock.wall());
    let further_volumes: Vec<Problem> = health::missing_volumes(status).skip(1).collect();
    let problems: Vec<&Problem> = verdict.problems.iter().chain(&further_volumes).collect();
    let nodes: Vec<TableRow> =
        status.nodes.iter().map(|node| node_row(status, node, &problems)).collect();
    let addresses: Vec<TableRow> =
        status.addresses.iter().map(|address| address_row(status, address, &problems)).collect();
    let findings = match verdict.findings.as_slice() {
        // The headline has said it already.
        [_] => String::new(),
        all => format!("All problems: {}", all.join("; ")),
    };
    json!({
        "cluster": status.cluster_name,
        "node": status.node,
        "health": verdict.state.label(),
        "headline": verdict.headline,
        "findings": printable(&findings),
        "voters": QuorumMargin::of(status).map(|it| format!("Voters: {}", it.summary())).unwrap_or_default(),
        "is_outdated": !health::has_quorum(status),
        "problems": advice_about(&problems, |_| true),
        "counts": { "shares": status.shares, "sessions": status.sessions, "opens": status.opens },
        "nodes": nodes,
        "volumes": volume_rows(status, state, &problems),
        "addresses": addresses,
    })
}

/// Cause and remedy of the problems that belong to one row.
pub(super) fn advice_about(
    problems: &[&Problem],
    is_of_row: impl Fn(&Topic) -> bool,
) -> Vec<String> {
    let own = problems.iter().filter(|problem| is_of_row(&problem.topic));
    own.map(|problem| printable(&problem.advice)).collect()
}

fn node_row(status: &pb::StatusReply, node: &pb::Node, problems: &[&Problem]) -> TableRow {
    let (state, action) = match node.standing() {
        _ if node.role == "arbiter" => ("arbiter", None),
        _ if node.role == "removed" => ("removed", None),
        Standing::Live if node.is_drained() => ("drained", Some("resume_node")),
        Standing::Live if node.withdrawn => ("draining", Some("resume_node")),
        Standing::Live if node.smb_address.is_empty() => ("live", None),
        Standing::Live => ("live", Some("drain_node")),
        Standing::Suspected => ("suspected", None),
        Standing::Fenced => ("fenced", None),
        Standing::Left => ("stopped", None),
        Standing::Unknown if node.incarnation == 0 => ("not joined", None),
        Standing::Unknown => ("unknown", None),
    };
    let mut problems = advice_about(problems, |topic| topic.node() == Some(node.id));
    if problems.is_empty() {
        problems.extend(node.contact_problem(HostClock.wall()));
    }
    problems.extend(node.awaited_clients.iter().map(|client| format!("Waiting for {client}")));
    problems.extend(node.cut_off_clients.iter().map(|client| format!("Cut off {client}")));
    let action = action.filter(|_| health::has_quorum(status));
    let leader = if node.id == status.leader { ", leader" } else { "" };
    // The log has neither a name nor an address for clients of a member that has never joined.
    let (title, address) = match node.name.as_str() {
        "" => (node.id.to_string(), node.peer_address.clone()),
        name => (format!("{} ({name})", node.id), node.client_address()),
    };
    let cells = vec![
        title,
        format!("{state}{leader}"),
        node.with_dns_name(&address),
        program_version(status, node).to_owned(),
        node.sessions.to_string(),
        node.opens.to_string(),
    ];
    TableRow { id: node.id.to_string(), cells, problems, action, space: None }
}

fn program_version<'s>(status: &'s pb::StatusReply, node: &'s pb::Node) -> &'s str {
    if node.id == status.node { &status.program } else { &node.program }
}

pub(super) fn volume_ids(status: &pb::StatusReply, state: &ClusterState) -> BTreeSet<u64> {
    let of_shares = state.shares().map(|share| share.settings.volume.0);
    let moving = status.moving_volumes.iter().map(|moving| moving.volume);
    of_shares.chain(moving).chain(conditions(status).map(|condition| condition.volume)).collect()
}

fn conditions(status: &pb::StatusReply) -> impl Iterator<Item = &pb::VolumeCondition> {
    status.nodes.iter().flat_map(|node| &node.volume_conditions)
}

fn volume_rows(
    status: &pb::StatusReply,
    state: &ClusterState,
    problems: &[&Problem],
) -> Vec<TableRow> {
    let mut volumes = volume_ids(status, state);
    volumes.extend(problems.iter().filter_map(|problem| problem.topic.volume()));
    let row = |volume: u64| {
        let problems = advice_about(problems, |topic| topic.volume() == Some(volume));
        let moving = status.moving_volumes.iter().find(|moving| moving.volume == volume);
        let shares = state.shares().filter(|share| share.settings.volume.0 == volume).count();
        let health = if problems.is_empty() { "healthy" } else { "degraded" };
        let health = match moving {
            _ if !health::has_quorum(status) => NO_QUORUM.to_owned(),
            Some(moving) => moving.summary(),
            None => health.to_owned(),
        };
        let cells = vec![format!("Volume {volume}"), health, shares.to_string()];
        let measured = conditions(status)
            .find(|condition| condition.volume == volume && condition.total_bytes > 0);
        let space = measured.map(|space| {
            (space.total_bytes.saturating_sub(space.available_bytes), space.total_bytes)
        });
        TableRow { id: volume.to_string(), cells, problems, action: None, space }
    };
    volumes.into_iter().map(row).collect()
}

fn address_row(status: &pb::StatusReply, address: &pb::Address, problems: &[&Problem]) -> TableRow {
    let node = match address.node {
        _ if !health::has_quorum(status) => NO_QUORUM.to_owned(),
        0 => "none".to_owned(),
        node => node.to_string(),
    };
    let problems =
        advice_about(problems, |topic| *topic == Topic::Address(address.address.clone()));
    let cells =
        vec![address.address.clone(), node, address.clients.to_string(), address.detail.clone()];
    TableRow { id: address.address.clone(), cells, problems, ..TableRow::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overview(change: fn(&mut pb::StatusReply)) -> Value {
        let node = |id, role: &str, standing: Standing| pb::Node {
            id,
            role: role.to_owned(),
            standing: standing.into(),
            ..pb::Node::default()
        };
        let nodes = vec![
            node(1, "votes", Standing::Live),
            node(2, "removed", Standing::Left),
            node(3, "arbiter", Standing::Unknown),
        ];
        let mut status =
            pb::StatusReply { node: 1, leader: 1, serving: true, nodes, ..Default::default() };
        change(&mut status);
        build(&status, &ClusterState::default())
    }

    #[test]
    fn an_arbiter_is_shown_with_its_address_and_its_last_contact() {
        let page = overview(|status| {
            let state = pb::contact::State::Lost.into();
            let why = "refused".to_owned();
            status.nodes[2].peer_address = "192.0.2.3:14451".to_owned();
            status.nodes[2].contact = Some(pb::Contact { state, why, ..Default::default() });
        });
        let row = &page["nodes"][2];
        assert_eq!([&row["cells"][0], &row["cells"][2]], ["3", "192.0.2.3:14451"]);
        let problem = row["problems"][0].as_str().unwrap();
        assert!(problem.contains(": no contact since this node started (refused)."), "{problem}");
        assert_eq!(page["health"], "WARNING");
    }

    #[test]
    fn a_node_is_drained_only_when_it_has_no_clients() {
        let draining = overview(|status| {
            status.nodes[0].withdrawn = true;
            status.nodes[0].draining = true;
            status.nodes[0].cut_off_clients = vec!["jane at 192.0.2.7".to_owned()];
        });
        let row = &draining["nodes"][0];
        assert_eq!(row["cells"][1], "draining, leader");
        assert_eq!(row["problems"][1], "Cut off jane at 192.0.2.7");
        let drained = overview(|status| status.nodes[0].withdrawn = true);
        assert_eq!(drained["nodes"][0]["cells"][1], "drained, leader");
    }

    #[test]
    fn the_headline_follows_the_verdict_of_the_status() {
        let healthy = overview(|_| {});
        assert_eq!(healthy["headline"], "All nodes are healthy.");
        assert_eq!(healthy["findings"], "");
        let isolated = overview(|status| {
            status.unreached = vec![pb::Unreached { node: 3, ..Default::default() }];
        });
        assert_eq!(isolated["health"], "CRITICAL");
        assert_eq!(isolated["is_outdated"], true);
        let full = overview(|status| status.log_trouble = "the disk is full".to_owned());
        assert_eq!(full["health"], "WARNING");
        assert!(full["headline"].as_str().unwrap().contains("the disk is full. Check the disk"));
    }
}
