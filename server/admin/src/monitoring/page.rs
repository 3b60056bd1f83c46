//! The metrics of a node in the text format of Prometheus.

use std::fmt::{self, Debug};
use std::sync::Arc;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::delegated_machine::RouteCounters;
use holdfast_cluster::durations::{BOUNDS_MICROS, DurationCounts, DurationHistogram};
use holdfast_cluster::inconsistency;
use holdfast_cluster::ports::Clock;
use holdfast_node::metrics::MetricsSnapshot;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tonic::{Request, Status};

use crate::pb::admin_server::Admin;
use crate::pb::contact::State;
use crate::pb::node::Standing;
use crate::service::AdminService;
use crate::{health, pb};

pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// How often this node uses the Raft log, and how long that takes.
#[derive(Clone, Default)]
pub struct LogMetrics {
    /// From the submission of a command until it is applied on this node.
    pub commits: Arc<DurationHistogram>,
    pub syncs: Arc<DurationHistogram>,
    pub routes: Arc<RouteCounters>,
}

impl LogMetrics {
    /// The commits so far, and the work of this process on its volumes.
    pub(crate) fn with_storage_work(&self) -> pb::NodeWork {
        let storage = holdfast_vfs::local::storage_work();
        pb::NodeWork {
            commits: self.commits.snapshot().buckets.iter().sum(),
            storage_jobs: storage.jobs,
            storage_syncs: storage.syncs,
        }
    }
}

/// Writes all metrics.
pub async fn render(service: &AdminService) -> Result<String, Status> {
    let status = service.status(Request::new(pb::StatusRequest {})).await?.into_inner();
    let (counts, log) = service.counts();
    let mut registry = Registry::with_prefix("holdfast");
    let page = MetricsPage {
        status,
        raft_term: service.joined().ok().map(|joined| joined.view.raft_term()),
        counts,
        commits: log.commits.snapshot(),
        syncs: log.syncs.snapshot(),
        routes: log.routes,
    };
    registry.register_collector(Box::new(page));
    let mut text = String::new();
    prometheus_text::encode(&mut text, &registry)
        .map_err(|error| Status::internal(error.to_string()))?;
    Ok(text)
}

/// A snapshot of all metrics.
struct MetricsPage {
    status: pb::StatusReply,
    /// None until the node has joined. A term of 0 would look like many elections afterwards.
    raft_term: Option<u64>,
    counts: MetricsSnapshot,
    commits: DurationCounts,
    syncs: DurationCounts,
    routes: Arc<RouteCounters>,
}

impl Debug for MetricsPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Page").field("node", &self.status.node).finish_non_exhaustive()
    }
}

impl Collector for MetricsPage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = MetricWriter(&mut encoder);
        writer.info(&self.status)?;
        for (name, help, value) in [health_gauges(&self.status), gauges(&self.status)].concat() {
            writer.gauge(name, help, value)?;
        }
        if let Some(term) = self.raft_term {
            writer.gauge("raft_term", "Raft term, which each election increases", term as f64)?;
        }
        let active = f64::from(self.status.active_machine_version);
        writer.gauge(
            "state_machine_version",
            "Version of the state machine that the cluster uses",
            active,
        )?;
        writer.nodes(&self.status)?;
        writer.voters(&self.status)?;
        writer.volume_troubles(&self.status)?;
        writer.volume_conditions(&self.status)?;
        writer.moving_volumes(&self.status)?;
        writer.requests(&self.counts)?;
        writer.routes(&self.routes)?;
        writer.counter(
            "internal_errors",
            "States that the program rules out; each is a bug",
            inconsistency::count(),
        )?;
        writer.counter("read_bytes", "File data that clients have read", self.counts.read_bytes)?;
        writer.counter(
            "written_bytes",
            "File data that clients have written",
            self.counts.written_bytes,
        )?;
        writer.storage_work(self.status.work.unwrap_or_default())?;
        writer.histogram(
            "commit_seconds",
            "Time until a change of this node was in the log and applied",
            &self.commits,
        )?;
        writer.histogram(
            "log_sync_seconds",
            "Time to write and sync entries of the log",
            &self.syncs,
        )?;
        let breaks = &self.counts.lease_breaks;
        writer.histogram(
            "lease_break_seconds",
            "Time until a client acknowledged the break of a lease",
            breaks,
        )?;
        let takeovers = &self.counts.takeovers;
        writer.histogram(
            "takeover_seconds",
            "Time from the suspicion of a node until its files could be taken over",
            takeovers,
        )
    }
}

