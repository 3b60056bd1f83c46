//! Formats the diagnosis as text.

use std::fmt::Write as _;

use super::report::DiagnosisReport;
use super::world_view::NodeCondition;

impl DiagnosisReport {
    /// The diagnosis as lines for a terminal.
    pub fn to_text(&self) -> String {
        let mut text = format!("{}\n\n{}\n\n", self.headline(), self.run_summary());
        let last = self.lines.len().saturating_sub(1);
        for (index, line) in self.lines.iter().enumerate() {
            let is_violation =
                index == last && line.at == self.end && !self.report.violation.is_empty();
            let marker = if is_violation { '!' } else { ' ' };
            let at = line.at.as_secs_f64();
            let actor = line.actor.to_string();
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{marker}{at:>9.3} s  {actor:<9}  {}", line.description);
        }
        if self.omitted_lines > 0 {
            let _ = writeln!(
                text,
                "  ({} more lines between the first ones are left out)",
                self.omitted_lines
            );
        }
        if let Some((_, view)) = self.views.last() {
            let nodes = view.nodes.iter().zip(1..).map(|(node, number)| {
                let leads = if node.is_leader && node.condition != NodeCondition::Down {
                    ", leads"
                } else {
                    ""
                };
                format!("node {number} {}{leads}", node.condition.name())
            });
            let clients = view.clients.iter().zip(0..).map(|(node, number)| match node {
                0 => format!("client {number} nowhere"),
                node => format!("client {number} at node {node}"),
            });
            let all: Vec<String> = nodes.chain(clients).collect();
            let _ = writeln!(text, "\nat the end: {}", all.join("; "));
        }
        text
    }
}
