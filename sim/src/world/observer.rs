//! Records which entries nodes apply and which responses they send.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use holdfast_cluster::command::{Command, NodeLife, SubmitId};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::gap::Gap;
use holdfast_cluster::observe::{self, Observed};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{Entry, NodeEnd, NodeStatus, State};
use holdfast_proto::types::{NodeId, VolumeId};

use super::World;
use super::state_diff::StateDiff;
use crate::event::Event;
use crate::plan::Fencing;
use crate::recorder::{hash_of, hash_of_value};

/// States are compared after one entry in so many. States that differ once stay different.
const COMPARE_ONE_IN: u64 = 16;
/// Invariants are checked after one entry in so many.
const CHECK_ONE_IN: u64 = 4;

/// Data for checks that run once per entry, on the first node that applies it.
#[derive(Default)]
struct Seen {
    index: u64,
    lives: Vec<Standing>,
    diff: StateDiff,
    /// Submits that were refused.
    refused: BTreeSet<SubmitId>,
    /// Submits that have moved files into the log.
    recorded: BTreeSet<SubmitId>,
}

impl Seen {
    /// Describes an open that an entry was to move into the log, and that is gone although its session is served.
    fn lost_in_record(
        &mut self,
        entry: &Entry,
        outcome: &Outcome,
        state: &State,
    ) -> Option<String> {
        let Command::RecordFiles { files, .. } = &entry.command else { return None };
        if *outcome != Outcome::Done || !self.recorded.insert(entry.submit) {
            return None;
        }
        let is_served = |(life, session)| state.session(session).is_some_and(|it| it.life == life);
        let mut opens = files.iter().flat_map(|file| file.state.opens());
        let lost = opens
            .find(|open| open.bound_to().is_some_and(is_served) && state.open(open.id).is_none())?;
        Some(format!("open {} of {} is lost on its way into the log", lost.id, lost.place.path))
    }

    /// Processes the outcome of an entry.
    fn judge_repeat(&mut self, index: u64, entry: &Entry, outcome: &Outcome) -> Option<Event> {
        let Entry { submit, command, .. } = entry;
        // These are carried out each time. Before a node has joined, its submits have no numbers of their own.
        if matches!(command, Command::Tick | Command::JoinNode { .. }) || submit.incarnation.0 == 0
        {
            return None;
        }
        if matches!(outcome, Outcome::Refused(_)) {
            self.refused.insert(*submit);
            return None;
        }
        let is_repeat = self.refused.contains(submit);
        is_repeat.then(|| Event::CarriedOutAfterRefusal { index, command: format!("{command:?}") })
    }
}

/// Status of an incarnation according to the log.
struct Standing {
    life: NodeLife,
    ended: bool,
    cut_off: BTreeSet<VolumeId>,
}

/// Observes every node of the world.
pub fn watch(world: &Arc<World>) {
    let world = Arc::downgrade(world);
    let seen = RefCell::new(Seen::default());
    observe::set_watcher(Rc::new(move |observed| {
        let Some(world) = world.upgrade() else { return };
        match observed {
            Observed::Applied { index, term, content, entry, applied, state } => {
                let Some(number) = world.here().map(|machine| machine.number) else { return };
                let mut seen = seen.borrow_mut();
                let first = *index > seen.index;
                let lost = first.then(|| seen.lost_in_record(entry, &applied.outcome, state));
                world.recorder.record(Event::EntryApplied {
                    node: NodeId(number),
                    index: *index,
                    term: *term,
                    content: hash_of(content),
                    state: match index % COMPARE_ONE_IN {
                        0 => hash_of_value(*state),
                        _ => 0,
                    },
                    // Equal states keep or break their invariants alike. One check per entry is enough.
                    broken: match first && index % CHECK_ONE_IN == 0 {
                        true => state.check().err().or(twice_created(state)),
                        false => None,
                    }
                    .or(lost.flatten()),
                });
                if first {
                    seen.index = *index;
                    let turn = seen.diff.turn(entry, state);
                    let repeat = seen.judge_repeat(*index, entry, &applied.outcome);
                    turn.into_iter().chain(repeat).for_each(|event| world.recorder.record(event));
                    tell_heard(&world);
                    count_breaks(&world, entry.submit.node, &applied.effects);
                    if changes_lives(&entry.command) {
                        tell_ends(&world, &mut seen, state, *index, entry);
                    }
                }
            }
            Observed::Unreadable { index } => {
                let index = *index;
                world.tell_of_node(|node| Event::Unreadable { node, index });
            }
            Observed::LogOpened { voted_in, last } => {
                let voted_in = *voted_in;
                let last = *last;
                world.tell_of_node(|node| Event::LogOpened { node, voted_in, last });
            }
            Observed::LogDamaged { why } => {
                let spoilt = world.here().is_some_and(|machine| machine.is_spoilt());
                world.tell_of_node(|node| Event::LogDamaged { node, spoilt, why: why.clone() });
            }
            Observed::VoteSaved { term } => {
                world.tell_of_node(|node| Event::VoteSaved { node, term: *term });
                world.voted();
            }
            Observed::EntriesSaved { term, last } => {
                let term = *term;
                let last = *last;
                world.tell_of_node(|node| Event::EntriesSaved { node, term, last });
            }
            Observed::EntriesDropped { first, term } => {
                let first = *first;
                let term = *term;
                world.tell_of_node(|node| Event::EntriesDropped { node, first, term });
            }
            Observed::Replied { life } => {
                let machine = world.machine(life.node.0);
                let Some((lease_held, fenced)) = machine.rights(*life) else { return };
                let excused =
                    world.freezer.excuses(life.node.0, Gap::GateToReply, world.recorder.now());
                world.recorder.record(Event::Replied { life: *life, lease_held, fenced, excused });
            }
        }
    }));
}

