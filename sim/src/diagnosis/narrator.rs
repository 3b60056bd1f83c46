//! Describes events in words, and determines which file and block each event concerns.

use std::collections::BTreeMap;

use holdfast_proto::types::{LeaseKey, LeaseState, OpenId};

use super::report::EventActor;
use crate::checkers::BLOCK_SIZE;
use crate::event::{
    BlockAddress, ClientEvent, ClientWriteOutcome, FINAL_CHECK_CLIENT, OperationId,
    RecordedStorageOp, SimClientId, SimEvent, SimHandleId, Stamp, StorageIssuer,
};

/// The description of one event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EventDescription {
    pub actor: EventActor,
    pub description: String,
    pub file: Option<String>,
    /// None if the event concerns the whole file or no file.
    pub block: Option<u32>,
    /// The value that was written or read.
    pub stamp: Option<Stamp>,
    /// True for the end of an incarnation or of its rights. It concerns all files.
    pub affects_all_files: bool,
    /// True if the event is reported only if it violates a property.
    pub is_detail: bool,
}

impl EventDescription {
    fn new(actor: EventActor, description: String) -> EventDescription {
        EventDescription {
            actor,
            description,
            file: None,
            block: None,
            stamp: None,
            affects_all_files: false,
            is_detail: false,
        }
    }

    fn detail(actor: EventActor, description: String) -> EventDescription {
        EventDescription { is_detail: true, ..EventDescription::new(actor, description) }
    }

    /// An event that concerns every file.
    fn for_all_files(actor: EventActor, description: String) -> EventDescription {
        EventDescription { affects_all_files: true, ..EventDescription::new(actor, description) }
    }

    /// True if the event may explain what happened to `subject`.
    pub fn concerns(&self, subject: Option<&EventDescription>) -> bool {
        if self.actor == EventActor::Fault || self.affects_all_files {
            return true;
        }
        let Some(subject) = subject else { return false };
        match (&self.file, &subject.file) {
            (Some(own_file), Some(file)) if own_file == file => {
                self.block.is_none() || subject.block.is_none() || self.block == subject.block
            }
            (_, Some(_)) => false,
            (_, None) => self.actor == subject.actor,
        }
    }

    /// True if the violation mentions the event.
    pub fn is_mentioned(&self, violation: &str, subject: Option<&EventDescription>) -> bool {
        let mentions = |name: String| violation.contains(&name);
        match (self.stamp, self.actor, subject) {
            (Some(stamp), _, _) if stamp != Stamp(0) => mentions(format!("{stamp:?}")),
            // If a client did not finish, only the violation names it.
            (_, EventActor::Client(number), None) => {
                mentions(format!("{:?} ", SimClientId(number)))
            }
            _ => false,
        }
    }
}

/// Names that events refer to by number.
#[derive(Default)]
pub struct EventNarrator {
    files: BTreeMap<SimHandleId, String>,
    opens: BTreeMap<OpenId, SimHandleId>,
    writes: BTreeMap<OperationId, (BlockAddress, Stamp)>,
    /// Storage operations in flight that change data.
    pending_operations: BTreeMap<u64, (Option<String>, Option<u32>)>,
    /// The file of each client's last CREATE. A new lease belongs to it.
    last_created_file: BTreeMap<SimClientId, String>,
    leases: BTreeMap<LeaseKey, String>,
}

