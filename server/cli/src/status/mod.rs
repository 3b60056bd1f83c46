//! `holdfast status`: shows one node's view of its cluster.

pub mod check;
mod details;
pub(crate) mod fencing;

use anyhow::anyhow;
use clap::Args;
use holdfast_admin::health;
use holdfast_admin::pb::node::Standing;
use holdfast_admin::{AdminError, pb};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::certificates::{CertificateDirectory, format_date, parse_pem_certificates};
use holdfast_proto::types::Guid;
use holdfast_terminal::json;
use holdfast_terminal::listing::{Headings, TableColumns, format_table};
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};
use serde_json::{Value, json};

use crate::address;
use crate::volume;

/// What to show.
#[derive(Args)]
pub struct StatusArguments {
    #[command(flatten)]
    pub node: NodeSelector,
    /// Print a JSON object, for programs
    #[arg(long)]
    json: bool,
    /// Print one line for monitoring. Exit status: 0 (good), 1 (works, but needs attention), 2
    /// (serves no clients, or has no quorum; on an arbiter: no node serves clients)
    #[arg(long, conflicts_with = "json")]
    pub check: bool,
    /// Also show incarnations, process ids, the log index, and the steps of past fencings
    #[arg(short, long, conflicts_with_all = ["json", "check"])]
    verbose: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verbosity {
    Normal,
    Verbose,
}

pub fn run(arguments: StatusArguments) -> CommandResult {
    block_on(async {
        let connected = arguments.node.connect().await;
        let mut client = connected.map_err(|error| match error.downcast_ref() {
            Some(AdminError::NodeUnreachable { .. }) => {
                startup_error(&arguments.node).unwrap_or(error)
            }
            _ => error,
        })?;
        let status = client.status().await?;
        if arguments.json {
            json::print(&status_json(&status));
        } else {
            let verbosity = if arguments.verbose { Verbosity::Verbose } else { Verbosity::Normal };
            print!("{}", format_status(&status, verbosity));
        }
        Ok(())
    })
}

/// Why a node cannot start, if its certificate has expired. Whatever else cannot be read here, the node's log reports.
fn startup_error(node: &NodeSelector) -> Option<anyhow::Error> {
    let config = node.config().ok()?;
    let (identity, _) = CertificateDirectory::at(config.certificates?).read().ok()?;
    let end = parse_pem_certificates(identity.as_bytes()).ok()?.first()?.not_after;
    (end < HostClock.wall()).then(|| {
        anyhow!(
            "node {} cannot start, because its certificate expired on {}. Renew it with `holdfast cluster certificates \
             issue`",
            config.id.0,
            format_date(end)
        )
    })
}

fn format_status(status: &pb::StatusReply, verbosity: Verbosity) -> String {
    let verdict = health::assess(status, HostClock.wall());
    let mut text = format!("{}: {}\n", verdict.state.label(), verdict.headline);
    // The headline has the first one.
    for problem in health::missing_volumes(status).skip(1) {
        text += &details::format_finding("VOLUME", &problem);
    }
    if status.incarnation == 0 && !status.arbiter || status.waits_to_be_added {
        return text;
    }
    text += &format_cluster(status, verbosity);
    text += &details::format_all(status, &verdict.problems, HostClock.wall());
    text += &format!(
        "opens     {}\nsessions  {}\nshares    {}\nusers     {}\n",
        status.opens, status.sessions, status.shares, status.users
    );
    if status.encryption_required {
        text += "sessions must be encrypted\n";
    }
    if status.encryption == "marked-shares" {
        text += "only shares with --encrypt are encrypted\n";
    }
    if status.unencrypted_accepted {
        text += "clients that cannot encrypt are accepted nevertheless\n";
    }
    let nodes = match verbosity {
        Verbosity::Normal => format_table(&status.nodes, NODE_SUMMARY_COLUMNS, Headings::Omitted),
        Verbosity::Verbose => format_nodes(status, NodeFilter(None)),
    };
    let volumes = volume::format_volumes(&status.moving_volumes);
    text + "\n" + &nodes + &volumes + &address::format_addresses(&status.addresses)
}

fn format_cluster(status: &pb::StatusReply, verbosity: Verbosity) -> String {
    let pb::StatusReply { cluster_name, node, incarnation, applied, .. } = status;
    let state = service_state(status);
    let answering = match verbosity {
        Verbosity::Normal => format!("node {node}, {state}, version {}", status.program),
        Verbosity::Verbose => {
            format!("node {node} (incarnation {incarnation}), {state}, log applied to {applied}")
        }
    };
    let leader = match status.leader {
        0 => "none known".to_owned(),
        leader => format!("node {leader}"),
    };
    let id = format_cluster_id(status);
    format!("\ncluster   {cluster_name} ({id})\nanswering {answering}\nleader    {leader}\n")
}

/// True if the local node cannot serve one of its volumes.
fn lacks_storage(status: &pb::StatusReply) -> bool {
    status.nodes.iter().any(|node| node.id == status.node && !node.volume_troubles.is_empty())
}

/// The cluster's id, in the form that `holdfast cluster init` takes.
fn format_cluster_id(status: &pb::StatusReply) -> String {
    let id = <[u8; 16]>::try_from(&status.cluster_id[..]).map(Guid);
    id.map(|id| id.to_string()).unwrap_or_default()
}

/// Which nodes are shown: one, or all.
#[derive(Clone, Copy)]
pub struct NodeFilter(pub Option<u64>);

impl NodeFilter {
    /// True for a node that is to be shown.
    pub fn matches(self, node: u64) -> bool {
        self.0.is_none_or(|only| only == node)
    }
}

/// A line for each node, and for each fencing that the status reports.
fn format_nodes(status: &pb::StatusReply, filter: NodeFilter) -> String {
    let selected = status.nodes.iter().filter(|node| filter.matches(node.id));
    selected.map(format_node).collect::<String>()
        + &fencing::format_fencings(status, |node| filter.matches(node))
}

fn service_state(status: &pb::StatusReply) -> &'static str {
    if status.arbiter {
        return "an arbiter: it votes, and accepts no clients";
    }
    match (status.serving, status.withdrawn) {
        (true, _) => "serving",
        (false, false) if status.standby => "a standby",
        (false, true) => "DRAINED: it accepts no clients until `holdfast node resume`",
        (false, false) if !status.listen_trouble.is_empty() => "NOT SERVING: it cannot listen",
        (false, false) if lacks_storage(status) => "NOT SERVING: it lacks its storage",
        (false, false) => "NOT SERVING: no quorum, or not ready",
    }
}

