//! Carries out the requests of the control interface on the cluster that this process has started.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::version;
use holdfast_host::build_info;
use holdfast_proto::types::NodeId;
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::control_request::{ControlRequest, FaultRequest};
use super::node_states::NodeStates;
use super::response::HttpError;
use super::stored_file;
use crate::fault::{Fault, FaultLayer};
use crate::fault_injector::FaultInjector;
use crate::local_cluster::layout::ClusterLayout;
use crate::local_cluster::supervisor::NodeProcesses;
use crate::proxy::FaultProxy;
use crate::scheduled_fault::{FaultTarget, FaultTrigger, ScheduledFault};
use crate::timeline::{EventRecord, RoundTimeline, TimelineEvent};

/// For how long a request waits until the cluster has a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const PENDING_FAULTS_MAX: usize = 100;

pub struct FaultControls {
    pub layout: Arc<ClusterLayout>,
    pub processes: NodeProcesses,
    pub cluster: Arc<FaultInjector>,
    pub proxy: FaultProxy,
    pub timeline: Arc<RoundTimeline>,
    /// The URL of the control interface.
    pub url: String,
    /// The URL of the console, with its token.
    pub console_url: String,
}

impl FaultControls {
    pub async fn handle(&self, request: ControlRequest) -> Result<Value, HttpError> {
        match request {
            ControlRequest::Cluster => Ok(self.cluster_info()),
            ControlRequest::Status => Ok(self.status().await),
            ControlRequest::Faults => {
                let describe =
                    |fault: Fault| json!({ "name": fault.name(), "description": fault.help() });
                Ok(json!({ "faults": Fault::ALL.map(describe) }))
            }
            ControlRequest::Events => {
                let events: Vec<_> =
                    self.timeline.entries().iter().map(EventRecord::from).collect();
                Ok(json!({ "events": events }))
            }
            ControlRequest::File { path } => {
                with_leader(stored_file::describe(&self.cluster, &self.layout.volume(), &path))
                    .await?
            }
            ControlRequest::Wait { time_limit } => self.wait_until_whole(time_limit).await,
            ControlRequest::Inject(request) => self.inject(request).await,
            ControlRequest::Heal => self.heal().await,
        }
    }

    /// The address that leads to any node, as programs on this machine can use it.
    pub fn client_address(&self) -> SocketAddr {
        super::connectable(self.proxy.address)
    }

    /// Where everything is. Fields are only ever added.
    pub fn cluster_info(&self) -> Value {
        let describe = |node: NodeId| {
            let address = self.layout.address(node);
            json!({
                "id": node.0,
                "address": address.ip(),
                "port": address.port(),
                "directory": self.layout.data_directory(node).path().to_string_lossy(),
            })
        };
        let address = self.client_address();
        let login = &self.cluster.login;
        json!({
            "address": address.ip(),
            "port": address.port(),
            "share": login.share,
            "user": login.user,
            "password": login.password,
            "control": self.url,
            "console": self.console_url,
            "files": self.layout.volume().to_string_lossy(),
            "pid": std::process::id(),
            "version": build_info::describe(build_info::VERSION, build_info::commit(), version::NEWEST),
            "nodes": self.layout.nodes().map(describe).collect::<Vec<_>>(),
        })
    }

    async fn status(&self) -> Value {
        let nodes = NodeStates::query(&self.layout).await;
        json!({
            "whole": nodes.problems().is_empty(),
            "nodes": nodes,
            "pending_faults": self.pending_faults(),
        })
    }