type GaugeSample = (&'static str, &'static str, f64);

fn flag(value: bool) -> f64 {
    f64::from(u8::from(value))
}

/// Whether the node does its work.
fn health_gauges(status: &pb::StatusReply) -> Vec<GaugeSample> {
    let verdict = health::assess(status, HostClock.wall());
    vec![
        ("serving", "1 if the node serves clients", flag(status.serving)),
        (
            "quorum",
            "1 if the node reaches a leader with a quorum",
            flag(health::has_quorum(status)),
        ),
        (
            "health",
            "0 if all is well, 1 if something needs attention, 2 if the node is down",
            f64::from(verdict.state as u8),
        ),
    ]
}

/// Single values. Names of times end with their unit.
fn gauges(status: &pb::StatusReply) -> Vec<GaugeSample> {
    let local_node = status.nodes.iter().find(|node| node.id == status.node);
    let seconds = |micros: u64| micros as f64 / 1e6;
    let unassigned = status.addresses.iter().filter(|address| address.node == 0).count();
    vec![
        ("leader", "1 if the node leads the cluster", flag(status.leader == status.node)),
        (
            "drained",
            "1 if an administrator has taken the node out of service",
            flag(status.withdrawn),
        ),
        ("sessions", "Sessions of this node", local_node.map_or(0., |node| node.sessions as f64)),
        (
            "open_files",
            "Files that are open through this node",
            local_node.map_or(0., |node| node.opens as f64),
        ),
        (
            "applied_entries",
            "Index of the last log entry that the node has applied",
            status.applied as f64,
        ),
        (
            "log_trouble",
            "1 if the node's log is slow or its disk is full",
            flag(!status.log_trouble.is_empty()),
        ),
        (
            "listen_trouble",
            "1 if clients cannot connect to an address of the node",
            flag(!status.listen_trouble.is_empty()),
        ),
        (
            "missing_volumes",
            "Volumes that the node does not find",
            status.missing_volumes.len() as f64,
        ),
        (
            "unfit_volumes",
            "Volumes that are not continuously available",
            status.unfit_volumes.len() as f64,
        ),
        (
            "fencing_failures",
            "Lost nodes that this node cannot fence, so that their files are blocked",
            status.fencing_failures.len() as f64,
        ),
        ("unassigned_addresses", "Floating addresses that no node has", unassigned as f64),
        (
            "outdated_nodes",
            "Nodes whose program is older than that of others",
            status.outdated_nodes.len() as f64,
        ),
        (
            "certificate_expiry_timestamp_seconds",
            "When the node's certificate expires; 0 without one",
            seconds(status.certificate_until_micros),
        ),
        (
            "authority_expiry_timestamp_seconds",
            "When the authority of the certificates expires; 0 without one",
            seconds(status.authority_until_micros),
        ),
    ]
}

fn node_state_label(node: &pb::Node) -> &'static str {
    match node.standing() {
        Standing::Live => "live",
        Standing::Suspected => "suspected",
        Standing::Fenced | Standing::Left | Standing::Unknown => "down",
    }
}

struct MetricWriter<'e, 'w>(&'e mut DescriptorEncoder<'w>);

impl MetricWriter<'_, '_> {
    fn gauge(&mut self, name: &str, help: &str, value: f64) -> fmt::Result {
        self.0.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        metric.encode_counter::<NoLabelSet, u64, f64>(&value, None)
    }

    fn histogram(&mut self, name: &str, help: &str, counts: &DurationCounts) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        let (sum, count, buckets) = histogram_parts(counts);
        metric.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn info(&mut self, status: &pb::StatusReply) -> fmt::Result {
        let labels = [
            ("version", status.program.clone()),
            ("commit", status.commit.clone()),
            ("state_machine", status.machine_version.to_string()),
            ("cluster", status.cluster_name.clone()),
            ("node", status.node.to_string()),
        ];
        let help = "Version, commit and newest state machine of the program, name of the cluster and number of the node";
        let mut metric = self.0.encode_descriptor("build_info", help, None, MetricType::Gauge)?;
        metric.encode_family(&labels)?.encode_gauge(&1_u64)
    }

