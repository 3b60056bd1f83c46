//! Draws a run as SVG: a lane for each node and client, and markers for faults and the end. The colours are defined
//! by the page around it.

use std::fmt::Write as _;
use std::time::Duration;

use super::page::escaped;
use super::report::{DiagnosisReport, EventActor};
use super::world_view::{NodeCondition, TimeSpan, spans};
use crate::event::SimTime;

/// All lengths are in units of the picture, which the page scales.
const WIDTH: f64 = 1000.0;
const LEFT_MARGIN: f64 = 70.0;
const RIGHT_MARGIN: f64 = 12.0;
const TOP_MARGIN: f64 = 26.0;
const LANE_HEIGHT: f64 = 20.0;
const LANE_PITCH: f64 = 27.0;

struct TimeAxis {
    from: SimTime,
    to: SimTime,
}

impl TimeAxis {
    fn x(&self, at: SimTime) -> f64 {
        let part = at.saturating_sub(self.from).as_secs_f64();
        let whole = (self.to - self.from).as_secs_f64().max(0.001);
        LEFT_MARGIN + (WIDTH - LEFT_MARGIN - RIGHT_MARGIN) * (part / whole).min(1.0)
    }

    /// Draws a part of a lane, with a text that is shown under the mouse pointer.
    fn draw_span<T>(
        &self,
        svg: &mut String,
        row: usize,
        span: &TimeSpan<T>,
        class: &str,
        title: &str,
    ) {
        let x = self.x(span.from);
        let end = self.x(span.to);
        let y = TOP_MARGIN + LANE_PITCH * row as f64;
        let width = (end - x).max(0.5);
        let from = span.from.as_secs_f64();
        let to = span.to.as_secs_f64();
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(
            svg,
            r#"<rect class="{class}" x="{x:.1}" y="{y}" width="{width:.1}" height="{LANE_HEIGHT}"><title>{title}, {from:.3} to {to:.3} s</title></rect>"#
        );
    }

    /// Draws the time axis with a readable number of ticks.
    fn draw(&self, svg: &mut String, bottom: f64) {
        let whole = (self.to - self.from).as_secs_f64();
        let steps = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 50.0, 100.0];
        let step = steps.into_iter().find(|step| whole / step <= 14.0).unwrap_or(200.0);
        let mut tick = (self.from.as_secs_f64() / step).ceil();
        while tick * step <= self.to.as_secs_f64() {
            let at = tick * step;
            let x = self.x(Duration::from_secs_f64(at));
            let label = if step < 1.0 { format!("{at:.1}") } else { format!("{at:.0}") };
            let _ = writeln!(
                svg,
                r#"<line class="tick" x1="{x:.1}" x2="{x:.1}" y1="{TOP_MARGIN}" y2="{bottom}"/><text class="time" x="{x:.1}" y="{:.1}">{label} s</text>"#,
                bottom + 13.0
            );
            tick += 1.0;
        }
    }
}

