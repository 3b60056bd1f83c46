//! `holdfast status --check`: one line and an exit status, as monitoring systems expect.

use std::process::ExitCode;
use std::time::Duration;

use holdfast_admin::pb::node::Standing;
use holdfast_admin::{AdminClient, pb};
use holdfast_cli::block_on;
use holdfast_cli::node_selector::NodeSelector;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::certificates::{EXPIRY_WARNING_PERIOD, format_date};

use super::status_warnings::reported_troubles;

/// How long the node may take to check its domain. Monitoring systems usually wait 10 s for a
/// check.
const DOMAIN_CHECK_TIMEOUT: Duration = Duration::from_secs(6);

/// State of a node and its cluster. The numbers are the exit status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HealthState {
    Good = 0,
    /// The node works, but an administrator should act.
    NeedsAttention = 1,
    /// The node serves no clients, or has no quorum.
    Down = 2,
}

/// Prints one line about the node and its cluster. The exit status is the [`HealthState`].
pub fn run(node: &NodeSelector) -> ExitCode {
    let result = block_on(async {
        let mut client = node.connect().await?;
        let status = client.status().await?;
        let (health, findings) = assess(&status, HostClock.wall());
        if health == HealthState::Down || status.arbiter || !status.in_domain {
            return Ok((health, findings));
        }
        let troubles = domain_troubles(&mut client).await;
        Ok(match health {
            _ if troubles.is_empty() => (health, findings),
            HealthState::Good => (HealthState::NeedsAttention, troubles),
            _ => (health, [findings, troubles].concat()),
        })
    });
    let (health, findings) =
        result.unwrap_or_else(|error| (HealthState::Down, vec![error.to_string()]));
    println!("{}", format_check_line(health, &findings));
    ExitCode::from(health as u8)
}

/// What keeps users of the domain from logging on to the node.
async fn domain_troubles(client: &mut AdminClient) -> Vec<String> {
    let troubles = match tokio::time::timeout(DOMAIN_CHECK_TIMEOUT, client.domain_status()).await {
        Ok(Ok(domain)) => domain.troubles,
        Ok(Err(error)) => vec![error.to_string()],
        Err(_) => vec![format!(
            "not checked within {} s: see `holdfast domain status`",
            DOMAIN_CHECK_TIMEOUT.as_secs()
        )],
    };
    troubles.iter().map(|trouble| format!("domain: {trouble}")).collect()
}

fn format_check_line(health: HealthState, findings: &[String]) -> String {
    let label = match health {
        HealthState::Good => "OK",
        HealthState::NeedsAttention => "WARNING",
        HealthState::Down => "CRITICAL",
    };
    format!("{label}: {}", findings.join("; ").replace('\n', "; "))
}

/// Judges a node by its status. `now` is the time since the Unix epoch.
fn assess(status: &pb::StatusReply, now: Duration) -> (HealthState, Vec<String>) {
    let down = down_reason(status);
    let mut findings = collect_warnings(status, now);
    let health = match (&down, findings.is_empty()) {
        (Some(_), _) => HealthState::Down,
        (None, false) => HealthState::NeedsAttention,
        (None, true) => HealthState::Good,
    };
    findings.splice(0..0, down);
    if findings.is_empty() {
        let activity = if status.arbiter { "votes" } else { "serves clients" };
        findings.push(format!("node {} {activity}, and no trouble is known", status.node));
    }
    (health, findings)
}

/// Whether the node is up, and a one-line summary. `now` is the time since the Unix epoch.
pub fn summarize(status: &pb::StatusReply, now: Duration) -> (bool, String) {
    let node = status.node;
    let activity = if status.arbiter { "Votes" } else { "Serves clients" };
    match assess(status, now) {
        (HealthState::Down, findings) => (false, findings.join("; ")),
        (HealthState::NeedsAttention, findings) => (
            true,
            format!("{activity} as node {node}, but needs attention: {}", findings.join("; ")),
        ),
        (HealthState::Good, _) => (true, format!("{activity} as node {node}")),
    }
}

/// Why the node serves no clients, or has no quorum. None if it does its work.
fn down_reason(status: &pb::StatusReply) -> Option<String> {
    let node = status.node;
    if let Some(missing) = status.missing_volumes.first() {
        return Some(format!("node {node} waits for volume {}: {}", missing.volume, missing.why));
    }
    if status.waits_for_storage {
        return Some(format!("node {node} waits for its storage, which does not answer"));
    }
    if status.waits_to_be_added {
        return Some(format!("node {node} waits for `holdfast node add {node}`"));
    }
    if !status.unreached.is_empty() {
        let unreachable: Vec<String> =
            status.unreached.iter().map(|it| it.node.to_string()).collect();
        return Some(format!("no quorum: node {node} does not reach {}", unreachable.join(", ")));
    }
    let joined = status.incarnation != 0 || status.arbiter;
    if !joined || (status.arbiter && status.leader == 0) {
        return Some(format!("no quorum: node {node} finds no leader"));
    }
    match (status.serving || status.arbiter, status.withdrawn) {
        (true, _) => None,
        (false, true) => Some(format!("node {node} is drained: `holdfast node resume {node}`")),
        (false, false) => Some(format!("node {node} serves no clients")),
    }
}

