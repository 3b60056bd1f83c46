//! Describes events in words, and determines which file and block each event concerns.

use std::collections::BTreeMap;

use holdfast_proto::types::{LeaseKey, LeaseState, OpenId};

use super::story::Who;
use crate::checkers::BLOCK_SIZE;
use crate::event::{
    Block, By, ClientEvent, ClientId, Event, HandleId, OpNumber, Stamp, StorageOp, WriteEnd,
};

/// The client number of the scenario's final checks, which read the storage itself.
const OBSERVER: ClientId = ClientId(u8::MAX);

/// The description of one event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Narration {
    pub who: Who,
    pub what: String,
    pub file: Option<String>,
    /// None if the event concerns the whole file or no file.
    pub block: Option<u32>,
    /// The value that was written or read.
    pub stamp: Option<Stamp>,
    /// True for the end of an incarnation or of its rights. It concerns all files.
    pub is_turn: bool,
    /// True if the event is reported only if it breaks a promise.
    pub is_detail: bool,
}

impl Narration {
    fn new(who: Who, what: String) -> Narration {
        Narration {
            who,
            what,
            file: None,
            block: None,
            stamp: None,
            is_turn: false,
            is_detail: false,
        }
    }

    fn detail(who: Who, what: String) -> Narration {
        Narration { is_detail: true, ..Narration::new(who, what) }
    }

    /// True if the event may explain what happened to `subject`.
    pub fn concerns(&self, subject: Option<&Narration>) -> bool {
        if self.who == Who::Fault || self.is_turn {
            return true;
        }
        let Some(subject) = subject else { return false };
        match (&self.file, &subject.file) {
            (Some(mine), Some(file)) if mine == file => {
                self.block.is_none() || subject.block.is_none() || self.block == subject.block
            }
            (_, Some(_)) => false,
            (_, None) => self.who == subject.who,
        }
    }

    /// True if the violation mentions the event.
    pub fn is_mentioned(&self, violation: &str, subject: Option<&Narration>) -> bool {
        let speaks_of = |name: String| violation.contains(&name);
        match (self.stamp, self.who, subject) {
            (Some(stamp), _, _) if stamp != Stamp(0) => speaks_of(format!("{stamp:?}")),
            // If a client did not finish, only the violation names it.
            (_, Who::Client(number), None) => speaks_of(format!("{:?} ", ClientId(number))),
            _ => false,
        }
    }
}

/// Names that events refer to by number.
#[derive(Default)]
pub struct Narrator {
    files: BTreeMap<HandleId, String>,
    opens: BTreeMap<OpenId, HandleId>,
    writes: BTreeMap<OpNumber, (Block, Stamp)>,
    /// Storage operations under way that change data.
    under_way: BTreeMap<u64, (Option<String>, Option<u32>)>,
    /// The file of each client's last CREATE. A new lease belongs to it.
    newest: BTreeMap<ClientId, String>,
    leases: BTreeMap<LeaseKey, String>,
}

impl Narrator {
    /// Describes the next event.
    pub fn hear(&mut self, event: &Event) -> Narration {
        match event {
            Event::Client { client, event } => self.hear_client(*client, event),
            Event::Submitted { number, by, op, lease_held, .. } => {
                let (who, file, block) = self.work(by, op);
                if op.changes_data() {
                    self.under_way.insert(*number, (file.clone(), block));
                }
                let what = format!("sends {} to the storage", work_name(op, &file, block));
                match lease_held {
                    true => Narration { file, block, ..Narration::detail(who, what) },
                    false => {
                        let what = format!("{what}, and has no node lease");
                        Narration { file, block, ..Narration::new(who, what) }
                    }
                }
            }
            Event::Applied { number, by, op, ok } => {
                self.under_way.remove(number);
                let (who, file, block) = self.work(by, op);
                let end = if *ok { "takes effect" } else { "fails" };
                let generation =
                    by.open.map(|(open, generation)| format!(" ({open}, generation {generation})"));
                let what = format!(
                    "{} {end} on the storage{}",
                    work_name(op, &file, block),
                    generation.unwrap_or_default()
                );
                let is_detail = is_routine(op);
                Narration { file, block, is_detail, ..Narration::new(who, what) }
            }
            Event::Dropped { number, by, why } => {
                let known = self.under_way.remove(number);
                let is_detail = known.is_none();
                let (file, block) = known.unwrap_or_default();
                let what = format!(
                    "what it sent to the storage never takes effect: {}",
                    why.replace('_', " ")
                );
                Narration {
                    file,
                    block,
                    is_detail,
                    ..Narration::new(Who::Node(by.life.node.0), what)
                }
            }
            Event::StoragePowerCut => {
                let what = "loses power, and what was not made stable may be gone".to_owned();
                Narration { is_turn: true, ..Narration::new(Who::Storage, what) }
            }
            Event::LifeEnded { life, index, .. } => {
                let what =
                    format!("its life {} has ended, as entry {index} says", life.incarnation);
                Narration { is_turn: true, ..Narration::new(Who::Node(life.node.0), what) }
            }
            Event::VolumeGivenUp { life, volume, index, .. } => {
                let what = format!("can do no more to {volume}, as entry {index} says");
                Narration { is_turn: true, ..Narration::new(Who::Node(life.node.0), what) }
            }
            Event::Replied { life, lease_held, fenced, .. } => {
                let lease = if *lease_held { "with" } else { "without" };
                let knows = if *fenced { ", and knows that it is fenced" } else { "" };
                let what = format!("answers with success, {lease} a node lease{knows}");
                Narration::detail(Who::Node(life.node.0), what)
            }
            Event::Fault { what } => Narration::new(Who::Fault, what.clone()),
            other => Narration::detail(Who::Cluster, format!("{other:?}")),
        }
    }

