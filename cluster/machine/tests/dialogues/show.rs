//! Short texts for outcomes, effects and files.

use std::collections::BTreeSet;
use std::fmt::Write;

use holdfast_machine::change::Change;
use holdfast_machine::command::{Durability, LeaseName, NodeLife, SubmitId};
use holdfast_machine::effect::Effect;
use holdfast_machine::outcome::{Barrier, BrokenLease, Duty, DutyKind, OpenGrant, Outcome};
use holdfast_machine::state::{Binding, Breaking, FileState, level_of_state};
use holdfast_proto::types::{CompletionFilter, FileKey, Guid, LeaseState, OplockLevel};

pub fn name(guid: Guid) -> String {
    guid.0.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect()
}

/// The name of a lease is its key, that of an oplock its open.
pub fn named(name_of: LeaseName) -> String {
    match name_of {
        LeaseName::Key(key) => name(key),
        LeaseName::Oplock(open) => format!("o{}", open.0),
    }
}

pub fn lease(state: LeaseState) -> String {
    let letters = [(LeaseState::READ, 'R'), (LeaseState::WRITE, 'W'), (LeaseState::HANDLE, 'H')];
    let held: String =
        letters.iter().filter(|(bit, _)| state.contains(*bit)).map(|(_, letter)| *letter).collect();
    if held.is_empty() { "-".to_owned() } else { held }
}

fn file(key: FileKey) -> String {
    format!("f{}", key.file)
}

pub fn life(life: NodeLife) -> String {
    format!("n{}.{}", life.node.0, life.incarnation.0)
}

fn wait(wait: SubmitId) -> String {
    format!("w{}.{}", wait.node.0, wait.sequence)
}

fn barrier(barrier: &Barrier) -> String {
    if barrier.nodes.is_empty() {
        return String::new();
    }
    let nodes: Vec<String> = barrier.nodes.iter().map(|node| life(*node)).collect();
    format!(" barrier={}@{}", nodes.join(","), barrier.index)
}

pub fn broken(leases: &[BrokenLease]) -> String {
    let mut told = String::new();
    for broken in leases {
        let teller = broken.teller.map_or("nobody".to_owned(), life);
        let client = name(broken.client_guid);
        let key = named(broken.key);
        write!(told, " broken={client}/{key}/{}:{teller}", broken.epoch).unwrap();
    }
    told
}

fn duty(duty: &Duty) -> String {
    let what = match &duty.kind {
        DutyKind::Delete { file: key, place, .. } => {
            format!("delete {} {}", file(*key), place.path)
        }
        DutyKind::Rename { file: key, from, to, replace, aside, link, .. } => {
            let what = if *link { "link" } else { "rename" };
            let over = replace.map_or(String::new(), |key| format!(" over {}", file(key)));
            let aside =
                aside.as_ref().map_or(String::new(), |to| format!(", which goes to {}", to.path));
            format!("{what} {} {} to {}{over}{aside}", file(*key), from.path, to.path)
        }
    };
    format!("d{} {what}", duty.id.0)
}

fn durability(durability: Durability) -> String {
    match durability {
        Durability::None => String::new(),
        Durability::Durable { timeout_millis } => format!(" durable={timeout_millis}"),
        Durability::Persistent { timeout_millis } => format!(" persistent={timeout_millis}"),
        Durability::Resilient { timeout_millis } => format!(" resilient={timeout_millis}"),
    }
}

fn level(level: OplockLevel) -> &'static str {
    match level {
        OplockLevel::BATCH => "batch",
        OplockLevel::EXCLUSIVE => "exclusive",
        OplockLevel::LEVEL_II => "II",
        _ => "none",
    }
}

fn grant(grant: &OpenGrant) -> String {
    let mut told = format!("granted o{} g{}", grant.open.open.0, grant.open.generation);
    write!(told, " {} {} {:?}", file(grant.file), grant.place.path, grant.action).unwrap();
    if let Some(held) = &grant.lease {
        let breaking = if held.breaking { " breaking" } else { "" };
        let key = name(held.key);
        let state = lease(held.state);
        write!(told, " lease={key}:{state}/{}{breaking}", held.epoch).unwrap();
    }
    if grant.oplock != 0 {
        write!(told, " oplock={}", level(OplockLevel(grant.oplock))).unwrap();
    }
    told.push_str(&durability(grant.durability));
    if let Some((pattern, last)) = &grant.search {
        write!(told, " listing={pattern} after={last}").unwrap();
    }
    if grant.attached {
        write!(told, " attached channel={}", grant.channel_sequence).unwrap();
    }
    if (grant.position, grant.mode) != (0, 0) {
        write!(told, " at={} mode={}", grant.position, grant.mode).unwrap();
    }
    told + &barrier(&grant.barrier)
}

