//! Records which entries nodes apply and which responses they send.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command, NodeIncarnation, SubmitId};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::encoding::{decode_snapshot, encode_snapshot};
use holdfast_cluster::gap::Gap;
use holdfast_cluster::observe::{self, NodeEvent};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{ClusterState, CommandEntry, IncarnationEnd, NodeStatus};
use holdfast_proto::types::{NodeId, VolumeId};

use super::SimWorld;
use super::state_diff::StateDiff;
use crate::event::SimEvent;
use crate::plan::SimFencingMode;
use crate::recorder::hash_of_value;

/// States are compared after one entry in this many. States that differ once stay different.
const COMPARE_ONE_IN: u64 = 16;
/// One comparison in this many entries includes the remembered outcomes, which stay for thousands of entries.
const COMPARE_OUTCOMES_ONE_IN: u64 = 512;
/// Invariants are checked after one entry in this many.
const CHECK_ONE_IN: u64 = 4;

/// Pairs repeat the same few entries, and a state is compared and checked this many times less often.
const PAIRS_RARITY: u64 = 16;

/// Data for checks that run once per entry, on the first node that applies it.
#[derive(Default)]
struct ObserverState {
    last_index: u64,
    incarnations: Vec<IncarnationStatus>,
    diff: StateDiff,
    /// Submits that were refused.
    refused: BTreeSet<SubmitId>,
    /// Submits that have moved files into the log.
    recorded: BTreeSet<SubmitId>,
}

impl ObserverState {
    /// Describes an open that an entry was to move into the log, and that is gone although its session is served.
    fn find_open_lost_in_record(
        &mut self,
        entry: &CommandEntry,
        outcome: &Outcome,
        state: &ClusterState,
    ) -> Option<String> {
        let Command::RecordFiles { files, .. } = &entry.command else { return None };
        if *outcome != Outcome::Done || !self.recorded.insert(entry.submit) {
            return None;
        }
        let is_served = |(incarnation, session)| {
            state.session(session).is_some_and(|it| it.incarnation == incarnation)
        };
        let mut opens = files.iter().flat_map(|file| file.state.opens());
        let lost = opens
            .find(|open| open.bound_to().is_some_and(is_served) && state.open(open.id).is_none())?;
        Some(format!("open {} of {} is lost on its way into the log", lost.id, lost.location.path))
    }

    /// Processes the outcome of an entry.
    fn check_resubmission(
        &mut self,
        index: u64,
        entry: &CommandEntry,
        outcome: &Outcome,
    ) -> Option<SimEvent> {
        let CommandEntry { submit, command, .. } = entry;
        // These are carried out each time. Before a node has joined, its submits have no numbers of their own.
        if matches!(command, Command::Tick | Command::Cluster(ClusterCommand::JoinNode { .. }))
            || submit.incarnation.0 == 0
        {
            return None;
        }
        if matches!(outcome, Outcome::Refused(_)) {
            self.refused.insert(*submit);
            return None;
        }
        let is_repeat = self.refused.contains(submit);
        is_repeat.then(|| SimEvent::AppliedAfterRefusal { index, command: format!("{command:?}") })
    }
}

/// Status of an incarnation according to the log.
struct IncarnationStatus {
    incarnation: NodeIncarnation,
    ended: bool,
    fenced_volumes: BTreeSet<VolumeId>,
}

