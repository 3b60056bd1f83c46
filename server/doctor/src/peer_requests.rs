//! Requests between nodes for `holdfast doctor` and other administrative commands, carried in
//! `PeerRequest::Examine`. Each request has an encoder, and a decoder that returns `None` for a
//! reply of another kind.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_cluster::command::SessionEndReason;
use holdfast_host::build_info;
use holdfast_node::Node;
use holdfast_node::faults::{FREEZE_MAX, NodeFault};
use holdfast_node::opens::end::end_session;
use holdfast_node::ports::PeerReply;
use holdfast_node::session::Session;
use holdfast_node::tasks::peer_responder::ExaminationHandler;
use holdfast_node::witness;
use holdfast_proto::pb::doctor as pb;
use holdfast_proto::pb::doctor::{reply, request, step};
use holdfast_proto::types::{NodeId, SessionId, VolumeId};
use holdfast_rpc::{cluster_sessions, password_attempts};
use prost::Message;

use super::coherence::ExaminationSides;

/// Identifies one side of an examination, for the node that carries out its steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExaminationSide {
    pub volume: VolumeId,
    /// Number of the examination.
    pub run: u64,
    /// Number of the side: 0 or 1.
    pub side: u32,
}

#[async_trait]
impl ExaminationHandler for ExaminationSides {
    async fn handle(&self, node: &Arc<Node>, request: Bytes) -> PeerReply {
        handle_request(node, self, &request).await
    }
}

/// The request for a node's clocks.
pub fn read_clocks_request() -> Bytes {
    encode_request(request::Kind::ReadClocks(pb::ReadClocks {}))
}

/// Another node's clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PeerClocks {
    pub wall: Duration,
    pub boot: Duration,
}

/// Decodes the reply to [`read_clocks_request`].
pub fn decode_clocks(encoded: &[u8]) -> Option<PeerClocks> {
    match decode_reply(encoded)? {
        reply::Kind::Clocks(clocks) => Some(PeerClocks {
            wall: Duration::from_nanos(clocks.wall_nanos),
            boot: Duration::from_nanos(clocks.boot_nanos),
        }),
        _ => None,
    }
}

/// The request whether a node could hold a floating address.
pub fn check_address_request(address: IpAddr) -> Bytes {
    encode_request(request::Kind::JudgeAddress(pb::JudgeAddress { address: address.to_string() }))
}

/// Whether a node could hold a floating address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AddressCheck {
    Usable,
    /// The node cannot hold the address, for this reason.
    Conflict(String),
    /// The node could not check the address, for this reason.
    Failed(String),
}

/// Decodes the reply to [`check_address_request`].
pub fn decode_address_check(encoded: &[u8]) -> Option<AddressCheck> {
    match decode_reply(encoded)? {
        reply::Kind::AddressJudged(pb::AddressJudged { objection }) if objection.is_empty() => {
            Some(AddressCheck::Usable)
        }
        reply::Kind::AddressJudged(pb::AddressJudged { objection }) => {
            Some(AddressCheck::Conflict(objection))
        }
        reply::Kind::Failed(why) => Some(AddressCheck::Failed(why)),
        _ => None,
    }
}

/// The request whether a node serves clients.
pub fn serving_request() -> Bytes {
    encode_request(request::Kind::AskServing(pb::AskServing {}))
}

/// Decodes the reply to [`serving_request`].
pub fn decode_serving(encoded: &[u8]) -> Option<pb::Serving> {
    match decode_reply(encoded)? {
        reply::Kind::Serving(serving) => Some(serving),
        _ => None,
    }
}

/// The request for the addresses of a node's clients.
pub fn list_clients_request() -> Bytes {
    encode_request(request::Kind::ListClients(pb::ListClients {}))
}

/// Decodes the reply to [`list_clients_request`].
pub fn decode_clients(encoded: &[u8]) -> Option<pb::Clients> {
    match decode_reply(encoded)? {
        reply::Kind::Clients(clients) => Some(clients),
        _ => None,
    }
}

/// The request to end a session.
pub fn close_session_request(session: SessionId) -> Bytes {
    encode_request(request::Kind::CloseSession(pb::CloseSession { session: session.0 }))
}

/// True if the reply to [`close_session_request`] reports success.
pub fn is_session_closed(encoded: &[u8]) -> bool {
    matches!(decode_reply(encoded), Some(reply::Kind::SessionClosed(_)))
}

