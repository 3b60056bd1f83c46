//! Checks that clients are notified before another client's change is answered, if they may cache what it concerns: the
//! file for every write to it, and the directory for every name that it gets or loses.
//!
//! What the server sent to a client arrives before its response to a later request. Such a response therefore shows
//! that a notification was never sent, whether or not the client reads its cache.

use std::collections::BTreeMap;

use holdfast_cluster::command::LeaseName;
use holdfast_proto::types::{LeaseKey, LeaseState, OpenId};

use super::{BLOCK_SIZE, Checker};
use crate::event::{
    At, BreakEnd, By, ClientEvent, ClientId, Event, HandleId, OpNumber, StorageOp, WriteEnd,
};

/// A lease as its client knows it.
struct Held {
    client: ClientId,
    /// Since when the client may cache; none if it may not.
    since: Option<At>,
    /// The highest epoch of a notification that has ended the caching.
    ended: Option<u16>,
    /// The first change of which the client was not notified when it was answered.
    missed: Option<(At, String)>,
}

/// A change that is under way.
struct Change {
    client: ClientId,
    file: String,
    /// The storage has carried the change out by then, or had not before: whoever may cache since an earlier time may
    /// have read what was there before.
    effect: At,
}

#[derive(Default)]
pub struct Caches {
    leases: BTreeMap<LeaseKey, Held>,
    /// The epoch of each lease's last break that timed out. A response from before it may still be on its way.
    expired: BTreeMap<LeaseKey, u16>,
    /// File or directory of each handle with a lease.
    handles: BTreeMap<HandleId, (String, LeaseKey)>,
    opens: BTreeMap<OpenId, HandleId>,
    /// Writes, each with its handle and the number of its block.
    writes: BTreeMap<OpNumber, (Change, HandleId, u32)>,
    /// Paths that are being created or removed, with the directory, and whether they will exist.
    names: BTreeMap<String, (Change, bool)>,
}

impl Caches {
    fn seen(&mut self, at: At, client: ClientId, key: LeaseKey, (state, epoch): (LeaseState, u16)) {
        let new = Held { client, since: None, ended: None, missed: None };
        let held = self.leases.entry(key).or_insert(new);
        // Until a break is acknowledged, a response has the state before it.
        let is_old = held.ended.is_some_and(|ended| epoch < ended)
            || self.expired.get(&key).is_some_and(|expired| epoch <= *expired);
        held.since = (state.contains(LeaseState::READ) && !is_old).then_some(at);
        held.missed = None;
    }

    fn notified(&mut self, client: ClientId, key: LeaseKey, (left, epoch): (LeaseState, u16)) {
        if !left.contains(LeaseState::READ) {
            // The notification may come before the response that tells of the lease.
            let new = Held { client, since: None, ended: None, missed: None };
            let held = self.leases.entry(key).or_insert(new);
            held.since = None;
            held.missed = None;
            held.ended = held.ended.max(Some(epoch));
        }
    }

    /// Called when a break has ended without the client's acknowledgement. The lease has lost everything, and the client
    /// learns that from the answer to its late acknowledgement.
    fn expired(&mut self, key: LeaseKey, epoch: u16) {
        self.expired.insert(key, epoch);
        if let Some(held) = self.leases.get_mut(&key) {
            held.since = None;
            held.missed = None;
        }
    }

    /// Called when a change was answered.
    fn answered(&mut self, at: At, change: &Change, what: &str) {
        for (file, key) in self.handles.values().filter(|(file, _)| *file == change.file) {
            if let Some(held) = self.leases.get_mut(key)
                && held.client != change.client
                && held.since.is_some_and(|since| since < change.effect)
            {
                let what = || (at, format!("{what} {file} by {:?}", change.client));
                held.missed.get_or_insert_with(what);
            }
        }
    }