fn standing_name(node: &pb::Node) -> &'static str {
    match node.standing() {
        Standing::Unknown => "unknown",
        Standing::Live => "live",
        Standing::Suspected => "suspected",
        Standing::Fenced => "fenced",
        Standing::Left => "left",
    }
}

/// A node as scripts read it.
pub fn format_node(node: &pb::Node) -> String {
    let drained = drain_state(node).to_uppercase();
    let standing = standing_name(node);
    let detail = if node.detail.is_empty() { String::new() } else { format!(" ({})", node.detail) };
    let host = node.host().map_or("unknown".to_owned(), |host| host.to_string());
    let name =
        if node.dns_name.is_empty() { String::new() } else { format!(" ({})", node.dns_name) };
    format!(
        "node {:<3} {standing}{drained}{detail}  {}  incarnation {}  clients {}  pid {}  opens {}  sessions {}  {}  host {host}{name}\n",
        node.id,
        node.name,
        node.incarnation,
        node.client_address(),
        node.pid,
        node.opens,
        node.sessions,
        node.role
    )
}

fn node_state(node: &pb::Node) -> String {
    format!("{}{}", standing_name(node), drain_state(node))
}

fn drain_state(node: &pb::Node) -> &'static str {
    match node {
        pb::Node { draining: true, .. } => ", draining",
        pb::Node { withdrawn: true, .. } => ", drained",
        _ => "",
    }
}