/// Observes every node of the world.
pub fn install(world: &Arc<SimWorld>) {
    let world = Arc::downgrade(world);
    let observer = RefCell::new(ObserverState::default());
    observe::set_observer(Rc::new(move |observed| {
        let Some(world) = world.upgrade() else { return };
        match observed {
            NodeEvent::EntryStamped { entry } => {
                observer.borrow_mut().diff.record_stamp(entry, world.recorder.now());
            }
            NodeEvent::EntryApplied { index, term, content, entry, applied, state } => {
                let Some(number) = world.current_machine().map(|machine| machine.number) else {
                    return;
                };
                let mut observer = observer.borrow_mut();
                let is_first_apply = *index > observer.last_index;
                let lost = is_first_apply
                    .then(|| observer.find_open_lost_in_record(entry, &applied.outcome, state));
                let rarity = if world.plan.pairs { PAIRS_RARITY } else { 1 };
                let sample = index.is_multiple_of(rarity).then_some(index / rarity);
                let compared = sample.and_then(|sample| state_to_compare(sample, state));
                let is_checked = sample.is_some_and(|sample| sample % CHECK_ONE_IN == 0);
                // Planted omissions from snapshots are for the checkers of what clients see.
                let checks_snapshot = is_first_apply && world.plan.planted.is_none();
                let loss_in_snapshot =
                    compared.as_ref().filter(|_| checks_snapshot).and_then(find_loss_in_snapshot);
                world.recorder.record(SimEvent::EntryApplied {
                    node: NodeId(number),
                    index: *index,
                    term: *term,
                    content: hash_of_value(content),
                    state: hash_of_value(&(&applied.outcome, &compared)),
                    // Equal states keep or break their invariants alike. One check per entry is enough.
                    broken_invariant: match is_first_apply && is_checked {
                        true => find_broken_invariant(state),
                        false => None,
                    }
                    .or(lost.flatten())
                    .or(loss_in_snapshot),
                });
                if is_first_apply {
                    tracing::trace!(index, ?entry, ?applied, "applied an entry for the first time");
                    observer.last_index = *index;
                    let mut events = observer.diff.apply_entry(entry, state);
                    world.record_served_mounts(state);
                    events.extend(world.devices.trusted_stale_copies(state));
                    let repeat = observer.check_resubmission(*index, entry, &applied.outcome);
                    events.into_iter().chain(repeat).for_each(|event| world.recorder.record(event));
                    record_renewals_after_fence(&world);
                    count_breaks(&world, entry.submit.node, &applied.effects);
                    if changes_incarnations(&entry.command) {
                        record_incarnation_ends(&world, &mut observer, state, *index, entry);
                    }
                }
            }
            &NodeEvent::EntryUnreadable { index } => {
                world.record_node_event(|node| SimEvent::EntryUnreadable { node, index });
            }
            &NodeEvent::LogOpened { vote_term, last } => {
                world.record_node_event(|node| SimEvent::LogOpened { node, vote_term, last });
            }
            NodeEvent::LogDamaged { reason } => {
                let has_lost_data =
                    world.current_machine().is_some_and(|machine| machine.has_lost_data());
                world.record_node_event(|node| SimEvent::LogDamaged {
                    node,
                    has_lost_data,
                    reason: reason.clone(),
                });
            }
            &NodeEvent::VoteSaved { term } => {
                world.record_node_event(|node| SimEvent::VoteSaved { node, term });
                world.on_vote_saved();
            }
            &NodeEvent::EntriesSaved { term, last } => {
                world.record_node_event(|node| SimEvent::EntriesSaved { node, term, last });
            }
            &NodeEvent::EntriesDropped { first, term } => {
                world.record_node_event(|node| SimEvent::EntriesDropped { node, first, term });
            }
            &NodeEvent::Replied { incarnation } => record_response(&world, incarnation),
        }
    }));
}

/// Records that a node has sent a successful response, with the state of its node lease.
fn record_response(world: &SimWorld, incarnation: NodeIncarnation) {
    let node = incarnation.node.0;
    let Some(lease) = world.machine(node).lease_status(incarnation) else { return };
    let was_frozen = world.freezer.was_just_frozen_at(node, Gap::GateToReply, world.recorder.now());
    world.recorder.record(SimEvent::ResponseSent {
        incarnation,
        lease_held: lease.is_valid,
        fenced: lease.is_fenced,
        was_frozen,
    });
}

/// What is compared between the nodes, and with its snapshot, after the sampled entry number `index`.
fn state_to_compare(index: u64, state: &ClusterState) -> Option<ClusterState> {
    // Powers of two cover the runs with few entries.
    let has_outcomes = index.is_power_of_two() || index.is_multiple_of(COMPARE_OUTCOMES_ONE_IN);
    index.is_multiple_of(COMPARE_ONE_IN).then(|| match has_outcomes {
        true => state.clone(),
        false => state.without_submit_histories(),
    })
}

fn find_broken_invariant(state: &ClusterState) -> Option<String> {
    let violation = state.check_invariants().err().map(|violation| violation.to_string());
    violation.or(find_duplicate_create(state))
}

/// Reports a state that its snapshot does not restore. Real snapshots rarely meet what lasts only for a few entries.
fn find_loss_in_snapshot(state: &ClusterState) -> Option<String> {
    match decode_snapshot(&encode_snapshot(state)) {
        Ok(restored) => {
            (restored != *state).then(|| "a snapshot restores another state".to_owned())
        }
        Err(error) => Some(format!("a snapshot of the state cannot be read: {error}")),
    }
}

