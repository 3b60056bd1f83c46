//! The properties that Holdfast guarantees, with one checker per file. Some checkers look at storage, log and
//! replicas. History checkers use only what clients did and which responses they got.
//!
//! Each checker has a test that makes it report a violation. [`detected_bugs`] lists the planted bugs that do so in
//! a run.

mod addresses;
mod backups;
mod breaks;
mod caches;
mod conflicts;
mod create_once;
pub mod detected_bugs;
mod ended_silence;
mod epochs;
mod fenced_silence;
mod fresh_ids;
mod handles;
mod honest_answers;
mod kept_back;
mod kept_logs;
mod lease_discipline;
mod listings;
mod locks;
mod log_time;
mod logons;
mod model;
mod moving_volumes;
mod progress;
mod readable_log;
mod recorded_first;
mod recorded_steps;
mod registers;
mod replicas_agree;
mod reply_discipline;
mod right_owner;
pub mod shortcut_bugs;
mod single_issuer;
mod slow_storage;
mod sole_holders;
mod stable_moves;
mod stalls;
mod submits;
mod takeover;
#[cfg(test)]
pub(crate) mod testing;
mod watches;

use std::fmt;

use holdfast_model::invariants::InvariantViolation;

use crate::event::{SimEvent, SimTime};
pub use locks::BLOCK_SIZE;

/// How a run violates a property, described for the developer who has to find the cause.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct PropertyViolation(pub String);

/// Whether a property still holds.
pub type CheckResult = Result<(), PropertyViolation>;

impl From<InvariantViolation> for PropertyViolation {
    fn from(InvariantViolation(description): InvariantViolation) -> PropertyViolation {
        PropertyViolation(description)
    }
}

/// A violation, together with the checker that found it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckerViolation {
    /// The checker that found the violation.
    pub checker: &'static str,
    /// Description of the violation.
    pub description: String,
    /// True for a violation of liveness (work did not finish), false for one of safety.
    pub is_liveness: bool,
}

impl fmt::Display for CheckerViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.description)
    }
}

/// Checks one property.
pub trait Checker: Send {
    fn name(&self) -> &'static str;

    /// Processes each event in order. The error describes a violation.
    fn observe(&mut self, at: SimTime, event: &SimEvent) -> CheckResult;

    /// Processes the end of the run.
    fn finish(&mut self, _at: SimTime) -> CheckResult {
        Ok(())
    }

    /// True if the checker tests liveness (work finishes) and not safety (results are right).
    fn is_liveness(&self) -> bool {
        false
    }
}

/// All checkers.
pub struct CheckerSet(Vec<Box<dyn Checker>>);

impl CheckerSet {
    /// The list of all checkers.
    pub fn all() -> CheckerSet {
        CheckerSet(vec![
            Box::new(replicas_agree::ReplicaAgreementChecker::default()),
            Box::new(kept_logs::LogDurabilityChecker::default()),
            Box::new(readable_log::ReadableLogChecker),
            Box::new(log_time::LogTimeChecker::default()),
            Box::new(fresh_ids::UniqueOpenIdChecker::default()),
            Box::new(takeover::TakeoverChecker),
            Box::new(ended_silence::EndedOpenChecker::default()),
            Box::new(breaks::BreakTimeoutChecker::default()),
            Box::new(single_issuer::SingleIssuerChecker::default()),
            Box::new(fenced_silence::FencedNodeChecker::default()),
            Box::new(lease_discipline::StorageLeaseChecker),
            Box::new(reply_discipline::ResponseLeaseChecker),
            Box::new(registers::RegisterChecker::default()),
            Box::new(kept_back::WriteBackChecker::default()),
            Box::new(handles::HandleDurabilityChecker::default()),
            Box::new(create_once::CreateOnceChecker::default()),
            Box::new(locks::LockExclusionChecker::default()),
            Box::new(right_owner::ReclaimOwnerChecker),
            Box::new(sole_holders::ExclusiveOpenChecker::default()),
            Box::new(listings::ListingChecker::default()),
            Box::new(watches::ChangeNotifyChecker::default()),
            Box::new(epochs::LeaseEpochChecker::default()),
            Box::new(honest_answers::ValidResponseChecker),
            Box::new(stalls::RecoveryTimeChecker::default()),
            Box::new(progress::ProgressChecker::default()),
            Box::new(caches::CacheCoherenceChecker::default()),
            Box::new(conflicts::FalseConflictChecker::default()),
            Box::new(logons::PreviousSessionChecker::default()),
            Box::new(submits::ResubmissionChecker),
            Box::new(recorded_steps::DutyOutcomeChecker::default()),
            Box::new(recorded_first::PersistentOpenLoggedChecker::default()),
            Box::new(stable_moves::SyncBeforeReleaseChecker::default()),
            Box::new(slow_storage::StorageStallChecker),
            Box::new(model::ReferenceModelChecker),
            Box::new(backups::ShadowCopyChecker::default()),
            Box::new(addresses::FloatingAddressChecker),
            Box::new(moving_volumes::MovingVolumeChecker),
        ])
    }

    pub fn observe(&mut self, at: SimTime, event: &SimEvent) -> Result<(), CheckerViolation> {
        self.run_each(|checker| checker.observe(at, event))
    }

    pub fn finish(&mut self, at: SimTime) -> Result<(), CheckerViolation> {
        self.run_each(|checker| checker.finish(at))
    }

    /// Names of the checkers, in the order in which they run.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|checker| checker.name())
    }

    fn run_each(
        &mut self,
        mut check: impl FnMut(&mut dyn Checker) -> CheckResult,
    ) -> Result<(), CheckerViolation> {
        for checker in &mut self.0 {
            let checker = checker.as_mut();
            check(checker).map_err(|PropertyViolation(description)| CheckerViolation {
                checker: checker.name(),
                description,
                is_liveness: checker.is_liveness(),
            })?;
        }
        Ok(())
    }
}