/// Columns of the nodes in `holdfast status`, whose cells need no headings.
const NODE_SUMMARY_COLUMNS: TableColumns<'static, pb::Node> = &[
    ("NODE", |node| format!("node {}", node.id)),
    ("STATE", |node| match node.role.as_str() {
        role @ ("arbiter" | "removed") => role.to_owned(),
        _ => node_state(node),
    }),
    ("NAME", |node| node.name.clone()),
    ("ADDRESS", |node| match node.client_address() {
        address if address.is_empty() => node.with_dns_name(&node.peer_address),
        address => node.with_dns_name(&address),
    }),
    ("USE", |node| match node.standing() {
        Standing::Live => {
            format!(
                "{}, {}",
                pluralize(node.sessions, "session"),
                pluralize(node.opens, "open file")
            )
        }
        _ => node.detail.clone(),
    }),
];

/// Columns of the table of nodes.
pub const NODE_COLUMNS: TableColumns<'static, pb::Node> = &[
    ("NODE", |node| node.id.to_string()),
    ("NAME", |node| node.name.clone()),
    ("STATE", node_state),
    ("ROLE", |node| node.role.clone()),
    ("HOST", |node| {
        node.with_dns_name(&node.host().map(|host| host.to_string()).unwrap_or_default())
    }),
    ("CLIENTS AT", pb::Node::client_address),
    ("SESSIONS", |node| node.sessions.to_string()),
    ("OPEN FILES", |node| node.opens.to_string()),
    ("PID", |node| node.pid.to_string()),
    ("PROGRAM", |node| format!("{} {}", node.program, node.commit).trim().to_owned()),
    ("NOTE", |node| node.detail.clone()),
];

/// A node as JSON.
pub fn node_json(node: &pb::Node) -> Value {
    let volume_trouble = |trouble: &pb::VolumeTrouble| {
        json!({
            "volume": trouble.volume,
            "state": trouble.state,
            "why": trouble.why,
        })
    };
    json!({
        "id": node.id,
        "name": node.name,
        "role": node.role,
        "standing": standing_name(node),
        "withdrawn": node.withdrawn,
        "detail": node.detail,
        "incarnation": node.incarnation,
        "smb_address": node.smb_address,
        "peer_address": node.peer_address,
        "pid": node.pid,
        "opens": node.opens,
        "sessions": node.sessions,
        "program": node.program,
        "delegations": node.delegations,
        "delegated_paths": node.delegated_paths,
        "troubles": node.troubles,
        "volume_troubles": json::array(&node.volume_troubles, volume_trouble),
        "unproven_volumes": node.unproven_volumes,
        "host": node.host().map(|host| host.to_string()),
        "dns_name": json::nonempty(&node.dns_name),
        "client_address": node.client_address(),
        "commit": json::nonempty(&node.commit),
        "state_machine_version": json::nonzero(node.machine_version.into()),
        "contact": node.contact.as_ref().map(contact_json),
        "broken_links": node.broken_links,
        "serves": node.serves,
        "volumes": json::array(&node.volume_conditions, volume_condition_json),
        "maintenance": node.running_maintenance().map(maintenance_json),
    })
}

fn maintenance_json(report: &pb::MaintenanceReport) -> Value {
    let scrub_json = |scrub: &pb::Scrub| {
        json!({
            "volume": scrub.volume,
            "node": scrub.node,
            "finished": scrub.finished_micros,
            "failure": json::nonempty(&scrub.failure),
            "damaged_blocks": scrub.damaged_blocks,
            "corrected_blocks": scrub.corrected_blocks,
            "repaired_bytes": scrub.repaired_bytes,
            "not_compared": json::nonempty(&scrub.not_compared),
        })
    };
    let backup_json = |backup: &pb::Backup| {
        json!({
            "volume": backup.volume,
            "target": backup.target,
            "interval_seconds": backup.interval_seconds,
            "copied": json::nonzero(backup.copied_micros),
            "sent_bytes": backup.sent_bytes,
            "duration_millis": backup.duration_millis,
            "failure": json::nonempty(&backup.failure),
            "missing": backup.gap_count,
            "proved": json::nonzero(backup.proved_micros),
            "proved_files": backup.proved_files,
            "proof_failure": json::nonempty(&backup.proof_failure),
            "damage": json::nonempty(&backup.damage),
            "cleanup_failure": json::nonempty(&backup.cleanup_failure),
        })
    };
    json!({
        "backups": report.backups.iter().filter(|it| it.is_scheduled()).map(backup_json).collect::<Value>(),
        "notifies": report.notifier.is_some(),
        "notification_failure": report.notifier.as_ref().and_then(|it| json::nonempty(&it.failure)),
        "scrubs": json::array(&report.scrubs, scrub_json),
    })
}