    /// Called when the storage has carried something out.
    fn applied(&mut self, at: At, by: &By, op: &StorageOp) {
        let mut named = |name: &str| {
            let is_meant =
                |path: &str| path.rsplit_once('\\').is_some_and(|(_, last)| last == name);
            let meant = self.names.iter_mut().filter(|(path, _)| is_meant(path));
            meant.for_each(|(_, (change, _))| change.effect = at);
        };
        match op {
            StorageOp::Named { name, .. } | StorageOp::Removed { name, .. } => named(name),
            StorageOp::Moved { from, to, .. } => {
                named(&from.1);
                named(&to.1);
            }
            StorageOp::Write { offset, .. } => {
                let handle = by.open.and_then(|(open, _)| self.opens.get(&open));
                let is_meant = |of: &HandleId, index: u32| {
                    Some(of) == handle && u64::from(index) * BLOCK_SIZE == *offset
                };
                let meant = self.writes.values_mut().filter(|(_, of, index)| is_meant(of, *index));
                meant.for_each(|(change, ..)| change.effect = at);
            }
            _ => {}
        }
    }

    fn confirmed(&mut self, handle: HandleId, sent: At) -> Result<(), String> {
        let Some((_, key)) = self.handles.get(&handle) else { return Ok(()) };
        let Some(held) = self.leases.get_mut(key) else { return Ok(()) };
        match held.missed.take_if(|(at, _)| *at < sent) {
            Some((at, what)) => Err(format!(
                "{:?} may cache under the lease {key} since {:?}, and was not notified of {what}, \
                 which was answered at {at:?}",
                held.client,
                held.since.unwrap_or_default()
            )),
            None => Ok(()),
        }
    }

    fn changes(&mut self, at: At, client: ClientId, event: &ClientEvent) {
        match event {
            ClientEvent::WriteInvoked { op, handle, block, .. } => {
                let change = Change { client, file: block.file.clone(), effect: at };
                self.writes.insert(*op, (change, *handle, block.index));
            }
            ClientEvent::WriteEnded { op, end } => {
                let write = self.writes.remove(op).filter(|_| *end == WriteEnd::Acknowledged);
                if let Some((change, ..)) = write {
                    self.answered(at, &change, "a write to");
                }
            }
            ClientEvent::NameChanging { path, appears } => {
                let file = path.rsplit_once('\\').map_or("", |(dir, _)| dir).to_owned();
                self.names.insert(path.clone(), (Change { client, file, effect: at }, *appears));
            }
            ClientEvent::NameChanged { path, there } => {
                // A change that the server has refused leaves the name as it was.
                let changed = self.names.remove(path).filter(|(_, appears)| appears == there);
                if let Some((change, _)) = changed {
                    self.answered(at, &change, "a change of names in");
                }
            }
            _ => {}
        }
    }
}

