//! A client with a WRITE lease may write to its own cache alone and must write the data back later. Until then,
//! no other client reads, writes or locks those bytes: the server must break the lease first. This ends with the lease
//! or the open.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::LeaseName;
use holdfast_proto::types::{LeaseKey, OpenId};

use super::Checker;
use crate::event::{At, Block, BreakEnd, ClientEvent, Event, HandleId, OpNumber, WriteEnd};

struct Kept {
    handle: HandleId,
    key: LeaseKey,
    since: At,
}

#[derive(Default)]
pub struct KeptBack {
    kept: BTreeMap<Block, Kept>,
    opens: BTreeMap<OpenId, HandleId>,
    writes: BTreeMap<OpNumber, (HandleId, Block, At)>,
}

impl KeptBack {
    /// Reports that `handle` read or wrote the bytes although another client had newer ones. The request was
    /// sent at `invoked`.
    fn touched(&self, handle: HandleId, block: &Block, invoked: At) -> Result<(), String> {
        let Some(kept) = self.kept.get(block) else { return Ok(()) };
        // No client has handle 0. It stands for the final checks, which read the storage itself.
        if kept.handle == handle || handle == HandleId(0) || invoked < kept.since {
            return Ok(());
        }
        Err(format!(
            "{handle:?} got at {block:?}, of which {:?} has had newer content under the lease {} since {:?}",
            kept.handle, kept.key, kept.since
        ))
    }

    fn forget(&mut self, is_over: impl Fn(&Kept) -> bool) {
        self.kept.retain(|_, kept| !is_over(kept));
    }

    fn client(&mut self, at: At, event: &ClientEvent) -> Result<(), String> {
        match event {
            ClientEvent::Opened { handle, open, .. } => {
                self.opens.insert(*open, *handle);
            }
            ClientEvent::KeptBack { handle, key, block } => {
                let kept = Kept { handle: *handle, key: *key, since: at };
                self.kept.entry(block.clone()).or_insert(kept);
            }
            ClientEvent::WrittenBack { key } | ClientEvent::LeaseGone { key } => {
                self.forget(|kept| kept.key == *key);
            }
            ClientEvent::Lost { handle, .. } => self.forget(|kept| kept.handle == *handle),
            ClientEvent::ReadReturned { handle, block, invoked, .. } => {
                return self.touched(*handle, block, *invoked);
            }
            ClientEvent::KeptOut { handle, block, .. }
                if self.kept.get(block).is_some_and(|kept| kept.handle == *handle) =>
            {
                return Err(format!("a lock keeps {handle:?} from writing {block:?} back"));
            }
            ClientEvent::WriteInvoked { op, handle, block, .. } => {
                self.writes.insert(*op, (*handle, block.clone(), at));
            }
            ClientEvent::WriteEnded { op, end } => {
                let write = self.writes.remove(op).filter(|_| *end == WriteEnd::Acknowledged);
                if let Some((handle, block, invoked)) = write {
                    return self.touched(handle, &block, invoked);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Checker for KeptBack {
    fn name(&self) -> &'static str {
        "kept back"
    }

    fn observe(&mut self, at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::Client { event, .. } => return self.client(at, event),
            Event::BreakEnded { key: LeaseName::Key(key), how, .. }
                if *how != BreakEnd::Acknowledged =>
            {
                self.forget(|kept| kept.key == *key);
            }
            Event::OpensGone { opens } => {
                let gone: BTreeSet<HandleId> =
                    opens.iter().filter_map(|open| self.opens.remove(open)).collect();
                self.forget(|kept| gone.contains(&kept.handle));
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
            Event::Client { event: ClientEvent::WriteInvoked { block, .. }, .. } => block,
            other => panic!("{other:?}"),
        };
        let read = |invoked| {
            let handle = HandleId(9);
            let block = block.clone();
            let stamp = crate::event::Stamp(0);
            let invoked = ms(invoked);
            let cached = false;
            client(2, ClientEvent::ReadReturned { handle, block, stamp, invoked, cached })
        };
        let kept = ClientEvent::KeptBack { handle: HandleId(2), key, block: block.clone() };
        let kept = (3, client(1, kept));
        let judged = |events: &[(u64, Event)]| judge(&mut KeptBack::default(), events);
        assert!(judged(&[kept.clone(), (5, read(2))]).is_ok(), "it had asked before");
        assert!(judged(&[kept.clone(), (5, read(4))]).is_err());
        let written = (4, client(1, ClientEvent::WrittenBack { key }));
        assert!(judged(&[kept.clone(), written, (6, read(5))]).is_ok());
        let how = BreakEnd::InTime { told: Some(ms(900)), enough: ms(500), away: false };
        let ended = Event::BreakEnded { key: key.into(), epoch: 2, persistent: true, how };
        assert!(judged(&[kept.clone(), (4, ended.clone()), (6, read(5))]).is_ok());
        let refused = ClientEvent::KeptOut { handle: HandleId(2), block, sent: ms(5) };
        let refused = (6, client(1, refused));
        assert!(judged(&[kept.clone(), refused.clone()]).is_err());
        assert!(judged(&[kept, (4, ended), refused]).is_ok());
    }
}