/// Reports two opens that one CREATE created. An open that is not eligible for replay may share its CreateGuid
/// with another one ([MS-SMB2] 3.3.5.9.10, Open.IsReplayEligible).
fn twice_created(state: &State) -> Option<String> {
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

fn count_breaks(world: &World, by: NodeId, effects: &[Effect]) {
    let across = effects
        .iter()
        .filter(|effect| matches!(effect, Effect::SendBreak { to, .. } if to.node != by));
    world.recorder.count("breaks_across_nodes", across.count() as u64);
}

/// Records incarnations that got a node lease which they had requested after their storage had begun to refuse
/// them.
fn tell_heard(world: &World) {
    for machine in &world.machines {
        if let Some(life) = machine.heard_when_cut_off() {
            world.recorder.record(Event::HeardWhileCutOff { life });
        }
    }
}

fn changes_lives(command: &Command) -> bool {
    matches!(
        command,
        Command::JoinNode { .. } | Command::LeaveNode { .. } | Command::FenceNode { .. }
    )
}

fn tell_ends(world: &World, seen: &mut Seen, state: &State, index: u64, entry: &Entry) {
    let is_proven = |life: NodeLife, volume: &VolumeId| match &entry.command {
        Command::FenceNode { volumes, .. }
            if !volumes.is_empty() || entry.submit.node != life.node =>
        {
            volumes.is_empty() || volumes.contains(volume)
        }
        // A node cuts its earlier incarnation off only from volumes on which that had opens.
        Command::FenceNode { .. } | Command::JoinNode { .. }
            if world.plan.fencing == Fencing::Storage =>
        {
            let mut storages = world.storages.iter().filter(|storage| storage.id == *volume);
            storages.any(|storage| storage.control.is_fenced(life.node, life.incarnation))
        }
        _ => true,
    };
    let how = |life: NodeLife| Standing {
        life,
        ended: state.has_ended(life),
        cut_off: world.plan.volumes().filter(|volume| state.is_cut_off(life, *volume)).collect(),
    };
    let now = state.nodes().map(|(node, record)| how(record.life(node))).collect();
    for before in std::mem::replace(&mut seen.lives, now) {
        let Standing { life, ended, cut_off } = how(before.life);
        let rights = world.machine(life.node.0).rights(life);
        let answers = rights.is_some_and(|(held, knows)| held && !knows);
        if ended && !before.ended {
            // A node that left has sealed its gate and answers nothing more.
            let fenced = state.node(life.node).is_some_and(|record| {
                matches!(record.status, NodeStatus::Ended(NodeEnd::Fenced(_)))
            });
            let may_answer = fenced && answers;
            let unproven = world.plan.volumes().filter(|volume| !is_proven(life, volume));
            let unproven = unproven.filter(|volume| !before.cut_off.contains(volume)).collect();
            world.recorder.record(Event::LifeEnded { life, index, may_answer, unproven });
        } else if !ended {
            for volume in cut_off.difference(&before.cut_off) {
                let volume = *volume;
                let may_answer = answers;
                world.recorder.record(Event::VolumeGivenUp { life, volume, index, may_answer });
            }
        }
    }
}