    /// The node that sent a storage operation, with its file and block.
    fn work(&self, by: &By, op: &StorageOp) -> (Who, Option<String>, Option<u32>) {
        let handle = by.open.and_then(|(open, _)| self.opens.get(&open));
        let file = handle.and_then(|handle| self.files.get(handle)).cloned();
        match op {
            StorageOp::Read { offset, .. } | StorageOp::Write { offset, .. } => {
                (Who::Node(by.life.node.0), file, Some((offset / BLOCK_SIZE) as u32))
            }
            StorageOp::Named { name, .. }
            | StorageOp::Moved { to: (_, name), .. }
            | StorageOp::Removed { name, .. } => {
                (Who::Node(by.life.node.0), Some(name.clone()), None)
            }
            _ => (Who::Node(by.life.node.0), file, None),
        }
    }

    #[expect(clippy::too_many_lines, reason = "one match over the events")]
    fn hear_client(&mut self, client: ClientId, event: &ClientEvent) -> Narration {
        let who = if client == OBSERVER { Who::Storage } else { Who::Client(client.0) };
        let file = |handle: &HandleId| self.files.get(handle).cloned().unwrap_or_default();
        let on_file = |file: &str, what: String| Narration {
            file: Some(file.to_owned()),
            ..Narration::new(who, what)
        };
        let on_block = |block: &Block, stamp: Option<Stamp>, what: String| Narration {
            file: Some(block.file.clone()),
            block: Some(block.index),
            stamp,
            ..Narration::new(who, what)
        };
        match event {
            ClientEvent::CreateInvoked { handle, file, exclusive } => {
                self.files.insert(*handle, file.clone());
                self.newest.insert(client, file.clone());
                let what = if *exclusive { "creates" } else { "opens" };
                on_file(file, format!("{what} {file}"))
            }
            ClientEvent::NotCreated { file, answer, .. } => {
                on_file(file, format!("hears {answer} for {file}, which nobody else uses"))
            }
            ClientEvent::Opened { handle, open, file, timeout, .. } => {
                self.opens.insert(*open, *handle);
                let promise = match timeout {
                    Some(timeout) => format!("kept for {timeout:?}"),
                    None => "with no promise".to_owned(),
                };
                on_file(file, format!("has {file} open: {open}, {promise}"))
            }
            ClientEvent::Confirmed { handle, sent } => {
                let file = file(handle);
                let sent = sent.as_secs_f64();
                let what = format!("is answered on {file}, which it asked for at {sent:.3} s");
                Narration { is_detail: true, ..on_file(&file, what) }
            }
            ClientEvent::Reclaimed { handle, elsewhere } => {
                let place = if *elsewhere { "another node" } else { "the same node" };
                let file = file(handle);
                on_file(&file, format!("gets {file} back, on {place}"))
            }
            ClientEvent::Replayed { handle } => {
                let file = file(handle);
                on_file(&file, format!("had asked for {file} more than once"))
            }
            ClientEvent::Lost { handle, confirmed, answer } => {
                let file = file(handle);
                let heard = confirmed.as_secs_f64();
                let what =
                    format!("hears {answer}: {file} is not open any more; it was at {heard:.3} s");
                on_file(&file, what)
            }
            ClientEvent::CloseInvoked { handle } => {
                let file = file(handle);
                on_file(&file, format!("closes {file}"))
            }
            ClientEvent::WriteInvoked { op, block, stamp, .. } => {
                self.writes.insert(*op, (block.clone(), *stamp));
                on_block(block, Some(*stamp), format!("writes {} to {}", stamp.0, named(block)))
            }
            ClientEvent::WriteEnded { op, end } => {
                let Some((block, stamp)) = self.writes.remove(op) else {
                    return Narration::detail(who, format!("{op:?} ends: {end:?}"));
                };
                let end = match end {
                    WriteEnd::Acknowledged => "is written",
                    WriteEnd::Refused => "is refused",
                    WriteEnd::Settled => "has taken effect by now or never will",
                };
                let what = format!("hears that {} {end}, in {}", stamp.0, named(&block));
                on_block(&block, Some(stamp), what)
            }
            ClientEvent::ReadReturned { block, stamp, cached, .. } => {
                let verb = if client == OBSERVER { "holds" } else { "reads" };
                let how = if *cached { ", as it remembers it" } else { "" };
                let what = format!("{verb} {} in {}{how}", stamp.0, named(block));
                on_block(block, Some(*stamp), what)
            }
            ClientEvent::TornBlock { block } => on_block(
                block,
                None,
                format!("finds parts of different writes in {}", named(block)),
            ),
            ClientEvent::Locked { block, .. } => {
                on_block(block, None, format!("has {} locked", named(block)))
            }
            ClientEvent::UnlockInvoked { block, .. } => {
                on_block(block, None, format!("unlocks {}", named(block)))
            }
            ClientEvent::LeaseSeen { key, state, epoch } => {
                let newest = self.newest.get(&client).cloned().unwrap_or_default();
                let file = self.leases.entry(*key).or_insert(newest).clone();
                let what = format!("may cache {} of {file} (epoch {epoch})", letters(*state));
                Narration { file: Some(file), ..Narration::new(who, what) }
            }
            ClientEvent::BreakReceived { key, from, to, epoch } => {
                let file = self.leases.get(key).cloned().unwrap_or_default();
                let from = letters(*from);
                let to = letters(*to);
                let what = format!(
                    "may cache only {to} of {file} from now on, not {from} (epoch {epoch})"
                );
                Narration { file: Some(file), ..Narration::new(who, what) }
            }
            ClientEvent::BadAnswer { what } => {
                Narration::new(who, format!("got a wrong answer: {what}"))
            }
            ClientEvent::Done { finished: false, why } => {
                Narration::new(who, format!("has not come to its end: {why}"))
            }
            other => Narration::detail(who, format!("{other:?}")),
        }
    }
}

