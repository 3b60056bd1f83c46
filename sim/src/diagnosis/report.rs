//! The content of a diagnosis, before it is formatted.

use super::world_view::WorldView;
use crate::event::SimTime;
use crate::plan::Plan;
use crate::report::RunReport;

/// A reported event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiagnosisLine {
    pub at: SimTime,
    pub actor: EventActor,
    pub description: String,
}

/// Component that an event belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EventActor {
    Client(u8),
    Node(u64),
    Storage,
    Cluster,
    Fault,
}

impl std::fmt::Display for EventActor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            EventActor::Client(number) => write!(f, "client {number}"),
            EventActor::Node(number) => write!(f, "node {number}"),
            EventActor::Storage => f.write_str("storage"),
            EventActor::Cluster => f.write_str("cluster"),
            EventActor::Fault => f.write_str("fault"),
        }
    }
}

/// Describes what led to the outcome of a run.
pub struct DiagnosisReport {
    pub plan: Plan,
    pub report: RunReport,
    /// When the property was violated, or the run ended.
    pub end: SimTime,
    pub lines: Vec<DiagnosisLine>,
    /// Number of lines that were left out.
    pub omitted_lines: usize,
    /// All faults, for the picture.
    pub faults: Vec<(SimTime, String)>,
    pub views: Vec<(SimTime, WorldView)>,
}

impl DiagnosisReport {
    /// The violation in one line.
    pub fn headline(&self) -> String {
        match self.report.violation.as_str() {
            "" => "every promise was kept".to_owned(),
            violation => violation.to_owned(),
        }
    }

    /// Seed, size and duration of the run in one line.
    pub fn run_summary(&self) -> String {
        let plan = &self.plan;
        let planted = plan.planted.map(|bug| format!(" with {} planted", bug.name()));
        format!(
            "seed {}{}: {} nodes, {} clients, {} faults; {} after {:.3} s",
            plan.seed,
            planted.unwrap_or_default(),
            plan.nodes,
            plan.clients,
            plan.faults.len(),
            if self.report.violation.is_empty() { "it ended" } else { "it went wrong" },
            self.end.as_secs_f64()
        )
    }
}
