//! The state machine that a node runs by itself beneath its delegated directories.
//!
//! Each command is decided in one place: here, if everything that it concerns is here or nowhere, else in the log. The
//! state of files that are needed there is recorded in the log first, and this machine forgets them. A file stays in the
//! log until nobody uses it.
//!
//! Invariants:
//! - Nothing is decided here about a file that has a row in the replicated state, or about which a command of this node
//!   is on its way to the log.
//! - Nothing is decided here about a file once its state was read to be recorded.
//! - What has to survive this node is in the log before its client hears of it: resilient and persistent opens.
//! - A durable open that was decided here is in the log before its session ends, or its client asks for it again.

mod concerns;
mod give_back;
mod late_records;
mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::{FileKey, OpenId};

use crate::command::{Command, EndHow, NodeLife, Place, RecordedFile, SubmitId};
use crate::effect::Effect;
use crate::log_time::LogTime;
use crate::observe::{self, Observed};
use crate::outcome::{Duty, Outcome, Refusal};
use crate::planted::{self, PlantedBug};
use crate::sometimes;
use crate::state::{Applied, Entry, NameKey, State, limits};
use concerns::Concerns;
pub use give_back::{give_back, record};
use late_records::LateRecords;
use marks::Marks;
pub use marks::UnderWay;

/// Distinguishes the submits that are decided here from those in the log.
const HERE: u64 = 1 << 63;
/// Opens of one file above which it is decided in the log. Its state has to fit into one entry.
const OPENS_MAX: usize = 1_024;
/// How many times as long as at first a directory is not asked for, at most.
const REST_FACTOR_MAX: u32 = 256;
/// A directory in which nothing was decided for this long is returned, because their number is limited.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// Pause between two requests for a directory.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// What becomes of a command.
pub enum Decision {
    /// The command was decided here.
    Here(Outcome),
    /// The command has to be decided in the log. `here`: a part that was decided here.
    InLog { command: Command, under_way: UnderWay, here: Option<Outcome> },
    /// The state of these files has to be recorded in the log first.
    Record(Command, BTreeSet<FileKey>),
    /// Something that the command concerns is on its way to the log. Decide again once that has changed.
    Wait(Command),
}

/// Results of a step, to be passed on like those of log entries.
pub type Steps = Vec<Applied>;

/// Where a request is that waited here and moved into the log.
#[derive(Debug)]
enum InLog {
    /// The request is on its way. The client may cancel it meanwhile.
    Submitted { is_cancelled: bool },
    /// The request waits in the log under this submit.
    Waits(SubmitId),
}

/// The state machine of one life.
pub struct LocalMachine {
    life: NodeLife,
    rest: Duration,
    replicated: Arc<State>,
    applied: u64,
    state: State,
    sequence: u64,
    /// When the last command was decided, on the boot clock.
    decided_at: Duration,
    /// The first id after those that this node may give out.
    ids_end: u64,
    /// Directories that are being returned: nothing new begins beneath them.
    returning: BTreeSet<FileKey>,
    /// Files whose state is being recorded.
    recording: BTreeSet<FileKey>,
    under_way: Marks,
    /// Requests that waited here for a file that is decided in the log by now. None: the client has cancelled it.
    moved: BTreeMap<SubmitId, Option<Command>>,
    /// Where moved requests are since they left [`Self::moved`], so that clients can cancel them.
    renamed: BTreeMap<SubmitId, InLog>,
    resting: BTreeMap<FileKey, Rest>,
    asked_at: Duration,
    /// When something was last decided in each delegated directory.
    used_at: BTreeMap<FileKey, Duration>,
    unrecorded: LateRecords,
}

struct Rest {
    until: Duration,
    pause: Duration,
}

impl LocalMachine {
    /// The machine of a life that has just begun. `rest`: how long a directory is not asked for again after another node
    /// needed it. The pause doubles each time.
    pub fn new(
        life: NodeLife,
        rest: Duration,
        replicated: Arc<State>,
        applied: u64,
    ) -> LocalMachine {
        let mut state = State::default();
        state.follow(&replicated);
        LocalMachine {
            life,
            rest,
            replicated,
            applied,
            state,
            sequence: 0,
            decided_at: Duration::ZERO,
            ids_end: 0,
            returning: BTreeSet::new(),
            recording: BTreeSet::new(),
            under_way: Marks::default(),
            moved: BTreeMap::new(),
            renamed: BTreeMap::new(),
            resting: BTreeMap::new(),
            asked_at: Duration::ZERO,
            used_at: BTreeMap::new(),
            unrecorded: LateRecords::default(),
        }
    }

