//! A client that may cache a file or directory is sent a lease break before another client's change to it is
//! acknowledged. Changes are writes to the file, and names that the directory gains or loses.
//!
//! Messages on a connection arrive in order. If the response to a later request arrives without a notification
//! before it, none was sent, whether or not the client ever reads its cache.

use std::collections::BTreeMap;

use holdfast_cluster::command::LeaseName;
use holdfast_proto::types::{LeaseKey, LeaseState, OpenId};

use super::{BLOCK_SIZE, CheckResult, Checker, PropertyViolation};
use crate::event::{
    BreakOutcome, ClientEvent, ClientWriteOutcome, OperationId, RecordedStorageOp, SimClientId,
    SimEvent, SimHandleId, SimTime, StorageIssuer,
};

/// A lease as its client knows it.
struct CachingLease {
    client: SimClientId,
    /// Since when the client may cache; none if it may not.
    caching_since: Option<SimTime>,
    /// The highest epoch of a notification that has ended the caching.
    revoked_epoch: Option<u16>,
    /// The first change that was acknowledged without a notification to this client: its time and description.
    missed_change: Option<(SimTime, String)>,
}

/// A change that is in flight.
struct PendingChange {
    client: SimClientId,
    file: String,
    /// When the storage applied the change, or a lower bound of that time. A client that has been allowed to cache
    /// since before then may hold stale data.
    effective_at: SimTime,
}

#[derive(Default)]
pub struct CacheCoherenceChecker {
    leases: BTreeMap<LeaseKey, CachingLease>,
    /// The epoch of each lease's last break that timed out. A response from before it may still be on its way.
    timed_out_epochs: BTreeMap<LeaseKey, u16>,
    /// File or directory of each handle with a lease.
    handles: BTreeMap<SimHandleId, (String, LeaseKey)>,
    /// The client's handle for each open id of the server.
    opens: BTreeMap<OpenId, SimHandleId>,
    /// Writes, each with its handle and the number of its block.
    pending_writes: BTreeMap<OperationId, (PendingChange, SimHandleId, u32)>,
    /// Paths that are being created or removed, with the directory, and whether they will exist.
    pending_name_changes: BTreeMap<String, (PendingChange, bool)>,
}

impl CacheCoherenceChecker {
    fn on_lease_granted(
        &mut self,
        at: SimTime,
        client: SimClientId,
        key: LeaseKey,
        (state, epoch): (LeaseState, u16),
    ) {
        let new =
            CachingLease { client, caching_since: None, revoked_epoch: None, missed_change: None };
        let cache = self.leases.entry(key).or_insert(new);
        // Until a break is acknowledged, a response has the state before it.
        let is_stale = cache.revoked_epoch.is_some_and(|ended| epoch < ended)
            || self.timed_out_epochs.get(&key).is_some_and(|expired| epoch <= *expired);
        cache.caching_since = (state.contains(LeaseState::READ) && !is_stale).then_some(at);
        cache.missed_change = None;
    }

    fn on_break_notification(
        &mut self,
        client: SimClientId,
        key: LeaseKey,
        (remaining, epoch): (LeaseState, u16),
    ) {
        if !remaining.contains(LeaseState::READ) {
            // The notification may come before the response that grants the lease.
            let new = CachingLease {
                client,
                caching_since: None,
                revoked_epoch: None,
                missed_change: None,
            };
            let cache = self.leases.entry(key).or_insert(new);
            cache.caching_since = None;
            cache.missed_change = None;
            cache.revoked_epoch = cache.revoked_epoch.max(Some(epoch));
        }
    }

    /// Called when a break has ended without the client's acknowledgement. The lease has lost everything, and the
    /// client learns that from the response to its late acknowledgement.
    fn on_break_timed_out(&mut self, key: LeaseKey, epoch: u16) {
        self.timed_out_epochs.insert(key, epoch);
        if let Some(cache) = self.leases.get_mut(&key) {
            cache.caching_since = None;
            cache.missed_change = None;
        }
    }

    /// Called when the server has acknowledged a change to the client that made it.
    fn on_change_acknowledged(&mut self, at: SimTime, change: &PendingChange, description: &str) {
        for (file, key) in self.handles.values().filter(|(file, _)| *file == change.file) {
            if let Some(cache) = self.leases.get_mut(key)
                && cache.client != change.client
                && cache.caching_since.is_some_and(|since| since < change.effective_at)
            {
                let description = || (at, format!("{description} {file} by {:?}", change.client));
                cache.missed_change.get_or_insert_with(description);
            }
        }
    }