/// The request to send a client from one node to another, if it has registered with the receiver as
/// its witness.
pub fn move_client_request(client: IpAddr, from: NodeId, to: NodeId) -> Bytes {
    let address = client.to_string();
    encode_request(request::Kind::MoveClient(pb::MoveClient { address, from: from.0, to: to.0 }))
}

/// Decodes the reply to [`move_client_request`]: the number of registrations that were moved.
pub fn decode_moved_registrations(encoded: &[u8]) -> Option<u64> {
    match decode_reply(encoded)? {
        reply::Kind::ClientMoved(moved) => Some(moved.registrations),
        _ => None,
    }
}

/// The request to inject a fault into a node. [`pb::NodeFault::None`] only queries whether the node
/// allows faults.
pub fn fault_request(fault: pb::NodeFault, duration: Duration) -> Bytes {
    let lasts_millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    encode_request(request::Kind::BeginFault(pb::BeginFault { fault: fault.into(), lasts_millis }))
}

/// Decodes the reply to [`fault_request`].
pub fn decode_fault_reply(encoded: &[u8]) -> Option<pb::FaultAnswer> {
    match decode_reply(encoded)? {
        reply::Kind::FaultAnswer(status) => Some(status),
        _ => None,
    }
}

/// The request to carry out a step.
pub fn step_request(examination_side: ExaminationSide, action: step::Action) -> Bytes {
    let ExaminationSide { volume, run, side } = examination_side;
    encode_request(request::Kind::Step(pb::Step {
        volume: volume.0,
        run,
        side,
        action: Some(action),
    }))
}

/// The reply to a step of an examination.
#[derive(Clone, PartialEq, Debug)]
pub enum StepReply {
    Done(pb::Seen),
    /// The step has failed, for this reason.
    Failed(String),
}

/// Decodes the reply to [`step_request`].
pub fn decode_step_reply(encoded: &[u8]) -> Option<StepReply> {
    match decode_reply(encoded)? {
        reply::Kind::Seen(seen) => Some(StepReply::Done(seen)),
        reply::Kind::Failed(why) => Some(StepReply::Failed(why)),
        _ => None,
    }
}

/// None for a malformed reply, and for one that this version does not know.
pub fn decode_reply(encoded: &[u8]) -> Option<reply::Kind> {
    pb::Reply::decode(encoded).ok()?.kind
}

pub fn encode_reply(kind: reply::Kind) -> PeerReply {
    PeerReply::Examined(pb::Reply { kind: Some(kind) }.encode_to_vec().into())
}

/// None for a malformed request, and for one that this version does not know.
pub fn decode_request(encoded: &[u8]) -> Option<request::Kind> {
    pb::Request::decode(encoded).ok()?.kind
}

pub fn encode_request(kind: request::Kind) -> Bytes {
    pb::Request { kind: Some(kind) }.encode_to_vec().into()
}

/// Handles a request. If this version does not support it, the reply is "not now".
pub async fn handle_request(
    node: &Arc<Node>,
    sides: &ExaminationSides,
    encoded_request: &[u8],
) -> PeerReply {
    let kind = match decode_request(encoded_request) {
        Some(request::Kind::ReadClocks(_)) => reply::Kind::Clocks(pb::Clocks {
            wall_nanos: nanos(node.clock.wall()),
            boot_nanos: nanos(node.clock.boot()),
        }),
        Some(request::Kind::Step(step)) => match sides.run_step(node, step).await {
            Ok(seen) => reply::Kind::Seen(seen),
            Err(error) => reply::Kind::Failed(error.to_string()),
        },
        Some(request::Kind::AskServing(_)) => reply::Kind::Serving(serving_report(node)),
        Some(request::Kind::ListClients(_)) => {
            let registered = witness_registrations(node);
            reply::Kind::Clients(pb::Clients { clients: clients_of(node), registered })
        }
        Some(request::Kind::CloseSession(arguments)) => {
            if let Some(session) = node.sessions.get(SessionId(arguments.session)) {
                end_session(node, &session, SessionEndReason::Closed).await;
            }
            reply::Kind::SessionClosed(pb::SessionClosed {})
        }
        Some(request::Kind::JudgeAddress(arguments)) => {
            check_address(node, &arguments.address).await
        }
        Some(request::Kind::ExchangeReports(report)) => {
            reply::Kind::NodeReport(witness::handle_report(node, &report))
        }
        Some(request::Kind::MoveClient(arguments)) => {
            let state = node.cluster.state();
            let to = NodeId(arguments.to);
            let client = arguments.address.parse::<IpAddr>().ok();
            let moved = client.map_or(0, |client| {
                node.witness.move_client(&state, client, NodeId(arguments.from), to)
            });
            reply::Kind::ClientMoved(pb::ClientMoved { registrations: moved as u64 })
        }
        Some(request::Kind::BeginFault(arguments)) => {
            reply::Kind::FaultAnswer(inject_fault(node, arguments))
        }
        Some(request::Kind::DescribeSessions(arguments)) => {
            reply::Kind::SessionPage(cluster_sessions::local_page(node, arguments.start))
        }
        Some(request::Kind::PasswordAttempt(attempt)) => {
            reply::Kind::PasswordAttemptAdmitted(password_attempts::count(node, &attempt).await)
        }
        // The admin service answers these requests before they get here.
        Some(
            request::Kind::StartCanary(_)
            | request::Kind::TestClientPort(_)
            | request::Kind::Forwarded(_),
        )
        | None => {
            return PeerReply::NotNow;
        }
    };
    encode_reply(kind)
}