    /// Takes over a new replicated state. Forgets what is decided in the log from now on, and ends the opens of sessions
    /// that have ended.
    pub fn follow(&mut self, replicated: Arc<State>, applied: u64) -> Steps {
        let ended: BTreeSet<_> = match replicated.has_same_sessions(&self.replicated) {
            true => BTreeSet::new(),
            false => {
                let sessions = self.state.sessions_with_opens();
                sessions.filter(|session| replicated.session(*session).is_none()).collect()
            }
        };
        let mut steps = Steps::new();
        for session in ended {
            let how = EndHow::Closed;
            let mut step = self.apply(Command::EndSession { session, how }, self.decided_at);
            if let Outcome::Ended { duties, .. } = &step.outcome {
                let duties = duties.iter().cloned();
                step.effects.extend(duties.map(|duty| self.run(duty)));
            }
            steps.push(step);
        }
        self.applied = applied;
        self.state.follow(&replicated);
        for file in std::mem::take(&mut self.recording) {
            match replicated.file(file) {
                Some(_) => self.state.forget_file(file),
                None => drop(self.recording.insert(file)),
            }
        }
        let blocks = replicated.delegations().filter(|(_, it)| it.holder == self.life);
        let newest = blocks.map(|(_, it)| it.first_id).max().unwrap_or(0);
        if newest + limits::DELEGATED_IDS > self.ids_end && newest > 0 {
            self.state.give_out_ids_from(newest);
            self.ids_end = newest + limits::DELEGATED_IDS;
        }
        self.replicated = replicated;
        steps
    }

    fn run(&self, duty: Duty) -> Effect {
        Effect::RunDuty { to: self.life.node, duty }
    }

    /// The state that the node publishes to itself.
    pub fn published(&self) -> Arc<State> {
        match self.has_something_to_show() {
            true => Arc::new(self.replicated.with_decided_here(self.decided_here())),
            false => Arc::clone(&self.replicated),
        }
    }

    /// Updates what [`Self::published`] has returned, after a decision here. The replicated part has not changed since, and
    /// is only copied while somebody reads it.
    pub fn publish_decision(&self, published: &mut Arc<State>) {
        match Arc::get_mut(published) {
            Some(state) if self.has_something_to_show() => {
                state.show_decided_here(self.decided_here());
            }
            _ => *published = self.published(),
        }
    }

    fn has_something_to_show(&self) -> bool {
        let mut delegations = self.replicated.delegations();
        !self.state.is_unused() || delegations.any(|(_, it)| it.holder == self.life)
    }

    fn decided_here(&self) -> Arc<State> {
        Arc::new(self.state.clone())
    }

    /// Decides a command, or tells where it has to be decided.
    pub fn decide(&mut self, command: Command, now: Duration) -> (Decision, Option<Applied>) {
        let undecided = |decision| (decision, None);
        match &command {
            Command::CancelWait { wait } if self.moved.contains_key(wait) => {
                self.moved.insert(*wait, None);
                return undecided(Decision::Here(Outcome::Done));
            }
            Command::CancelWait { wait } if self.renamed.contains_key(wait) => {
                return undecided(self.cancel_moved(*wait));
            }
            Command::EndSession { session, how } if *how != EndHow::Closed => {
                let files = self.durable_files_of(*session);
                if !files.is_empty() {
                    return undecided(Decision::Record(command, files));
                }
                return self.decide_here_too(command, now);
            }
            Command::EndSession { .. }
            | Command::CloseOpens { .. }
            | Command::NoteChanges { .. } => {
                return self.decide_here_too(command, now);
            }
            _ => {}
        }
        let Some(concerns) = self.concerns(&command) else {
            let under_way = self.mark_undelegated(&command);
            return undecided(Decision::InLog { command, under_way, here: None });
        };
        if concerns.is_under_way_here {
            return self.decide_here(command, now);
        }
        if self.is_on_its_way(&concerns) && !planted::is(PlantedBug::DecidedWhileRecorded) {
            return undecided(Decision::Wait(command));
        }
        if !concerns.needs_log && !self.is_in_log(&concerns) {
            if self.ids_left() == 0 {
                return undecided(Decision::Wait(command));
            }
            self.used_at.extend(concerns.delegated.map(|dir| (dir, now)));
            return self.decide_here(command, now);
        }
        if concerns.names.iter().any(|name| self.state.reservation(name).is_some()) {
            return undecided(Decision::Wait(command));
        }
        let needed = self.needed_in_log(&concerns);
        if !needed.is_empty() {
            return undecided(Decision::Record(command, needed));
        }
        // The log has the directory by now, so nothing new begins here beneath it. The log does not know what still goes on.
        if concerns.moved_dir.is_some_and(|dir| self.state.beneath(dir).next().is_some()) {
            sometimes!("rename_waits_for_a_step_decided_alone");
            return undecided(Decision::Wait(command));
        }
        let Concerns { delegated, files, names, .. } = concerns;
        let under_way = match delegated {
            Some(dir) => self.under_way.begin(vec![dir], files, names),
            None => self.mark_undelegated(&command),
        };
        undecided(Decision::InLog { command, under_way, here: None })
    }