pub fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Refused(refusal) => format!("refused {refusal:?}"),
        Outcome::Waiting(submit) => format!("waiting {}", wait(*submit)),
        Outcome::Joined { incarnation, session_prefix } => {
            format!("joined incarnation={} prefix={session_prefix}", incarnation.0)
        }
        Outcome::Granted(granted) => grant(granted),
        Outcome::Intent { intent, broken: leases, .. } => {
            format!("intent i{}{}", intent.0, broken(leases))
        }
        Outcome::OwnedBy { open, owner, session } => format!(
            "owned o{} g{} by {} session {session}",
            open.open.0,
            open.generation,
            life(*owner)
        ),
        Outcome::LeftBehind { open, owner, .. } => {
            format!("left behind o{} g{} at {}", open.open.0, open.generation, life(*owner))
        }
        Outcome::Locked { barrier: held, replayed, broken: leases } => {
            let again = if *replayed { " replayed" } else { "" };
            format!("locked{again}{}{}", barrier(held), broken(leases))
        }
        Outcome::Broken { leases, .. } => format!("clear{}", broken(leases)),
        Outcome::Closed { duty: begun } => {
            format!("closed{}", begun.as_ref().map_or(String::new(), |d| format!(", {}", duty(d))))
        }
        Outcome::Ended { detached, duties } => {
            let kept: Vec<String> = detached.iter().map(|open| format!(" o{}", open.0)).collect();
            let begun: Vec<String> = duties.iter().map(|d| format!(", {}", duty(d))).collect();
            format!("ended, kept:{}{}", kept.concat(), begun.concat())
        }
        Outcome::DeletePendingSet { barrier: held, changed } => {
            let before = if *changed { "" } else { " as before" };
            format!("set{before}{}", barrier(held))
        }
        Outcome::Begun { duty: begun } => format!("begun {}", duty(begun)),
    }
}

pub fn effect(effect: &Effect) -> String {
    match effect {
        Effect::SendBreak { to, notification: n } => {
            let ack = if n.ack_required { " ack" } else { "" };
            let client = name(n.client_guid);
            let key = named(n.key);
            let from = lease(n.current);
            let new = lease(n.new);
            format!("{}: break {client}/{key} {from} to {new} epoch={}{ack}", life(*to), n.epoch)
        }
        Effect::Settled { wait: settled, outcome: came } => {
            format!("{}: {}", wait(*settled), outcome(came))
        }
        Effect::RunDuty { to, duty: begun } => format!("n{}: run {}", to.0, duty(begun)),
        Effect::ResolveIntent { to, intent } => format!("n{}: resolve i{}", to.0, intent.0),
        Effect::Fence { fencer, life: suspect } => {
            format!("n{}: fence {}", fencer.0, life(*suspect))
        }
        Effect::NodeEnded { life: ended } => format!("all: {} ended", life(*ended)),
    }
}

pub fn change(change: &Change) -> String {
    let kind = |directory: bool| if directory { "directory " } else { "" };
    match change {
        Change::Added { place, directory } => format!("{}{} is new", kind(*directory), place.path),
        Change::Removed { place, directory } => {
            format!("{}{} is gone", kind(*directory), place.path)
        }
        Change::Renamed { from, to, directory, replaced } => {
            let over = if *replaced { ", which was there" } else { "" };
            format!("{}{} is {}{over}", kind(*directory), from.path, to.path)
        }
        Change::Modified { place, filter } => format!("{} changed: {filter:?}", place.path),
        Change::Returned { dir } => format!("f{} is returned", dir.file),
        Change::Doomed { dir } => format!("f{} is to go", dir.file),
        Change::Unknown { parents, above, filter } => {
            let files = |files: &BTreeSet<FileKey>| {
                files.iter().map(|dir| format!(" f{}", dir.file)).collect::<String>()
            };
            let names = if filter.intersects(CompletionFilter::NAMES) { " or a name" } else { "" };
            format!("something{names} in{}, beneath{}", files(parents), files(above))
        }
    }
}

fn breaking(breaking: &Option<Breaking>) -> String {
    let Some(breaking) = breaking else { return String::new() };
    let timer = match breaking.timer {
        Some(timer) => format!(" until {:?}", timer.deadline),
        None => " not delivered".to_owned(),
    };
    let further = breaking.further.map_or(String::new(), |to| format!(", then {}", lease(to)));
    format!(" breaking to {}{further}{timer}", lease(breaking.to()))
}

pub fn file_state(state: &FileState) -> String {
    let mut told = String::new();
    for open in state.opens() {
        let binding = match open.binding {
            Binding::Bound { life: served, session } => format!("{} {session}", life(served)),
            Binding::Disconnected { deadline } => format!("away until {deadline:?}"),
        };
        let path = &open.place.path;
        writeln!(
            told,
            "o{} g{} {path}: {binding}{}",
            open.id.0,
            open.generation,
            durability(open.durability)
        )
        .unwrap();
    }
    for (id, held) in state.leases() {
        let client = name(id.client_guid);
        let key = named(id.key);
        let untold = if held.untold.is_some() { " untold" } else { "" };
        let breaking = breaking(&held.breaking);
        if id.key.is_oplock() {
            let level = level(level_of_state(held.state));
            writeln!(told, "oplock {client}/{key} {level}{breaking}{untold}").unwrap();
        } else {
            let state = lease(held.state);
            let epoch = held.epoch;
            writeln!(told, "lease {client}/{key} {state} epoch={epoch}{breaking}{untold}").unwrap();
        }
    }
    for lock in state.locks() {
        let kind = if lock.range.exclusive { "x" } else { "" };
        writeln!(told, "lock o{} {}+{}{kind}", lock.open.0, lock.range.offset, lock.range.length)
            .unwrap();
    }
    if state.delete_pending() {
        told.push_str("delete pending\n");
    }
    told
}
