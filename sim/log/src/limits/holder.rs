//! The limits and timers of a node that holds delegations (`docs/design/delegation.md`).

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use holdfast_cluster::command::Command;
use holdfast_cluster::delegated_machine::{
    ClaimResult, CommandRoute, CreateTarget, DelegatedMachine, DelegationPolicy, TreePolicy,
};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::limits;

use super::{LimitCase, NODE, VOLUME, numbered_file, open};
use crate::{samples, tree};

const BACKOFF: Duration = Duration::from_secs(2);
const BACKOFF_DOUBLINGS: u32 = 8;
/// Longer than the pause between two requests for delegations.
const MOMENT: Duration = Duration::from_millis(10);
const CLAIMS_MAX: usize = 32_768;
const OPENS_MAX: usize = 16_384;

/// The only node, working in the root.
struct Holder<'a> {
    case: &'a mut LimitCase,
    machine: DelegatedMachine,
    now: Duration,
}

impl Holder<'_> {
    fn new(case: &mut LimitCase) -> Holder<'_> {
        Holder::with_policy(case, TreePolicy::Never)
    }

    fn with_policy(case: &mut LimitCase, trees: TreePolicy) -> Holder<'_> {
        let log = &case.log;
        let policy = DelegationPolicy { backoff: BACKOFF, trees };
        let machine =
            DelegatedMachine::new(log.incarnation_of(NODE), policy, log.state.clone(), log.index);
        Holder { case, machine, now: BACKOFF }
    }

    fn perform(&mut self, command: Command) -> Result<()> {
        self.case.perform(command.clone())?;
        self.machine.update_replicated(self.case.log.state.clone(), self.case.log.index);
        self.machine.finish_request(&command, self.now);
        Ok(())
    }

    /// The delegation that two opens make the node request, after a pause.
    fn request_after(&mut self, pause: Duration) -> Option<Command> {
        self.now += pause;
        let command = open(numbered_file(0));
        self.machine.request_before(CreateTarget::of(&command)?, self.now);
        self.machine.next_request().or_else(|| {
            (0..2).for_each(|_| self.machine.request_after(&command, self.now));
            self.machine.next_request()
        })
    }

    fn renewal(&mut self) -> Option<Command> {
        self.machine.renew_if_due();
        self.machine.next_request()
    }

    fn acquire_after(&mut self, pause: Duration) -> Result<()> {
        let request = self.request_after(pause).context("a node requests no delegation")?;
        self.perform(request)
    }

    fn recall(&mut self) -> Result<()> {
        let (dir, _) = tree::root(VOLUME);
        ensure!(
            self.machine.start_recall(dir, self.now) && !self.machine.start_recall(dir, self.now)
        );
        self.perform(Command::RecordFiles { files: Vec::new(), returned_directory: Some(dir) })?;
        self.machine.finish_return(dir, self.now);
        Ok(())
    }

    /// None if the log must decide.
    fn decide(&mut self, command: Command) -> Option<Outcome> {
        match self.machine.decide(command, self.now).0 {
            CommandRoute::Decided { outcome, .. } => Some(outcome),
            _ => None,
        }
    }

    /// False if the node does not try.
    fn claim(&mut self, number: usize, result: ClaimResult) -> bool {
        let attempt = self.machine.begin_claim(&open(numbered_file(number)), self.now);
        attempt.inspect(|attempt| self.machine.finish_claim(attempt, result, self.now)).is_some()
    }
}

