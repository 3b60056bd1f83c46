//! A client with a WRITE lease may write only to its own cache, and must write the data back later. Until then, no
//! other client reads, writes or locks those bytes: the server must break the lease first. This ends with the lease
//! or the open.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::LeaseName;
use holdfast_proto::types::{LeaseKey, OpenId};

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{
    BlockAddress, BreakOutcome, ClientEvent, ClientWriteOutcome, OperationId, SimEvent,
    SimHandleId, SimTime,
};

struct DirtyBlockOwner {
    handle: SimHandleId,
    key: LeaseKey,
    since: SimTime,
}

#[derive(Default)]
pub struct WriteBackChecker {
    /// Blocks that are newer in a client's cache than on the server.
    dirty_blocks: BTreeMap<BlockAddress, DirtyBlockOwner>,
    /// The client's handle for each open id of the server.
    opens: BTreeMap<OpenId, SimHandleId>,
    /// Writes without a response: their handle, their block, and when they were sent.
    pending_writes: BTreeMap<OperationId, (SimHandleId, BlockAddress, SimTime)>,
}

impl WriteBackChecker {
    /// Reports that `handle` read or wrote the bytes although another client had newer ones. The request was
    /// sent at `invoked`.
    fn check_access(
        &self,
        handle: SimHandleId,
        block: &BlockAddress,
        invoked: SimTime,
    ) -> CheckResult {
        let Some(dirty) = self.dirty_blocks.get(block) else { return Ok(()) };
        // No client has handle 0. It stands for the final checks, which read the storage itself.
        if dirty.handle == handle || handle == SimHandleId(0) || invoked < dirty.since {
            return Ok(());
        }
        Err(PropertyViolation(format!(
            "{handle:?} got at {block:?}, of which {:?} has had newer content under the lease {} since {:?}",
            dirty.handle, dirty.key, dirty.since
        )))
    }

    fn forget_where(&mut self, matches: impl Fn(&DirtyBlockOwner) -> bool) {
        self.dirty_blocks.retain(|_, dirty| !matches(dirty));
    }

    fn on_client_event(&mut self, at: SimTime, event: &ClientEvent) -> CheckResult {
        match event {
            ClientEvent::Opened { handle, open, .. } => {
                self.opens.insert(*open, *handle);
            }
            ClientEvent::WriteBuffered { handle, key, block } => {
                let dirty = DirtyBlockOwner { handle: *handle, key: *key, since: at };
                self.dirty_blocks.entry(block.clone()).or_insert(dirty);
            }
            ClientEvent::WrittenBack { key } | ClientEvent::LeaseGone { key } => {
                self.forget_where(|dirty| dirty.key == *key);
            }
            ClientEvent::HandleLost { handle, .. } => {
                self.forget_where(|dirty| dirty.handle == *handle)
            }
            ClientEvent::ReadReturned { handle, block, invoked, .. } => {
                return self.check_access(*handle, block, *invoked);
            }
            ClientEvent::LockConflict { handle, block, .. }
                if self.dirty_blocks.get(block).is_some_and(|dirty| dirty.handle == *handle) =>
            {
                return Err(PropertyViolation(format!(
                    "a lock keeps {handle:?} from writing {block:?} back"
                )));
            }
            ClientEvent::WriteInvoked { op, handle, block, .. } => {
                self.pending_writes.insert(*op, (*handle, block.clone(), at));
            }
            ClientEvent::WriteEnded { op, end } => {
                let write = self
                    .pending_writes
                    .remove(op)
                    .filter(|_| *end == ClientWriteOutcome::Acknowledged);
                if let Some((handle, block, invoked)) = write {
                    return self.check_access(handle, &block, invoked);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Checker for WriteBackChecker {
    fn name(&self) -> &'static str {
        "kept back"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        match event {
            SimEvent::Client { event, .. } => return self.on_client_event(at, event),
            SimEvent::BreakEnded { key: LeaseName::Key(key), outcome, .. }
                if *outcome != BreakOutcome::Acknowledged =>
            {
                self.forget_where(|dirty| dirty.key == *key);
            }
            SimEvent::OpensGone { opens } => {
                let gone: BTreeSet<SimHandleId> =
                    opens.iter().filter_map(|open| self.opens.remove(open)).collect();
                self.forget_where(|dirty| gone.contains(&dirty.handle));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Guid;

    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_read_or_lock_before_cached_data_is_written_back_is_detected() {
        let key = Guid([1; 16]);
        let block = match write_invoked(1, 2, 11) {
            SimEvent::Client { event: ClientEvent::WriteInvoked { block, .. }, .. } => block,
            other => panic!("{other:?}"),
        };
        let read = |invoked| {
            let handle = SimHandleId(9);
            let block = block.clone();
            let stamp = crate::event::Stamp(0);
            let invoked = ms(invoked);
            let cached = false;
            client(2, ClientEvent::ReadReturned { handle, block, stamp, invoked, cached })
        };
        let dirty =
            ClientEvent::WriteBuffered { handle: SimHandleId(2), key, block: block.clone() };
        let dirty = (3, client(1, dirty));
        let run =
            |events: &[(u64, SimEvent)]| check_events(&mut WriteBackChecker::default(), events);
        assert!(run(&[dirty.clone(), (5, read(2))]).is_ok(), "it had asked before");
        assert!(run(&[dirty.clone(), (5, read(4))]).is_err());
        let written = (4, client(1, ClientEvent::WrittenBack { key }));
        assert!(run(&[dirty.clone(), written, (6, read(5))]).is_ok());
        let outcome = BreakOutcome::TimedOut {
            since_notified: Some(ms(900)),
            timeout: ms(500),
            was_disconnected: false,
        };
        let ended = SimEvent::BreakEnded { key: key.into(), epoch: 2, persistent: true, outcome };
        assert!(run(&[dirty.clone(), (4, ended.clone()), (6, read(5))]).is_ok());
        let refused = ClientEvent::LockConflict { handle: SimHandleId(2), block, sent: ms(5) };
        let refused = (6, client(1, refused));
        assert!(run(&[dirty.clone(), refused.clone()]).is_err());
        assert!(run(&[dirty, (4, ended), refused]).is_ok());
    }
}