/// The problems of all nodes that this status reports.
fn collect_warnings(status: &pb::StatusReply, now: Duration) -> Vec<String> {
    let mut troubles = Vec::new();
    if !status.log_trouble.is_empty() {
        troubles.push(format!("log: {}", status.log_trouble));
    }
    if !status.listen_trouble.is_empty() {
        troubles.push(format!("clients cannot connect to {}", status.listen_trouble));
    }
    let expiries = [
        ("certificate of this node", status.certificate_until_micros),
        ("authority of the certificates", status.authority_until_micros),
    ];
    for (what, valid_until) in
        expiries.map(|(what, valid_until)| (what, Duration::from_micros(valid_until)))
    {
        if !valid_until.is_zero() && valid_until < now + EXPIRY_WARNING_PERIOD {
            troubles.push(format!("{what}: valid until {}", format_date(valid_until)));
        }
    }
    troubles.extend(super::status::volume_troubles(status).map(|it| format!("volume {it}")));
    troubles.extend(status.unfit_volumes.iter().map(|unfit| {
        format!("volume {} is not continuously available: {}", unfit.volume, unfit.why)
    }));
    troubles.extend(status.nodes.iter().filter_map(|node| {
        let is_itself = node.id == status.node;
        node_warning(node).filter(|_| !is_itself).map(|what| format!("node {} {what}", node.id))
    }));
    troubles
        .extend(reported_troubles(status).map(|(node, trouble)| format!("node {node}: {trouble}")));
    troubles.extend(status.fencing_failures.iter().map(|failure| {
        format!("fencing node {} fails, and its files are blocked: {}", failure.node, failure.why)
    }));
    let unassigned = status.addresses.iter().filter(|address| address.node == 0);
    troubles.extend(unassigned.map(|address| format!("no node has address {}", address.address)));
    let outdated = status.outdated_nodes.iter();
    troubles.extend(outdated.map(|node| format!("node {node} runs an older program than others")));
    troubles
}

fn node_warning(node: &pb::Node) -> Option<&'static str> {
    match (node.role.as_str(), node.standing()) {
        // An arbiter never joins, so its absence is only known without a quorum.
        ("arbiter" | "removed", _) => None,
        (_, Standing::Live) if node.withdrawn => Some("is drained"),
        (_, Standing::Live) => None,
        (_, Standing::Suspected) => Some("does not answer, and its files are blocked"),
        (_, Standing::Fenced | Standing::Left | Standing::Unknown) => Some("does not run"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);

    fn node(id: u64, standing: Standing) -> pb::Node {
        let mut node = pb::Node { id, role: "votes".to_owned(), ..pb::Node::default() };
        node.set_standing(standing);
        node
    }

    fn serving() -> pb::StatusReply {
        pb::StatusReply {
            node: 1,
            incarnation: 5,
            serving: true,
            leader: 2,
            nodes: vec![node(1, Standing::Live), node(2, Standing::Live)],
            ..pb::StatusReply::default()
        }
    }

    #[test]
    fn troubles_of_every_node_need_attention() {
        assert_eq!(assess(&serving(), NOW).0, HealthState::Good);
        type Change = fn(&mut pb::StatusReply);
        let cases: [(&str, Change); 7] = [
            ("node 2 does not run", |status| status.nodes[1].set_standing(Standing::Fenced)),
            ("node 2 is drained", |status| status.nodes[1].withdrawn = true),
            ("log: the disk is full", |status| status.log_trouble = "the disk is full".to_owned()),
            ("valid until 1970-01-01", |status| status.certificate_until_micros = 1),
            ("no node has address 192.0.2.9", |status| {
                let address = "192.0.2.9".to_owned();
                status.addresses = vec![pb::Address { address, ..pb::Address::default() }];
            }),
            ("node 2: the disk is full", |status| {
                status.nodes[1].troubles = vec!["the disk is full".to_owned()];
            }),
            ("node 2 runs an older program", |status| status.outdated_nodes = vec![2]),
        ];
        for (expected, change) in cases {
            let mut status = serving();
            change(&mut status);
            let (health, findings) = assess(&status, NOW);
            assert_eq!(health, HealthState::NeedsAttention, "{expected}");
            assert!(format_check_line(health, &findings).starts_with("WARNING: "), "{findings:?}");
            assert!(findings.join(" ").contains(expected), "no {expected} in {findings:?}");
        }
        let mut removed = serving();
        removed.nodes.push(pb::Node { role: "removed".to_owned(), ..node(3, Standing::Left) });
        removed.nodes.push(pb::Node { role: "arbiter".to_owned(), ..node(4, Standing::Unknown) });
        assert_eq!(assess(&removed, NOW).0, HealthState::Good);
    }

    #[test]
    fn a_node_that_does_not_serve_or_has_no_quorum_is_down() {
        let unreached = vec![pb::Unreached { node: 2, ..pb::Unreached::default() }];
        for (expected, status) in [
            ("serves no clients", pb::StatusReply { serving: false, ..serving() }),
            ("is drained", pb::StatusReply { serving: false, withdrawn: true, ..serving() }),
            ("no quorum: node 1 does not reach 2", pb::StatusReply { unreached, ..serving() }),
            ("finds no leader", pb::StatusReply { node: 1, ..pb::StatusReply::default() }),
            ("waits for its storage", pb::StatusReply { waits_for_storage: true, ..serving() }),
        ] {
            let (health, findings) = assess(&status, NOW);
            assert_eq!(health, HealthState::Down, "{expected}");
            assert!(findings[0].contains(expected), "no {expected} in {findings:?}");
        }
        assert_eq!(format_check_line(HealthState::Down, &["a\nb".to_owned()]), "CRITICAL: a; b");
    }
}