fn contact_json(contact: &pb::Contact) -> Value {
    json!({
        "state": contact.state().name(),
        "last_reply": json::nonzero(contact.last_reply_micros),
        "failing_since": json::nonzero(contact.failing_since_micros),
        "why": json::nonempty(&contact.why),
    })
}

fn volume_condition_json(condition: &pb::VolumeCondition) -> Value {
    let is_measured = condition.total_bytes > 0;
    json!({
        "volume": condition.volume,
        "total_bytes": is_measured.then_some(condition.total_bytes),
        "available_bytes": is_measured.then_some(condition.available_bytes),
        "used_bytes": json::nonzero(condition.used_bytes),
        "full": is_measured.then(|| condition.is_full()),
        "snapshot_failure": json::nonempty(&condition.snapshot_failure),
        "unreadable_entries": condition.unreadable_entries,
        "unreadable_count": condition.unreadable_count,
    })
}

fn margin_json(margin: health::QuorumMargin) -> Value {
    json!({
        "total": margin.voters,
        "reached": margin.reached,
        "tolerable_losses": margin.tolerable_losses,
        "no_tolerable_loss_since": margin.exhausted_since.map(|time| time.as_micros() as u64),
    })
}

/// The status as JSON. Times are microseconds since the Unix epoch, or null for something that did
/// not happen.
fn status_json(status: &pb::StatusReply) -> Value {
    let missing =
        |missing: &pb::MissingVolume| json!({ "volume": missing.volume, "why": missing.why });
    let unfit = |unfit: &pb::UnfitVolume| json!({ "volume": unfit.volume, "why": unfit.why });
    let verdict = health::assess(status, HostClock.wall());
    json!({
        "cluster": status.cluster_name,
        "cluster_id": format_cluster_id(status),
        "node": status.node,
        "incarnation": status.incarnation,
        "serving": status.serving,
        "standby": status.standby,
        "arbiter": status.arbiter,
        "withdrawn": status.withdrawn,
        "leader": json::nonzero(status.leader),
        "applied": status.applied,
        "work": status.work.map(|work| json!({
            "commits": work.commits,
            "storage_jobs": work.storage_jobs,
            "storage_syncs": work.storage_syncs,
        })),
        "log_trouble": status.log_trouble,
        "listen_trouble": status.listen_trouble,
        "waits_for_storage": status.waits_for_storage,
        "missing_volumes": json::array(&status.missing_volumes, missing),
        "certificate_until": json::nonzero(status.certificate_until_micros),
        "authority_until": json::nonzero(status.authority_until_micros),
        "unreached": json::array(&status.unreached, details::unreachable_json),
        "outdated_nodes": status.outdated_nodes,
        "unfit_volumes": json::array(&status.unfit_volumes, unfit),
        "moving_volumes": json::array(&status.moving_volumes, volume::volume_json),
        "timed_volumes": status.timed_volumes,
        "opens": status.opens,
        "sessions": status.sessions,
        "shares": status.shares,
        "users": status.users,
        "encryption": json::nonempty(&status.encryption),
        "encryption_required": status.encryption_required,
        "unencrypted_accepted": status.unencrypted_accepted,
        "addresses": json::array(&status.addresses, address::address_json),
        "nodes": json::array(&status.nodes, node_json),
        "fencings": json::array(&status.fencings, fencing::proof_json),
        "fencing_failures": json::array(&status.fencing_failures, fencing::failure_json),
        "program": json::nonempty(&status.program),
        "commit": json::nonempty(&status.commit),
        "state_machine_version": json::nonzero(status.machine_version.into()),
        "active_state_machine_version": json::nonzero(status.active_machine_version.into()),
        "health": verdict.state.label(),
        "findings": verdict.findings,
        "quorum": health::has_quorum(status),
        "voters": health::QuorumMargin::of(status).map(margin_json),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normal_status(status: &pb::StatusReply) -> String {
        format_status(status, Verbosity::Normal)
    }

    #[test]
    fn the_verdict_comes_first_and_incarnations_only_on_request() {
        let mut node = pb::Node { id: 1, role: "votes".to_owned(), ..pb::Node::default() };
        node.set_standing(Standing::Live);
        let status = pb::StatusReply {
            node: 1,
            incarnation: 7,
            serving: true,
            nodes: vec![node],
            ..pb::StatusReply::default()
        };
        let output = normal_status(&status);
        assert!(output.starts_with("OK: All nodes are healthy.\n"), "{output}");
        assert!(!output.contains("incarnation") && !output.contains("log applied"), "{output}");
        assert!(format_status(&status, Verbosity::Verbose).contains("(incarnation 7)"));
    }

    #[test]
    fn other_nodes_report_a_drained_node() {
        let mut node = pb::Node { id: 3, withdrawn: true, ..pb::Node::default() };
        node.set_standing(Standing::Live);
        let status = pb::StatusReply { node: 1, nodes: vec![node], ..pb::StatusReply::default() };
        let output = format_nodes(&status, NodeFilter(None));
        assert!(output.starts_with("node 3   live, DRAINED  "), "{output}");
        let output = json::to_string(&status_json(&status));
        assert!(output.contains("\"standing\": \"live\", \"withdrawn\": true"), "{output}");
    }

    #[test]
    fn a_node_that_listens_on_all_addresses_is_shown_with_that_of_its_host() {
        let line = |smb_address: &str, peer_address: &str| {
            let smb_address = smb_address.to_owned();
            let peer_address = peer_address.to_owned();
            format_node(&pb::Node { smb_address, peer_address, ..pb::Node::default() })
        };
        assert!(line("0.0.0.0:445", "192.0.2.2:14451").contains("  clients 192.0.2.2:445  "));
        assert!(line("0.0.0.0:445", "[2001:db8::2]:14451").contains("  clients 0.0.0.0:445  "));
        let separate = line("198.51.100.2:445", "192.0.2.2:14451");
        assert!(separate.contains("  clients 198.51.100.2:445  "), "{separate}");
        assert!(separate.ends_with("  host 192.0.2.2\n"), "{separate}");
    }

    #[test]
    fn the_status_shows_what_a_node_waits_for() {
        let waits = pb::StatusReply {
            node: 2,
            waits_for_storage: true,
            waits_to_be_added: true,
            ..pb::StatusReply::default()
        };
        assert!(normal_status(&waits).contains("waits for its storage, which does not respond"));
        let reason = "/srv/a is not this cluster's volume: is it mounted?".to_owned();
        let missing = vec![pb::MissingVolume { volume: 3, why: reason }];
        let unmounted = pb::StatusReply { missing_volumes: missing, ..waits };
        assert!(
            normal_status(&unmounted).contains("volume 3: /srv/a is not this cluster's volume")
        );
        assert!(
            json::to_string(&status_json(&unmounted))
                .contains("\"missing_volumes\": [{\"volume\": 3, ")
        );
        let joined = pb::StatusReply { node: 2, incarnation: 9, ..pb::StatusReply::default() };
        assert!(
            normal_status(&joined).contains("NOT SERVING: no quorum"),
            "{}",
            normal_status(&joined)
        );
        let trouble = "0.0.0.0:445: Permission denied".to_owned();
        let not_listening = pb::StatusReply { listen_trouble: trouble, ..joined };
        let output = normal_status(&not_listening);
        assert!(output.contains("NOT SERVING: it cannot listen,"), "{output}");
        assert!(
            output.contains("LISTEN    clients cannot connect to 0.0.0.0:445: Perm"),
            "{output}"
        );
        assert!(
            json::to_string(&status_json(&not_listening))
                .contains("\"listen_trouble\": \"0.0.0.0:445: Perm")
        );
    }
}
