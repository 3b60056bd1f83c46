//! The jobs that this node holds for its host's maintenance service, with what the service has reported about them.
//!
//! No timeout here produces an answer about a run that has begun. A run that is lost leads to another one, which for a change is
//! an inquiry.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::Status;

use crate::pb;
use crate::pb::job::State;

/// A service that has not asked for jobs, or reported on a run, for so long counts as stopped.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A running service has found a node that has just joined within this time.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
/// A job that only reads is ended if nobody has followed it for so long.
const UNFOLLOWED_MAX: Duration = Duration::from_secs(15);
/// The pause between a run that has ended without an answer and the next one.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Each run is a process of root.
const ACTIVE_JOBS_MAX: usize = 16;
const JOBS_MAX: usize = 128;
const LINES_MAX: usize = 200;

pub struct JobTable {
    created_at: Instant,
    content: Mutex<Content>,
    changed: Notify,
}

#[derive(Default)]
struct Content {
    jobs: BTreeMap<String, Entry>,
    service_seen_at: Option<Instant>,
}

struct Entry {
    request: pb::JobRequest,
    actor: pb::ForwardedActor,
    attempt: u64,
    is_inquiry: bool,
    phase: Phase,
    /// Why the phase is not progressing, if that is known.
    waiting: String,
    /// The last lines, and the number of all.
    lines: VecDeque<pb::JobLine>,
    line_count: usize,
    followed_at: Instant,
}

enum Phase {
    Queued,
    Running {
        reported_at: Instant,
    },
    /// The run has ended without an answer.
    Lost {
        since: Instant,
    },
    Ended(pb::JobOutcome),
}

impl Entry {
    fn new(
        request: &pb::JobRequest,
        actor: pb::ForwardedActor,
        attempt: u64,
        is_inquiry: bool,
    ) -> Entry {
        Entry {
            request: request.clone(),
            actor,
            attempt,
            is_inquiry,
            phase: Phase::Queued,
            waiting: String::new(),
            lines: VecDeque::new(),
            line_count: 0,
            followed_at: Instant::now(),
        }
    }

    fn is_active(&self) -> bool {
        match self.phase {
            Phase::Queued => self.followed_at.elapsed() < UNFOLLOWED_MAX,
            Phase::Running { reported_at } => reported_at.elapsed() < SILENCE_MAX,
            Phase::Lost { .. } | Phase::Ended(_) => false,
        }
    }

    fn needs_another_run(&self) -> bool {
        match self.phase {
            Phase::Running { .. } => !self.is_active(),
            Phase::Lost { since } => since.elapsed() >= RETRY_PAUSE,
            Phase::Queued | Phase::Ended(_) => false,
        }
    }
}

impl Content {
    /// Forgets the job that was followed longest ago, if there are too many.
    fn make_room(&mut self) -> Result<(), Status> {
        if self.jobs.values().filter(|entry| entry.is_active()).count() >= ACTIVE_JOBS_MAX {
            return Err(Status::resource_exhausted(format!(
                "the volume's host is running {ACTIVE_JOBS_MAX} jobs already. Try again when one has ended"
            )));
        }
        let inactive = self.jobs.values().filter(|entry| !entry.is_active());
        let oldest =
            inactive.min_by_key(|entry| entry.followed_at).map(|entry| entry.request.id.clone());
        if let Some(id) = oldest.filter(|_| self.jobs.len() >= JOBS_MAX) {
            self.jobs.remove(&id);
        }
        Ok(())
    }
}

impl Default for JobTable {
    fn default() -> JobTable {
        JobTable { created_at: Instant::now(), content: Mutex::default(), changed: Notify::new() }
    }
}

impl JobTable {
    /// Queues a run with the number `attempt`, unless the job has one or has ended. Only the call that `starts` a job can make a
    /// change happen. `node` is this node, for messages.
    pub(super) fn admit(
        &self,
        request: &pb::JobRequest,
        actor: pb::ForwardedActor,
        starts: bool,
        attempt: u64,
        node: u64,
    ) -> Result<(), Status> {
        let mut content = self.content.lock();
        let has_service = match content.service_seen_at {
            Some(seen_at) => seen_at.elapsed() < SILENCE_MAX,
            None => self.created_at.elapsed() < CONNECT_TIME_MAX,
        };
        if !content.jobs.contains_key(&request.id) {
            content.make_room()?;
        }
        let is_inquiry = request.is_change() && !starts;
        let entry = content
            .jobs
            .entry(request.id.clone())
            .or_insert_with(|| Entry::new(request, actor, attempt, is_inquiry));
        if entry.request != *request {
            return Err(Status::invalid_argument("another job has that id"));
        }
        entry.followed_at = Instant::now();
        if entry.needs_another_run() {
            let waiting = std::mem::take(&mut entry.waiting);
            *entry = Entry {
                waiting,
                ..Entry::new(request, entry.actor.clone(), attempt, request.is_change())
            };
        }
        if matches!(entry.phase, Phase::Queued) && !has_service {
            let failure = format!(
                "the maintenance service of node {node} does not run as root: run `systemctl start holdfast-maintenance` on its host"
            );
            if entry.is_inquiry {
                entry.waiting = failure;
            } else {
                let state = State::Unavailable.into();
                entry.phase = Phase::Ended(pb::JobOutcome { state, failure, result: None });
            }
        }
        self.changed.notify_waiters();
        Ok(())
    }

