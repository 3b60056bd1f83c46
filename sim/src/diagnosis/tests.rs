//! Tests the diagnosis from its events to its page.

use super::*;
use crate::checkers::testing::*;
use crate::event::{ClientWriteOutcome, SimHandleId};

fn view(condition: NodeCondition, client: u64) -> WorldView {
    let other = NodeView { condition: NodeCondition::Up, is_leader: true };
    WorldView {
        nodes: vec![NodeView { condition, is_leader: false }, other],
        clients: vec![client],
    }
}

/// A write is acknowledged, all machines lose power, and an older value is read again.
fn sample_report() -> DiagnosisReport {
    let mut diagnosis =
        DiagnosisCollector::new(Plan { nodes: 2, clients: 1, ..Plan::from_seed(1, None) });
    diagnosis.record_view(ms(500), view(NodeCondition::Up, 1));
    diagnosis.record_view(ms(9_000), view(NodeCondition::Frozen, 0));
    let fault = |description: &str| SimEvent::Fault { description: description.to_owned() };
    let events = [
        (600, write_invoked(1, 7, 11)),
        (700, write_ended(1, ClientWriteOutcome::Acknowledged)),
        (800, write_invoked(2, 7, 12)),
        (900, write_ended(2, ClientWriteOutcome::Acknowledged)),
        (950, write_invoked(3, 7, 13)),
        (1_000, fault("long ago <b>")),
        (9_000, fault("everything loses power")),
        (
            9_100,
            client(
                1,
                crate::event::ClientEvent::HandleConfirmed {
                    handle: SimHandleId(7),
                    sent: ms(9_050),
                },
            ),
        ),
        (9_500, read(8, 11, 9_400)),
    ];
    for (at, event) in &events {
        diagnosis.observe(ms(*at), event);
    }
    diagnosis.record_violation();
    let violation = "registers: it held Stamp(11), although Stamp(12) was sent".to_owned();
    diagnosis.into_report(&RunReport { seed: 1, violation, ..RunReport::default() })
}

#[test]
fn only_events_related_to_the_violation_are_reported() {
    let lines: Vec<String> =
        sample_report().lines.into_iter().map(|line| line.description).collect();
    assert_eq!(
        lines,
        [
            "writes 11 to block 0 of f",
            "learns that 11 is written, in block 0 of f",
            "writes 12 to block 0 of f",
            "learns that 12 is written, in block 0 of f",
            "everything loses power",
            "reads 11 in block 0 of f",
        ]
    );
}

#[test]
fn the_text_marks_the_violation() {
    let text = sample_report().to_text();
    assert!(text.starts_with("registers: it held Stamp(11)"), "{text}");
    assert!(text.contains("!    9.500 s  client 2   reads 11"), "{text}");
    assert!(text.contains("node 1 frozen; node 2 up, leads; client 0 nowhere"), "{text}");
}

#[test]
fn the_page_is_self_contained_and_well_formed() {
    let page = sample_report().to_html();
    assert!(page.contains("long ago &lt;b&gt;") && !page.contains("long ago <b>"));
    for outside in ["http", "<script", "@import", "src="] {
        assert!(!page.contains(outside), "{outside}");
    }
    for element in ["svg", "title", "text", "pattern", "defs", "table", "p"] {
        let opened = page.matches(&format!("<{element} ")).count()
            + page.matches(&format!("<{element}>")).count();
        assert_eq!(opened, page.matches(&format!("</{element}>")).count(), "{element}");
    }
    assert!(page.contains("class=\"frozen\"") && page.contains("class=\"broken\""));
}
