//! Exclusive byte-range locks hold in the whole cluster: while one is held, no other open gets the range,
//! no write through another open is applied to it, and no other client reads it, not even from its cache.
//!
//! A lock is certainly held from its response until the last request of its handle that was answered. Whether
//! it holds longer, only the next response shows. Apparent violations are therefore remembered and judged then.

use std::collections::BTreeMap;

use holdfast_proto::types::OpenId;

use super::Checker;
use crate::event::{At, Block, ClientEvent, ClientId, Event, HandleId, StorageOp};

/// Size of a block in bytes. Locks cover whole blocks.
pub const BLOCK_SIZE: u64 = 512;

struct Held {
    client: ClientId,
    handle: HandleId,
    since: At,
    /// Contradictions, which are violations if the lock was held at their time.
    suspects: Vec<(At, String)>,
}

#[derive(Default)]
pub struct Locks {
    held: BTreeMap<Block, Vec<Held>>,
    opens: BTreeMap<OpenId, (HandleId, String)>,
}

impl Locks {
    fn locked(&mut self, at: At, client: ClientId, block: &Block, handle: HandleId, invoked: At) {
        let held = self.held.entry(block.clone()).or_default();
        for other in held.iter_mut().filter(|other| other.handle != handle) {
            // The lock was granted at some moment between request and response. Only a lock that was held all
            // that time excludes it.
            if other.since < invoked {
                other.suspects.push((at, format!("{handle:?} was given the lock as well")));
            }
        }
        held.retain(|lock| lock.handle != handle);
        held.push(Held { client, handle, since: at, suspects: Vec::new() });
    }

    fn written(&mut self, at: At, open: OpenId, offset: u64, length: u64) {
        let Some((handle, file)) = self.opens.get(&open) else { return };
        for (block, held) in &mut self.held {
            let start = u64::from(block.index) * BLOCK_SIZE;
            let apart = offset >= start + BLOCK_SIZE || offset + length <= start;
            if block.file != *file || apart {
                continue;
            }
            for lock in held.iter_mut().filter(|lock| lock.handle != *handle) {
                lock.suspects.push((at, format!("a write of {handle:?} was applied")));
            }
        }
    }

    /// The opens of one client may share a cache, so that only other clients are judged.
    fn read(&mut self, at: At, reader: ClientId, block: &Block, invoked: At) {
        let held = self.held.get_mut(block).into_iter().flatten();
        for lock in held.filter(|lock| lock.client != reader && lock.since < invoked) {
            lock.suspects.push((at, format!("{reader:?} has read it")));
        }
    }

    fn confirmed(&mut self, handle: HandleId, sent: At) -> Result<(), String> {
        for (block, held) in &mut self.held {
            for lock in held.iter_mut().filter(|lock| lock.handle == handle) {
                if let Some((at, what)) = lock.suspects.iter().find(|(at, _)| *at < sent) {
                    return Err(format!(
                        "{handle:?} holds {block:?} since {:?}, and at {at:?} {what}",
                        lock.since
                    ));
                }
            }
        }
        Ok(())
    }

    fn gone(&mut self, handle: HandleId) {
        for held in self.held.values_mut() {
            held.retain(|lock| lock.handle != handle);
        }
    }
}

impl Checker for Locks {
    fn name(&self) -> &'static str {
        "locks"
    }

    fn observe(&mut self, at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::Applied {
                by, op: StorageOp::Write { offset, length, .. }, ok: true, ..
            } => {
                if let Some((open, _)) = by.open {
                    self.written(at, open, *offset, *length);
                }
            }
            Event::Client { client, event } => match event {
                ClientEvent::Opened { handle, open, file, .. } => {
                    self.opens.insert(*open, (*handle, file.clone()));
                }
                ClientEvent::Locked { handle, block, invoked } => {
                    self.locked(at, *client, block, *handle, *invoked);
                }
                ClientEvent::ReadReturned { block, invoked, .. } => {
                    self.read(at, *client, block, *invoked);
                }
                ClientEvent::UnlockInvoked { handle, block } => {
                    let held = self.held.entry(block.clone()).or_default();
                    held.retain(|lock| lock.handle != *handle);
                }
                ClientEvent::CloseInvoked { handle } | ClientEvent::Lost { handle, .. } => {
                    self.gone(*handle);
                }
                ClientEvent::Confirmed { handle, sent } => return self.confirmed(*handle, *sent),
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    fn locked(number: u8, handle: u64, invoked: u64) -> Event {
        let handle = HandleId(handle);
        let invoked = ms(invoked);
        client(number, ClientEvent::Locked { handle, block: block(0), invoked })
    }

    fn confirmed(handle: u64, sent: u64) -> Event {
        client(1, ClientEvent::Confirmed { handle: HandleId(handle), sent: ms(sent) })
    }

    #[test]
    fn two_holders_of_a_lock_are_detected() {
        let events = [(2, locked(1, 1, 1)), (6, locked(2, 2, 5)), (9, confirmed(1, 8))];
        assert!(judge(&mut Locks::default(), &events).is_err());
        let events = [(2, locked(1, 1, 1)), (6, locked(2, 2, 1)), (9, confirmed(1, 5))];
        assert!(judge(&mut Locks::default(), &events).is_ok(), "which came first is unknown");
    }

    #[test]
    fn a_read_of_what_another_client_has_locked_is_detected() {
        let verdict = |holder, invoked| {
            let events =
                [(2, locked(holder, 1, 1)), (5, read(2, 0, invoked)), (9, confirmed(1, 8))];
            judge(&mut Locks::default(), &events)
        };
        assert!(verdict(1, 3).is_err());
        assert!(verdict(1, 1).is_ok(), "the read may have come before the lock");
        assert!(verdict(2, 3).is_ok(), "the reader has the lock");
    }

    #[test]
    fn a_write_into_the_lock_of_another_client_is_detected() {
        let written =
            Event::Applied { number: 1, by: by(2, 1, 20, 1), op: write_op(100), ok: true };
        let events =
            [(1, opened(2, 2, 20, None)), (2, locked(1, 1, 1)), (5, written), (9, confirmed(1, 8))];
        assert!(judge(&mut Locks::default(), &events).is_err());
    }
}
