//! Finds out what each log entry does to opens, leases and time, by comparing the states before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::command::{
    Command, DutyId, FileLocation, NodeIncarnation, OpenRef, SubmitId,
};
use holdfast_cluster::log_time::LogTime;
use holdfast_cluster::outcome::DutyKind;
use holdfast_cluster::planted;
use holdfast_cluster::state::{ClusterState, CommandEntry, Lease, LeaseId};
use holdfast_node::open_files::is_suspected;
use holdfast_overlay::PlantedBug;
use holdfast_proto::types::{OpenId, SessionId};

use crate::event::{BreakOutcome, RecordedStorageOp, SimEvent, SimTime};

/// True if a planted bug gives the opens of `owner` away although it is only suspected.
fn is_reclaimable_before_fence(state: &ClusterState, owner: NodeIncarnation) -> bool {
    planted::is(PlantedBug::ReclaimBeforeFence.name()) && is_suspected(state, owner.node)
}

/// Compares the states along the log.
#[derive(Default)]
pub struct StateDiff {
    before: ClusterState,
    /// For each lease that breaks, when its client was notified, and of which epoch.
    break_notified_at: BTreeMap<LeaseId, (u16, LogTime)>,
    tick_stamped_at: BTreeMap<SubmitId, SimTime>,
}

impl StateDiff {
    /// Records that a leader has stamped an entry, which may be applied later.
    pub fn record_stamp(&mut self, entry: &CommandEntry, now: SimTime) {
        if matches!(entry.command, Command::Tick) {
            self.tick_stamped_at.entry(entry.submit).or_insert(now);
        }
    }

    /// Processes the next entry. `after` is the state after it.
    pub fn apply_entry(&mut self, entry: &CommandEntry, after: &ClusterState) -> Vec<SimEvent> {
        let mut events = self.open_events(after);
        events.extend(self.session_events(after));
        events.extend(self.break_events(entry, after));
        events.extend(self.lease_events(after));
        match &entry.command {
            Command::EndDuty { duty, done } => events.extend(self.duty_event(*duty, *done)),
            Command::AfterSteps { duties, .. } => {
                events.extend(duties.iter().filter_map(|duty| self.duty_event(*duty, true)))
            }
            _ => {}
        }
        if let Some(&stamped_at) = self.tick_stamped_at.get(&entry.submit) {
            let log = Duration::from_nanos(after.time().0);
            events.push(SimEvent::LogTimeAdvanced { log, stamped_at });
        }
        self.record_break_notifications(after);
        self.before = after.clone();
        events
    }

    fn open_events(&self, after: &ClusterState) -> Vec<SimEvent> {
        let mut events = Vec::new();
        let mut ended: Vec<(OpenId, u64)> = Vec::new();
        for (file, open) in self.before.opens() {
            let Some((incarnation, session)) = open.bound_to() else { continue };
            let OpenRef { open: id, generation } = open.open_ref();
            let new_owner =
                after.open(id).and_then(|open| open.bound_to()).map(|(incarnation, _)| incarnation);
            let is_still_served =
                after.open_by_ref(open.open_ref()).is_some() && new_owner == Some(incarnation);
            if !is_still_served {
                ended.push((id, generation));
            }
            let is_given_up =
                self.before.session(session).is_some_and(|record| record.is_suspended);
            if new_owner.is_some_and(|new_owner| new_owner != incarnation)
                && !is_given_up
                && !after.is_fenced_on(incarnation, file.volume)
            {
                events.push(SimEvent::OpenTakenWithoutFence { open: id, incarnation });
            }
        }
        if !ended.is_empty() {
            events.push(SimEvent::OpensEnded { opens: ended });
        }
        let is_gone = |open: &OpenId| after.open(*open).is_none();
        let gone: Vec<OpenId> =
            self.before.opens().map(|(_, open)| open.id).filter(is_gone).collect();
        if !gone.is_empty() {
            events.push(SimEvent::OpensGone { opens: gone });
        }
        let is_new = |open: &OpenId| self.before.open(*open).is_none();
        let created = after.opens().map(|(_, open)| open.id).filter(is_new);
        events.extend(created.map(|open| SimEvent::OpenCreated { open }));
        events
    }

    fn lease_events(&self, after: &ClusterState) -> Option<SimEvent> {
        let leases = self.before.files().flat_map(|(_, file)| file.leases());
        let gone = leases.filter(|(id, _)| after.lease(*id).is_none());
        let keys: Vec<_> = gone.map(|(id, _)| id.key).collect();
        (!keys.is_empty()).then_some(SimEvent::LeasesGone { keys })
    }

