//! A client is kept out by a byte-range lock only if there may be such a lock. Once an UNLOCK was answered, or the log
//! says that the open is gone, no node refuses anything for its locks.

use std::collections::BTreeMap;

use holdfast_proto::types::OpenId;

use super::Checker;
use crate::event::{At, Block, ClientEvent, Event, HandleId};

/// A lock that a handle may hold.
struct Asked {
    handle: HandleId,
    /// When it was certain that the handle does not hold the lock any more.
    until: Option<At>,
    /// The outcome of an earlier LOCK of the same handle is unknown, so that the handle may keep itself out.
    twice: bool,
}

#[derive(Default)]
pub struct Conflicts {
    asked: BTreeMap<Block, Vec<Asked>>,
    opens: BTreeMap<OpenId, HandleId>,
}

impl Conflicts {
    fn ask(&mut self, handle: HandleId, block: &Block) {
        let asked = self.asked.entry(block.clone()).or_default();
        match asked.iter_mut().find(|lock| lock.handle == handle && lock.until.is_none()) {
            Some(lock) => lock.twice = true,
            None => asked.push(Asked { handle, until: None, twice: false }),
        }
    }

    fn end(&mut self, at: At, is_over: impl Fn(&Block, &Asked) -> bool) {
        for (block, asked) in &mut self.asked {
            let ended = asked.iter_mut().filter(|lock| lock.until.is_none());
            ended.filter(|lock| is_over(block, lock)).for_each(|lock| lock.until = Some(at));
        }
    }

    fn kept_out(&self, handle: HandleId, block: &Block, sent: At) -> Result<(), String> {
        let is_reason = |lock: &Asked| {
            (lock.handle != handle || lock.twice) && lock.until.is_none_or(|until| until >= sent)
        };
        match self.asked.get(block).is_some_and(|asked| asked.iter().any(is_reason)) {
            true => Ok(()),
            false => Err(format!(
                "{handle:?} was kept out of {block:?}, asked for at {sent:?}, by a lock that nobody has"
            )),
        }
    }
}

impl Checker for Conflicts {
    fn name(&self) -> &'static str {
        "conflicts"
    }

    fn observe(&mut self, at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::OpensGone { opens } => {
                let gone: Vec<HandleId> =
                    opens.iter().filter_map(|open| self.opens.remove(open)).collect();
                if !gone.is_empty() {
                    self.end(at, |_, lock| gone.contains(&lock.handle));
                }
            }
            Event::Client { event, .. } => match event {
                ClientEvent::Opened { handle, open, .. } => {
                    self.opens.insert(*open, *handle);
                }
                ClientEvent::LockInvoked { handle, block } => self.ask(*handle, block),
                ClientEvent::NotLocked { handle, block } => {
                    self.end(at, |of, lock| of == block && lock.handle == *handle && !lock.twice);
                }
                ClientEvent::KeptOut { handle, block, sent } => {
                    return self.kept_out(*handle, block, *sent);
                }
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

    #[test]
    fn a_conflict_with_a_lock_that_nobody_holds_is_detected() {
        let lock = |handle| {
            client(1, ClientEvent::LockInvoked { handle: HandleId(handle), block: block(0) })
        };
        let kept_out = |sent| {
            let handle = HandleId(2);
            let sent = ms(sent);
            client(2, ClientEvent::KeptOut { handle, block: block(0), sent })
        };
        let unlocked = client(1, ClientEvent::NotLocked { handle: HandleId(1), block: block(0) });
        let gone = Event::OpensGone { opens: vec![OpenId(9)] };
        let verdict = |events: &[(u64, Event)]| judge(&mut Conflicts::default(), events);
        assert!(verdict(&[(1, lock(1)), (9, kept_out(5))]).is_ok());
        assert!(verdict(&[(9, kept_out(5))]).is_err());
        assert!(verdict(&[(1, lock(2)), (9, kept_out(5))]).is_err(), "its own lock is no reason");
        assert!(verdict(&[(1, lock(2)), (2, lock(2)), (9, kept_out(5))]).is_ok());
        for end in [unlocked, gone] {
            let begun = [(1, opened(1, 1, 9, None)), (2, lock(1)), (6, end)];
            assert!(verdict(&[&begun[..], &[(9, kept_out(5))]].concat()).is_ok());
            assert!(verdict(&[&begun[..], &[(9, kept_out(7))]].concat()).is_err());
        }
    }
}