    /// One value for each member, so that an alert can name it.
    fn nodes(&mut self, status: &pb::StatusReply) -> fmt::Result {
        let help = "1 for the state of each node, as this node sees it: live, suspected or down";
        let mut metric = self.0.encode_descriptor("node_state", help, None, MetricType::Gauge)?;
        let members =
            status.nodes.iter().filter(|node| !["removed", "arbiter"].contains(&&*node.role));
        for node in members {
            let labels =
                [("id", node.id.to_string()), ("state", node_state_label(node).to_owned())];
            metric.encode_family(&labels)?.encode_gauge(&1_u64)?;
        }
        Ok(())
    }

    /// Absent until the node has joined, so that a restart is not taken for lost voters.
    fn voters(&mut self, status: &pb::StatusReply) -> fmt::Result {
        type VoterGauge = (&'static str, &'static str, fn(&pb::Node) -> u64);
        const GAUGES: [VoterGauge; 3] = [
            (
                "voter_reached",
                "1 if a voter has replied to the latest request of this node",
                |node| u64::from(node.contact_state() == Some(State::Reached)),
            ),
            (
                "voter_last_contact_timestamp_seconds",
                "When a voter last replied to this node; 0 if it has not yet",
                |node| node.contact.as_ref().map_or(0, |it| it.last_reply_micros / 1_000_000),
            ),
            (
                "voter_state_machine_version",
                "Newest state machine that a voter supports; 0 if that is unknown",
                |node| node.machine_version.into(),
            ),
        ];
        let Some(margin) = health::QuorumMargin::of(status) else { return Ok(()) };
        self.gauge("voters", "Members that vote, including arbiters", margin.voters as f64)?;
        let help = "How many more voters may be lost before the quorum is";
        self.gauge("tolerable_losses", help, margin.tolerable_losses as f64)?;
        let help = "Since when no further voter may be lost; 0 if one may, or never could";
        let since = margin.exhausted_since.unwrap_or_default().as_secs_f64();
        self.gauge("no_tolerable_loss_timestamp_seconds", help, since)?;
        for (name, help, value) in GAUGES {
            let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for node in status.nodes.iter().filter(|node| node.is_voter()) {
                metric.encode_family(&[("id", node.id.to_string())])?.encode_gauge(&value(node))?;
            }
        }
        Ok(())
    }

    /// The volumes that this node serves. Space that was not measured has no sample.
    fn volume_conditions(&mut self, status: &pb::StatusReply) -> fmt::Result {
        type ConditionGauge = (&'static str, &'static str, fn(&pb::VolumeCondition) -> Option<u64>);
        const GAUGES: [ConditionGauge; 4] = [
            ("volume_size_bytes", "Capacity of a volume that the node serves", |it| {
                (it.total_bytes > 0).then_some(it.total_bytes)
            }),
            ("volume_available_bytes", "Space that is left for clients on a volume", |it| {
                (it.total_bytes > 0).then_some(it.available_bytes)
            }),
            ("volume_full", "1 if a volume has no space left for clients", |it| {
                (it.total_bytes > 0).then_some(it.is_full().into())
            }),
            (
                "snapshots_failing",
                "1 if the node cannot create or delete scheduled snapshots",
                |it| Some((!it.snapshot_failure.is_empty()).into()),
            ),
        ];
        let local_node = status.nodes.iter().find(|node| node.id == status.node);
        for (name, help, value) in GAUGES {
            let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for condition in local_node.into_iter().flat_map(|node| &node.volume_conditions) {
                if let Some(value) = value(condition) {
                    let labels = [("volume", condition.volume.to_string())];
                    metric.encode_family(&labels)?.encode_gauge(&value)?;
                }
            }
        }
        Ok(())
    }

