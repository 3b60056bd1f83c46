//! Finds out what each log entry does to opens, leases and time, by comparing the states before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::command::{Command, OpenRef, Place};
use holdfast_cluster::log_time::LogTime;
use holdfast_cluster::outcome::DutyKind;
use holdfast_cluster::state::{Entry, Lease, LeaseId, State};
use holdfast_proto::types::{OpenId, SessionId};

use crate::event::{BreakEnd, Event, StorageOp};

/// Compares the states along the log.
#[derive(Default)]
pub struct StateDiff {
    before: State,
    /// For each lease that breaks, when its client was notified, and of which epoch.
    told: BTreeMap<LeaseId, (u16, LogTime)>,
}

impl StateDiff {
    /// Processes the next entry. `after` is the state after it.
    pub fn turn(&mut self, entry: &Entry, after: &State) -> Vec<Event> {
        let mut events = self.opens(after);
        events.extend(self.sessions(after));
        events.extend(self.breaks(entry, after));
        events.extend(self.leases_gone(after));
        events.extend(self.step(entry));
        if matches!(entry.command, Command::Tick) {
            events.push(Event::TimePassed { log: Duration::from_nanos(after.time().0) });
        }
        self.note_told(after);
        self.before = after.clone();
        events
    }

    fn opens(&self, after: &State) -> Vec<Event> {
        let mut events = Vec::new();
        let mut ended: Vec<(OpenId, u64)> = Vec::new();
        for (file, open) in self.before.opens() {
            let Some((life, _)) = open.bound_to() else { continue };
            let OpenRef { open: id, generation } = open.open_ref();
            let now = after.open(id).and_then(|open| open.bound_to()).map(|(life, _)| life);
            let goes_on = after.open_at(open.open_ref()).is_some() && now == Some(life);
            if !goes_on {
                ended.push((id, generation));
            }
            if now.is_some_and(|now| now != life) && !after.is_cut_off(life, file.volume) {
                events.push(Event::TakenFromTheLiving { open: id, life });
            }
        }
        if !ended.is_empty() {
            events.push(Event::OpensEnded { opens: ended });
        }
        let is_gone = |open: &OpenId| after.open(*open).is_none();
        let gone: Vec<OpenId> =
            self.before.opens().map(|(_, open)| open.id).filter(is_gone).collect();
        if !gone.is_empty() {
            events.push(Event::OpensGone { opens: gone });
        }
        let is_new = |open: &OpenId| self.before.open(*open).is_none();
        let made = after.opens().map(|(_, open)| open.id).filter(is_new);
        events.extend(made.map(|open| Event::OpenMade { open }));
        events
    }

    fn leases_gone(&self, after: &State) -> Option<Event> {
        let leases = self.before.files().flat_map(|(_, file)| file.leases());
        let gone = leases.filter(|(id, _)| after.lease(*id).is_none());
        let keys: Vec<_> = gone.map(|(id, _)| id.key).collect();
        (!keys.is_empty()).then_some(Event::LeasesGone { keys })
    }

    /// The deletion or rename that the entry ends.
    fn step(&self, entry: &Entry) -> Option<Event> {
        let Command::EndDuty { duty, done } = &entry.command else { return None };
        let step = match &self.before.duty(*duty)?.duty.kind {
            DutyKind::Delete { file, place, .. } => {
                StorageOp::Removed { file: *file, dir: place.parent, name: place.name().to_owned() }
            }
            DutyKind::Rename { file, from, to, .. } => {
                let name = |place: &Place| (place.parent, place.name().to_owned());
                StorageOp::Moved { file: *file, from: name(from), to: name(to) }
            }
        };
        Some(Event::StepEnded { step, done: *done })
    }

    fn sessions(&self, after: &State) -> Vec<Event> {
        // A life that gives its volumes up one after the other serves no new requests.
        let served = |state: &State, session: SessionId| {
            let owner = state.session(session).map(|record| record.life);
            owner.is_some_and(|owner| !state.is_doomed(owner) && !state.is_taken_early(owner))
        };
        let known = self.before.sessions().chain(after.sessions()).map(|(session, _)| session);
        let changed =
            |session: &SessionId| served(&self.before, *session) != served(after, *session);
        let known: BTreeSet<SessionId> = known.filter(changed).collect();
        let event = |session| Event::SessionServed { session, served: served(after, session) };
        known.into_iter().map(event).collect()
    }

    fn breaks(&self, entry: &Entry, after: &State) -> Vec<Event> {
        let mut events = Vec::new();
        for (_, file) in self.before.files() {
            for (id, lease) in file.leases().filter(|(_, lease)| lease.breaking.is_some()) {
                let Some((_, now)) = after.lease(id) else { continue };
                if !goes_on(lease, now) {
                    let persistent = file.is_lease_persistent(id);
                    let how = self.how(id, lease, entry, after);
                    let key = id.key;
                    let epoch = lease.epoch;
                    events.push(Event::BreakEnded { key, epoch, persistent, how });
                }
            }
        }
        events
    }

    fn how(&self, id: LeaseId, lease: &Lease, entry: &Entry, after: &State) -> BreakEnd {
        match &entry.command {
            Command::AckLeaseBreak { client_guid, .. } if *client_guid == id.client_guid => {
                BreakEnd::Acknowledged
            }
            Command::AckOplockBreak { .. } => BreakEnd::Acknowledged,
            Command::WithdrawLease { .. } => BreakEnd::Withdrawn,
            Command::Tick => {
                let told = self.told.get(&id).filter(|(epoch, _)| *epoch == lease.epoch);
                let since = |at: LogTime| Duration::from_nanos(after.time().0.saturating_sub(at.0));
                BreakEnd::InTime {
                    told: told.map(|(_, at)| since(*at)),
                    enough: time_to_acknowledge(after),
                    away: !self.before.is_reachable(id),
                }
            }
            _ => BreakEnd::Otherwise,
        }
    }

    /// Records which clients were notified of a break and have been connected since.
    fn note_told(&mut self, after: &State) {
        let timed = |lease: &Lease| lease.breaking.and_then(|breaking| breaking.timer);
        for (_, file) in after.files() {
            for (id, lease) in file.leases() {
                let before = self.before.lease(id).map(|(_, lease)| lease);
                let was_told =
                    before.is_some_and(|old| timed(old).is_some() && old.epoch == lease.epoch);
                if !after.is_reachable(id) {
                    self.told.remove(&id);
                } else if let Some(timer) = timed(lease)
                    && !was_told
                {
                    // A node that had decided alone may have notified the client before the log knew the lease.
                    let earlier = timer
                        .deadline
                        .0
                        .saturating_sub(time_to_acknowledge(after).as_nanos() as u64);
                    let at = if before.is_some() { after.time() } else { LogTime(earlier) };
                    self.told.insert(id, (lease.epoch, at));
                }
            }
        }
    }
}

/// The shortest time that a client has for its acknowledgement.
fn time_to_acknowledge(state: &State) -> Duration {
    let timers = state.timers();
    Duration::from_millis(timers.break_ack_millis.min(timers.break_ack_persistent_millis))
}

/// True if the lease still breaks, by the same break.
fn goes_on(before: &Lease, after: &Lease) -> bool {
    after.breaking.is_some() && after.epoch == before.epoch
}