/// Number of a volume's unreadable entries that a report names. The node's log has the others.
const UNREADABLE_ENTRIES_MAX: usize = 10;

/// What a node reports about itself. Only the admin service knows its lost voters and its maintenance.
pub fn serving_report(node: &Node) -> pb::Serving {
    let now = node.clock.boot();
    let withdrawn = node.service.is_draining();
    let stop = node.planned_stops.progress();
    let condition = |volume: VolumeId| {
        let condition = node.volume_conditions.get(volume, now);
        let space = condition.space;
        let unreadable = node.volume(volume).map(|volume| volume.unreadable_entries());
        let unreadable = unreadable.unwrap_or_default();
        pb::VolumeCondition {
            volume: volume.0,
            available_bytes: space.map_or(0, |space| space.available),
            total_bytes: space.map_or(0, |space| space.total),
            used_bytes: space.map_or(0, |space| space.total.saturating_sub(space.free)),
            snapshot_failure: condition.snapshot_failure.unwrap_or_default(),
            unreadable_count: unreadable.len() as u64,
            unreadable_entries: unreadable
                .into_iter()
                .take(UNREADABLE_ENTRIES_MAX)
                .map(|entry| (entry.path, entry.reason))
                .collect(),
        }
    };
    let volumes = node.storage_health.volumes().into_iter();
    pb::Serving {
        serves: node.service.is_listening() && !withdrawn,
        withdrawn,
        draining: holdfast_node::service::is_drain_under_way(node),
        troubles: node.problems(),
        program: build_info::VERSION.to_owned(),
        commit: build_info::commit().to_owned(),
        lost_voters: Vec::new(),
        refused_nodes: Vec::new(),
        volumes: volumes.filter(|id| node.storage_health.serves(*id)).map(condition).collect(),
        lacks_storage: node.storage_health.is_down(now),
        awaited_clients: stop.awaited_clients,
        cut_off_clients: stop.cut_off_clients,
        moved_connections: node.handovers.moved_count(),
        unmoved_clients: stop.unmoved_clients,
        maintenance: None,
        share_conditions: Vec::new(),
    }
}

/// Injects a fault, if this node allows faults.
fn inject_fault(node: &Node, request: pb::BeginFault) -> pb::FaultAnswer {
    let applied = node.cluster.applied_index();
    let Some(injector) = node.faults() else {
        return pb::FaultAnswer { applied, ..pb::FaultAnswer::default() };
    };
    let duration = Duration::from_millis(request.lasts_millis);
    let started = match pb::NodeFault::try_from(request.fault) {
        Ok(pb::NodeFault::None) => Ok(()),
        Ok(pb::NodeFault::Crash) => injector.inject(NodeFault::Crash),
        Ok(pb::NodeFault::Restart) => injector.inject(NodeFault::Restart),
        Ok(pb::NodeFault::Freeze) if duration > FREEZE_MAX => {
            let limit = FREEZE_MAX.as_secs();
            Err(io::Error::other(format!("a node can stand still for {limit} s at most")))
        }
        Ok(pb::NodeFault::Freeze) => injector.inject(NodeFault::Freeze(duration)),
        Err(_) => Err(io::Error::other("its program is too old for this fault")),
    };
    let fenced = injector.fenced_nodes().into_iter().map(|fenced| pb::FencedNode {
        node: fenced.node.0,
        asked_micros: micros(fenced.requested_at),
        proven_micros: micros(fenced.proven_at),
    });
    let trouble = started.err().map(|error| error.to_string()).unwrap_or_default();
    pb::FaultAnswer { allowed: true, applied, trouble, fenced: fenced.collect() }
}

