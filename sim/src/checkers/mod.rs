//! The promises of Holdfast, one file each. Some checkers look at storage, log and replicas. History checkers
//! use only what clients did and which responses they got.
//!
//! Each checker has a test that makes it report a violation. [`proofs`] lists the planted bugs that do so in a
//! run.

mod breaks;
mod caches;
mod conflicts;
mod create_once;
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
mod progress;
pub mod proofs;
mod readable_log;
mod recorded_first;
mod recorded_steps;
mod registers;
mod replicas_agree;
mod reply_discipline;
mod right_owner;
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

use crate::event::{At, Event};
pub use locks::BLOCK_SIZE;

/// A promise that was broken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The checker that found the violation.
    pub checker: &'static str,
    /// Description of the violation.
    pub what: String,
    /// True if something did not continue, rather than a promise being broken.
    pub liveness: bool,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// Checks one promise.
pub trait Checker: Send {
    fn name(&self) -> &'static str;

    /// Processes each event in order. The error describes a violation.
    fn observe(&mut self, at: At, event: &Event) -> Result<(), String>;

    /// Processes the end of the run.
    fn finish(&mut self, _at: At) -> Result<(), String> {
        Ok(())
    }

    /// True if the checker tests that work continues, rather than that results are right.
    fn is_liveness(&self) -> bool {
        false
    }
}

/// All checkers.
pub struct Checkers(Vec<Box<dyn Checker>>);

impl Checkers {
    /// The list of all checkers.
    pub fn all() -> Checkers {
        Checkers(vec![
            Box::new(replicas_agree::ReplicasAgree::default()),
            Box::new(kept_logs::KeptLogs::default()),
            Box::new(readable_log::ReadableLog),
            Box::new(log_time::LogTime::default()),
            Box::new(fresh_ids::FreshIds::default()),
            Box::new(takeover::Takeover),
            Box::new(ended_silence::EndedSilence::default()),
            Box::new(breaks::Breaks::default()),
            Box::new(single_issuer::SingleIssuer::default()),
            Box::new(fenced_silence::FencedSilence::default()),
            Box::new(lease_discipline::LeaseDiscipline),
            Box::new(reply_discipline::ReplyDiscipline),
            Box::new(registers::Registers::default()),
            Box::new(kept_back::KeptBack::default()),
            Box::new(handles::Handles::default()),
            Box::new(create_once::CreateOnce::default()),
            Box::new(locks::Locks::default()),
            Box::new(right_owner::RightOwner),
            Box::new(sole_holders::SoleHolders::default()),
            Box::new(listings::Listings::default()),
            Box::new(watches::Watches::default()),
            Box::new(epochs::Epochs::default()),
            Box::new(honest_answers::HonestAnswers),
            Box::new(stalls::Stalls::default()),
            Box::new(progress::Progress::default()),
            Box::new(caches::Caches::default()),
            Box::new(conflicts::Conflicts::default()),
            Box::new(logons::Logons::default()),
            Box::new(submits::Submits),
            Box::new(recorded_steps::RecordedSteps::default()),
            Box::new(recorded_first::RecordedFirst::default()),
            Box::new(stable_moves::StableMoves::default()),
            Box::new(slow_storage::SlowStorage),
            Box::new(model::Model),
        ])
    }

    pub fn observe(&mut self, at: At, event: &Event) -> Result<(), Violation> {
        self.each(|checker| checker.observe(at, event))
    }

    pub fn finish(&mut self, at: At) -> Result<(), Violation> {
        self.each(|checker| checker.finish(at))
    }

    /// Names of the checkers, in the order in which they judge.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|checker| checker.name())
    }

    fn each(
        &mut self,
        mut judge: impl FnMut(&mut dyn Checker) -> Result<(), String>,
    ) -> Result<(), Violation> {
        for checker in &mut self.0 {
            let checker = checker.as_mut();
            judge(checker).map_err(|what| Violation {
                checker: checker.name(),
                what,
                liveness: checker.is_liveness(),
            })?;
        }
        Ok(())
    }
}