impl EventNarrator {
    /// Describes the next event.
    pub fn describe(&mut self, event: &SimEvent) -> EventDescription {
        match event {
            SimEvent::Client { client, event } => self.describe_client_event(*client, event),
            SimEvent::StorageSubmitted { number, issuer, op, lease_held, .. } => {
                self.describe_submission(*number, issuer, op, *lease_held)
            }
            SimEvent::StorageApplied { number, issuer, op, ok } => {
                self.pending_operations.remove(number);
                let (actor, file, block) = self.locate_operation(issuer, op);
                let end = if *ok { "takes effect" } else { "fails" };
                let generation = issuer
                    .open
                    .map(|(open, generation)| format!(" ({open}, generation {generation})"));
                let description = format!(
                    "{} {end} on the storage{}",
                    describe_operation(op, &file, block),
                    generation.unwrap_or_default()
                );
                let is_detail = is_routine(op);
                EventDescription {
                    file,
                    block,
                    is_detail,
                    ..EventDescription::new(actor, description)
                }
            }
            SimEvent::StorageDropped { number, issuer, reason } => {
                self.describe_drop(*number, issuer, reason)
            }
            SimEvent::StoragePowerCut => {
                let description =
                    "loses power, and what was not made stable may be gone".to_owned();
                EventDescription::for_all_files(EventActor::Storage, description)
            }
            SimEvent::IncarnationEnded { incarnation, index, .. } => {
                let description = format!(
                    "its incarnation {} has ended, as entry {index} says",
                    incarnation.number
                );
                EventDescription::for_all_files(EventActor::Node(incarnation.node.0), description)
            }
            SimEvent::VolumeFenced { incarnation, volume, index, .. } => {
                let description = format!("is fenced on {volume}, as entry {index} says");
                EventDescription::for_all_files(EventActor::Node(incarnation.node.0), description)
            }
            SimEvent::VolumeWritable { incarnation, volume, .. } => {
                let description = format!("can write to {volume} through its mount");
                EventDescription::for_all_files(EventActor::Node(incarnation.node.0), description)
            }
            SimEvent::ResponseSent { incarnation, lease_held, fenced, .. } => {
                let lease = if *lease_held { "with" } else { "without" };
                let fenced_note = if *fenced { ", and knows that it is fenced" } else { "" };
                let description =
                    format!("responds with success, {lease} a node lease{fenced_note}");
                EventDescription::detail(EventActor::Node(incarnation.node.0), description)
            }
            SimEvent::Fault { description } => {
                EventDescription::new(EventActor::Fault, description.clone())
            }
            other => EventDescription::detail(EventActor::Cluster, format!("{other:?}")),
        }
    }

    fn describe_submission(
        &mut self,
        number: u64,
        issuer: &StorageIssuer,
        op: &RecordedStorageOp,
        lease_held: bool,
    ) -> EventDescription {
        let (actor, file, block) = self.locate_operation(issuer, op);
        if op.changes_data() {
            self.pending_operations.insert(number, (file.clone(), block));
        }
        let lease_note = if lease_held { "" } else { ", and has no node lease" };
        let description =
            format!("sends {} to the storage{lease_note}", describe_operation(op, &file, block));
        EventDescription {
            file,
            block,
            is_detail: lease_held,
            ..EventDescription::new(actor, description)
        }
    }

    fn describe_drop(
        &mut self,
        number: u64,
        issuer: &StorageIssuer,
        reason: &str,
    ) -> EventDescription {
        let known = self.pending_operations.remove(&number);
        let is_detail = known.is_none();
        let (file, block) = known.unwrap_or_default();
        let description =
            format!("what it sent to the storage never takes effect: {}", reason.replace('_', " "));
        EventDescription {
            file,
            block,
            is_detail,
            ..EventDescription::new(EventActor::Node(issuer.incarnation.node.0), description)
        }
    }

    /// The node that sent a storage operation, with its file and block.
    fn locate_operation(
        &self,
        issuer: &StorageIssuer,
        op: &RecordedStorageOp,
    ) -> (EventActor, Option<String>, Option<u32>) {
        let handle = issuer.open.and_then(|(open, _)| self.opens.get(&open));
        let file = handle.and_then(|handle| self.files.get(handle)).cloned();
        match op {
            RecordedStorageOp::Read { offset, .. } | RecordedStorageOp::Write { offset, .. } => (
                EventActor::Node(issuer.incarnation.node.0),
                file,
                Some((offset / BLOCK_SIZE) as u32),
            ),
            RecordedStorageOp::Create { name, .. }
            | RecordedStorageOp::Rename { to: (_, name), .. }
            | RecordedStorageOp::Remove { name, .. } => {
                (EventActor::Node(issuer.incarnation.node.0), Some(name.clone()), None)
            }
            _ => (EventActor::Node(issuer.incarnation.node.0), file, None),
        }
    }

