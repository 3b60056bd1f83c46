//! Short texts for outcomes, effects and files.

use std::collections::BTreeSet;
use std::fmt::Write;

use holdfast_machine::change::DirectoryChange;
use holdfast_machine::command::{LeaseName, NodeIncarnation, OpenDurability, SubmitId};
use holdfast_machine::effect::Effect;
use holdfast_machine::outcome::{BrokenLease, Duty, DutyKind, GrantBarrier, OpenGrant, Outcome};
use holdfast_machine::state::{ClusterState, FileState, OpenBinding, PendingBreak, level_of_state};
use holdfast_proto::types::{CompletionFilter, FileKey, Guid, LeaseState, OplockLevel};

pub fn name(guid: Guid) -> String {
    guid.0.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect()
}

/// The name of a lease is its key, that of an oplock its open.
pub fn lease_name(name_of: LeaseName) -> String {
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
    format!("f{}", { key.file })
}

pub fn incarnation(incarnation: NodeIncarnation) -> String {
    format!("n{}.{}", incarnation.node.0, incarnation.number.0)
}

fn wait(wait: SubmitId) -> String {
    format!("w{}.{}", wait.node.0, wait.sequence)
}

fn barrier(barrier: &GrantBarrier) -> String {
    if barrier.nodes.is_empty() {
        return String::new();
    }
    let nodes: Vec<String> = barrier.nodes.iter().map(|node| incarnation(*node)).collect();
    format!(" barrier={}@{}", nodes.join(","), barrier.index)
}

pub fn broken(leases: &[BrokenLease]) -> String {
    let mut text = String::new();
    for broken in leases {
        let notifier = broken.notifier.map_or("nobody".to_owned(), incarnation);
        let client = name(broken.client_guid);
        let key = lease_name(broken.key);
        write!(text, " broken={client}/{key}/{}:{notifier}", broken.epoch).unwrap();
    }
    text
}

fn duty(duty: &Duty) -> String {
    let what = match &duty.kind {
        DutyKind::Delete { file: key, location, .. } => {
            format!("delete {} {}", file(*key), location.path)
        }
        DutyKind::Restore { step } => {
            let over = step.replace.map_or(String::new(), |key| format!(" over {}", file(key)));
            format!("restore {} {}{over}", file(step.file), step.location.path)
        }
        DutyKind::CheckEmpty { file: key, location } => {
            format!("check {} {}", file(*key), location.path)
        }
        DutyKind::Rename { file: key, from, to, replace, hidden_location, link, .. } => {
            let what = if *link { "link" } else { "rename" };
            let over = replace.map_or(String::new(), |key| format!(" over {}", file(key)));
            let hidden_location = hidden_location
                .as_ref()
                .map_or(String::new(), |to| format!(", which goes to {}", to.path));
            format!("{what} {} {} to {}{over}{hidden_location}", file(*key), from.path, to.path)
        }
    };
    format!("d{} {what}", duty.id.0)
}

fn durability(durability: OpenDurability) -> String {
    match durability {
        OpenDurability::None => String::new(),
        OpenDurability::Durable { timeout_millis } => format!(" durable={timeout_millis}"),
        OpenDurability::Persistent { timeout_millis } => format!(" persistent={timeout_millis}"),
        OpenDurability::Resilient { timeout_millis } => format!(" resilient={timeout_millis}"),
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
    let mut text = format!("granted o{} g{}", grant.open.open.0, grant.open.generation);
    write!(text, " {} {} {:?}", file(grant.file), grant.location.path, grant.action).unwrap();
    if let Some(held) = &grant.lease {
        let breaking = if held.breaking { " breaking" } else { "" };
        let key = name(held.key);
        let state = lease(held.state);
        write!(text, " lease={key}:{state}/{}{breaking}", held.epoch).unwrap();
    }
    if grant.oplock != 0 {
        write!(text, " oplock={}", level(OplockLevel(grant.oplock))).unwrap();
    }
    text.push_str(&durability(grant.durability));
    if let Some((pattern, last)) = &grant.search {
        write!(text, " listing={pattern} after={last}").unwrap();
    }
    if grant.reattached {
        write!(text, " attached channel={}", grant.channel_sequence).unwrap();
    }
    if (grant.position, grant.mode) != (0, 0) {
        write!(text, " at={} mode={}", grant.position, grant.mode).unwrap();
    }
    text + &barrier(&grant.barrier)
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
            incarnation(*owner)
        ),
        Outcome::AppInstanceConflict { open, owner, .. } => {
            format!("left behind o{} g{} at {}", open.open.0, open.generation, incarnation(*owner))
        }
        Outcome::Locked { barrier: held, replayed, broken: leases } => {
            let again = if *replayed { " replayed" } else { "" };
            format!("locked{again}{}{}", barrier(held), broken(leases))
        }
        Outcome::LeasesBroken { leases, .. } => format!("clear{}", broken(leases)),
        Outcome::Closed { duty: started } => {
            format!(
                "closed{}",
                started.as_ref().map_or(String::new(), |d| format!(", {}", duty(d)))
            )
        }
        Outcome::OpensEnded { detached, duties } => {
            let kept: Vec<String> = detached.iter().map(|open| format!(" o{}", open.0)).collect();
            let started: Vec<String> = duties.iter().map(|d| format!(", {}", duty(d))).collect();
            format!("ended, kept:{}{}", kept.concat(), started.concat())
        }
        Outcome::DeletePendingSet { barrier: held, changed } => {
            let before = if *changed { "" } else { " as before" };
            format!("set{before}{}", barrier(held))
        }
        Outcome::DutyStarted { duty: started } => format!("begun {}", duty(started)),
    }
}