    /// The deletion or rename that the entry ends.
    fn duty_event(&self, duty: DutyId, done: bool) -> Option<SimEvent> {
        let step = match &self.before.duty(duty)?.duty.kind {
            DutyKind::Delete { file, location, .. } => RecordedStorageOp::Remove {
                file: *file,
                dir: location.parent,
                name: location.name().to_owned(),
            },
            DutyKind::Rename { file, from, to, .. } => {
                let name = |location: &FileLocation| (location.parent, location.name().to_owned());
                RecordedStorageOp::Rename { file: *file, from: name(from), to: name(to) }
            }
            DutyKind::CheckEmpty { .. } | DutyKind::Restore { .. } => return None,
        };
        Some(SimEvent::DutyEnded { step, done })
    }

    fn session_events(&self, after: &ClusterState) -> Vec<SimEvent> {
        // An incarnation that is partially fenced serves no new requests.
        let served = |state: &ClusterState, session: SessionId| {
            let owner = state.session(session).map(|record| record.incarnation);
            owner.is_some_and(|owner| {
                !state.is_partially_fenced(owner) && !is_reclaimable_before_fence(state, owner)
            })
        };
        let known = self.before.sessions().chain(after.sessions()).map(|(session, _)| session);
        let changed =
            |session: &SessionId| served(&self.before, *session) != served(after, *session);
        let known: BTreeSet<SessionId> = known.filter(changed).collect();
        let event = |session| SimEvent::SessionServed { session, served: served(after, session) };
        known.into_iter().map(event).collect()
    }

    fn break_events(&self, entry: &CommandEntry, after: &ClusterState) -> Vec<SimEvent> {
        let mut events = Vec::new();
        for (_, file) in self.before.files() {
            for (id, lease) in file.leases().filter(|(_, lease)| lease.breaking.is_some()) {
                let Some((_, now)) = after.lease(id) else { continue };
                if !is_same_break(lease, now) {
                    let persistent = file.is_lease_persistent(id);
                    let outcome = self.break_outcome(id, lease, entry, after);
                    let key = id.key;
                    let epoch = lease.epoch;
                    events.push(SimEvent::BreakEnded { key, epoch, persistent, outcome });
                }
            }
        }
        events
    }

    fn break_outcome(
        &self,
        id: LeaseId,
        lease: &Lease,
        entry: &CommandEntry,
        after: &ClusterState,
    ) -> BreakOutcome {
        match &entry.command {
            Command::AckLeaseBreak { client_guid, .. } if *client_guid == id.client_guid => {
                BreakOutcome::Acknowledged
            }
            Command::AckOplockBreak { .. } => BreakOutcome::Acknowledged,
            Command::WithdrawLease { .. } => BreakOutcome::Withdrawn,
            Command::Tick => {
                let notified =
                    self.break_notified_at.get(&id).filter(|(epoch, _)| *epoch == lease.epoch);
                let since = |at: LogTime| Duration::from_nanos(after.time().0.saturating_sub(at.0));
                BreakOutcome::TimedOut {
                    since_notified: notified.map(|(_, at)| since(*at)),
                    timeout: time_to_acknowledge(after),
                    was_disconnected: !self.before.is_lease_reachable(id),
                }
            }
            _ => BreakOutcome::Other,
        }
    }

    /// Records which clients were notified of a break and have been connected since.
    fn record_break_notifications(&mut self, after: &ClusterState) {
        let break_timer = |lease: &Lease| lease.breaking.and_then(|breaking| breaking.timer);
        for (_, file) in after.files() {
            for (id, lease) in file.leases() {
                let before = self.before.lease(id).map(|(_, lease)| lease);
                let was_notified = before
                    .is_some_and(|old| break_timer(old).is_some() && old.epoch == lease.epoch);
                if !after.is_lease_reachable(id) {
                    self.break_notified_at.remove(&id);
                } else if let Some(timer) = break_timer(lease)
                    && !was_notified
                {
                    // The holder of a delegation may have notified the client before the log knew the lease.
                    let earlier = timer
                        .deadline
                        .0
                        .saturating_sub(time_to_acknowledge(after).as_nanos() as u64);
                    let at = if before.is_some() { after.time() } else { LogTime(earlier) };
                    self.break_notified_at.insert(id, (lease.epoch, at));
                }
            }
        }
    }
}

/// The shortest time that a client has for its acknowledgement.
fn time_to_acknowledge(state: &ClusterState) -> Duration {
    let timers = state.timers();
    Duration::from_millis(timers.break_ack_millis.min(timers.break_ack_persistent_millis))
}

/// True if the lease still breaks, by the same break.
fn is_same_break(before: &Lease, after: &Lease) -> bool {
    after.breaking.is_some() && after.epoch == before.epoch
}