fn named(block: &Block) -> String {
    format!("block {} of {}", block.index, block.file)
}

/// True for storage operations that change no data and no name.
fn is_routine(op: &StorageOp) -> bool {
    use StorageOp::{Change, Look, Read, Sync};
    matches!(op, Look | Read { .. } | Sync { .. } | Change)
}

/// Description of a storage operation.
fn work_name(op: &StorageOp, file: &Option<String>, block: Option<u32>) -> String {
    let what = match op {
        StorageOp::Read { .. } => "a read of",
        StorageOp::Write { .. } => "a write to",
        StorageOp::Resize { .. } => "a new size for",
        StorageOp::Overwrite { .. } => "an overwrite of",
        StorageOp::Named { .. } | StorageOp::Moved { .. } => "the name",
        StorageOp::Removed { .. } => "the removal of",
        StorageOp::Sync { .. } => "a sync of",
        StorageOp::Change => "a change of",
        _ => "a look at",
    };
    let block = block.map(|block| format!("block {block} of ")).unwrap_or_default();
    format!("{what} {block}{}", file.as_deref().unwrap_or("some file"))
}

/// A lease state as the letters R, W and H.
fn letters(state: LeaseState) -> String {
    let all = [(LeaseState::READ, 'R'), (LeaseState::WRITE, 'W'), (LeaseState::HANDLE, 'H')];
    let letters: String =
        all.into_iter().filter(|(bit, _)| state.contains(*bit)).map(|(_, letter)| letter).collect();
    if letters.is_empty() { "nothing".to_owned() } else { letters }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::*;

    #[test]
    fn the_narrator_replaces_ids_by_names() {
        let mut teller = Narrator::default();
        let create = ClientEvent::CreateInvoked {
            handle: HandleId(7),
            file: "f".to_owned(),
            exclusive: false,
        };
        teller.hear(&client(1, create));
        teller.hear(&opened(1, 7, 33, Some(1_000)));
        teller.hear(&write_invoked(5, 7, 140));
        let ended = teller.hear(&write_ended(5, WriteEnd::Acknowledged));
        assert_eq!(ended.what, "hears that 140 is written, in block 0 of f");
        let applied =
            Event::Applied { number: 1, by: by(2, 4, 33, 9), op: write_op(512), ok: true };
        let applied = teller.hear(&applied);
        assert_eq!((applied.who, applied.block), (Who::Node(2), Some(1)));
        assert!(applied.what.starts_with("a write to block 1 of f takes effect"));
        assert!(!applied.concerns(Some(&ended)), "that was another block");
        assert!(ended.is_mentioned("held Stamp(12), although Stamp(140) was sent", Some(&ended)));
        assert!(!ended.is_mentioned("held Stamp(12)", Some(&ended)));
    }
}