    fn pending_faults(&self) -> Vec<&'static str> {
        self.proxy.pending_faults().into_iter().map(Fault::name).collect()
    }

    async fn wait_until_whole(&self, time_limit: Duration) -> Result<Value, HttpError> {
        let whole = async {
            self.cluster.finish_injections().await?;
            self.cluster.nodes.wait_until_all_serve(&self.cluster.login).await
        };
        if let Ok(whole) = timeout(time_limit, whole).await {
            whole.map_err(HttpError::conflict)?;
            return Ok(json!({ "message": "Every node is in service." }));
        }
        let problems = NodeStates::query(&self.layout).await.problems();
        let problems: String = problems.iter().map(|problem| format!("; {problem}")).collect();
        let message = format!("the cluster was not whole within {time_limit:?}{problems}");
        Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    async fn inject(&self, request: FaultRequest) -> Result<Value, HttpError> {
        let fault = request.fault;
        let trigger =
            request.point.map_or(FaultTrigger::After(Duration::ZERO), FaultTrigger::OnMessage);
        let mut scheduled = ScheduledFault::new(fault, trigger);
        scheduled.duration = request.duration.unwrap_or(scheduled.duration);
        scheduled.target = self.parse_target(request.node.as_deref())?;
        let needs_no_message =
            fault.layer() == FaultLayer::Node || matches!(fault, Fault::Reset | Fault::HandleGone);
        if request.point.is_some() || !needs_no_message {
            return self.schedule(scheduled);
        }
        let seconds = self.timeline.elapsed().as_secs_f64();
        let serving = self.proxy.serving_node().await;
        let node = with_leader(self.cluster.resolve_target(scheduled.target, serving)).await?;
        if fault.has_target() && !self.processes.lock().contains_key(&node) {
            return Err(HttpError::conflict(format!("node {} does not run", node.0)));
        }
        self.inject_now(ScheduledFault { target: FaultTarget::Node(node), ..scheduled }, node)
            .await?;
        let node = fault.has_target().then_some(node.0);
        let target = node.map(|node| format!(" (node {node})")).unwrap_or_default();
        let message = format!("{fault}{target}: {}.", fault.help());
        Ok(json!({ "pending": false, "node": node, "seconds": seconds, "message": message }))
    }

    fn parse_target(&self, name: Option<&str>) -> Result<FaultTarget, HttpError> {
        let target = match name {
            None | Some("serving") => Ok(FaultTarget::Serving),
            Some("leader") => Ok(FaultTarget::Leader),
            Some(name) => name
                .parse()
                .map(|id| FaultTarget::Node(NodeId(id)))
                .map_err(|_| self.cluster.unknown_node_error(name)),
        };
        let existing = |target| self.cluster.ensure_target_exists(target).map(|()| target);
        target.and_then(existing).map_err(HttpError::bad_request)
    }

    fn schedule(&self, scheduled: ScheduledFault) -> Result<Value, HttpError> {
        if self.proxy.pending_faults().len() >= PENDING_FAULTS_MAX {
            return Err(HttpError::conflict(format!(
                "{PENDING_FAULTS_MAX} faults are pending already; heal cancels them"
            )));
        }
        self.proxy.add_fault(scheduled);
        let moment = match scheduled.trigger {
            FaultTrigger::OnMessage(point) => point.to_string(),
            FaultTrigger::After(_) => "the next fitting message".to_owned(),
        };
        let fault = scheduled.fault;
        let address = self.client_address();
        let message =
            format!("{fault}: {}. It begins with {moment} of a client at {address}.", fault.help());
        let seconds = self.timeline.elapsed().as_secs_f64();
        Ok(json!({ "pending": true, "node": null, "seconds": seconds, "message": message }))
    }

    /// Returns when the fault has taken effect.
    async fn inject_now(&self, scheduled: ScheduledFault, node: NodeId) -> Result<(), HttpError> {
        let fault = scheduled.fault;
        if fault == Fault::Freeze {
            // Freeze before the event is recorded: the response to any later request counts as service.
            self.cluster.inject(&scheduled, node).await;
        }
        self.timeline.record(TimelineEvent::FaultInjected { fault, point: None, node });
        match fault {
            Fault::Reset => self.proxy.reset_connections(),
            Fault::HandleGone => with_leader(self.proxy.lose_handles()).await?,
            Fault::Freeze => self.proxy.redirect_from(node),
            _ => {
                self.proxy.redirect_from(node);
                self.cluster.inject(&scheduled, node).await;
            }
        }
        self.cluster.finish_injections().await.map_err(HttpError::conflict)
    }

    async fn heal(&self) -> Result<Value, HttpError> {
        let cancelled = self.pending_faults();
        self.proxy.heal();
        with_leader(self.cluster.undo_faults()).await?;
        let mut message =
            "Frozen nodes go on, drained ones serve again, and no further fault is to come."
                .to_owned();
        if !cancelled.is_empty() {
            message += &format!(
                " These faults never came, because no client has sent their request, and are cancelled: {}.",
                cancelled.join(", ")
            );
        }
        Ok(json!({ "cancelled_faults": cancelled, "message": message }))
    }
}

/// Bounds work that waits until the cluster has a leader.
async fn with_leader<T>(work: impl Future<Output = T>) -> Result<T, HttpError> {
    timeout(LEADER_TIMEOUT, work).await.map_err(|_| {
        HttpError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "the cluster has not answered within {LEADER_TIMEOUT:?}; most of its nodes must run"
            ),
        )
    })
}
