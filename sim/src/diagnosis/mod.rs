//! Explains how a run came to its end: the operations on the file in question, the faults, and the state of
//! nodes and clients. The result is a text, or a page with a picture.
//!
//! A diagnosis is kept only on request. It does not change the run.

mod narrator;
mod page;
mod picture;
mod story;
#[cfg(test)]
mod tests;
mod text;
mod world_view;

use std::time::Duration;

use crate::event::{At, Event};
use crate::plan::Plan;
use crate::report::Report;
use narrator::{Narration, Narrator};
pub use story::{Line, Story, Who};
pub use world_view::{NodeCondition, NodeView, WorldView};

/// Events that are older than this at the end are reported only if the violation mentions them.
const BEFORE: Duration = Duration::from_secs(5);
/// Maximum number of lines in a report.
const LINES_MAX: usize = 60;

/// Collects events while the run continues, up to the first violation.
pub struct Diagnosis {
    plan: Plan,
    teller: Narrator,
    told: Vec<(At, Narration)>,
    /// States of the world, each with the time at which it began.
    sights: Vec<(At, WorldView)>,
    /// True if the last event broke a promise.
    broken: bool,
}

impl Diagnosis {
    pub fn new(plan: Plan) -> Diagnosis {
        let told = Vec::new();
        let sights = Vec::new();
        Diagnosis { plan, teller: Narrator::default(), told, sights, broken: false }
    }

    /// Adds the next event.
    pub fn observe(&mut self, at: At, event: &Event) {
        // A detail is reported only if it is the event that breaks a promise.
        if self.told.last().is_some_and(|(_, last)| last.is_detail) {
            self.told.pop();
        }
        self.told.push((at, self.teller.hear(event)));
    }

    /// Adds the present state of the world.
    pub fn see(&mut self, at: At, sight: WorldView) {
        if self.sights.last().is_none_or(|(_, last)| *last != sight) {
            self.sights.push((at, sight));
        }
    }

    /// Records that the last event broke a promise.
    pub fn note_broken(&mut self) {
        self.broken = true;
    }

    /// Returns everything that concerns the end of the run.
    pub fn tell(self, report: &Report) -> Story {
        let last = self.told.last().filter(|_| self.broken).cloned();
        let (end, subject) = match last {
            Some((at, told)) => (at, Some(told)),
            None => (Duration::from_millis(report.millis), None),
        };
        let faults = self.told.iter().filter(|(_, told)| told.who == Who::Fault);
        let faults = faults.map(|(at, told)| (*at, told.what.clone())).collect();
        let is_worth_telling = |at: At, told: &Narration| {
            let is_late = at + BEFORE >= end;
            (is_late && told.concerns(subject.as_ref()))
                || told.is_mentioned(&report.violation, subject.as_ref())
        };
        let mut lines: Vec<Line> = self
            .told
            .iter()
            .filter(|(at, told)| !told.is_detail && is_worth_telling(*at, told))
            .map(|(at, told)| Line { at: *at, who: told.who, what: told.what.clone() })
            .collect();
        if let Some(told) = subject.as_ref().filter(|told| told.is_detail) {
            lines.push(Line { at: end, who: told.who, what: told.what.clone() });
        }
        let left_out = lines.len().saturating_sub(LINES_MAX);
        if left_out > 0 {
            // The first lines show where a value came from, the last ones what happened to it.
            let kept = if subject.is_some() { LINES_MAX / 4 } else { 0 };
            lines.drain(kept..kept + left_out);
        }
        let plan = self.plan;
        let sights = self.sights;
        let report = report.clone();
        Story { plan, report, end, lines, left_out, faults, sights }
    }
}
