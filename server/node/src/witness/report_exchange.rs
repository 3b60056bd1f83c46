//! Exchange of [`WitnessReport`]s between nodes. A request carries the report of its sender, and
//! the reply carries that of the receiver.

use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::state::NodeStatus;
use holdfast_proto::pb::doctor as pb;
use holdfast_proto::pb::doctor::{reply, request};
use holdfast_proto::types::{Incarnation, NodeId};
use prost::Message;

use super::WitnessReport;
use crate::Node;
use crate::ports::{PeerReply, PeerRequest};

/// How long a node may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends this node's report to every live node, and records the reports in their replies.
pub async fn exchange_reports(node: &Node) {
    let own_report = node.witness.own_report(node);
    let own_id = node.cluster.incarnation().node;
    node.witness.record_report(own_id, own_report.clone());
    let state = node.cluster.state();
    let others =
        state.nodes().filter(|(id, other)| *id != own_id && other.status == NodeStatus::Live);
    let exchanges = others.map(async |(id, _)| {
        let request = encode_request(own_id, &own_report);
        if let Ok(PeerReply::Examined(reply)) =
            node.cluster.request_peer(id, request, REPLY_TIMEOUT).await
            && let Some((peer, report)) = decode_reply(&reply)
        {
            node.witness.record_report(peer, report);
        }
    });
    join_all(exchanges).await;
}

/// Records the report in another node's request. Returns this node's report, for the reply.
pub fn handle_report(node: &Node, received: &pb::NodeReport) -> pb::NodeReport {
    let (peer, report) = report_from_proto(received);
    node.witness.record_report(peer, report);
    report_to_proto(node.cluster.incarnation().node, &node.witness.own_report(node))
}

fn encode_request(sender: NodeId, report: &WitnessReport) -> PeerRequest {
    let kind = request::Kind::ExchangeReports(report_to_proto(sender, report));
    PeerRequest::Examine(pb::Request { kind: Some(kind) }.encode_to_vec().into())
}

/// The report in a reply. `None` for a reply of another kind.
fn decode_reply(encoded: &[u8]) -> Option<(NodeId, WitnessReport)> {
    match pb::Reply::decode(encoded).ok()?.kind? {
        reply::Kind::NodeReport(report) => Some(report_from_proto(&report)),
        _ => None,
    }
}

fn report_to_proto(node: NodeId, report: &WitnessReport) -> pb::NodeReport {
    pb::NodeReport {
        node: node.0,
        incarnation: report.incarnation.0,
        witnesses: report.accepts_registrations,
        leaves: report.is_leaving,
        addresses: report.addresses.iter().map(ToString::to_string).collect(),
    }
}

fn report_from_proto(message: &pb::NodeReport) -> (NodeId, WitnessReport) {
    let report = WitnessReport {
        incarnation: Incarnation(message.incarnation),
        accepts_registrations: message.witnesses,
        is_leaving: message.leaves,
        addresses: message.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
    };
    (NodeId(message.node), report)
}