fn clients_of(node: &Node) -> Vec<pb::Client> {
    let client = |session: Arc<Session>| {
        let address = session.connection()?.peer.clone();
        Some(pb::Client { session: session.id.0, address })
    };
    node.sessions.all().into_iter().filter_map(client).collect()
}

fn witness_registrations(node: &Node) -> Vec<pb::Registered> {
    let registered =
        node.witness.registrants().into_iter().filter_map(|(registrant, used_node)| {
            let address = registrant.client.to_string();
            let node = used_node?.0;
            Some(pb::Registered { address, node, name: registrant.client_name })
        });
    registered.collect()
}

/// Checks whether this node could hold a floating address. An empty objection means that it could.
async fn check_address(node: &Node, address: &str) -> reply::Kind {
    let Ok(parsed) = address.parse() else {
        return reply::Kind::Failed(format!("\"{address}\" is no address"));
    };
    match node.addresses.find_conflict(parsed).await {
        Ok(conflict) => {
            let objection = conflict.unwrap_or_default();
            reply::Kind::AddressJudged(pb::AddressJudged { objection })
        }
        Err(error) => reply::Kind::Failed(error.to_string()),
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_node::ports::Clock;
    use holdfast_node::service;
    use holdfast_node::testing::ManualClock;

    use super::super::network;
    use super::*;
    use crate::testing;

    #[test]
    fn replies_of_another_kind_are_not_accepted() {
        let seen = pb::Seen { kind: Some(pb::seen::Kind::Done(pb::Done {})) };
        let reply = |kind| pb::Reply { kind: Some(kind) }.encode_to_vec();
        assert_eq!(
            decode_step_reply(&reply(reply::Kind::Seen(seen.clone()))),
            Some(StepReply::Done(seen))
        );
        let failed = reply(reply::Kind::Failed("no".to_owned()));
        assert_eq!(decode_step_reply(&failed), Some(StepReply::Failed("no".to_owned())));
        assert_eq!(decode_clocks(&failed), None);
        assert_eq!(decode_serving(&failed), None);
        assert_eq!(decode_step_reply(b"\xff"), None);
    }

    #[tokio::test]
    async fn a_node_reports_whether_it_serves_clients() {
        let (node, _) = testing::node(BTreeMap::new());
        let status =
            async || match handle_request(&node, &ExaminationSides::default(), &serving_request())
                .await
            {
                PeerReply::Examined(reply) => {
                    decode_serving(&reply).map(|it| (it.serves, it.withdrawn))
                }
                _ => None,
            };
        let expected = |serves, withdrawn| Some((serves, withdrawn));
        assert_eq!(status().await, expected(false, false), "it does not listen yet");
        let _listening = node.service.register_listener("127.0.0.1:445".parse().unwrap());
        assert_eq!(status().await, expected(true, false));
        service::withdraw(&node, Duration::ZERO).await;
        assert_eq!(status().await, expected(false, true), "its listener is about to close");
    }

    /// A clock whose wall time is two minutes ahead.
    struct AheadClock;

    impl Clock for AheadClock {
        fn boot(&self) -> Duration {
            ManualClock.boot()
        }

        fn wall(&self) -> Duration {
            ManualClock.wall() + Duration::from_secs(120)
        }
    }

    #[tokio::test]
    async fn differing_clocks_and_silent_nodes_are_found() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let limits = network::PathLimits {
            heartbeat: Duration::from_secs(5),
            election: Duration::from_secs(10),
            lease: Duration::from_secs(30),
        };
        let levels = async |clock: &dyn Clock, id| {
            let measurement = network::probe(&*node.cluster, clock, NodeId(id)).await;
            let found = network::evaluate(&measurement, &limits);
            found.into_iter().map(|finding| finding.level).collect::<Vec<_>>()
        };
        use super::super::Severity::{Fail, Ok};
        assert_eq!(levels(&ManualClock, 1).await, [Ok, Ok]);
        assert_eq!(levels(&AheadClock, 1).await, [Ok, Fail]);
        cluster.join(NodeId(2));
        assert_eq!(levels(&ManualClock, 2).await, [Fail], "it answers nobody");
    }
}