/// Reports two opens that one CREATE created. An open that is not eligible for replay may share its CreateGuid
/// with another one ([MS-SMB2] 3.3.5.9.10, Open.IsReplayEligible).
fn find_duplicate_create(state: &ClusterState) -> Option<String> {
    let mut uses: Vec<_> = state
        .opens()
        .filter(|(_, open)| open.is_persistent() || !open.used)
        .filter_map(|(_, open)| Some((open.client_guid, open.create_guid?, open.id)))
        .collect();
    uses.sort();
    uses.windows(2).find(|pair| (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1)).map(|pair| {
        format!("{} and {} were created by one CREATE of one client", pair[0].2, pair[1].2)
    })
}

fn count_breaks(world: &SimWorld, submitter: NodeId, effects: &[Effect]) {
    let remote_breaks = effects
        .iter()
        .filter(|effect| matches!(effect, Effect::SendBreak { to, .. } if to.node != submitter));
    world.recorder.count("breaks_across_nodes", remote_breaks.count() as u64);
}

/// Records incarnations that got a node lease which they had requested after their storage had begun to refuse
/// them.
fn record_renewals_after_fence(world: &SimWorld) {
    for machine in &world.machines {
        if let Some(incarnation) = machine.lease_renewed_after_fence() {
            world.recorder.record(SimEvent::LeaseRenewedAfterFence { incarnation });
        }
    }
}

fn changes_incarnations(command: &Command) -> bool {
    matches!(
        command,
        Command::Cluster(
            ClusterCommand::JoinNode { .. }
                | ClusterCommand::LeaveNode { .. }
                | ClusterCommand::FenceNode { .. }
        )
    )
}

fn record_incarnation_ends(
    world: &SimWorld,
    observer: &mut ObserverState,
    state: &ClusterState,
    index: u64,
    entry: &CommandEntry,
) {
    let is_proven = |incarnation: NodeIncarnation, volume: &VolumeId| match &entry.command {
        Command::Cluster(ClusterCommand::FenceNode { volumes, .. })
            if !volumes.is_empty() || entry.submit.node != incarnation.node =>
        {
            volumes.is_empty() || volumes.contains(volume)
        }
        // A node cuts its earlier incarnation off only from volumes on which that had opens.
        Command::Cluster(ClusterCommand::FenceNode { .. } | ClusterCommand::JoinNode { .. })
            if world.plan.fencing == SimFencingMode::Storage && !world.plan.moving =>
        {
            let mut storages = world.storages.iter().filter(|storage| storage.id == *volume);
            storages.any(|storage| storage.control.is_fenced(incarnation.node, incarnation.number))
        }
        _ => true,
    };
    let status_of = |incarnation: NodeIncarnation| IncarnationStatus {
        incarnation,
        ended: state.has_ended(incarnation),
        fenced_volumes: world
            .plan
            .volumes()
            .filter(|volume| state.is_fenced_on(incarnation, *volume))
            .collect(),
    };
    let current =
        state.nodes().map(|(node, record)| status_of(record.node_incarnation(node))).collect();
    for before in std::mem::replace(&mut observer.incarnations, current) {
        let IncarnationStatus { incarnation, ended, fenced_volumes } =
            status_of(before.incarnation);
        let lease_status = world.machine(incarnation.node.0).lease_status(incarnation);
        let may_respond = lease_status.is_some_and(|lease| lease.permits_responses());
        if ended && !before.ended {
            // A node that left has sealed its gate and sends no more responses.
            let fenced = state.node(incarnation.node).is_some_and(|record| {
                matches!(record.status, NodeStatus::Ended(IncarnationEnd::Fenced(_)))
            });
            let may_respond = fenced && may_respond;
            let unproven = world.plan.volumes().filter(|volume| !is_proven(incarnation, volume));
            let unproven =
                unproven.filter(|volume| !before.fenced_volumes.contains(volume)).collect();
            world.recorder.record(SimEvent::IncarnationEnded {
                incarnation,
                index,
                may_respond,
                unproven,
            });
        } else if !ended {
            for volume in fenced_volumes.difference(&before.fenced_volumes) {
                let volume = *volume;

                world.recorder.record(SimEvent::VolumeFenced {
                    incarnation,
                    volume,
                    index,
                    may_respond,
                });
            }
        }
    }
}