    fn volume_troubles(&mut self, status: &pb::StatusReply) -> fmt::Result {
        let help = "1 for each volume that a node cannot serve: stalled, missing or withheld";
        let mut metric =
            self.0.encode_descriptor("volume_trouble", help, None, MetricType::Gauge)?;
        for node in &status.nodes {
            for trouble in &node.volume_troubles {
                let labels = [
                    ("id", node.id.to_string()),
                    ("volume", trouble.volume.to_string()),
                    ("state", trouble.state.clone()),
                ];
                metric.encode_family(&labels)?.encode_gauge(&1_u64)?;
            }
        }
        Ok(())
    }

    fn storage_work(&mut self, work: pb::NodeWork) -> fmt::Result {
        self.counter(
            "storage_jobs",
            "Trips to the threads that call the storage",
            work.storage_jobs,
        )?;
        self.counter(
            "storage_syncs",
            "Syncs of files and directories on volumes",
            work.storage_syncs,
        )
    }

    fn routes(&mut self, routes: &RouteCounters) -> fmt::Result {
        let help =
            "Changes of opens, names, leases and locks that this node has decided without the log";
        self.counter("delegated_commands", help, routes.delegated())?;
        let help = "Changes that this node has sent to the log, by the reason why it could not decide them";
        let mut metric =
            self.0.encode_descriptor("logged_commands", help, None, MetricType::Counter)?;
        for (reason, count) in routes.logged() {
            let labels = [("reason", reason)];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, u64, f64>(&count, None)?;
        }
        Ok(())
    }

    fn moving_volumes(&mut self, status: &pb::StatusReply) -> fmt::Result {
        type VolumeGauge = (&'static str, &'static str, fn(&pb::MovingVolume) -> u64);
        const GAUGES: [VolumeGauge; 4] = [
            ("volume_owner", "The node that has a moving volume; 0: none", |volume| volume.owner),
            ("volume_epoch", "How often a moving volume was granted", |volume| volume.epoch),
            ("volume_standbys", "Other nodes that could take a moving volume now", |volume| {
                volume.standbys().count() as u64
            }),
            (
                "volume_outdated_copies",
                "Copies of a moving volume that are out of date",
                |volume| volume.hosts.iter().filter(|host| host.copy_outdated).count() as u64,
            ),
        ];
        for (name, help, value) in GAUGES {
            let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for volume in &status.moving_volumes {
                let labels = [("volume", volume.volume.to_string())];
                metric.encode_family(&labels)?.encode_gauge(&value(volume))?;
            }
        }
        Ok(())
    }

