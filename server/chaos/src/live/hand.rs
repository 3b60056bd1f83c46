//! The buttons of the live page: each lets a fault happen to the cluster that this process has started.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use quick_xml::escape::escape;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::fault::{Fault, Place};
use crate::proxy::Proxy;
use crate::strike::{Begin, Strike, Target};
use crate::timeline::{Event, Timeline};

/// How long it may take to find the leader. There may be none at the moment.
const LEADER_WAIT: Duration = Duration::from_secs(1);

/// Lets faults happen at once.
pub struct Hand {
    pub cluster: Arc<Cluster>,
    pub proxy: Arc<Proxy>,
    pub timeline: Arc<Timeline>,
}

impl Hand {
    /// Begins a fault. Returns what happens, for people.
    pub async fn strike(&self, fault: Fault, target: Target) -> String {
        let mut strike = Strike::new(fault, Begin::After(Duration::ZERO));
        if fault.place() != Place::Node {
            self.proxy.add_strike(strike);
            return format!(
                "{fault}: {}. It begins with the next fitting message of a client at {}.",
                fault.help(),
                self.proxy.address
            );
        }
        let serving = self.proxy.serving();
        let found = timeout(LEADER_WAIT, self.cluster.target(target, serving)).await;
        let node = found.unwrap_or(serving);
        strike.node = Target::Node(node);
        if fault == Fault::Freeze {
            // Done at once. Answers that are under way must not count as service after the fault.
            self.cluster.strike(&strike, node).await;
        }
        self.timeline.note(Event::Struck { fault, moment: None, node });
        self.proxy.leave(node);
        if fault != Fault::Freeze {
            let cluster = Arc::clone(&self.cluster);
            tokio::spawn(async move { cluster.strike(&strike, node).await });
        }
        let place = if fault.has_target() { format!(" (node {})", node.0) } else { String::new() };
        format!("{fault}{place}: {}.", fault.help())
    }

    /// Begins to undo all faults.
    pub fn heal(&self) -> String {
        self.proxy.begin_round(Vec::new());
        let cluster = Arc::clone(&self.cluster);
        tokio::spawn(async move { cluster.undo_faults().await });
        "Frozen nodes go on, drained ones serve again, and no further fault is to come.".to_owned()
    }

    /// The buttons as HTML.
    pub fn controls(&self) -> String {
        let mut text = "<section id=\"faults\">\n<h2>Break something</h2>\n<fieldset>\n".to_owned();
        for (place, title) in [
            (Place::Node, "A node"),
            (Place::Connection, "The next connection"),
            (Place::Answer, "The next answer"),
        ] {
            let _ = writeln!(text, "<p><span class=\"quiet\">{title}</span>");
            if place == Place::Node {
                text += &self.choice_of_node();
            }
            for fault in Fault::ALL.into_iter().filter(|fault| fault.place() == place) {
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

    fn choice_of_node(&self) -> String {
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
