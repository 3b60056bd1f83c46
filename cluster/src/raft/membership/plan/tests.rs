//! Tests of the next step for each change, and of the refusals.

use holdfast_proto::types::{Guid, Incarnation, SessionId};

use super::*;
use crate::command::{
    ClusterCommand, ClusterTimers, Command, FenceProof, NodeIdentity, SubmitId, UserSettings,
};
use crate::state::CommandEntry;
use crate::version;

fn address(node: u64) -> String {
    format!("127.0.0.{node}:7000")
}

fn member(node: u64, is_voter: bool) -> MemberInfo {
    MemberInfo { node: NodeId(node), address: address(node), is_voter, is_arbiter: false }
}

/// A state with the newest version, in which these nodes joined one after the other.
fn joined(nodes: &[u64]) -> ClusterState {
    joined_at(version::NEWEST, nodes)
}

fn joined_at(version: u32, nodes: &[u64]) -> ClusterState {
    let mut state = ClusterState::default();
    let bootstrap = ClusterCommand::BootstrapCluster {
        cluster_id: Guid([1; 16]),
        server_guid: Guid([2; 16]),
        name: "FILES".to_owned(),
        timers: ClusterTimers::default(),
    };
    apply(&mut state, 1, bootstrap.into());
    for node in nodes {
        join(&mut state, *node, version);
    }
    // No later command has this sequence number, so none counts as a repetition.
    let NodeIncarnation { node, number: incarnation } = incarnation_of(&state, nodes[0]);
    let submit = SubmitId { node, incarnation, sequence: 1 };
    let command = ClusterCommand::ActivateVersion { version }.into();
    state.apply(nodes.len() as u64 + 1, &CommandEntry { elapsed_nanos: 0, submit, command });
    assert_eq!(state.version(), version);
    state
}

fn join(state: &mut ClusterState, node: u64, machine_version: u32) {
    let identity = NodeIdentity { machine_version, ..NodeIdentity::default() };
    let proof = FenceProof::Rejoined;
    apply(state, node, ClusterCommand::JoinNode { node: NodeId(node), identity, proof }.into());
}

fn apply(state: &mut ClusterState, node: u64, command: Command) {
    let index = state.nodes().map(|(_, record)| record.incarnation.0).max().unwrap_or(0) + 1;
    let incarnation = match command {
        Command::Cluster(ClusterCommand::LeaveNode { incarnation: node_incarnation })
        | Command::LogOn { incarnation: node_incarnation, .. } => node_incarnation.number,
        _ => Incarnation(0),
    };
    let submit = SubmitId { node: NodeId(node), incarnation, sequence: index };
    let outcome = state.apply(index, &CommandEntry { elapsed_nanos: 0, submit, command }).outcome;
    assert!(!matches!(outcome, crate::outcome::Outcome::Refused(_)), "{outcome:?}");
}

fn incarnation_of(state: &ClusterState, node: u64) -> NodeIncarnation {
    state.node(NodeId(node)).expect("it joined").node_incarnation(NodeId(node))
}

fn leave(state: &mut ClusterState, node: u64) {
    let incarnation = incarnation_of(state, node);
    apply(state, node, Command::Cluster(ClusterCommand::LeaveNode { incarnation }));
}

/// Node 1 leads nodes 1 to 3, all of them live.
fn view() -> MembershipView {
    MembershipView {
        own_id: NodeId(1),
        members: (1..=3).map(|node| member(node, true)).collect(),
        is_joint: false,
        state: Arc::new(joined(&[1, 2, 3])),
        responsive: BTreeSet::new(),
        lag: None,
    }
}

fn add(node: u64) -> MemberChange {
    MemberChange::Add { node: NodeId(node), address: address(node) }
}

fn remove(node: u64) -> MemberChange {
    MemberChange::Remove { node: NodeId(node) }
}

fn replace(old: u64, new: u64) -> MemberChange {
    MemberChange::Replace { old: NodeId(old), new: NodeId(new), address: address(new) }
}

#[track_caller]
fn assert_refused(view: &MembershipView, change: &MemberChange, what: &str) {
    match view.plan(change) {
        MembershipAction::Report(MemberChangeStatus::Refused(reason)) => {
            assert!(reason.contains(what), "{reason}")
        }
        other => panic!("not refused: {other:?}"),
    }
}

#[track_caller]
fn assert_reports(view: &MembershipView, change: &MemberChange, what: &str) {
    match view.plan(change) {
        MembershipAction::Report(
            MemberChangeStatus::Done(text) | MemberChangeStatus::InProgress(text),
        ) => {
            assert!(text.contains(what), "{text}");
        }
        other => panic!("it says nothing: {other:?}"),
    }
}