pub fn effect(effect: &Effect) -> String {
    match effect {
        Effect::SendBreak { to, notification: n } => {
            let ack = if n.ack_required { " ack" } else { "" };
            let client = name(n.client_guid);
            let key = lease_name(n.key);
            let from = lease(n.current);
            let new = lease(n.new);
            format!(
                "{}: break {client}/{key} {from} to {new} epoch={}{ack}",
                incarnation(*to),
                n.epoch
            )
        }
        Effect::WaitResolved { wait: settled, outcome: resolved } => {
            format!("{}: {}", wait(*settled), outcome(resolved))
        }
        Effect::RunDuty { to, duty: started } => format!("n{}: run {}", to.0, duty(started)),
        Effect::ResolveIntent { to, intent } => format!("n{}: resolve i{}", to.0, intent.0),
        Effect::Fence { fencer, incarnation: suspect } => {
            format!("n{}: fence {}", fencer.0, incarnation(*suspect))
        }
        Effect::IncarnationEnded { incarnation: ended } => {
            format!("all: {} ended", incarnation(*ended))
        }
    }
}

pub fn change(change: &DirectoryChange) -> String {
    let kind = |directory: bool| if directory { "directory " } else { "" };
    match change {
        DirectoryChange::Added { location, directory } => {
            format!("{}{} is new", kind(*directory), location.path)
        }
        DirectoryChange::Removed { location, directory } => {
            format!("{}{} is gone", kind(*directory), location.path)
        }
        DirectoryChange::Renamed { from, to, directory, replaced } => {
            let over = if *replaced { ", which was there" } else { "" };
            format!("{}{} is {}{over}", kind(*directory), from.path, to.path)
        }
        DirectoryChange::Modified { location, filter } => {
            format!("{} changed: {filter:?}", location.path)
        }
        DirectoryChange::DelegationReturned { dir, .. } => format!("f{} is returned", { dir.file }),
        DirectoryChange::TreeRestored { dir } => format!("f{} is restored", { dir.file }),
        DirectoryChange::DeletePending { dir } => format!("f{} is to go", { dir.file }),
        DirectoryChange::Unknown { parents, ancestors, filter } => {
            let files = |files: &BTreeSet<FileKey>| {
                files.iter().map(|dir| format!(" f{}", { dir.file })).collect::<String>()
            };
            let names = if filter.intersects(CompletionFilter::NAMES) { " or a name" } else { "" };
            format!("something{names} in{}, beneath{}", files(parents), files(ancestors))
        }
    }
}

fn breaking(breaking: &Option<PendingBreak>) -> String {
    let Some(breaking) = breaking else { return String::new() };
    let timer = match breaking.timer {
        Some(timer) => format!(" until {:?}", timer.deadline),
        None => " not delivered".to_owned(),
    };
    let further = breaking.next_target.map_or(String::new(), |to| format!(", then {}", lease(to)));
    format!(" breaking to {}{further}{timer}", lease(breaking.target()))
}

pub fn file_state(cluster: &ClusterState, state: &FileState) -> String {
    let mut text = String::new();
    for open in state.opens() {
        let binding = match open.binding {
            OpenBinding::Bound { incarnation: served, session } => {
                format!("{} {session}", incarnation(served))
            }
            OpenBinding::Closing { .. } => "closing".to_owned(),
            OpenBinding::Disconnected { .. } => {
                format!("away until {:?}", cluster.expiry_of(open).unwrap())
            }
        };
        let path = &open.location.path;
        writeln!(
            text,
            "o{} g{} {path}: {binding}{}",
            open.id.0,
            open.generation,
            durability(open.durability)
        )
        .unwrap();
    }
    for (id, held) in state.leases() {
        let client = name(id.client_guid);
        let key = lease_name(id.key);
        let unsent_notification = if held.unsent_notification.is_some() { " untold" } else { "" };
        let breaking = breaking(&held.breaking);
        if id.key.is_oplock() {
            let level = level(level_of_state(held.state));
            writeln!(text, "oplock {client}/{key} {level}{breaking}{unsent_notification}").unwrap();
        } else {
            let state = lease(held.state);
            let epoch = held.epoch;
            writeln!(
                text,
                "lease {client}/{key} {state} epoch={epoch}{breaking}{unsent_notification}"
            )
            .unwrap();
        }
    }
    for lock in state.locks() {
        let kind = if lock.range.exclusive { "x" } else { "" };
        writeln!(text, "lock o{} {}+{}{kind}", lock.open.0, lock.range.offset, lock.range.length)
            .unwrap();
    }
    if state.delete_pending() {
        text.push_str("delete pending\n");
    }
    text
}