    pub(super) async fn wait_for_end(&self, id: &str) {
        let has_ended = |entry: &Entry| matches!(entry.phase, Phase::Ended(_));
        self.wait_for(|content| content.jobs.get(id).is_none_or(has_ended).then_some(())).await;
    }

    /// The job with its lines after `cursor`.
    pub(super) fn view(&self, id: &str, cursor: &str) -> pb::Job {
        let content = self.content.lock();
        let Some(entry) = content.jobs.get(id) else { return pb::Job::default() };
        // The cursor of another run stands before all lines of this one.
        let prefix = format!("{:x}.", entry.attempt);
        let seen =
            cursor.strip_prefix(&prefix).and_then(|count| count.parse().ok()).unwrap_or(0_usize);
        let dropped = entry.line_count - entry.lines.len();
        let job = pb::Job {
            lines: entry.lines.iter().skip(seen.saturating_sub(dropped)).cloned().collect(),
            cursor: format!("{prefix}{}", entry.line_count),
            ..pb::Job::default()
        };
        match &entry.phase {
            Phase::Ended(outcome) => {
                let pb::JobOutcome { state, failure, result } = outcome.clone();
                pb::Job { state, failure, result, ..job }
            }
            _ => pb::Job { waiting: entry.waiting.clone(), ..job },
        }
    }

    /// Waits for a queued job, and returns it with its actor.
    pub(super) async fn take(&self) -> (pb::JobAssignment, pb::ForwardedActor) {
        self.wait_for(|content| {
            content.service_seen_at = Some(Instant::now());
            // A change whose caller has given up long ago must not surprise anybody when the service returns.
            let is_waiting =
                |entry: &&mut Entry| matches!(entry.phase, Phase::Queued) && entry.is_active();
            let entry = content.jobs.values_mut().find(is_waiting)?;
            entry.phase = Phase::Running { reported_at: Instant::now() };
            let request = Some(entry.request.clone());
            let assignment =
                pb::JobAssignment { request, attempt: entry.attempt, is_inquiry: entry.is_inquiry };
            Some((assignment, entry.actor.clone()))
        })
        .await
    }

    /// Returns the job and its actor, unless the run is not wanted any more.
    pub(super) fn report(
        &self,
        report: pb::JobReport,
    ) -> Option<(pb::JobRequest, pb::ForwardedActor)> {
        let mut content = self.content.lock();
        let entry = content.jobs.values_mut().find(|entry| {
            entry.attempt == report.attempt && matches!(entry.phase, Phase::Running { .. })
        })?;
        entry.line_count += report.lines.len();
        entry.lines.extend(report.lines);
        entry.lines.drain(..entry.lines.len().saturating_sub(LINES_MAX));
        entry.waiting.clear();
        entry.phase = match report.outcome {
            None => Phase::Running { reported_at: Instant::now() },
            Some(outcome) if outcome.state() == State::Running => {
                entry.waiting = outcome.failure;
                Phase::Lost { since: Instant::now() }
            }
            Some(outcome) => Phase::Ended(outcome),
        };
        self.changed.notify_waiters();
        let is_wanted = entry.request.is_change() || entry.followed_at.elapsed() < UNFOLLOWED_MAX;
        is_wanted.then(|| (entry.request.clone(), entry.actor.clone()))
    }

    async fn wait_for<T>(&self, find: impl Fn(&mut Content) -> Option<T>) -> T {
        loop {
            // Created before the search, so that a change in between is not missed.
            let changed = self.changed.notified();
            let found = find(&mut self.content.lock());
            match found {
                Some(found) => return found,
                None => changed.await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::job_request::Kind;

    fn deletion() -> pb::JobRequest {
        pb::JobRequest::new(1, Kind::DeleteReplaced("3fa9c21e".to_owned())).with_id(7)
    }

    fn admit(
        table: &JobTable,
        request: &pb::JobRequest,
        starts: bool,
        attempt: u64,
    ) -> Result<(), Status> {
        table.admit(request, pb::ForwardedActor::default(), starts, attempt, 1)
    }

    #[tokio::test]
    async fn following_an_unknown_change_never_carries_it_out() {
        let table = JobTable::default();
        admit(&table, &deletion(), false, 1).unwrap();
        // The start was delayed on its way.
        admit(&table, &deletion(), true, 2).unwrap();
        let (assignment, _) = table.take().await;
        assert_eq!((assignment.attempt, assignment.is_inquiry), (1, true));
    }

    #[tokio::test]
    async fn a_dry_run_cannot_follow_the_change_with_its_id() {
        let table = JobTable::default();
        admit(&table, &deletion(), true, 1).unwrap();
        assert!(admit(&table, &pb::JobRequest { dry_run: true, ..deletion() }, false, 2).is_err());
    }

    #[tokio::test]
    async fn each_line_is_delivered_once_and_other_runs_are_ignored() {
        let table = JobTable::default();
        let id = deletion().id;
        admit(&table, &deletion(), true, 1).unwrap();
        table.take().await;
        let report = |attempt: u64, text: &str| {
            let lines = vec![pb::JobLine { text: text.to_owned(), is_warning: false }];
            table.report(pb::JobReport { attempt, lines, outcome: None }).is_some()
        };
        assert!(report(1, "first"));
        let cursor = table.view(&id, "").cursor;
        assert!(report(1, "second") && !report(2, "stray"));
        let texts = |cursor: &str| {
            Vec::from_iter(table.view(&id, cursor).lines.into_iter().map(|line| line.text))
        };
        assert_eq!(texts(&cursor), ["second"]);
        assert_eq!(texts("2.1"), ["first", "second"]);
    }
}