#[test]
fn a_new_node_learns_then_votes_then_joins() {
    let mut view = view();
    let plan = view.plan(&add(4));
    assert_eq!(plan, MembershipAction::AddLearner { node: NodeId(4), address: address(4) });
    view.members.push(member(4, false));
    assert_reports(&view, &add(4), "not received any log entries");
    view.lag = Some(PROMOTION_LAG_MAX + 1);
    assert_reports(&view, &add(4), "entries are left");
    view.lag = Some(PROMOTION_LAG_MAX);
    assert_eq!(view.plan(&add(4)), MembershipAction::Promote { node: NodeId(4) });
    view.members[3].is_voter = true;
    assert_reports(&view, &add(4), "about to join");
    view.state = Arc::new(joined(&[1, 2, 3, 4]));
    assert!(matches!(view.plan(&add(4)), MembershipAction::Report(MemberChangeStatus::Done(_))));
}

#[test]
fn only_voters_that_serve_can_take_over_leadership() {
    // Node 3 has joined and does not vote yet. Node 4 is an arbiter, which has no incarnation.
    let arbiter = MemberInfo { is_arbiter: true, ..member(4, true) };
    let members = [member(1, true), member(2, true), member(3, false), arbiter];
    let mut state = joined(&[1, 2, 3]);
    assert_eq!(leadership_successors(&members, &state, NodeId(1)), [incarnation_of(&state, 2)]);
    assert_eq!(leadership_successors(&members, &state, NodeId(2)), [incarnation_of(&state, 1)]);
    leave(&mut state, 2);
    assert!(leadership_successors(&members, &state, NodeId(1)).is_empty());
}

#[test]
fn refused_additions_name_the_reason() {
    let mut view = view();
    assert_refused(&view, &add(0), "not a valid node id");
    assert_refused(&view, &add(70_000), "not a valid node id");
    let moved = MemberChange::Add { node: NodeId(2), address: address(9) };
    assert_refused(&view, &moved, "a member already");
    let taken = MemberChange::Add { node: NodeId(4), address: address(2) };
    assert_refused(&view, &taken, "the address of node 2");
    view.members.push(member(5, false));
    assert_refused(&view, &add(4), "node 5 is being added");
    view.members = (1..=9).map(|node| member(node, true)).collect();
    assert_refused(&view, &add(10), "at most 9");
    view.members.truncate(3);
    let mut state = joined(&[1, 2, 3]);
    apply(&mut state, 1, Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(4) }));
    view.state = Arc::new(state);
    assert_refused(&view, &add(4), "was removed");
}

#[test]
fn a_node_is_removed_only_if_a_quorum_remains() {
    let mut view = view();
    assert_eq!(view.plan(&remove(2)), MembershipAction::Retire { old: NodeId(2), new: None });
    assert_eq!(view.plan(&remove(1)), MembershipAction::TransferLeadership);
    assert_refused(&view, &remove(7), "the members are 1, 2, 3");
    let mut state = joined(&[1, 2, 3]);
    leave(&mut state, 3);
    view.state = Arc::new(state);
    assert_eq!(view.plan(&remove(3)), MembershipAction::Retire { old: NodeId(3), new: None });
    assert_refused(&view, &remove(2), "1 of 2 nodes would be live");
    view.members = vec![member(1, true)];
    assert_refused(&view, &remove(1), "the only node");
    let mut state = joined(&[1]);
    apply(&mut state, 1, Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(2) }));
    view.state = Arc::new(state);
    assert!(matches!(view.plan(&remove(2)), MembershipAction::Report(MemberChangeStatus::Done(_))));
    view.is_joint = true;
    assert_eq!(view.plan(&remove(2)), MembershipAction::FinishJointConfig);
}

#[test]
fn a_node_without_which_nobody_can_decide_loses_its_vote_before_it_ends() {
    let mut view = view();
    view.members.truncate(2);
    view.state = Arc::new(joined(&[1, 2]));
    assert_eq!(view.plan(&remove(2)), MembershipAction::Demote { node: NodeId(2) });
    view.members[1].is_voter = false;
    assert_eq!(view.plan(&remove(2)), MembershipAction::Retire { old: NodeId(2), new: None });

    // A replacement votes beside the old node first.
    view.members = vec![member(1, true), member(2, true), member(3, false)];
    view.state = Arc::new(joined(&[1, 2, 3]));
    view.lag = Some(0);
    assert_eq!(view.plan(&replace(2, 3)), MembershipAction::Promote { node: NodeId(3) });
    view.members[2].is_voter = true;
    assert_eq!(view.plan(&replace(2, 3)), MembershipAction::Retire { old: NodeId(2), new: None });

    // Two of four live nodes are no quorum.
    view.members = (1..=4).map(|node| member(node, true)).collect();
    let mut state = joined(&[1, 2, 3, 4]);
    leave(&mut state, 4);
    view.state = Arc::new(state);
    assert_eq!(view.plan(&remove(3)), MembershipAction::Demote { node: NodeId(3) });
    assert_eq!(view.plan(&remove(4)), MembershipAction::Retire { old: NodeId(4), new: None });
}