    /// Called when the storage has applied an operation.
    fn on_storage_applied(&mut self, at: SimTime, issuer: &StorageIssuer, op: &RecordedStorageOp) {
        let mut mark_name_applied = |name: &str| {
            let matches = |path: &str| path.rsplit_once('\\').is_some_and(|(_, last)| last == name);
            let matching = self.pending_name_changes.iter_mut().filter(|(path, _)| matches(path));
            matching.for_each(|(_, (change, _))| change.effective_at = at);
        };
        match op {
            RecordedStorageOp::Create { name, .. } | RecordedStorageOp::Remove { name, .. } => {
                mark_name_applied(name)
            }
            RecordedStorageOp::Rename { from, to, .. } => {
                mark_name_applied(&from.1);
                mark_name_applied(&to.1);
            }
            RecordedStorageOp::Write { offset, .. } => {
                let handle = issuer.open.and_then(|(open, _)| self.opens.get(&open));
                let matches = |writer: &SimHandleId, index: u32| {
                    Some(writer) == handle && u64::from(index) * BLOCK_SIZE == *offset
                };
                let matching = self
                    .pending_writes
                    .values_mut()
                    .filter(|(_, writer, index)| matches(writer, *index));
                matching.for_each(|(change, ..)| change.effective_at = at);
            }
            _ => {}
        }
    }

    fn on_handle_confirmed(&mut self, handle: SimHandleId, sent: SimTime) -> CheckResult {
        let Some((_, key)) = self.handles.get(&handle) else { return Ok(()) };
        let Some(cache) = self.leases.get_mut(key) else { return Ok(()) };
        match cache.missed_change.take_if(|(at, _)| *at < sent) {
            Some((at, description)) => Err(PropertyViolation(format!(
                "{:?} may cache under the lease {key} since {:?}, and was not notified of {description}, \
                 which was acknowledged at {at:?}",
                cache.client,
                cache.caching_since.unwrap_or_default()
            ))),
            None => Ok(()),
        }
    }

    fn on_client_change(&mut self, at: SimTime, client: SimClientId, event: &ClientEvent) {
        match event {
            ClientEvent::WriteInvoked { op, handle, block, .. } => {
                let change = PendingChange { client, file: block.file.clone(), effective_at: at };
                self.pending_writes.insert(*op, (change, *handle, block.index));
            }
            ClientEvent::WriteEnded { op, end } => {
                let write = self
                    .pending_writes
                    .remove(op)
                    .filter(|_| *end == ClientWriteOutcome::Acknowledged);
                if let Some((change, ..)) = write {
                    self.on_change_acknowledged(at, &change, "a write to");
                }
            }
            ClientEvent::NameChanging { path, appears } => {
                let file = path.rsplit_once('\\').map_or("", |(dir, _)| dir).to_owned();
                self.pending_name_changes.insert(
                    path.clone(),
                    (PendingChange { client, file, effective_at: at }, *appears),
                );
            }
            ClientEvent::NameChanged { path, exists } => {
                // A change that the server has refused leaves the name as it was.
                let changed =
                    self.pending_name_changes.remove(path).filter(|(_, appears)| appears == exists);
                if let Some((change, _)) = changed {
                    self.on_change_acknowledged(at, &change, "a change of names in");
                }
            }
            _ => {}
        }
    }
}

