//! Formats the diagnosis as text.

use std::fmt::Write as _;

use super::story::Story;
use super::world_view::NodeCondition;

impl Story {
    /// The diagnosis as lines for a terminal.
    pub fn to_text(&self) -> String {
        let mut text = format!("{}\n\n{}\n\n", self.headline(), self.circumstances());
        let last = self.lines.len().saturating_sub(1);
        for (place, line) in self.lines.iter().enumerate() {
            let broken = place == last && line.at == self.end && !self.report.violation.is_empty();
            let mark = if broken { '!' } else { ' ' };
            let at = line.at.as_secs_f64();
            let who = line.who.to_string();
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{mark}{at:>9.3} s  {who:<9}  {}", line.what);
        }
        if self.left_out > 0 {
            let _ = writeln!(
                text,
                "  ({} more lines between the first ones are left out)",
                self.left_out
            );
        }
        if let Some((_, sight)) = self.sights.last() {
            let nodes = sight.nodes.iter().zip(1..).map(|(node, number)| {
                let leads =
                    if node.leads && node.standing != NodeCondition::Down { ", leads" } else { "" };
                format!("node {number} {}{leads}", node.standing.name())
            });
            let clients = sight.clients.iter().zip(0..).map(|(node, number)| match node {
                0 => format!("client {number} nowhere"),
                node => format!("client {number} at node {node}"),
            });
            let all: Vec<String> = nodes.chain(clients).collect();
            let _ = writeln!(text, "\nat the end: {}", all.join("; "));
        }
        text
    }
}
