//! Finds out where a command is decided: by this node alone, or in the log. Has other nodes return directories that stand
//! in its way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::FileKey;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::local_machine::{self, Decision, UnderWay, join};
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

/// Pause before a command is tried again that waits for something on its way to the log.
const RETRY_PAUSE: Duration = Duration::from_millis(1);
/// Timeout of one request to the holder of a directory, and the pause before the next.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// A holder that has not answered for this long is reported as stuck.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long one attempt to ask for a directory may take.
const DELEGATE_ATTEMPT: Duration = Duration::from_secs(5);
/// How often deadlines are checked that this node carries out alone.
const TICK: Duration = Duration::from_millis(50);
/// How often it is checked whether directories are unused.
const IDLE_TICK: Duration = Duration::from_secs(1);

impl Node {
    /// Decides a command here, or submits it to the log.
    pub(super) async fn decide(
        &self,
        mut command: Command,
        limit: Duration,
    ) -> Result<Outcome, SubmitError> {
        let deadline = Instant::now() + limit;
        loop {
            let now = self.submitter.clock.boot();
            command = match self.replica.decide(command, now) {
                Decision::Here(outcome) => return Ok(outcome),
                Decision::Wait(command) => {
                    sleep(RETRY_PAUSE).await;
                    command
                }
                Decision::Record(command, files) => {
                    self.record(files).await?;
                    command
                }
                Decision::InLog { command, under_way, here } => {
                    let mark = Mark { submitter: &self.submitter, under_way };
                    if let Command::OpenFile { file, directory: true, .. } = &command {
                        self.wait_for_changes_in(*file, deadline).await?;
                    }
                    let left = deadline.saturating_duration_since(Instant::now());
                    let decided = Box::pin(self.submitter.submit(command.clone(), left)).await?;
                    mark.end();
                    let in_the_way = match decided {
                        Outcome::Refused(Refusal::Delegated) => self.delegated_against(&command),
                        Outcome::Refused(Refusal::ObjectNameNotFound) => {
                            self.replica.state().delegation_that_may_hide(self.life, &command)
                        }
                        _ => None,
                    };
                    if in_the_way.is_none() && decided != Outcome::Refused(Refusal::Delegated) {
                        self.ask_for_directory(&command);
                        return Ok(join(here, decided));
                    }
                    if let Some(dir) = in_the_way {
                        Box::pin(self.recall(dir, deadline)).await?;
                    }
                    command
                }
            };
            if Instant::now() >= deadline {
                return Err(SubmitError::Unknown);
            }
        }
    }

    /// Waits for the changes that this node has decided alone in a directory, before the log grants a lease on it. The
    /// directory must be marked, so that no further ones begin.
    async fn wait_for_changes_in(
        &self,
        dir: FileKey,
        deadline: Instant,
    ) -> Result<(), SubmitError> {
        while self.replica.with_local(|local| local.is_changing(dir)) == Some(true) {
            if Instant::now() >= deadline {
                return Err(SubmitError::Unknown);
            }
            sleep(RETRY_PAUSE).await;
        }
        Ok(())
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
        if self.replica.with_local(|local| local.holds_file_of(open)) == Some(true) {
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

    /// Has the holder of a directory return it, because a command concerns something beneath it.
    async fn recall(&self, dir: FileKey, deadline: Instant) -> Result<(), SubmitError> {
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
                () = sleep_until(deadline) => return Err(SubmitError::Unknown),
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

    /// Returns a directory that another node needs. Goes on even if that node stops waiting.
    pub(super) async fn return_directory(&self, dir: FileKey) -> Result<(), SubmitError> {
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

/// Carries out deadlines of what this node decides alone, asks for further ids, and returns unused directories.
pub(super) async fn tick_alone(submitter: Arc<Submitter>) {
    loop {
        if submitter.replica.with_local(|local| local.is_unused()) != Some(false) {
            // Without anything to decide about, there is nothing to do but to return directories.
            let _ = timeout(IDLE_TICK, submitter.replica.decided_alone()).await;
        }
        shared_ticks::sleep(TICK).await;
        let now = submitter.clock.boot();
        submitter.replica.tick_local(now);
        let old = submitter.replica.with_local(|local| local.long_open(now)).unwrap_or_default();
        if !old.is_empty() {
            sometimes!("durable_open_is_recorded_late");
            let submitter = Arc::clone(&submitter);
            // Deadlines must not wait for the log. If this life has ended, nothing needs to be recorded.
            tokio::spawn(async move { local_machine::record(&submitter, old).await });
        }
        let idle = submitter.replica.with_local(|local| {
            let dir = local.idle(now)?;
            local.begin_return(dir).then_some(dir)
        });
        if let Some(Some(dir)) = idle
            && local_machine::give_back(&submitter, dir).await.is_err()
        {
            return;
        }
        if let Some(Some((dir, place))) = submitter.replica.with_local(|local| local.to_renew()) {
            let submitter = Arc::clone(&submitter);
            tokio::spawn(async move { delegate(&submitter, dir, place).await });
        }
    }
}

/// Asks the log for a directory, unless such a request is under way. Without the directory, commands go on being decided
/// in the log. The request is repeated until its outcome is known, because [`Mark`] relies on that.
async fn delegate(submitter: &Submitter, dir: FileKey, place: Place) {
    let Ok(_delegating) = submitter.delegating.try_lock() else { return };
    let (id, command) = (submitter.next_id(), Command::Delegate { dir, place });
    loop {
        let decided = submitter.submit_as(id, command.clone(), DELEGATE_ATTEMPT).await;
        if decided != Err(SubmitError::Unknown) {
            tracing::debug!(%dir, ?decided, "asked to decide alone beneath a directory");
            return;
        }
    }
}

/// Marks what a command on its way to the log concerns: meanwhile, this node decides nothing about that alone.
struct Mark<'a> {
    submitter: &'a Arc<Submitter>,
    under_way: UnderWay,
}

impl Mark<'_> {
    /// The command's outcome is known.
    fn end(mut self) {
        let under_way = std::mem::take(&mut self.under_way);
        if !under_way.is_empty() {
            self.submitter.replica.with_local(|local| local.end_under_way(&under_way));
        }
    }
}

impl Drop for Mark<'_> {
    /// Without an outcome, the command may be applied at any time. This node therefore returns the directory: the log
    /// refuses submits that are older than the next delegation.
    fn drop(&mut self) {
        let under_way = std::mem::take(&mut self.under_way);
        if under_way.is_empty() {
            return;
        }
        let submitter = Arc::clone(self.submitter);
        tokio::spawn(async move {
            // A request for the directory that is under way may be older than the command.
            drop(submitter.delegating.lock().await);
            let to_return = submitter.replica.with_local(|local| {
                local.held_above(&under_way).filter(|dir| local.begin_return(*dir))
            });
            if let Some(Some(dir)) = to_return {
                sometimes!("delegation_ends_because_an_outcome_is_unknown");
                if local_machine::give_back(&submitter, dir).await.is_err() {
                    return;
                }
            }
            submitter.replica.with_local(|local| local.end_under_way(&under_way));
        });
    }
}
