//! Finds out where a command is decided: by this node alone, or in the log. Has other nodes return directories that stand
//! in its way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::local_machine::{self, Decision, Footprint};
use super::node::Node;
use super::submit::submitter::Submitter;
use crate::command::{Command, NodeLife, Place, SubmitId};
use crate::handle::{Cluster, SubmitError};
use crate::outcome::{Outcome, Refusal};
use crate::peer::{PeerReply, PeerRequest};
use crate::planted::{self, PlantedBug};
use crate::shared_ticks;
use crate::sometimes;
use crate::state::TransientOpen;

/// First and longest pause before a command is tried again that waits for a record or a storage step.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(32);
/// Timeout of one request to the holder of a directory, and the pause before the next.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// How long a holder works on a return before it replies that it needs more time.
const RETURN_REPLY_AFTER: Duration = Duration::from_millis(250);
/// A holder that has not answered for this long is reported as stuck.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long one attempt to ask for a directory may take.
const DELEGATE_ATTEMPT: Duration = Duration::from_secs(5);
/// How often late records are made.
const TICK: Duration = Duration::from_millis(50);
/// How often it is checked whether directories are unused.
const IDLE_TICK: Duration = Duration::from_secs(1);

impl Node {
    /// Decides a command here, or submits it to the log. Time in which a node is busy with its storage does not count
    /// towards `limit`.
    pub(super) async fn decide(
        &self,
        mut command: Command,
        limit: Duration,
    ) -> Result<Outcome, SubmitError> {
        let mut deadline = Instant::now() + limit;
        let mut pause = RETRY_PAUSE;
        loop {
            let now = self.submitter.clock.boot();
            command = match self.replica.decide(command, now) {
                Decision::Here { outcome, stale_listings } => {
                    for dir in stale_listings {
                        Box::pin(self.break_directory_leases(dir, limit)).await?;
                    }
                    return Ok(outcome);
                }
                Decision::AwaitRecord(command) => {
                    self.back_off(&mut pause).await?;
                    command
                }
                Decision::AwaitStorage(command) => {
                    self.back_off(&mut pause).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                Decision::Record(command, files) => {
                    self.record(files).await?;
                    deadline = Instant::now() + limit;
                    command
                }
                Decision::InLog(command, footprint) => {
                    let pin = Pin { submitter: &self.submitter, footprint };
                    while pin.is_held_back() {
                        self.back_off(&mut pause).await?;
                        deadline = Instant::now() + limit;
                    }
                    let left = deadline.saturating_duration_since(Instant::now());
                    let decided = Box::pin(self.submitter.submit(command.clone(), left)).await?;
                    pin.end();
                    let in_the_way = match decided {
                        Outcome::Refused(Refusal::Delegated) => self.delegated_against(&command),
                        Outcome::Refused(Refusal::ObjectNameNotFound) => {
                            self.replica.state().delegation_that_may_hide(self.life, &command)
                        }
                        _ => None,
                    };
                    if in_the_way.is_none() && decided != Outcome::Refused(Refusal::Delegated) {
                        self.ask_for_directory(&command);
                        return Ok(decided);
                    }
                    if let Some(dir) = in_the_way {
                        Box::pin(self.recall(dir, limit)).await?;
                        deadline = Instant::now() + limit;
                    }
                    command
                }
            };
            if Instant::now() >= deadline {
                return Err(SubmitError::Unknown);
            }
        }
    }

    /// Sleeps, and doubles the next pause.
    async fn back_off(&self, pause: &mut Duration) -> Result<(), SubmitError> {
        if self.submitter.closing.is_closed() || self.submitter.lease.is_fenced() {
            return Err(SubmitError::Ended);
        }
        sleep(*pause).await;
        *pause = (*pause * 2).min(RETRY_PAUSE_MAX);
        Ok(())
    }

    /// Has the log break the leases of a directory, after a storage step there has not ended as their clients expect.
    /// Goes on even if the request is dropped.
    async fn break_directory_leases(
        &self,
        dir: FileKey,
        limit: Duration,
    ) -> Result<(), SubmitError> {
        sometimes!("step_decided_alone_breaks_a_directory_lease");
        let submitter = Arc::clone(&self.submitter);
        let breaking = tokio::spawn(async move {
            loop {
                match submitter.submit(Command::BreakDirectoryLeases { dir }, limit).await {
                    Err(SubmitError::Unknown) => {}
                    decided => return decided.map(drop),
                }
            }
        });
        breaking.await.map_err(|_| SubmitError::Ended)?
    }

    /// Finds out whether an open can be served without being recorded. Outside the directories of this node, that needs
    /// the leader's read index: another node may just have marked the file for deletion.
    pub(super) async fn decide_transient(
        &self,
        command: &Command,
        limit: Duration,
    ) -> Result<bool, SubmitError> {
        let Some(open) = TransientOpen::of(command) else { return Ok(false) };
        let is_allowed = || self.replica.state().allows_transient(self.life, open);
        let now = self.submitter.clock.boot();
        if self.replica.with_local(|local| local.holds_file_of(open, now)) == Some(true) {
            return Ok(is_allowed());
        }
        if !is_allowed() {
            return Ok(false);
        }
        if !planted::is(PlantedBug::TransientOpenOnOldState) {
            let current = Box::pin(self.reads.join(self.submitter.read_index(limit)));
            timeout(limit, current).await.map_err(|_| SubmitError::Unknown)??;
        }
        self.ask_for_directory(command);
        let is_allowed = is_allowed();
        sometimes!("transient_open_was_allowed_only_by_an_old_state", !is_allowed);
        Ok(is_allowed)
    }

    /// Records files in the log. Goes on even if the request is dropped.
    async fn record(&self, files: BTreeSet<FileKey>) -> Result<(), SubmitError> {
        let submitter = Arc::clone(&self.submitter);
        let recording = tokio::spawn(async move { local_machine::record(&submitter, files).await });
        recording.await.map_err(|_| SubmitError::Ended)?
    }

    /// The directory whose holder must return it before the command can be decided.
    fn delegated_against(&self, command: &Command) -> Option<FileKey> {
        let NodeLife { node, incarnation } = self.life;
        // The next submit of this command is later than every delegation that this node knows of.
        let who = SubmitId { node, incarnation, sequence: u64::MAX };
        self.replica.state().delegations_against(who, command)
    }

    /// Has the holder of a directory return it. Gives up if the holder has not replied for `limit`.
    async fn recall(&self, dir: FileKey, limit: Duration) -> Result<(), SubmitError> {
        let holder = self.replica.state().delegation(dir).map(|it| it.holder);
        let Some(holder) = holder else { return Ok(()) };
        sometimes!("delegated_directory_is_recalled");
        let mut heard = Instant::now();
        let is_held = || {
            let state = self.replica.state();
            state.delegation(dir).is_some_and(|it| it.holder == holder)
        };
        while is_held() {
            let request = PeerRequest::GiveBack { dir };
            let asked = self.ask(holder.node, request, ASK_TIMEOUT);
            let answer = tokio::select! {
                biased;
                answer = asked => answer,
                () = sleep_until(heard + limit) => return Err(SubmitError::Unknown),
                () = self.submitter.closing.closed() => return Err(SubmitError::Ended),
            };
            match answer {
                Ok(PeerReply::Done) => return Ok(()),
                Ok(_) => heard = Instant::now(),
                Err(_) if heard.elapsed() >= SILENCE_MAX => self.report_stuck(holder),
                Err(_) => {}
            }
            sleep(ASK_AGAIN).await;
        }
        Ok(())
    }

    /// Asks for the directory in which a client of this node works alone. The command that shows this is decided already.
    fn ask_for_directory(&self, command: &Command) {
        let now = self.submitter.clock.boot();
        let wanted = self.replica.with_local(|local| local.wanted(command, now));
        if let Some(Some((dir, place))) = wanted {
            let submitter = Arc::clone(&self.submitter);
            tokio::spawn(async move { delegate(&submitter, dir, place).await });
        }
    }

    /// Returns a directory that another node needs. If that takes long, the result is unknown and the return goes on: a
    /// node that does not reply would be fenced.
    pub(super) async fn return_directory(&self, dir: FileKey) -> Result<(), SubmitError> {
        let returning = timeout(RETURN_REPLY_AFTER, self.return_and_wait(dir));
        returning.await.map_err(|_| SubmitError::Unknown)?
    }

    async fn return_and_wait(&self, dir: FileKey) -> Result<(), SubmitError> {
        let is_held = || {
            let state = self.replica.state();
            state.delegation(dir).is_some_and(|it| it.holder == self.life)
        };
        if !is_held() {
            return Ok(());
        }
        if self.replica.with_local(|local| local.begin_return(dir)) == Some(true) {
            let submitter = Arc::clone(&self.submitter);
            let returning =
                tokio::spawn(async move { local_machine::give_back(&submitter, dir).await });
            return returning.await.map_err(|_| SubmitError::Ended)?;
        }
        while is_held() {
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }
}

/// Makes late records, asks for further ids, and returns unused directories.
pub(super) async fn tick_alone(submitter: Arc<Submitter>) {
    loop {
        if submitter.replica.with_local(|local| local.is_unused()) != Some(false) {
            // Without anything to decide about, there is nothing to do but to return directories.
            let _ = timeout(IDLE_TICK, submitter.replica.decided_alone()).await;
        }
        shared_ticks::sleep(TICK).await;
        let now = submitter.clock.boot();
        let due = submitter.replica.with_local(|local| local.due_for_recording(now));
        if let Some(files) = due.filter(|files| !files.is_empty()) {
            sometimes!("durable_open_is_recorded_late");
            let submitter = Arc::clone(&submitter);
            // If this life has ended, nothing needs to be recorded or returned.
            tokio::spawn(async move { local_machine::record(&submitter, files).await });
        }
        let idle = submitter.replica.with_local(|local| local.begin_return_of_idle(now));
        for dir in idle.unwrap_or_default() {
            sometimes!("idle_directory_is_returned");
            let submitter = Arc::clone(&submitter);
            tokio::spawn(async move { local_machine::give_back(&submitter, dir).await });
        }
        if let Some(Some((dir, place))) = submitter.replica.with_local(|local| local.to_renew()) {
            let submitter = Arc::clone(&submitter);
            tokio::spawn(async move { delegate(&submitter, dir, place).await });
        }
    }
}

/// Asks the log for a directory, unless such a request is under way. Without the directory, commands go on being decided
/// in the log. The request is repeated until its outcome is known, because [`Pin`] relies on that.
async fn delegate(submitter: &Submitter, dir: FileKey, place: Place) {
    let Ok(_delegating) = submitter.delegating.try_lock() else { return };
    let id = submitter.next_id();
    let command = Command::Delegate { dir, place };
    loop {
        let decided = submitter.submit_as(id, command.clone(), DELEGATE_ATTEMPT).await;
        if decided != Err(SubmitError::Unknown) {
            tracing::debug!(%dir, ?decided, "asked to decide alone in a directory");
            return;
        }
    }
}

/// Keeps the footprint of a command pinned while it is on its way to the log.
struct Pin<'a> {
    submitter: &'a Arc<Submitter>,
    footprint: Footprint,
}

impl Pin<'_> {
    fn is_held_back(&self) -> bool {
        !self.footprint.is_empty()
            && self.submitter.replica.with_local(|local| local.holds_back(&self.footprint))
                == Some(true)
    }

    /// The command's outcome is known.
    fn end(mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if !footprint.is_empty() {
            self.submitter.replica.with_local(|local| local.unpin(&footprint));
        }
    }
}

impl Drop for Pin<'_> {
    /// Without an outcome, the command may be applied at any time. This node therefore returns its directories: the log
    /// refuses submits that are older than the next delegation.
    fn drop(&mut self) {
        let footprint = std::mem::take(&mut self.footprint);
        if footprint.is_empty() {
            return;
        }
        let submitter = Arc::clone(self.submitter);
        tokio::spawn(async move {
            // A request for the directory that is under way may be older than the command.
            drop(submitter.delegating.lock().await);
            let held = submitter.replica.with_local(|local| local.begin_return_for(&footprint));
            for dir in held.unwrap_or_default() {
                sometimes!("delegation_ends_because_an_outcome_is_unknown");
                if local_machine::give_back(&submitter, dir).await.is_err() {
                    return;
                }
            }
            submitter.replica.with_local(|local| local.unpin(&footprint));
        });
    }
}
