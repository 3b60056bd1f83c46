//! Explains the outcome of a run: the operations on the file in question, the faults, and the state of nodes and
//! clients. The result is a text, or a page with a picture.
//!
//! A diagnosis is kept only on request. It does not change the run.

mod narrator;
mod page;
mod picture;
mod report;
#[cfg(test)]
mod tests;
mod text;
mod world_view;

use std::time::Duration;

use crate::event::{SimEvent, SimTime};
use crate::plan::Plan;
use crate::report::RunReport;
use narrator::{EventDescription, EventNarrator};
pub use report::{DiagnosisLine, DiagnosisReport, EventActor};
pub use world_view::{NodeCondition, NodeView, WorldView};

/// Events that are older than this at the end are reported only if the violation mentions them.
const RELEVANT_WINDOW: Duration = Duration::from_secs(5);
/// Maximum number of lines in a report.
const LINES_MAX: usize = 60;

/// Collects events while the run continues, up to the first violation.
pub struct DiagnosisCollector {
    plan: Plan,
    narrator: EventNarrator,
    narrations: Vec<(SimTime, EventDescription)>,
    /// States of the world, each with the time at which it began.
    views: Vec<(SimTime, WorldView)>,
    /// True if the last event violated a property.
    has_violation: bool,
}

impl DiagnosisCollector {
    pub fn new(plan: Plan) -> DiagnosisCollector {
        let narrations = Vec::new();
        let views = Vec::new();
        DiagnosisCollector {
            plan,
            narrator: EventNarrator::default(),
            narrations,
            views,
            has_violation: false,
        }
    }

    /// Adds the next event.
    pub fn observe(&mut self, at: SimTime, event: &SimEvent) {
        // A detail is reported only if it is the event that violates a property.
        if self.narrations.last().is_some_and(|(_, last)| last.is_detail) {
            self.narrations.pop();
        }
        self.narrations.push((at, self.narrator.describe(event)));
    }

    /// Adds the current state of the world.
    pub fn record_view(&mut self, at: SimTime, view: WorldView) {
        if self.views.last().is_none_or(|(_, last)| *last != view) {
            self.views.push((at, view));
        }
    }

    /// Records that the last event violated a property.
    pub fn record_violation(&mut self) {
        self.has_violation = true;
    }

    /// Returns everything that concerns the end of the run.
    pub fn into_report(self, report: &RunReport) -> DiagnosisReport {
        let last = self.narrations.last().filter(|_| self.has_violation).cloned();
        let (end, subject) = match last {
            Some((at, narration)) => (at, Some(narration)),
            None => (Duration::from_millis(report.simulated_millis), None),
        };
        let faults =
            self.narrations.iter().filter(|(_, narration)| narration.actor == EventActor::Fault);
        let faults = faults.map(|(at, narration)| (*at, narration.description.clone())).collect();
        let is_relevant = |at: SimTime, narration: &EventDescription| {
            let is_late = at + RELEVANT_WINDOW >= end;
            (is_late && narration.concerns(subject.as_ref()))
                || narration.is_mentioned(&report.violation, subject.as_ref())
        };
        let mut lines: Vec<DiagnosisLine> = self
            .narrations
            .iter()
            .filter(|(at, narration)| !narration.is_detail && is_relevant(*at, narration))
            .map(|(at, narration)| DiagnosisLine {
                at: *at,
                actor: narration.actor,
                description: narration.description.clone(),
            })
            .collect();
        if let Some(narration) = subject.as_ref().filter(|narration| narration.is_detail) {
            lines.push(DiagnosisLine {
                at: end,
                actor: narration.actor,
                description: narration.description.clone(),
            });
        }
        let omitted_lines = lines.len().saturating_sub(LINES_MAX);
        if omitted_lines > 0 {
            // The first lines show where a value came from, the last ones what happened to it.
            let leading_lines = if subject.is_some() { LINES_MAX / 4 } else { 0 };
            lines.drain(leading_lines..leading_lines + omitted_lines);
        }
        let plan = self.plan;
        let views = self.views;
        let report = report.clone();
        DiagnosisReport { plan, report, end, lines, omitted_lines, faults, views }
    }
}
