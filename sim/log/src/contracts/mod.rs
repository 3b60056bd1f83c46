//! What each log entry must do, judged by the states before and after it.
//!
//! Contracts scan the tables where the machine uses an index. [`queries`] checks the queries that they share with it.

mod addresses;
mod admission;
mod breaks;
mod creates;
pub mod delegations;
mod grants;
mod guards;
mod lookups;
mod names;
mod nodes;
mod obstacles;
mod open_ends;
mod open_requests;
mod promises;
mod queries;
mod reclaims;
mod restores;
mod sessions;
mod settings;
mod snapshots;
mod storage_steps;
mod versions;

use anyhow::Result;
use holdfast_cluster::command::{Command, NodeIncarnation};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::{
    ApplyResult, ClusterState, CommandEntry, FileState, Lease, LeaseId, Open,
};
use holdfast_proto::types::{FileKey, LeaseState};

use crate::log::{check_snapshot, submitter_of};
use crate::since;
use crate::tree::NameTree;
pub use lookups::{check_lookup, lookup_of};
pub use nodes::unfenced_after;
use obstacles::Obstacles;
pub use versions::is_withheld;

/// The state after one entry in this many is encoded and decoded.
const SNAPSHOT_ONE_IN: u64 = 16;
/// Most states last for several entries, and these checks cost more than all others together.
const STATE_CHECKS_ONE_IN: u64 = 4;

/// One applied entry.
pub struct LogTransition<'a> {
    pub before: &'a ClusterState,
    pub after: &'a ClusterState,
    pub index: u64,
    pub entry: &'a CommandEntry,
    pub result: &'a ApplyResult,
}

impl LogTransition<'_> {
    fn command(&self) -> &Command {
        &self.entry.command
    }

    fn outcome(&self) -> &Outcome {
        &self.result.outcome
    }

    fn submitter(&self) -> NodeIncarnation {
        submitter_of(self.entry.submit)
    }

    fn has_version(&self, version: u32) -> bool {
        self.before.version() >= version
    }

    /// The command, unless it was refused or waits.
    fn successful_command(&self) -> Option<&Command> {
        obstacles::is_success(self.outcome()).then_some(self.command())
    }

    /// True if no request was waiting, and no close waits. All that the entry has changed is then the work of its own command.
    fn is_isolated(&self) -> bool {
        self.before.waits().next().is_none()
            && self.before.closing_opens().is_empty()
            && self.after.closing_opens().is_empty()
    }

    /// The entry's own command and those whose wait it has ended, with their outcomes.
    fn decisions(&self) -> impl Iterator<Item = (&Command, &Outcome)> {
        let resolved = self.result.effects.iter().filter_map(|effect| match effect {
            Effect::WaitResolved { wait, outcome } => {
                Some((&self.before.wait(*wait)?.command, outcome))
            }
            _ => None,
        });
        [(self.command(), self.outcome())].into_iter().chain(resolved)
    }
}

/// The contracts, with what they remember of earlier entries.
#[derive(Default)]
pub struct ContractChecker {
    submits: admission::SubmitOutcomes,
    name_changes: lookups::NameChanges,
    lost_caches: open_ends::LostPageCaches,
}

impl ContractChecker {
    pub fn check(&mut self, step: &LogTransition<'_>, tree: &NameTree) -> Result<()> {
        if !self.submits.check_admission(step)? {
            return Ok(());
        }
        if step.index.is_multiple_of(STATE_CHECKS_ONE_IN) {
            step.after.check_invariants()?;
            queries::check(step.after)?;
        }
        if step.index.is_multiple_of(SNAPSHOT_ONE_IN) {
            check_snapshot(&step.after.without_submit_histories())?;
        }
        self.obstacles_of(step).check(step.outcome())?;
        self.name_changes.check(step)?;
        if promises::check(step)? == promises::PromiseEffect::Kept {
            // The other contracts know only the opens that the log has had before.
            self.lost_caches.record_fence(step);
            return delegations::check(step);
        }
        self.lost_caches.check_open_ends(step)?;
        if step.has_version(since::LOOKUP_VALIDATION) {
            step.decisions()
                .try_for_each(|(command, outcome)| check_lookup(command, outcome, tree))?;
        }
        addresses::check(step)?;
        breaks::check(step)?;
        creates::check_transient_open(step)?;
        delegations::check(step)?;
        grants::check(step)?;
        guards::check(step)?;
        names::check(step)?;
        nodes::check(step)?;
        open_requests::check(step)?;
        reclaims::check(step)?;
        restores::check(step)?;
        sessions::check(step)?;
        settings::check(step)?;
        snapshots::check(step)?;
        storage_steps::check(step)
    }

    fn obstacles_of(&self, step: &LogTransition<'_>) -> Obstacles {
        let mut obstacles = Obstacles::default();
        let is_outdated = self.name_changes.is_outdated(step);
        addresses::add_obstacles(step, &mut obstacles);
        creates::add_obstacles(step, is_outdated, &mut obstacles);
        delegations::add_obstacles(step, &mut obstacles);
        guards::add_obstacles(step, &mut obstacles);
        names::add_obstacles(step, is_outdated, &mut obstacles);
        nodes::add_obstacles(step, &mut obstacles);
        open_requests::add_obstacles(step, &mut obstacles);
        breaks::add_obstacles(step, &mut obstacles);
        reclaims::add_obstacles(step, &mut obstacles);
        restores::add_obstacles(step, is_outdated, &mut obstacles);
        sessions::add_obstacles(step, &mut obstacles);
        settings::add_obstacles(step, &mut obstacles);
        snapshots::add_obstacles(step, &mut obstacles);
        storage_steps::add_obstacles(step, &mut obstacles);
        obstacles
    }
}

fn opens_of(state: &ClusterState, file: FileKey) -> impl Iterator<Item = &Open> {
    state.file(file).into_iter().flat_map(FileState::opens)
}

fn leases_of(state: &ClusterState, file: FileKey) -> impl Iterator<Item = (LeaseId, &Lease)> {
    state.file(file).into_iter().flat_map(FileState::leases)
}

fn lease_of<'a>(state: &'a ClusterState, open: &Open) -> Option<&'a Lease> {
    state.lease(open.lease_id()?).map(|(_, lease)| lease)
}

/// True if the lease or oplock of the open has these flags.
fn caches(state: &ClusterState, open: &Open, flags: LeaseState) -> bool {
    lease_of(state, open).is_some_and(|lease| lease.state.contains(flags))
}

fn server_of(open: &Open) -> Option<NodeIncarnation> {
    open.bound_to().map(|(incarnation, _)| incarnation)
}

fn has_locks(state: &ClusterState, file: FileKey) -> bool {
    state.file(file).is_some_and(|file| !file.locks().is_empty())
}
