//! Draws a run as SVG: a lane for each node and client, and marks for faults and the end. The colours are
//! defined by the page around it.

use std::fmt::Write as _;
use std::time::Duration;

use super::page::escaped;
use super::story::{Story, Who};
use super::world_view::{NodeCondition, Span, spans};
use crate::event::At;

/// All lengths are in units of the picture, which the page scales.
const WIDTH: f64 = 1000.0;
const LEFT: f64 = 70.0;
const RIGHT: f64 = 12.0;
const TOP: f64 = 26.0;
const LANE: f64 = 20.0;
const STEP: f64 = 27.0;

struct Frame {
    from: At,
    to: At,
}

impl Frame {
    fn x(&self, at: At) -> f64 {
        let part = at.saturating_sub(self.from).as_secs_f64();
        let whole = (self.to - self.from).as_secs_f64().max(0.001);
        LEFT + (WIDTH - LEFT - RIGHT) * (part / whole).min(1.0)
    }

    /// Draws a part of a lane, with a text that is shown under the mouse pointer.
    fn block<T>(&self, svg: &mut String, row: usize, span: &Span<T>, class: &str, title: &str) {
        let x = self.x(span.from);
        let end = self.x(span.to);
        let y = TOP + STEP * row as f64;
        let width = (end - x).max(0.5);
        let from = span.from.as_secs_f64();
        let to = span.to.as_secs_f64();
        // Writing to a string cannot fail, here and below.
        let _ = writeln!(
            svg,
            r#"<rect class="{class}" x="{x:.1}" y="{y}" width="{width:.1}" height="{LANE}"><title>{title}, {from:.3} to {to:.3} s</title></rect>"#
        );
    }

    /// Draws the time axis with a readable number of ticks.
    fn axis(&self, svg: &mut String, bottom: f64) {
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
                r#"<line class="tick" x1="{x:.1}" x2="{x:.1}" y1="{TOP}" y2="{bottom}"/><text class="time" x="{x:.1}" y="{:.1}">{label} s</text>"#,
                bottom + 13.0
            );
            tick += 1.0;
        }
    }
}

impl Story {
    /// The part of the run between two moments as SVG.
    pub fn picture(&self, from: At, to: At) -> String {
        let frame = Frame { from, to };
        let (nodes, clients) = self.lanes();
        let rows = 1 + nodes + clients;
        let bottom = TOP + STEP * rows as f64;
        let mut svg = format!(
            r#"<svg viewBox="0 0 {WIDTH} {}" role="img" aria-label="nodes, clients and faults over time">"#,
            bottom + 20.0
        );
        svg.push('\n');
        frame.axis(&mut svg, bottom);
        let name = |svg: &mut String, row: usize, name: &str| {
            let y = TOP + STEP * row as f64 + LANE * 0.7;
            let _ = writeln!(svg, r#"<text class="name" x="0" y="{y:.1}">{name}</text>"#);
        };
        name(&mut svg, 0, "faults");
        for node in 0..nodes {
            name(&mut svg, 1 + node, &format!("node {}", node + 1));
            self.draw_node(&frame, &mut svg, node);
        }
        for client in 0..clients {
            name(&mut svg, 1 + nodes + client, &format!("client {client}"));
            self.draw_client(&frame, &mut svg, client, 1 + nodes + client);
        }
        self.draw_marks(&frame, &mut svg, bottom);
        svg + "</svg>\n"
    }

    /// Number of nodes and of clients.
    fn lanes(&self) -> (usize, usize) {
        match self.sights.last() {
            Some((_, sight)) => (sight.nodes.len(), sight.clients.len()),
            None => (0, 0),
        }
    }

    fn draw_node(&self, frame: &Frame, svg: &mut String, node: usize) {
        let within = (frame.from, frame.to);
        let standing = spans(&self.sights, within, |sight| Some(sight.nodes.get(node)?.standing));
        for span in standing {
            let what = span.what.name();
            if span.what != NodeCondition::Down {
                frame.block(svg, 1 + node, &span, &format!("lane n{}", node + 1), what);
            }
            let over = match span.what {
                NodeCondition::Up => continue,
                NodeCondition::Down => "down",
                NodeCondition::Frozen => "frozen",
                NodeCondition::Fenced => "fenced",
                NodeCondition::CutOff => "cut",
            };
            frame.block(svg, 1 + node, &span, over, what);
        }
        let leads = spans(&self.sights, within, |sight| {
            let node = sight.nodes.get(node)?;
            (node.leads && node.standing != NodeCondition::Down).then_some(())
        });
        for span in leads {
            let x = frame.x(span.from);
            let end = frame.x(span.to);
            let y = TOP + STEP * (1 + node) as f64 + LANE;
            let _ = writeln!(
                svg,
                r#"<line class="leads" x1="{x:.1}" x2="{end:.1}" y1="{y}" y2="{y}"><title>believes that it leads</title></line>"#
            );
        }
    }

    fn draw_client(&self, frame: &Frame, svg: &mut String, client: usize, row: usize) {
        let at_node = |node: u64| (node > 0).then_some(node);
        let links = spans(&self.sights, (frame.from, frame.to), |sight| {
            at_node(*sight.clients.get(client)?)
        });
        for span in links {
            let node = span.what;
            frame.block(svg, row, &span, &format!("link n{node}"), &format!("at node {node}"));
            let x = frame.x(span.from);
            let end = frame.x(span.to);
            if end - x > 16.0 {
                let y = TOP + STEP * row as f64 + LANE * 0.7;
                let _ = writeln!(
                    svg,
                    r#"<text class="at" x="{:.1}" y="{y:.1}">{node}</text>"#,
                    x + 4.0
                );
            }
        }
    }

    /// Draws the faults, the reported events and the end.
    fn draw_marks(&self, frame: &Frame, svg: &mut String, bottom: f64) {
        let is_shown = |at: At| frame.from <= at && at <= frame.to;
        for (at, what) in self.faults.iter().filter(|(at, _)| is_shown(*at)) {
            let x = frame.x(*at);
            let y = TOP + 4.0;
            let _ = writeln!(
                svg,
                r#"<path class="fault" d="M{x:.1} {:.1}l-5 -10h10z"><title>{:.3} s: {}</title></path>"#,
                y + 10.0,
                at.as_secs_f64(),
                escaped(what)
            );
        }
        let (nodes, _) = self.lanes();
        for line in self.lines.iter().filter(|line| is_shown(line.at)) {
            let row = match line.who {
                Who::Node(node) => node as usize,
                Who::Client(client) => 1 + nodes + usize::from(client),
                Who::Storage | Who::Cluster | Who::Fault => continue,
            };
            let _ = writeln!(
                svg,
                r#"<circle class="told" cx="{:.1}" cy="{:.1}" r="3.5"><title>{:.3} s: {} {}</title></circle>"#,
                frame.x(line.at),
                TOP + STEP * row as f64 + LANE / 2.0,
                line.at.as_secs_f64(),
                line.who,
                escaped(&line.what)
            );
        }
        if !self.report.violation.is_empty() && is_shown(self.end) {
            let x = frame.x(self.end);
            let _ = writeln!(
                svg,
                r#"<line class="broken" x1="{x:.1}" x2="{x:.1}" y1="14" y2="{bottom}"/><text class="broken" x="{:.1}" y="11">{}</text>"#,
                x.min(WIDTH - RIGHT),
                escaped(self.report.checker())
            );
        }
    }
}