impl Checker for Caches {
    fn name(&self) -> &'static str {
        "caches"
    }

    fn observe(&mut self, at: At, event: &Event) -> Result<(), String> {
        let (client, event) = match event {
            Event::Client { client, event } => (client, event),
            Event::Applied { by, op, ok: true, .. } => {
                self.applied(at, by, op);
                return Ok(());
            }
            Event::BreakEnded {
                key: LeaseName::Key(key),
                epoch,
                how: BreakEnd::InTime { .. },
                ..
            } => {
                self.expired(*key, *epoch);
                return Ok(());
            }
            _ => return Ok(()),
        };
        match event {
            ClientEvent::LeaseSeen { key, state, epoch } => {
                self.seen(at, *client, *key, (*state, *epoch));
            }
            ClientEvent::BreakReceived { key, to, epoch, .. }
            | ClientEvent::BreakPutOff { key, to, epoch }
            | ClientEvent::Acknowledging { key, to, epoch } => {
                self.notified(*client, *key, (*to, *epoch));
            }
            ClientEvent::LeaseGone { key } => {
                self.leases.remove(key);
                self.expired.remove(key);
            }
            ClientEvent::Opened { handle, open, file, lease, .. } => {
                self.opens.insert(*open, *handle);
                if let Some(lease) = lease {
                    self.handles.insert(*handle, (file.clone(), *lease));
                }
            }
            ClientEvent::CloseInvoked { handle } | ClientEvent::Lost { handle, .. } => {
                self.handles.remove(handle);
            }
            ClientEvent::Confirmed { handle, sent } => return self.confirmed(*handle, *sent),
            event => self.changes(at, *client, event),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Guid;

    use super::super::testing::*;
    use super::*;

    const KEY: LeaseKey = Guid([1; 16]);

    fn seen(epoch: u16) -> Event {
        client(2, ClientEvent::LeaseSeen { key: KEY, state: LeaseState::RH, epoch })
    }

    fn opened(file: &str) -> Event {
        let handle = HandleId(5);
        let open = OpenId(5);
        let file = file.to_owned();
        client(2, ClientEvent::Opened { handle, open, file, timeout: None, lease: Some(KEY) })
    }

    fn opened_by_writer() -> ClientEvent {
        let handle = HandleId(1);
        let open = OpenId(9);
        let file = "f".to_owned();
        ClientEvent::Opened { handle, open, file, timeout: None, lease: None }
    }

    fn broken(epoch: u16) -> Event {
        let from = LeaseState::RH;
        let to = LeaseState::NONE;
        client(2, ClientEvent::BreakReceived { key: KEY, from, to, epoch })
    }

    fn confirmed(sent: u64) -> Event {
        client(2, ClientEvent::Confirmed { handle: HandleId(5), sent: ms(sent) })
    }

    fn judged(events: &[(u64, Event)]) -> Result<(), String> {
        judge(&mut Caches::default(), events)
    }

    #[test]
    fn a_client_that_is_not_notified_of_a_write_is_detected() {
        let write = |from, to| {
            [(from, write_invoked(1, 1, 7)), (to, write_ended(1, WriteEnd::Acknowledged))]
        };
        let lease = [(1, seen(1)), (2, opened("f"))];
        let verdict = |between: &[(u64, Event)], sent| {
            let before = [&lease[..], &write(3, 6), between].concat();
            judged(&[&before[..], &[(sent + 1, confirmed(sent))]].concat())
        };
        assert!(verdict(&[], 7).is_err());
        assert!(verdict(&[], 5).is_ok(), "the notification may be under way");
        assert!(verdict(&[(7, broken(2))], 8).is_ok());
        let how = BreakEnd::InTime { told: Some(ms(900)), enough: ms(500), away: false };
        let late = Event::BreakEnded { key: KEY.into(), epoch: 2, persistent: true, how };
        assert!(verdict(&[(7, late.clone())], 8).is_ok(), "a break was not acknowledged in time");
        let granted_after_timeout = |epoch| {
            let granted = [(1, late.clone()), (2, seen(epoch)), (2, opened("f"))];
            judged(&[&granted[..], &write(5, 6), &[(9, confirmed(8))]].concat())
        };
        assert!(granted_after_timeout(1).is_ok(), "the response was sent before the break");
        assert!(granted_after_timeout(4).is_err());
        // The response to a reconnect has the state before the break.
        let late = [&lease[..], &[(3, broken(2)), (4, seen(1))], &write(5, 6)].concat();
        assert!(judged(&[&late[..], &[(9, confirmed(8))]].concat()).is_ok());
        // Whether the lease was given before the write took effect, only the storage shows.
        let verdict = |applied: &[(u64, Event)]| {
            let writer = client(1, opened_by_writer());
            let [begins, ends] = write(2, 6);
            let before = [&[(1, writer), begins, (3, seen(1)), (4, opened("f"))], applied].concat();
            judged(&[&before[..], &[ends, (9, confirmed(8))]].concat())
        };
        assert!(verdict(&[]).is_ok());
        let number = 1;
        let op = write_op(0);
        assert!(
            verdict(&[(5, Event::Applied { number, by: by(1, 1, 9, 1), op, ok: true })]).is_err()
        );
    }

    #[test]
    fn a_client_that_is_not_notified_of_a_new_name_is_detected() {
        let verdict = |there| {
            let path = "d\\a".to_owned();
            let changing = ClientEvent::NameChanging { path: path.clone(), appears: true };
            let changed = ClientEvent::NameChanged { path, there };
            judged(&[
                (1, seen(1)),
                (2, opened("d")),
                (3, client(1, changing)),
                (4, client(1, changed)),
                (6, confirmed(5)),
            ])
        };
        assert!(verdict(true).is_err());
        assert!(verdict(false).is_ok(), "nothing has changed");
    }
}