impl DiagnosisReport {
    /// The part of the run between two moments as SVG.
    pub fn picture(&self, from: SimTime, to: SimTime) -> String {
        let axis = TimeAxis { from, to };
        let (nodes, clients) = self.lane_counts();
        let rows = 1 + nodes + clients;
        let bottom = TOP_MARGIN + LANE_PITCH * rows as f64;
        let mut svg = format!(
            r#"<svg viewBox="0 0 {WIDTH} {}" role="img" aria-label="nodes, clients and faults over time">"#,
            bottom + 20.0
        );
        svg.push('\n');
        axis.draw(&mut svg, bottom);
        let name = |svg: &mut String, row: usize, name: &str| {
            let y = TOP_MARGIN + LANE_PITCH * row as f64 + LANE_HEIGHT * 0.7;
            let _ = writeln!(svg, r#"<text class="name" x="0" y="{y:.1}">{name}</text>"#);
        };
        name(&mut svg, 0, "faults");
        for node in 0..nodes {
            name(&mut svg, 1 + node, &format!("node {}", node + 1));
            self.draw_node(&axis, &mut svg, node);
        }
        for client in 0..clients {
            name(&mut svg, 1 + nodes + client, &format!("client {client}"));
            self.draw_client(&axis, &mut svg, client, 1 + nodes + client);
        }
        self.draw_markers(&axis, &mut svg, bottom);
        svg + "</svg>\n"
    }

    /// Number of nodes and of clients.
    fn lane_counts(&self) -> (usize, usize) {
        match self.views.last() {
            Some((_, view)) => (view.nodes.len(), view.clients.len()),
            None => (0, 0),
        }
    }

    fn draw_node(&self, axis: &TimeAxis, svg: &mut String, node: usize) {
        let within = (axis.from, axis.to);
        let conditions = spans(&self.views, within, |view| Some(view.nodes.get(node)?.condition));
        for span in conditions {
            let description = span.value.name();
            if span.value != NodeCondition::Down {
                axis.draw_span(svg, 1 + node, &span, &format!("lane n{}", node + 1), description);
            }
            let overlay = match span.value {
                NodeCondition::Up => continue,
                NodeCondition::Down => "down",
                NodeCondition::Frozen => "frozen",
                NodeCondition::Fenced => "fenced",
                NodeCondition::CutOff => "cut",
            };
            axis.draw_span(svg, 1 + node, &span, overlay, description);
        }
        let leads = spans(&self.views, within, |view| {
            let node = view.nodes.get(node)?;
            (node.is_leader && node.condition != NodeCondition::Down).then_some(())
        });
        for span in leads {
            let x = axis.x(span.from);
            let end = axis.x(span.to);
            let y = TOP_MARGIN + LANE_PITCH * (1 + node) as f64 + LANE_HEIGHT;
            let _ = writeln!(
                svg,
                r#"<line class="leads" x1="{x:.1}" x2="{end:.1}" y1="{y}" y2="{y}"><title>believes that it leads</title></line>"#
            );
        }
    }

    fn draw_client(&self, axis: &TimeAxis, svg: &mut String, client: usize, row: usize) {
        let at_node = |node: u64| (node > 0).then_some(node);
        let links =
            spans(&self.views, (axis.from, axis.to), |view| at_node(*view.clients.get(client)?));
        for span in links {
            let node = span.value;
            axis.draw_span(svg, row, &span, &format!("link n{node}"), &format!("at node {node}"));
            let x = axis.x(span.from);
            let end = axis.x(span.to);
            if end - x > 16.0 {
                let y = TOP_MARGIN + LANE_PITCH * row as f64 + LANE_HEIGHT * 0.7;
                let _ = writeln!(
                    svg,
                    r#"<text class="at" x="{:.1}" y="{y:.1}">{node}</text>"#,
                    x + 4.0
                );
            }
        }
    }

    /// Draws the faults, the reported events and the end.
    fn draw_markers(&self, axis: &TimeAxis, svg: &mut String, bottom: f64) {
        let is_shown = |at: SimTime| axis.from <= at && at <= axis.to;
        for (at, description) in self.faults.iter().filter(|(at, _)| is_shown(*at)) {
            let x = axis.x(*at);
            let y = TOP_MARGIN + 4.0;
            let _ = writeln!(
                svg,
                r#"<path class="fault" d="M{x:.1} {:.1}l-5 -10h10z"><title>{:.3} s: {}</title></path>"#,
                y + 10.0,
                at.as_secs_f64(),
                escaped(description)
            );
        }
        let (nodes, _) = self.lane_counts();
        for line in self.lines.iter().filter(|line| is_shown(line.at)) {
            let row = match line.actor {
                EventActor::Node(node) => node as usize,
                EventActor::Client(client) => 1 + nodes + usize::from(client),
                EventActor::Storage | EventActor::Cluster | EventActor::Fault => continue,
            };
            let _ = writeln!(
                svg,
                r#"<circle class="told" cx="{:.1}" cy="{:.1}" r="3.5"><title>{:.3} s: {} {}</title></circle>"#,
                axis.x(line.at),
                TOP_MARGIN + LANE_PITCH * row as f64 + LANE_HEIGHT / 2.0,
                line.at.as_secs_f64(),
                line.actor,
                escaped(&line.description)
            );
        }
        if !self.report.violation.is_empty() && is_shown(self.end) {
            let x = axis.x(self.end);
            let _ = writeln!(
                svg,
                r#"<line class="broken" x1="{x:.1}" x2="{x:.1}" y1="14" y2="{bottom}"/><text class="broken" x="{:.1}" y="11">{}</text>"#,
                x.min(WIDTH - RIGHT_MARGIN),
                escaped(self.report.checker())
            );
        }
    }
}