impl Checker for CacheCoherenceChecker {
    fn name(&self) -> &'static str {
        "caches"
    }

    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult {
        let (client, event) = match event {
            SimEvent::Client { client, event } => (client, event),
            SimEvent::StorageApplied { issuer, op, ok: true, .. } => {
                self.on_storage_applied(at, issuer, op);
                return Ok(());
            }
            SimEvent::BreakEnded {
                key: LeaseName::Key(key),
                epoch,
                outcome: BreakOutcome::TimedOut { .. },
                ..
            } => {
                self.on_break_timed_out(*key, *epoch);
                return Ok(());
            }
            _ => return Ok(()),
        };
        match event {
            ClientEvent::LeaseGranted { key, state, epoch } => {
                self.on_lease_granted(at, *client, *key, (*state, *epoch));
            }
            ClientEvent::BreakReceived { key, to, epoch, .. }
            | ClientEvent::BreakDeferred { key, to, epoch }
            | ClientEvent::AcknowledgementSent { key, to, epoch } => {
                self.on_break_notification(*client, *key, (*to, *epoch));
            }
            ClientEvent::LeaseGone { key } => {
                self.leases.remove(key);
                self.timed_out_epochs.remove(key);
            }
            ClientEvent::Opened { handle, open, file, lease, .. } => {
                self.opens.insert(*open, *handle);
                if let Some(lease) = lease {
                    self.handles.insert(*handle, (file.clone(), *lease));
                }
            }
            ClientEvent::CloseInvoked { handle } | ClientEvent::HandleLost { handle, .. } => {
                self.handles.remove(handle);
            }
            ClientEvent::HandleConfirmed { handle, sent } => {
                return self.on_handle_confirmed(*handle, *sent);
            }
            event => self.on_client_change(at, *client, event),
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

    fn seen(epoch: u16) -> SimEvent {
        client(2, ClientEvent::LeaseGranted { key: KEY, state: LeaseState::RH, epoch })
    }

    fn opened(file: &str) -> SimEvent {
        let handle = SimHandleId(5);
        let open = OpenId(5);
        let file = file.to_owned();
        client(2, ClientEvent::Opened { handle, open, file, timeout: None, lease: Some(KEY) })
    }

    fn opened_by_writer() -> ClientEvent {
        let handle = SimHandleId(1);
        let open = OpenId(9);
        let file = "f".to_owned();
        ClientEvent::Opened { handle, open, file, timeout: None, lease: None }
    }

    fn broken(epoch: u16) -> SimEvent {
        let from = LeaseState::RH;
        let to = LeaseState::NONE;
        client(2, ClientEvent::BreakReceived { key: KEY, from, to, epoch })
    }

    fn confirmed(sent: u64) -> SimEvent {
        client(2, ClientEvent::HandleConfirmed { handle: SimHandleId(5), sent: ms(sent) })
    }

    fn run(events: &[(u64, SimEvent)]) -> CheckResult {
        check_events(&mut CacheCoherenceChecker::default(), events)
    }

    #[test]
    fn a_client_that_is_not_notified_of_a_write_is_detected() {
        let write = |from, to| {
            [(from, write_invoked(1, 1, 7)), (to, write_ended(1, ClientWriteOutcome::Acknowledged))]
        };
        let lease = [(1, seen(1)), (2, opened("f"))];
        let result_of = |between: &[(u64, SimEvent)], sent| {
            let before = [&lease[..], &write(3, 6), between].concat();
            run(&[&before[..], &[(sent + 1, confirmed(sent))]].concat())
        };
        assert!(result_of(&[], 7).is_err());
        assert!(result_of(&[], 5).is_ok(), "the notification may be under way");
        assert!(result_of(&[(7, broken(2))], 8).is_ok());
        let outcome = BreakOutcome::TimedOut {
            since_notified: Some(ms(900)),
            timeout: ms(500),
            was_disconnected: false,
        };
        let late = SimEvent::BreakEnded { key: KEY.into(), epoch: 2, persistent: true, outcome };
        assert!(result_of(&[(7, late.clone())], 8).is_ok(), "a break was not acknowledged in time");
        let granted_after_timeout = |epoch| {
            let granted = [(1, late.clone()), (2, seen(epoch)), (2, opened("f"))];
            run(&[&granted[..], &write(5, 6), &[(9, confirmed(8))]].concat())
        };
        assert!(granted_after_timeout(1).is_ok(), "the response was sent before the break");
        assert!(granted_after_timeout(4).is_err());
        // The response to a reconnect has the state before the break.
        let late = [&lease[..], &[(3, broken(2)), (4, seen(1))], &write(5, 6)].concat();
        assert!(run(&[&late[..], &[(9, confirmed(8))]].concat()).is_ok());
        // Only the storage's events show whether the lease was granted before the write took effect.
        let result_of = |applied: &[(u64, SimEvent)]| {
            let writer = client(1, opened_by_writer());
            let [invoked, ends] = write(2, 6);
            let before =
                [&[(1, writer), invoked, (3, seen(1)), (4, opened("f"))], applied].concat();
            run(&[&before[..], &[ends, (9, confirmed(8))]].concat())
        };
        assert!(result_of(&[]).is_ok());
        let number = 1;
        let op = write_op(0);
        assert!(
            result_of(&[(
                5,
                SimEvent::StorageApplied { number, issuer: issued_by(1, 1, 9, 1), op, ok: true }
            )])
            .is_err()
        );
    }

    #[test]
    fn a_client_that_is_not_notified_of_a_new_name_is_detected() {
        let result_of = |exists| {
            let path = "d\\a".to_owned();
            let changing = ClientEvent::NameChanging { path: path.clone(), appears: true };
            let changed = ClientEvent::NameChanged { path, exists };
            run(&[
                (1, seen(1)),
                (2, opened("d")),
                (3, client(1, changing)),
                (4, client(1, changed)),
                (6, confirmed(5)),
            ])
        };
        assert!(result_of(true).is_err());
        assert!(result_of(false).is_ok(), "nothing has changed");
    }
}