#[test]
fn the_addition_of_a_node_can_be_cancelled() {
    let mut view = view();
    view.members.push(member(4, false));
    assert_eq!(view.plan(&remove(4)), MembershipAction::Retire { old: NodeId(4), new: None });
}

#[test]
fn a_node_is_replaced_in_one_step() {
    let mut view = view();
    assert_refused(&view, &replace(2, 2), "another id");
    let admit = MembershipAction::AddLearner { node: NodeId(4), address: address(4) };
    assert_eq!(view.plan(&replace(2, 4)), admit);
    view.members.push(member(4, false));
    assert_reports(&view, &replace(2, 4), "not received any log entries");
    view.lag = Some(0);
    assert_refused(&view, &replace(8, 4), "no node 8");
    view.state = Arc::new(joined(&[1, 2, 3, 4]));
    let swap = MembershipAction::Retire { old: NodeId(2), new: Some(NodeId(4)) };
    assert_eq!(view.plan(&replace(2, 4)), swap);
    assert_eq!(view.plan(&replace(1, 4)), MembershipAction::TransferLeadership);
    view.members[3].is_voter = true;
    assert_eq!(view.plan(&replace(2, 4)), MembershipAction::Retire { old: NodeId(2), new: None });
    view.members.remove(1);
    let mut state = joined(&[1, 2, 3, 4]);
    leave(&mut state, 2);
    apply(&mut state, 1, Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(2) }));
    view.state = Arc::new(state);
    assert!(matches!(
        view.plan(&replace(2, 4)),
        MembershipAction::Report(MemberChangeStatus::Done(_))
    ));
    assert_refused(&view, &replace(2, 5), "add node 5 instead");
}

#[test]
fn a_node_that_serves_is_not_replaced() {
    let mut view = view();
    let mut state = joined(&[1, 2, 3]);
    let settings = UserSettings {
        name: "jane".to_owned(),
        nt_hash: [0; 16],
        disabled: false,
        ..UserSettings::default()
    };
    let entry = |command| CommandEntry {
        elapsed_nanos: 0,
        submit: SubmitId { node: NodeId(1), incarnation: Incarnation(0), sequence: 90 },
        command,
    };
    state.apply(90, &entry(Command::Cluster(ClusterCommand::PutUser { settings, replace: false })));
    let serving = incarnation_of(&state, 2);
    let prefix = state.node(NodeId(2)).expect("it joined").session_prefix;
    let log_on = Command::LogOn {
        incarnation: serving,
        session: SessionId(u64::from(prefix) << 32 | 1),
        user: "jane".to_owned(),
        client_guid: Guid([7; 16]),
        dialect: 0x311,
        path: None,
        domain_sid: None,
    };
    apply(&mut state, 2, log_on);
    view.state = Arc::new(state);
    assert_refused(&view, &replace(2, 4), "1 sessions, 0 opens");
    assert_refused(&view, &remove(2), "node drain 2");
}

#[test]
fn an_arbiter_counts_while_it_answers_and_never_joins() {
    let mut view = view();
    view.members[2].is_arbiter = true;
    view.state = Arc::new(joined(&[1, 2]));
    assert_refused(&view, &remove(2), "1 of 2 nodes would be live");
    view.responsive.insert(NodeId(3));
    assert_eq!(view.plan(&remove(2)), MembershipAction::Retire { old: NodeId(2), new: None });
    assert_reports(&view, &add(3), "an arbiter");
    assert_eq!(view.plan(&remove(3)), MembershipAction::Retire { old: NodeId(3), new: None });
}

const BEFORE_BARRIER: u32 = version_barrier::OLDEST_SERVED - 1;

#[test]
fn no_node_is_added_at_the_version_barrier() {
    let view = MembershipView { state: Arc::new(joined_at(BEFORE_BARRIER, &[1, 2, 3])), ..view() };
    assert_refused(&view, &add(4), "finish its update");
}

#[test]
fn at_the_version_barrier_an_absent_member_loses_its_vote_before_it_is_removed() {
    let mut state = joined_at(BEFORE_BARRIER, &[1, 2, 3]);
    let step = |state: &ClusterState, is_voter| {
        let members = vec![member(1, true), member(2, true), member(3, is_voter)];
        MembershipView { state: Arc::new(state.clone()), members, ..view() }.plan(&remove(3))
    };
    let waits_for = |state: &ClusterState, reason| {
        let action = step(state, false);
        matches!(&action, MembershipAction::Report(MemberChangeStatus::InProgress(text)) if text.contains(reason))
    };
    assert_eq!(step(&state, true), MembershipAction::Demote { node: NodeId(3) });
    assert!(waits_for(&state, "no updated node has joined"));
    join(&mut state, 1, version::NEWEST);
    assert!(waits_for(&state, "`holdfast node fence 3 --yes --confirm-off`"));
    leave(&mut state, 3);
    assert_eq!(step(&state, false), MembershipAction::Retire { old: NodeId(3), new: None });
}
