//! Judges a round's history against what clients were promised. Checkers see what clients saw and
//! nothing else.
//!
//! The reference model cannot replace them: it has no cached data, values of FileId, clock or half-written blocks, so it
//! cannot check for a stale cache, a FileId that is issued twice, a handle that outlives its timeout, or what a torn block
//! may hold.

mod creates;
mod handles;
mod locks;
mod registers;
mod responses;
#[cfg(test)]
mod testing;

use std::fmt;

use super::history::{ClientEvent, ClientId, HistoryRecord, RoundTime};

/// What kind of promise was broken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ViolationKind {
    LostHandle,
    LostWrite,
    TornWrite,
    DoubledCreate,
    BrokenLock,
    StaleCache,
    BadAnswer,
    /// Clients or nodes did not come back at all.
    Stuck,
}

impl ViolationKind {
    pub const ALL: [ViolationKind; 8] = [
        ViolationKind::LostHandle,
        ViolationKind::LostWrite,
        ViolationKind::TornWrite,
        ViolationKind::DoubledCreate,
        ViolationKind::BrokenLock,
        ViolationKind::StaleCache,
        ViolationKind::BadAnswer,
        ViolationKind::Stuck,
    ];

    /// Name of the kind in result files.
    pub fn name(self) -> &'static str {
        match self {
            ViolationKind::LostHandle => "lost-handle",
            ViolationKind::LostWrite => "lost-write",
            ViolationKind::TornWrite => "torn-write",
            ViolationKind::DoubledCreate => "doubled-create",
            ViolationKind::BrokenLock => "broken-lock",
            ViolationKind::StaleCache => "stale-cache",
            ViolationKind::BadAnswer => "bad-answer",
            ViolationKind::Stuck => "stuck",
        }
    }

    pub fn from_name(name: &str) -> Option<ViolationKind> {
        ViolationKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// A promise that was broken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub kind: ViolationKind,
    pub description: String,
}

impl Violation {
    pub fn new(kind: ViolationKind, description: impl Into<String>) -> Violation {
        Violation { kind, description: description.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.description)
    }
}

/// A rule that reads the history record by record.
trait HistoryChecker {
    fn observe(
        &mut self,
        at: RoundTime,
        client: ClientId,
        event: &ClientEvent,
    ) -> Option<Violation>;
}

/// All violations in a history, each once.
pub fn check_history(records: &[HistoryRecord]) -> Vec<Violation> {
    let mut checkers: [Box<dyn HistoryChecker>; 5] = [
        Box::<handles::HandleChecker>::default(),
        Box::<registers::RegisterChecker>::default(),
        Box::<creates::CreateChecker>::default(),
        Box::<locks::LockChecker>::default(),
        Box::<responses::ResponseChecker>::default(),
    ];
    let mut violations = Vec::new();
    for HistoryRecord { at, client, event } in records {
        for checker in &mut checkers {
            let violation = checker.observe(*at, *client, event);
            violations.extend(violation.filter(|violation| !violations.contains(violation)));
        }
    }
    violations
}
