//! The buttons of the live page, which inject faults into the cluster that this process has
//! started.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use quick_xml::escape::escape;
use tokio::time::timeout;

use crate::fault::{Fault, FaultLayer};
use crate::fault_injector::FaultInjector;
use crate::proxy::FaultProxy;
use crate::scheduled_fault::{FaultTarget, FaultTrigger, ScheduledFault};
use crate::timeline::{RoundTimeline, TimelineEvent};

/// How long it may take to find the leader. There may be none at the moment.
const LEADER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Injects faults on request of the page.
pub struct FaultControls {
    pub cluster: Arc<FaultInjector>,
    pub proxy: Arc<FaultProxy>,
    pub timeline: Arc<RoundTimeline>,
}

impl FaultControls {
    /// Injects a fault, and returns a description for the user.
    pub async fn inject(&self, fault: Fault, target: FaultTarget) -> String {
        let mut scheduled = ScheduledFault::new(fault, FaultTrigger::After(Duration::ZERO));
        if fault.layer() != FaultLayer::Node {
            self.proxy.add_fault(scheduled);
            return format!(
                "{fault}: {}. It begins with the next fitting message of a client at {}.",
                fault.help(),
                self.proxy.address
            );
        }
        let serving = self.proxy.preferred_node();
        let found =
            timeout(LEADER_LOOKUP_TIMEOUT, self.cluster.resolve_target(target, serving)).await;
        let node = found.unwrap_or(serving);
        scheduled.target = FaultTarget::Node(node);
        if fault == Fault::Freeze {
            // Freeze before the event is recorded: the response to any later request counts as service.
            self.cluster.inject(&scheduled, node).await;
        }
        self.timeline.record(TimelineEvent::FaultInjected { fault, point: None, node });
        self.proxy.redirect_from(node);
        if fault != Fault::Freeze {
            let cluster = Arc::clone(&self.cluster);
            tokio::spawn(async move { cluster.inject(&scheduled, node).await });
        }
        let target_text =
            if fault.has_target() { format!(" (node {})", node.0) } else { String::new() };
        format!("{fault}{target_text}: {}.", fault.help())
    }

    /// Begins to undo all faults.
    pub fn heal(&self) -> String {
        self.proxy.begin_round(Vec::new());
        let cluster = Arc::clone(&self.cluster);
        tokio::spawn(async move { cluster.undo_faults().await });
        "Frozen nodes go on, drained ones serve again, and no further fault is to come.".to_owned()
    }

    /// The buttons as HTML.
    pub fn html(&self) -> String {
        let mut text = "<section id=\"faults\">\n<h2>Break something</h2>\n<fieldset>\n".to_owned();
        for (layer, title) in [
            (FaultLayer::Node, "A node"),
            (FaultLayer::Connection, "The next connection"),
            (FaultLayer::Response, "The next answer"),
        ] {
            let _ = writeln!(text, "<p><span class=\"quiet\">{title}</span>");
            if layer == FaultLayer::Node {
                text += &self.node_selector_html();
            }
            for fault in Fault::ALL.into_iter().filter(|fault| fault.layer() == layer) {
                let help = escape(fault.help());
                let _ = writeln!(
                    text,
                    "<button value=\"faults/{fault}\" title=\"{help}\">{fault}</button>"
                );
            }
            text += "</p>\n";
        }
        text + "<p><button value=\"heal\">End all faults</button></p>\n</fieldset>\n\
                <p role=\"status\" class=\"quiet\"></p>\n</section>"
    }

    fn node_selector_html(&self) -> String {
        let mut text = "<select aria-label=\"Node\">\n\
                        <option value=\"serving\">that serves clients</option>\n\
                        <option value=\"leader\">that leads</option>\n"
            .to_owned();
        for node in self.cluster.nodes.addresses().into_keys() {
            let _ = writeln!(text, "<option value=\"{0}\">node {0}</option>", node.0);
        }
        text + "</select>\n"
    }
}
