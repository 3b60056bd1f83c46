//! Passes a request of an administrator to the node that has the volume, so that commands work on any host.

use std::time::Duration;

use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_doctor::peer_requests;
use holdfast_node::Node;
use holdfast_proto::pb::doctor::{reply, request};
use holdfast_proto::types::{NodeId, VolumeId};
use prost::Message;
use tonic::{Code, Status};

use crate::hosts::describe_logged_host;
use crate::pb::forwarded_request::Kind;
use crate::refusals::submit_error_status;
use crate::service::{AdminService, JoinedNode, snapshots};
use crate::{access_explanation, acl, jobs, old_homes, pb, share_storage};

/// Longer than a run of a snapshot command may take.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) fn is_served_here(node: &Node, volume: VolumeId) -> bool {
    node.volume(volume).is_some() && node.storage_health.serves(volume)
}

/// Carries a request out on this node if that serves the volume, and otherwise on the acting node. Without one, this node says why
/// it cannot.
pub(crate) async fn on_server<R: Message + Default>(
    service: &AdminService,
    volume: VolumeId,
    kind: Kind,
) -> Result<R, Status> {
    let joined = service.joined()?;
    if !is_served_here(&joined.node, volume)
        && let Some(server) = service.acting_node(volume).await?
        && server != joined.cluster.incarnation().node
    {
        return forward(&joined.node, server, kind, STORAGE_TIMEOUT).await;
    }
    R::decode(&carry_out(joined, kind).await?[..])
        .map_err(|error| Status::internal(error.to_string()))
}

/// Like [`on_server`], for the volume of a path that begins with its share.
pub(crate) async fn on_server_of<R: Message + Default>(
    service: &AdminService,
    path: &str,
    kind: Kind,
) -> Result<R, Status> {
    let name = path.split('/').find(|name| !name.is_empty()).unwrap_or_default();
    let share =
        service.joined()?.cluster.state().share_by_name(name).map(|share| share.settings.volume);
    // No node has a volume 0, so this node refuses a share that does not exist.
    on_server(service, share.unwrap_or(VolumeId(0)), kind).await
}

/// # Errors
/// The error of `server`. Without a reply the code is `Unavailable`, and the request may have taken effect. With
/// `FailedPrecondition` it has not.
pub(crate) async fn forward<R: Message + Default>(
    node: &Node,
    server: NodeId,
    kind: Kind,
    timeout: Duration,
) -> Result<R, Status> {
    let encoded = pb::ForwardedRequest { kind: Some(kind) }.encode_to_vec();
    let request =
        PeerRequest::Examine(peer_requests::encode_request(request::Kind::Forwarded(encoded)));
    let NodeId(number) = server;
    let unanswered = || {
        Status::unavailable(format!(
            "node {number}, which has the volume, does not answer: see `holdfast status`"
        ))
    };
    let unable = || {
        Status::failed_precondition(format!(
            "node {number}, which has the volume, is starting or runs an older program. Try again, or run the command on {}",
            describe_logged_host(&node.cluster.state(), server)
        ))
    };
    let reply =
        node.cluster.request_peer(server, request, timeout).await.map_err(|_| unanswered())?;
    let PeerReply::Examined(encoded) = reply else { return Err(unable()) };
    let Some(reply::Kind::Forwarded(encoded)) = peer_requests::decode_reply(&encoded) else {
        return Err(unanswered());
    };
    let reply = pb::ForwardedReply::decode(&encoded[..]).map_err(|_| unanswered())?;
    match Code::from_i32(reply.code) {
        Code::Ok => R::decode(&reply.message[..]).map_err(|_| unanswered()),
        Code::Unimplemented => Err(unable()),
        code => Err(Status::new(code, reply.error)),
    }
}

/// Returns the encoded reply to the request of another node. That is never forwarded again, so two nodes cannot pass it back and forth.
pub(crate) async fn answer(joined: &JoinedNode, encoded: &[u8]) -> Vec<u8> {
    let result = async {
        let kind = pb::ForwardedRequest::decode(encoded).ok().and_then(|request| request.kind);
        let kind = kind.ok_or_else(|| Status::unimplemented("unknown request"))?;
        // The request may name a share that the other node has just added. A job looks its names up later.
        if !matches!(kind, Kind::Job(_)) {
            joined.cluster.read_index().await.map_err(submit_error_status)?;
        }
        carry_out(joined, kind).await
    };
    let reply = match result.await {
        Ok(message) => pb::ForwardedReply { message, ..pb::ForwardedReply::default() },
        Err(status) => {
            let error = status.message().to_owned();
            pb::ForwardedReply { message: Vec::new(), code: status.code().into(), error }
        }
    };
    reply.encode_to_vec()
}

async fn carry_out(joined: &JoinedNode, kind: Kind) -> Result<Vec<u8>, Status> {
    let node = &joined.node;
    Ok(match kind {
        Kind::Job(call) => jobs::answer(joined, call).await?.encode_to_vec(),
        Kind::CreateSnapshot(volume) => {
            snapshots::create_here(node, VolumeId(volume)).await?.encode_to_vec()
        }
        Kind::DeleteSnapshot(snapshot) => {
            snapshots::delete_here(node, &snapshot).await?.encode_to_vec()
        }
        Kind::Acl(pb::EditAclRequest { path, change: None }) => {
            acl::show(node, &path).await?.encode_to_vec()
        }
        Kind::Acl(pb::EditAclRequest { path, change: Some(change) }) => {
            let former_descriptor = acl::change(node, &path, &change).await?;
            pb::FileAcl { former_descriptor, ..pb::FileAcl::default() }.encode_to_vec()
        }
        Kind::PropagateAcl(request) => {
            acl::propagate(node, &request, acl::Propagation::WholeLists).await?.encode_to_vec()
        }
        Kind::PassOnAcl(request) => {
            acl::propagate(node, &request, acl::Propagation::InheritedEntries)
                .await?
                .encode_to_vec()
        }
        Kind::FindOldHomes(request) => old_homes::find(node, &request).await?.encode_to_vec(),
        Kind::ShareStorage(request) => {
            share_storage::answer(joined, request).await?.encode_to_vec()
        }
        Kind::Why(request) => access_explanation::explain(node, &request).await?.encode_to_vec(),
    })
}
