//! Hands work that needs root or a volume to the maintenance service of the host that acts for that volume.
//!
//! Only the acting node remembers a job, and only in memory. When that is lost, the volume says whether a change is done: see
//! docs/design/jobs.md.

mod request;
mod table;

use std::time::Duration;

use holdfast_cluster::state::ClusterState;
use holdfast_host::audit::AuditKind;
use holdfast_node::Node;
use holdfast_proto::types::VolumeId;
use prost::Message;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

pub use self::table::JobTable;
use crate::audit::{ActionOutcome, AuditActor};
use crate::forwarding::{forward, is_served_here};
use crate::pb;
use crate::pb::forwarded_request::Kind;
use crate::pb::job::State;
use crate::service::{AdminService, JoinedNode};

/// How long a call waits for the end of a job, and the service for a new one.
const WAIT: Duration = Duration::from_secs(2);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);
/// Keeps a follower from asking in a tight loop while no host acts.
const PAUSE_WITHOUT_HOST: Duration = Duration::from_millis(500);
/// A request must fit into a message between nodes.
const REQUEST_BYTES_MAX: usize = 32 << 10;

pub(crate) async fn start(
    service: &AdminService,
    state: &ClusterState,
    mut request: pb::JobRequest,
) -> Result<pb::Job, Status> {
    if request.id.is_empty() {
        request = request.with_id(service.joined()?.node.random.next_u64());
    }
    let request = Some(checked(state, request)?);
    route(service, pb::JobCall { request, starts: true, ..pb::JobCall::default() }).await
}

pub(crate) async fn follow(
    service: &AdminService,
    request: pb::FollowJobRequest,
) -> Result<pb::Job, Status> {
    let pb::FollowJobRequest { request, cursor } = request;
    let request = Some(checked(&service.joined()?.cluster.state(), request.unwrap_or_default())?);
    route(service, pb::JobCall { request, cursor, ..pb::JobCall::default() }).await
}

/// Gives the request the volume of its share.
fn checked(state: &ClusterState, request: pb::JobRequest) -> Result<pb::JobRequest, Status> {
    if request.kind.is_none() {
        return Err(Status::invalid_argument("this node does not know that job: update it"));
    }
    if !request.has_valid_id() {
        return Err(Status::invalid_argument(
            "the id of a job is 16 hexadecimal digits in lower case",
        ));
    }
    if request.encoded_len() > REQUEST_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "a request has at most {REQUEST_BYTES_MAX} bytes: name a folder above that path"
        )));
    }
    // A job can be followed after its share was renamed or removed.
    let volume = match request.share().map(|name| (name, state.share_by_name(name))) {
        Some((_, Some(share))) => share.settings.volume.0,
        Some((name, None)) if request.volume == 0 => {
            return Err(Status::not_found(format!("there is no share \"{name}\"")));
        }
        _ => request.volume,
    };
    Ok(pb::JobRequest { volume, ..request })
}

async fn route(service: &AdminService, call: pb::JobCall) -> Result<pb::Job, Status> {
    let joined = service.joined()?;
    let own_id = joined.cluster.incarnation().node;
    let actor = Some(AuditActor::for_current_request().await.forwarded_by(own_id));
    let call = pb::JobCall { actor, ..call };
    let pb::JobRequest { id, volume, .. } = call.request.clone().unwrap_or_default();
    let server = service.acting_node(VolumeId(volume)).await?;
    let reply = match server {
        Some(server) if server == own_id => answer(joined, call.clone()).await,
        Some(server) => {
            forward(&joined.node, server, Kind::Job(call.clone()), FORWARD_TIMEOUT).await
        }
        None => Err(Status::failed_precondition(format!(
            "no host acts for volume {volume} now: see `holdfast status`"
        ))),
    };
    let job = match reply {
        Err(status) if call.starts && status.code() == Code::FailedPrecondition => {
            pb::Job::unavailable(status.message().to_owned())
        }
        Err(status)
            if matches!(status.code(), Code::FailedPrecondition | Code::Unavailable)
                || !call.starts && status.code() == Code::ResourceExhausted =>
        {
            sleep(PAUSE_WITHOUT_HOST).await;
            pb::Job {
                waiting: status.message().to_owned(),
                cursor: call.cursor,
                ..pb::Job::default()
            }
        }
        reply => reply?,
    };
    Ok(pb::Job { id, node: server.map_or(0, |server| server.0), ..job })
}

/// Answers a call on the node that acts for the job's volume.
pub(crate) async fn answer(joined: &JoinedNode, call: pb::JobCall) -> Result<pb::Job, Status> {
    let JoinedNode { node, jobs, .. } = joined;
    let pb::JobCall { request, starts, cursor, actor } = call;
    let request = request.unwrap_or_default();
    let own_id = joined.cluster.incarnation().node.0;
    if !acts_for(node, request.volume) {
        return Err(Status::failed_precondition(format!(
            "node {own_id} does not act for volume {} now: see `holdfast status`",
            request.volume
        )));
    }
    let attempt = node.random.next_u64();
    jobs.admit(&request, actor.unwrap_or_default(), starts, attempt, own_id)?;
    // The end of the wait is no error: the reply says that the job still runs.
    let _ = timeout(WAIT, jobs.wait_for_end(&request.id)).await;
    Ok(jobs.view(&request.id, &cursor))
}

pub(crate) async fn take(joined: &JoinedNode) -> pb::JobAssignment {
    let Ok((assignment, actor)) = timeout(WAIT, joined.jobs.take()).await else {
        return pb::JobAssignment::default();
    };
    if let Some(request) = assignment.request.as_ref().filter(|_| !assignment.is_inquiry) {
        record(&joined.node, request, actor, ActionOutcome::Started);
    }
    assignment
}

pub(crate) fn report(joined: &JoinedNode, report: pb::JobReport) -> pb::ReportJobReply {
    let is_done = report.outcome.as_ref().is_some_and(|outcome| outcome.state() == State::Done);
    let Some((request, actor)) = joined.jobs.report(report) else {
        return pb::ReportJobReply { is_wanted: false };
    };
    if is_done {
        record(&joined.node, &request, actor, ActionOutcome::Done);
    }
    pb::ReportJobReply { is_wanted: acts_for(&joined.node, request.volume) }
}

/// On shared storage, a job stays on its host when the choice passes to another one: the lock on the volume keeps both apart.
fn acts_for(node: &Node, volume: u64) -> bool {
    is_served_here(node, VolumeId(volume)) && node.cluster.node_lease().is_connected()
}

fn record(
    node: &Node,
    request: &pb::JobRequest,
    actor: pb::ForwardedActor,
    outcome: ActionOutcome,
) {
    let change = format!("job {}, through node {}", request.id, actor.node);
    let actor = AuditActor::from_forwarded(actor);
    let is_audited =
        actor.is_console() || AuditKind::Administration.is_enabled(&node.cluster.state());
    if let Some(action) = request.audit_action().filter(|_| request.is_change() && is_audited) {
        let action = action.change(change);
        node.audit.record_with_fields(action.to_audit_record(&actor, outcome, node.clock.wall()));
    }
}