/// Nodes do not pass a directory back and forth.
pub fn backoffs(case: &mut LimitCase) -> Result<()> {
    let mut holder = Holder::new(case);
    holder.acquire_after(MOMENT)?;
    for recalls in 0..BACKOFF_DOUBLINGS + 3 {
        ensure!(holder.request_after(MOMENT).is_none(), "a node requests what it holds");
        holder.recall()?;
        let backoff = BACKOFF * 2u32.pow(recalls.min(BACKOFF_DOUBLINGS));
        let early = holder.request_after(backoff - MOMENT);
        ensure!(
            matches!(early, Some(Command::DelegateShared { .. })),
            "{early:?} during the backoff"
        );
        holder.acquire_after(MOMENT)?;
        ensure!(
            holder.case.log.state.delegation(tree::root(VOLUME).0).is_some(),
            "a backoff is too long"
        );
    }
    holder.recall()?;
    holder.acquire_after(MOMENT)?;
    holder.recall()?;
    ensure!(
        holder.request_after(BACKOFF - MOMENT).is_none(),
        "a recalled shared delegation returns at once"
    );
    holder.acquire_after(MOMENT)
}

/// Nodes do not pass a volume back and forth.
pub fn volume_backoffs(case: &mut LimitCase) -> Result<()> {
    let mut holder = Holder::with_policy(case, TreePolicy::VolumesIfAlone);
    let command = open(numbered_file(0));
    let create = CreateTarget::of(&command).context("no CREATE")?;
    for recalls in 0..BACKOFF_DOUBLINGS + 3 {
        let request = holder.request_after(MOMENT);
        ensure!(
            matches!(request, Some(Command::DelegateTree { .. })),
            "{request:?} after the backoff"
        );
        request.into_iter().try_for_each(|request| holder.perform(request))?;
        holder.recall()?;
        holder.now += BACKOFF * 2u32.pow(recalls.min(BACKOFF_DOUBLINGS)) - MOMENT;
        holder.machine.request_before(create, holder.now);
        // The directory at the top of the volume has a backoff of its own.
        while let Some(request) = holder.machine.next_request() {
            ensure!(
                !matches!(request, Command::DelegateTree { .. }),
                "a volume is requested during its backoff"
            );
            holder.machine.finish_request(&request, holder.now);
        }
    }
    Ok(())
}

/// Claims pause after a node has not replied, and end before the other nodes must remember too many.
pub fn claims(case: &mut LimitCase) -> Result<()> {
    let mut holder = Holder::new(case);
    holder.acquire_after(MOMENT)?;
    holder.recall()?;
    holder.acquire_after(MOMENT)?;
    ensure!(holder.claim(0, ClaimResult::Unavailable) && !holder.claim(0, ClaimResult::Granted));
    holder.now += BACKOFF;
    ensure!(holder.claim(0, ClaimResult::Granted) && !holder.claim(0, ClaimResult::Granted));
    ensure!(holder.decide(open(numbered_file(0))).is_some(), "a claimed file needs the log");
    ensure!(holder.machine.start_returning_idle(holder.now).is_empty());
    let further = (1..=CLAIMS_MAX).take_while(|number| holder.claim(*number, ClaimResult::Granted));
    ensure!(2 + further.count() == CLAIMS_MAX);
    ensure!(holder.machine.start_returning_idle(holder.now).len() == 1);
    Ok(())
}

/// A node keeps no more opens than it can record soon, and asks for new ids before it has used up its range.
pub fn opens_and_ids(case: &mut LimitCase) -> Result<()> {
    let mut holder = Holder::new(case);
    holder.acquire_after(MOMENT)?;
    for _ in 0..limits::DELEGATED_IDS / 2 {
        ensure!(holder.renewal().is_none(), "a node asks for ids too early");
        let Some(Outcome::Granted(grant)) = holder.decide(open(numbered_file(0))) else {
            bail!("an open needs the log")
        };
        holder.decide(samples::close(grant.open)).context("a close needs the log")?;
    }
    let renewal = holder.renewal().context("a node does not ask for ids")?;
    holder.perform(renewal)?;
    ensure!(holder.renewal().is_none(), "a node ignores its new ids");
    let delegated = (0..=OPENS_MAX).map_while(|number| holder.decide(open(numbered_file(number))));
    ensure!(delegated.count() == OPENS_MAX);
    Ok(())
}