    fn requests(&mut self, counts: &MetricsSnapshot) -> fmt::Result {
        let rows = || counts.opcodes.iter().filter(|row| row.times.buckets.iter().any(|n| *n > 0));
        let help = "Time that requests of clients took, by command";
        let mut metric =
            self.0.encode_descriptor("request_seconds", help, None, MetricType::Histogram)?;
        for row in rows() {
            let labels = [("command", row.opcode.to_string().to_lowercase())];
            let (sum, count, buckets) = histogram_parts(&row.times);
            metric
                .encode_family(&labels)?
                .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        let help = "Requests that were answered with an error. Many are normal, such as for a file that is not there";
        let mut metric =
            self.0.encode_descriptor("request_errors", help, None, MetricType::Counter)?;
        for row in rows() {
            let labels = [("command", row.opcode.to_string().to_lowercase())];
            let mut metric = metric.encode_family(&labels)?;
            metric.encode_counter::<NoLabelSet, u64, f64>(&row.errors, None)?;
        }
        Ok(())
    }
}

/// The sum in seconds, the number, and the buckets with their upper bounds in seconds.
fn histogram_parts(counts: &DurationCounts) -> (f64, u64, Vec<(f64, u64)>) {
    let bounds = BOUNDS_MICROS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
    let buckets: Vec<(f64, u64)> = bounds.zip(counts.buckets).collect();
    (counts.total.as_secs_f64(), counts.buckets.iter().sum(), buckets)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_node::metrics::OpcodeCounts;
    use holdfast_proto::opcode::Opcode;

    use super::*;

    /// A page that has a sample of every metric.
    fn example_page() -> String {
        let times = DurationHistogram::default();
        times.record(Duration::from_micros(75));
        let stalled =
            pb::VolumeTrouble { volume: 4, state: "stalled".to_owned(), why: String::new() };
        let node = pb::Node {
            id: 2,
            role: "votes".to_owned(),
            volume_troubles: vec![stalled],
            contact: Some(pb::Contact::default()),
            ..pb::Node::default()
        };
        let full = pb::VolumeCondition { volume: 4, total_bytes: 1 << 30, ..Default::default() };
        let local_node = pb::Node { id: 1, volume_conditions: vec![full], ..pb::Node::default() };
        let status = pb::StatusReply {
            node: 1,
            leader: 1,
            cluster_name: "a \"b\"".to_owned(),
            nodes: vec![local_node, node],
            program: "0.4.0".to_owned(),
            commit: "0123abcd".to_owned(),
            machine_version: 23,
            active_machine_version: 22,
            moving_volumes: vec![pb::MovingVolume::default()],
            ..pb::StatusReply::default()
        };
        let row = OpcodeCounts { opcode: Opcode::READ, times: times.snapshot(), errors: 3 };
        let counts =
            MetricsSnapshot { opcodes: vec![row], read_bytes: 7, ..MetricsSnapshot::default() };
        let commits = times.snapshot();
        let syncs = DurationCounts::default();
        let mut registry = Registry::with_prefix("holdfast");
        let metrics = MetricsPage {
            status,
            raft_term: Some(5),
            counts,
            commits,
            syncs,
            routes: Arc::default(),
        };
        registry.register_collector(Box::new(metrics));
        let mut page = String::new();
        prometheus_text::encode(&mut page, &registry).unwrap();
        page
    }

    /// The table row of one metric, from its part of the page behind `# HELP`.
    fn reference_row(family: &str) -> String {
        let lines: Vec<&str> = family.lines().collect();
        let (name, meaning) = lines[0].split_once(' ').unwrap();
        let kind = lines[1].rsplit(' ').next().unwrap();
        let labels = lines[2].split(['{', ',']).filter_map(|pair| Some(pair.split_once("=\"")?.0));
        let labels: Vec<&str> = labels.collect();
        format!("| `{name}` | {kind} | {} | {meaning} |\n", labels.join(", "))
    }

    #[test]
    fn the_reference_of_metrics_is_current() {
        let remedy = "REWRITE_GOLDENS=1 cargo test -p holdfast-admin --lib reference";
        let rows: String = example_page().split("# HELP ").skip(1).map(reference_row).collect();
        let text = format!(
            "# Metrics\n\n<!-- Generated by `{remedy}`. -->\n\n[Monitoring](monitoring.md#metrics) shows how to collect \
             them.\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n{rows}"
        );
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/metrics.md");
        if std::env::var_os("REWRITE_GOLDENS").is_some() {
            std::fs::write(path, &text).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == text, "outdated: run {remedy}");
    }

    #[test]
    fn the_page_is_in_the_format_of_prometheus() {
        let page = example_page();
        for line in [
            "holdfast_quorum 1.0\n",
            "holdfast_health 2.0\n",
            "holdfast_build_info{version=\"0.4.0\",commit=\"0123abcd\",state_machine=\"23\",",
            "holdfast_state_machine_version 22.0\n",
            "holdfast_raft_term 5.0\n",
            "cluster=\"a \\\"b\\\"\",node=\"1\"} 1\n",
            "holdfast_node_state{id=\"2\",state=\"down\"} 1\n",
            "holdfast_request_seconds_bucket{command=\"read\",le=\"5e-05\"} 0\n",
            "holdfast_request_errors_total{command=\"read\"} 3\n",
            "holdfast_volume_trouble{id=\"2\",volume=\"4\",state=\"stalled\"} 1\n",
            "holdfast_voter_reached{id=\"2\"} 0\n",
            "holdfast_volume_full{volume=\"4\"} 1\n",
            "holdfast_read_bytes_total 7\n",
            "holdfast_commit_seconds_count 1\n",
        ] {
            assert!(page.contains(line), "no {line} in\n{page}");
        }
    }
}
