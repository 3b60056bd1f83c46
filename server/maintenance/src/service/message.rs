//! The verdict that a host's service sees, and the texts of its notifications.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_admin::health::{self, HealthState};
use holdfast_admin::{AdminError, format_timestamp, pb};
use holdfast_host::config::NodeConfig;
use holdfast_host::notification::Notification;
use holdfast_system::input::printable;

use crate::incident::{Incident, Occasion, topic_of};

pub struct Verdict {
    pub state: HealthState,
    /// Empty while the node does not know it.
    cluster_name: String,
    /// The finding and the advice of each problem, the most urgent first.
    problems: Vec<(String, String)>,
}

impl Verdict {
    pub fn of(
        config: &NodeConfig,
        status: Result<&pb::StatusReply, &AdminError>,
        now: Duration,
    ) -> Verdict {
        let status = match status {
            Ok(status) => status,
            Err(error) => return Verdict::without_node(config, error),
        };
        let health = health::assess(status, now);
        Verdict {
            state: health.state,
            cluster_name: status.cluster_name.clone(),
            problems: health.problems.into_iter().map(|it| (it.finding, it.advice)).collect(),
        }
    }

    fn without_node(config: &NodeConfig, error: &AdminError) -> Verdict {
        let node = config.id.0;
        let advice = format!(
            "Node {node} does not respond on its own host, and no other node is reached from there. See `systemctl \
             status holdfast` on each host. The error is: {error}"
        );
        let problems = vec![(format!("node {node} does not run"), advice)];
        Verdict { state: HealthState::Down, cluster_name: String::new(), problems }
    }

    pub fn topics(&self) -> BTreeSet<String> {
        self.problems.iter().map(|(finding, _)| topic_of(finding)).collect()
    }

    /// `incident` is what the previous message has said.
    pub fn notification(
        &self,
        config: &NodeConfig,
        incident: Option<&Incident>,
        occasion: Occasion,
        now: Duration,
    ) -> Notification {
        let state = self.state.label();
        let topics = self.topics();
        let announced = incident.into_iter().flat_map(|incident| &incident.topics);
        let ended: Vec<&String> = announced.filter(|topic| !topics.contains(*topic)).collect();
        let findings: Vec<&str> = self.problems.iter().map(|(finding, _)| &finding[..]).collect();
        let headline = match (findings.is_empty(), occasion) {
            (true, _) => "all problems are over".to_owned(),
            (false, Occasion::Change) => findings.join("; "),
            (false, Occasion::Reminder) => format!("still: {}", findings.join("; ")),
        };
        let mut body = String::new();
        for (_, advice) in &self.problems {
            body += &format!("{}\n\n", printable(&advice.replace('\n', " ")).replace(". ", ".\n"));
        }
        if !ended.is_empty() {
            body += "No longer the case:\n";
            body.extend(ended.iter().map(|topic| format!("  - {}\n", printable(topic))));
            body += "\n";
        }
        body += &format!(
            "Seen by {} at {}. `holdfast status` shows the current state.\n",
            sender(config),
            format_timestamp(now)
        );
        let name = if self.cluster_name.is_empty() { &config.name } else { &self.cluster_name };
        Notification { state, subject: format!("Holdfast {name} {state}: {headline}"), body }
    }
}

fn sender(config: &NodeConfig) -> String {
    format!("node {} ({})", config.id.0, printable(&config.name))
}

pub fn test(config: &NodeConfig) -> Notification {
    Notification {
        state: "TEST",
        subject: format!("Holdfast {} TEST: notifications arrive", config.name),
        body: format!("This is a test from the host of {}.\n", sender(config)),
    }
}
