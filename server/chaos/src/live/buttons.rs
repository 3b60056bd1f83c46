//! The buttons of the live page, which use the control interface.

use std::fmt::Write as _;

use holdfast_proto::types::NodeId;
use quick_xml::escape::escape;

use crate::fault::{Fault, FaultLayer};

pub fn html(nodes: impl Iterator<Item = NodeId>) -> String {
    let mut selector = Some(node_selector_html(nodes));
    let mut text = "<section id=\"faults\">\n<h2>Break something</h2>\n<fieldset>\n".to_owned();
    for (layer, title) in [
        (FaultLayer::Node, "A node"),
        (FaultLayer::Connection, "A connection"),
        (FaultLayer::Response, "The next answer"),
    ] {
        let _ = writeln!(text, "<p><span class=\"quiet\">{title}</span>");
        text.extend(selector.take());
        for fault in Fault::ALL.into_iter().filter(|fault| fault.layer() == layer) {
            let help = escape(fault.help());
            let target = if fault.has_target() { " data-has-target" } else { "" };
            let _ = writeln!(
                text,
                "<button value=\"faults/{fault}\" title=\"{help}\"{target}>{fault}</button>"
            );
        }
        text += "</p>\n";
    }
    text + "<p><button value=\"heal\">End all faults</button></p>\n</fieldset>\n\
            <p role=\"status\" class=\"quiet\"></p>\n</section>"
}

fn node_selector_html(nodes: impl Iterator<Item = NodeId>) -> String {
    let mut text = "<select aria-label=\"Node\">\n\
                    <option value=\"serving\">that serves clients</option>\n\
                    <option value=\"leader\">that leads</option>\n"
        .to_owned();
    for node in nodes {
        let _ = writeln!(text, "<option value=\"{0}\">node {0}</option>", node.0);
    }
    text + "</select>\n"
}
