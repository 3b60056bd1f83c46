//! Answers the requests of other members that need more than the node: its contacts, the steps of a drill, and the requests of
//! administrators that need its volumes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::peer::{PeerHandler, PeerReply, PeerRequest};
use holdfast_doctor::peer_requests;
use holdfast_host::fence::FENCE_TROUBLE_PREFIX;
use holdfast_proto::pb::doctor::{Done, Serving, reply, request};
use holdfast_proto::types::VolumeId;
use prost::Message;

use crate::pb::contact::State;
use crate::service::JoinedNode;
use crate::{contacts, drill, forwarding, pb};

/// Stands before the node's own handler. It also answers on an arbiter, where that handler refuses everything.
pub struct AdminPeerResponder {
    pub joined: Arc<OnceLock<JoinedNode>>,
    /// Where this node has each volume.
    pub volumes: BTreeMap<VolumeId, PathBuf>,
    /// Gets all other requests.
    pub node_handler: Arc<dyn PeerHandler>,
}

#[async_trait]
impl PeerHandler for AdminPeerResponder {
    async fn handle(&self, from: NodeIncarnation, request: PeerRequest) -> PeerReply {
        let (PeerRequest::Examine(encoded), Some(joined)) = (&request, self.joined.get()) else {
            return self.node_handler.handle(from, request).await;
        };
        let step_reply = |result: Result<(), String>| match result {
            Ok(()) => reply::Kind::Done(Done {}),
            Err(reason) => reply::Kind::Failed(reason),
        };
        peer_requests::encode_reply(match peer_requests::decode_request(encoded) {
            Some(request::Kind::AskServing(_)) => reply::Kind::Serving(report(joined)),
            Some(request::Kind::StartCanary(arguments)) => {
                step_reply(drill::start_own_canary(joined, &self.volumes, &arguments).await)
            }
            Some(request::Kind::TestClientPort(arguments)) => {
                step_reply(drill::connect_as_client(joined, &arguments.address).await)
            }
            Some(request::Kind::Forwarded(encoded)) => {
                reply::Kind::Forwarded(forwarding::answer(joined, &encoded).await)
            }
            _ => return self.node_handler.handle(from, request).await,
        })
    }
}

/// What this node reports about itself.
pub(crate) fn report(joined: &JoinedNode) -> Serving {
    let mut report = peer_requests::serving_report(&joined.node);
    report.troubles.extend(joined.http_troubles.all());
    let lost = contacts::voters_in_state(joined, State::Lost);
    report.lost_voters = lost.iter().map(|node| node.0).collect();
    report.refused_nodes = joined.view.refused_nodes().iter().map(|node| node.0).collect();
    let maintenance = joined.maintenance.get(joined.node.clock.boot());
    report.maintenance = maintenance.map(|it| it.encode_to_vec());
    let conditions = joined.limits.conditions();
    report.share_conditions =
        pb::ShareStorageReply { conditions, ..Default::default() }.encode_to_vec();
    if joined.view.is_arbiter() {
        // An arbiter fences no node.
        report.troubles.retain(|trouble| !trouble.starts_with(FENCE_TROUBLE_PREFIX));
    }
    report
}