    /// Marks what a command opens or names outside the directories of this node. This node may get the directory before
    /// the log has decided the command, and must not decide about the same file or name meanwhile.
    fn mark_undelegated(&mut self, command: &Command) -> UnderWay {
        let (place, file) = match command {
            Command::OpenFile { place, file, .. } => (place, Some(*file)),
            Command::BeginCreate { place, target, .. } => (place, *target),
            Command::BeginRename { to, replace, .. } => (to, *replace),
            _ => return UnderWay::default(),
        };
        let above = place.ancestors.iter().copied().chain([place.parent]).chain(file).collect();
        let files = file.into_iter().chain(place.is_stream().then_some(place.parent)).collect();
        self.under_way.begin(above, files, vec![NameKey::of(place)])
    }

    fn decide_here(&mut self, command: Command, now: Duration) -> (Decision, Option<Applied>) {
        let applied = self.apply(command, now);
        (Decision::Here(applied.outcome.clone()), Some(applied))
    }

    /// Commands about several opens are carried out here and in the log. In each place they concern what is there.
    fn decide_here_too(&mut self, command: Command, now: Duration) -> (Decision, Option<Applied>) {
        if self.state.is_unused() {
            return (Decision::in_log(command), None);
        }
        let applied = self.apply(command.clone(), now);
        let is_in_log = |open: &OpenId| self.replicated.file_of(*open).is_some();
        let concerns_log = match &command {
            Command::CloseOpens { opens, .. } => opens.iter().any(is_in_log),
            Command::NoteChanges { opens } => opens.iter().any(|it| is_in_log(&it.open.open)),
            _ => true,
        };
        if !concerns_log {
            return (Decision::Here(applied.outcome.clone()), Some(applied));
        }
        let here = Some(applied.outcome.clone());
        let under_way = UnderWay::default();
        (Decision::InLog { command, under_way, here }, Some(applied))
    }

    fn apply(&mut self, command: Command, now: Duration) -> Applied {
        self.sequence += 1;
        let NodeLife { node, incarnation } = self.life;
        let submit = SubmitId { node, incarnation, sequence: HERE | self.sequence };
        let elapsed = now.saturating_sub(self.decided_at);
        self.decided_at = self.decided_at.max(now);
        let elapsed_nanos = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let entry = Entry { elapsed_nanos, submit, command };
        let applied = self.state.apply_alone(self.applied, &entry);
        observe::tell(Observed::DecidedAlone {
            life: self.life,
            entry: &entry,
            state: &self.state,
        });
        self.unrecorded.note(&applied, now);
        applied
    }

    /// True if nothing is open or under way that this node decides about.
    pub fn is_unused(&self) -> bool {
        self.state.is_unused()
    }

    /// Carries out deadlines that are due.
    pub fn tick(&mut self, now: Duration) -> Option<Applied> {
        self.state.has_deadlines().then(|| self.apply(Command::Tick, now))
    }

    /// Ids that this node may still give out.
    fn ids_left(&self) -> u64 {
        self.ids_end.saturating_sub(self.state.last_id() + 1)
    }

    /// A directory to ask for once more, because half of the ids that came with it are given out.
    pub fn to_renew(&self) -> Option<(FileKey, Place)> {
        if self.ids_left() > limits::DELEGATED_IDS / 2 {
            return None;
        }
        let mut own = self.replicated.delegations().filter(|(_, it)| it.holder == self.life);
        own.next().map(|(dir, delegation)| (dir, delegation.place.clone()))
    }

    /// True if something that the command concerns is being recorded or returned.
    fn is_on_its_way(&self, concerns: &Concerns) -> bool {
        concerns.files.iter().any(|file| self.recording.contains(file))
            || concerns.dirs.iter().any(|dir| self.recording.contains(dir))
            || concerns.delegated.is_some_and(|dir| self.returning.contains(&dir))
    }