    #[expect(clippy::too_many_lines, reason = "one match over the events")]
    fn describe_client_event(
        &mut self,
        client: SimClientId,
        event: &ClientEvent,
    ) -> EventDescription {
        let actor = if client == FINAL_CHECK_CLIENT {
            EventActor::Storage
        } else {
            EventActor::Client(client.0)
        };
        let file = |handle: &SimHandleId| self.files.get(handle).cloned().unwrap_or_default();
        let on_file = |file: &str, description: String| EventDescription {
            file: Some(file.to_owned()),
            ..EventDescription::new(actor, description)
        };
        let on_block =
            |block: &BlockAddress, stamp: Option<Stamp>, description: String| EventDescription {
                file: Some(block.file.clone()),
                block: Some(block.index),
                stamp,
                ..EventDescription::new(actor, description)
            };
        match event {
            ClientEvent::CreateInvoked { handle, file, exclusive } => {
                self.files.insert(*handle, file.clone());
                self.last_created_file.insert(client, file.clone());
                let description = if *exclusive { "creates" } else { "opens" };
                on_file(file, format!("{description} {file}"))
            }
            ClientEvent::NotCreated { file, response, .. } => {
                on_file(file, format!("receives {response} for {file}, which nobody else uses"))
            }
            ClientEvent::Opened { handle, open, file, timeout, .. } => {
                self.opens.insert(*open, *handle);
                let durability = match timeout {
                    Some(timeout) => format!("kept for {timeout:?}"),
                    None => "with no promise".to_owned(),
                };
                on_file(file, format!("has {file} open: {open}, {durability}"))
            }
            ClientEvent::HandleConfirmed { handle, sent } => {
                let file = file(handle);
                let sent = sent.as_secs_f64();
                let description =
                    format!("gets a response on {file} to a request sent at {sent:.3} s");
                EventDescription { is_detail: true, ..on_file(&file, description) }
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
            ClientEvent::HandleLost { handle, confirmed, response } => {
                let file = file(handle);
                let confirmed_seconds = confirmed.as_secs_f64();
                let description = format!(
                    "receives {response}: {file} is not open any more; it was at {confirmed_seconds:.3} s"
                );
                on_file(&file, description)
            }
            ClientEvent::CloseInvoked { handle } => {
                let file = file(handle);
                on_file(&file, format!("closes {file}"))
            }
            ClientEvent::WriteInvoked { op, block, stamp, .. } => {
                self.writes.insert(*op, (block.clone(), *stamp));
                on_block(
                    block,
                    Some(*stamp),
                    format!("writes {} to {}", stamp.0, describe_block(block)),
                )
            }
            ClientEvent::WriteEnded { op, end } => {
                let Some((block, stamp)) = self.writes.remove(op) else {
                    return EventDescription::detail(actor, format!("{op:?} ends: {end:?}"));
                };
                let end = match end {
                    ClientWriteOutcome::Acknowledged => "is written",
                    ClientWriteOutcome::Refused => "is refused",
                    ClientWriteOutcome::Settled => "has taken effect by now or never will",
                };
                let description =
                    format!("learns that {} {end}, in {}", stamp.0, describe_block(&block));
                on_block(&block, Some(stamp), description)
            }
            ClientEvent::ReadReturned { block, stamp, cached, .. } => {
                let verb = if client == FINAL_CHECK_CLIENT { "holds" } else { "reads" };
                let how = if *cached { ", as it remembers it" } else { "" };
                let description = format!("{verb} {} in {}{how}", stamp.0, describe_block(block));
                on_block(block, Some(*stamp), description)
            }
            ClientEvent::TornBlock { block } => on_block(
                block,
                None,
                format!("finds parts of different writes in {}", describe_block(block)),
            ),
            ClientEvent::Locked { block, .. } => {
                on_block(block, None, format!("has {} locked", describe_block(block)))
            }
            ClientEvent::UnlockInvoked { block, .. } => {
                on_block(block, None, format!("unlocks {}", describe_block(block)))
            }
            ClientEvent::LeaseGranted { key, state, epoch } => {
                let newest = self.last_created_file.get(&client).cloned().unwrap_or_default();
                let file = self.leases.entry(*key).or_insert(newest).clone();
                let description =
                    format!("may cache {} of {file} (epoch {epoch})", lease_letters(*state));
                EventDescription { file: Some(file), ..EventDescription::new(actor, description) }
            }
            ClientEvent::BreakReceived { key, from, to, epoch } => {
                let file = self.leases.get(key).cloned().unwrap_or_default();
                let from = lease_letters(*from);
                let to = lease_letters(*to);
                let description = format!(
                    "may cache only {to} of {file} from now on, not {from} (epoch {epoch})"
                );
                EventDescription { file: Some(file), ..EventDescription::new(actor, description) }
            }
            ClientEvent::BadResponse { description } => {
                EventDescription::new(actor, format!("got a wrong response: {description}"))
            }
            ClientEvent::Done { finished: false, reason } => {
                EventDescription::new(actor, format!("has not finished: {reason}"))
            }
            other => EventDescription::detail(actor, format!("{other:?}")),
        }
    }
}

fn describe_block(block: &BlockAddress) -> String {
    format!("block {} of {}", block.index, block.file)
}

/// True for storage operations that change no data and no name.
fn is_routine(op: &RecordedStorageOp) -> bool {
    use RecordedStorageOp::{Lookup, OtherChange, Read, Sync};
    matches!(op, Lookup | Read { .. } | Sync { .. } | OtherChange)
}

/// Description of a storage operation.
fn describe_operation(op: &RecordedStorageOp, file: &Option<String>, block: Option<u32>) -> String {
    let description = match op {
        RecordedStorageOp::Read { .. } => "a read of",
        RecordedStorageOp::Write { .. } => "a write to",
        RecordedStorageOp::Resize { .. } => "a new size for",
        RecordedStorageOp::Overwrite { .. } => "an overwrite of",
        RecordedStorageOp::Create { .. } | RecordedStorageOp::Rename { .. } => "the name",
        RecordedStorageOp::Remove { .. } => "the removal of",
        RecordedStorageOp::Sync { .. } => "a sync of",
        RecordedStorageOp::OtherChange => "a change of",
        _ => "a look at",
    };
    let block = block.map(|block| format!("block {block} of ")).unwrap_or_default();
    format!("{description} {block}{}", file.as_deref().unwrap_or("some file"))
}

/// A lease state as the letters R, W and H.
fn lease_letters(state: LeaseState) -> String {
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
        let mut narrator = EventNarrator::default();
        let create = ClientEvent::CreateInvoked {
            handle: SimHandleId(7),
            file: "f".to_owned(),
            exclusive: false,
        };
        narrator.describe(&client(1, create));
        narrator.describe(&opened(1, 7, 33, Some(1_000)));
        narrator.describe(&write_invoked(5, 7, 140));
        let ended = narrator.describe(&write_ended(5, ClientWriteOutcome::Acknowledged));
        assert_eq!(ended.description, "learns that 140 is written, in block 0 of f");
        let applied = SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(2, 4, 33, 9),
            op: write_op(512),
            ok: true,
        };
        let applied = narrator.describe(&applied);
        assert_eq!((applied.actor, applied.block), (EventActor::Node(2), Some(1)));
        assert!(applied.description.starts_with("a write to block 1 of f takes effect"));
        assert!(!applied.concerns(Some(&ended)), "that was another block");
        assert!(ended.is_mentioned("held Stamp(12), although Stamp(140) was sent", Some(&ended)));
        assert!(!ended.is_mentioned("held Stamp(12)", Some(&ended)));
    }
}