    /// True if something that the command concerns is decided in the log, or will be.
    fn is_in_log(&self, concerns: &Concerns) -> bool {
        concerns.files.iter().any(|file| {
            self.replicated.file(*file).is_some()
                || self.under_way.has_file(*file)
                || self.state.file(*file).is_some_and(|file| file.open_count() >= OPENS_MAX)
        }) || concerns.names.iter().any(|name| {
            self.replicated.reservation(name).is_some() || self.under_way.has_name(name)
        }) || concerns
            .dirs
            .iter()
            .any(|dir| is_cached(&self.replicated, *dir) || self.under_way.has_file(*dir))
    }

    /// True while a change that was decided here goes on in a directory. Its end would not break a lease in the log.
    pub fn is_changing(&self, dir: FileKey) -> bool {
        self.state.has_steps_in(dir)
    }

    /// Files whose state here the log needs for the command.
    fn needed_in_log(&self, concerns: &Concerns) -> BTreeSet<FileKey> {
        let files = concerns.files.iter().filter(|file| self.state.file(**file).is_some());
        let dirs = concerns.dirs.iter().filter(|dir| is_cached(&self.state, **dir));
        files.chain(dirs).copied().collect()
    }

    /// Begins to record the state of files: nothing is decided about them until that is done. False while one of them is
    /// being recorded already: its state must get into the log only once.
    pub fn begin_recording(&mut self, files: &BTreeSet<FileKey>) -> bool {
        let is_free = self.recording.is_disjoint(files);
        if is_free {
            self.recording.extend(files);
        }
        is_free
    }

    /// The state of files that are to be recorded. None while a storage step concerns one of them.
    pub fn states_to_record(&mut self, files: &BTreeSet<FileKey>) -> Option<Vec<RecordedFile>> {
        if files.iter().any(|file| self.is_busy(*file))
            && !planted::is(PlantedBug::RecordedDuringStep)
        {
            return None;
        }
        for file in files {
            let waits = self.state.take_waits_for(*file);
            self.moved.extend(waits.into_iter().map(|(submit, command)| (submit, Some(command))));
        }
        // The entry may move the log's time by so much. Without this, a client would have less time to give a lease back.
        let time = LogTime(self.replicated.time().0 + LogTime::STEP_MAX_NANOS);
        Some(files.iter().filter_map(|file| self.state.to_record(*file, time)).collect())
    }

    /// True while a storage step changes the file, or the listing of the directory.
    fn is_busy(&self, file: FileKey) -> bool {
        self.state.file(file).is_some_and(|it| it.duty().is_some() || it.is_overwritten())
            || self.is_changing(file)
    }

    /// Ends the recording of files. One that the log has refused is forgotten, too.
    pub fn recorded(&mut self, files: &BTreeSet<FileKey>) {
        for file in files {
            if self.recording.remove(file) {
                self.state.forget_file(*file);
            }
        }
    }

    /// The request that has to be submitted again, because it waited here for a file that is decided in the log by now.
    pub fn take_moved(&mut self, wait: SubmitId) -> Option<Option<Command>> {
        let moved = self.moved.remove(&wait)?;
        if moved.is_some() {
            self.renamed.insert(wait, InLog::Submitted { is_cancelled: false });
            while self.renamed.len() > limits::WAITS {
                self.renamed.pop_first();
            }
        }
        Some(moved)
    }

    /// Cancels a request that has left for the log.
    fn cancel_moved(&mut self, wait: SubmitId) -> Decision {
        match self.renamed.get_mut(&wait) {
            Some(InLog::Submitted { is_cancelled }) => {
                sometimes!("cancelled_on_its_way_into_the_log");
                *is_cancelled = true;
                Decision::Here(Outcome::Done)
            }
            Some(InLog::Waits(now)) if !planted::is(PlantedBug::MovedWaitNotCancelled) => {
                Decision::in_log(Command::CancelWait { wait: *now })
            }
            _ => Decision::in_log(Command::CancelWait { wait }),
        }
    }

    /// Records that a request which waited here as `before` now waits in the log as `now`. Returns true if the client has
    /// cancelled it since it left: it must then be cancelled in the log.
    pub fn waits_as(&mut self, before: SubmitId, now: SubmitId) -> bool {
        let left = self.renamed.insert(before, InLog::Waits(now));
        matches!(left, Some(InLog::Submitted { is_cancelled: true }))
    }

    /// A directory that this node does not need any more.
    pub fn idle(&self, now: Duration) -> Option<FileKey> {
        let mut used = self.used_at.iter();
        let (dir, _) = used.find(|(dir, at)| {
            now.saturating_sub(**at) >= IDLE_MAX
                && self.to_return(**dir).is_some_and(|files| files.is_empty())
        })?;
        Some(*dir)
    }

    /// The waiting requests that [`Self::take_moved`] returns.
    pub fn moved(&self) -> Vec<SubmitId> {
        self.moved.keys().copied().collect()
    }

    /// Ends the mark of a command that was on its way to the log.
    pub fn end_under_way(&mut self, under_way: &UnderWay) {
        self.under_way.end(under_way);
    }

    /// The directory of this node that covers a command on its way to the log.
    pub fn held_above(&self, under_way: &UnderWay) -> Option<FileKey> {
        let is_held = |dir: &FileKey| {
            self.replicated.delegation(*dir).is_some_and(|it| it.holder == self.life)
        };
        under_way.above.iter().copied().find(is_held)
    }

    /// Begins to return a directory: nothing new is decided beneath it. False if that was begun before.
    pub fn begin_return(&mut self, dir: FileKey) -> bool {
        self.returning.insert(dir)
    }

    /// The files whose state has to be recorded before a directory is returned. None while a storage step is under way
    /// beneath it.
    pub fn to_return(&self, dir: FileKey) -> Option<BTreeSet<FileKey>> {
        if self.state.has_steps_beneath(dir) && !planted::is(PlantedBug::ReturnedDuringStep) {
            return None;
        }
        let is_elsewhere = |place: &Place| {
            let delegated = self.replicated.delegated_at(place, None);
            delegated.is_some_and(|other| other != dir)
        };
        // A file that lost its name while it was open lies in no delegated directory.
        let stays = |file: &FileKey| {
            let state = self.state.file(*file);
            *file != dir && state.is_some_and(|it| it.opens().all(|open| is_elsewhere(&open.place)))
        };
        let files = self.state.files().map(|(file, _)| file);
        Some(files.filter(|file| !stays(file)).collect())
    }

    /// Ends the return of a directory. It is not asked for again for a while if another node needed it.
    pub fn returned(&mut self, dir: FileKey, now: Duration) {
        self.returning.remove(&dir);
        self.used_at.remove(&dir);
        let before = self.resting.get(&dir).map(|rest| rest.pause);
        let longest = self.rest * REST_FACTOR_MAX;
        let pause = before.map_or(self.rest, |pause| (pause * 2).min(longest));
        self.resting.insert(dir, Rest { until: now + pause, pause });
        self.resting.retain(|_, rest| rest.until + longest > now);
    }

    /// A directory that this node should ask for, because a client works beneath it alone: the highest one that no other
    /// node uses.
    pub fn wanted(&mut self, command: &Command, now: Duration) -> Option<(FileKey, Place)> {
        let place = self.plain_place(command)?;
        let is_early = now < self.asked_at + ASK_INTERVAL;
        if is_early || self.replicated.delegated_at(place, None).is_some() {
            return None;
        }
        self.asked_at = now;
        let of_file = if place.is_stream() { place.of_parent() } else { place.clone() };
        let mut dirs = vec![(of_file.parent, of_file.of_parent())];
        while let Some((_, dir)) = dirs.last()
            && !dir.path.is_empty()
        {
            dirs.push((dir.parent, dir.of_parent()));
        }
        let rests = |dir: &FileKey| self.resting.get(dir).is_some_and(|rest| now < rest.until);
        dirs.into_iter()
            .rev()
            .find(|(dir, at)| !rests(dir) && self.replicated.can_delegate(self.life, *dir, at))
    }
}

impl Decision {
    /// A command that concerns nothing here.
    pub fn in_log(command: Command) -> Decision {
        Decision::InLog { command, under_way: UnderWay::default(), here: None }
    }
}

/// True if a client caches the listing of a directory, or the directory is about to be deleted. Changes in it are then
/// decided where the state of the directory is.
fn is_cached(state: &State, dir: FileKey) -> bool {
    state.file(dir).is_some_and(|it| it.leases().next().is_some() || it.delete_pending())
}

/// Joins the outcomes of a command that was carried out here and in the log.
pub fn join(here: Option<Outcome>, in_log: Outcome) -> Outcome {
    match (here, in_log) {
        (
            Some(Outcome::Ended { mut detached, mut duties }),
            Outcome::Ended { detached: further, duties: also },
        ) => {
            detached.extend(further);
            duties.extend(also);
            Outcome::Ended { detached, duties }
        }
        (Some(ended @ Outcome::Ended { .. }), Outcome::Refused(Refusal::NoSession)) => ended,
        (_, in_log) => in_log,
    }
}

#[cfg(test)]
mod tests;
