//! The methods of the witness service ([MS-SWN] 3.1.4) and of the endpoint mapper.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_cluster::state::ClusterState;
use holdfast_node::session::LoggedOnUser;
use holdfast_node::witness::{NodeAvailability, WitnessClient, WitnessInterface};
use holdfast_node::{Node, home_directories};
use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::witness::{
    InterfaceInfo, RegisterFlags, RegisterRequest, Request, VERSION_1, VERSION_2, interface_list,
    registered, unregistered,
};
use holdfast_proto::rpc::{NetStatus, SyntaxId, epm, witness};
use holdfast_proto::types::{Guid, Sid};
use holdfast_rpc::IPC_SHARE;

use super::association::RpcAssociation;
use super::connection::ConnectionEndpoints;

/// The longest name of a client or of the cluster.
const NAME_MAX: usize = 255;
/// How often a waiting call checks whether another node is back.
const WITNESS_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The response to a call.
#[derive(Debug)]
pub(super) enum CallResponse {
    /// Now, with these encoded results.
    Immediate(Vec<u8>),
    /// With the next notification of a registration.
    Notification { key: Guid, user: Sid },
    /// With the result of [`wait_for_witness`].
    InterfaceList,
}

/// Carries out a method of an interface. Only the endpoint mapper serves clients without a logon.
pub(super) fn execute_call(
    node: &Node,
    endpoints: ConnectionEndpoints,
    association: &RpcAssociation,
    (interface, opnum): (SyntaxId, u16),
    stub: &[u8],
) -> Result<CallResponse, FaultStatus> {
    if interface.uuid == epm::INTERFACE.uuid {
        return map_endpoint(opnum, stub, endpoints).map(CallResponse::Immediate);
    }
    let user = association.user().ok_or(FaultStatus::ACCESS_DENIED)?;
    let request = Request::decode(opnum, stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    Ok(CallResponse::Immediate(match request {
        Request::GetInterfaceList => match usable_interface_list(&interfaces(node)) {
            Some(list) => list,
            None => return Ok(CallResponse::InterfaceList),
        },
        Request::Register(request) => {
            registered(register(node, endpoints, association.group(), user, &request, VERSION_1))
        }
        Request::RegisterEx(request) => {
            registered(register(node, endpoints, association.group(), user, &request, VERSION_2))
        }
        Request::UnRegister(key) => unregistered(unregister(node, key, user)),
        // A null handle is returned with success, and with a failure, too.
        Request::UnRegisterEx(key) => match unregister(node, key, user) {
            NetStatus::SUCCESS => registered(Ok(Guid::ZERO)),
            status => registered(Err(status)),
        },
        Request::AsyncNotify(key) => {
            return Ok(CallResponse::Notification { key, user: user.sid.clone() });
        }
        Request::Unknown(_) => return Err(FaultStatus::OP_RANGE_ERROR),
    }))
}

/// The port of the witness service. The client has reached this node at an address that leads
/// there, too.
fn map_endpoint(
    opnum: u16,
    stub: &[u8],
    endpoints: ConnectionEndpoints,
) -> Result<Vec<u8>, FaultStatus> {
    if opnum != epm::EPT_MAP {
        return Err(FaultStatus::OP_RANGE_ERROR);
    }
    let request = epm::MapRequest::decode(stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    let is_known = |requested: &SyntaxId| {
        let known = witness::INTERFACE;
        request.over_tcp && requested.uuid == known.uuid && requested.major == known.major
    };
    let found = request
        .interface
        .filter(is_known)
        .map(|requested| (requested, endpoints.local, endpoints.port));
    Ok(epm::MapResponse { found }.encode(&request))
}

/// None while no other node can be a witness, and one that is down may become one.
fn usable_interface_list(interfaces: &[InterfaceInfo]) -> Option<Vec<u8>> {
    let is_usable =
        interfaces.iter().any(|it| it.witness) || interfaces.iter().all(|it| it.available);
    is_usable.then(|| interface_list(interfaces))
}

/// Lists the interfaces once the client can register with another node, as Windows does.
pub(super) async fn wait_for_witness(node: &Node) -> Vec<u8> {
    loop {
        tokio::time::sleep(WITNESS_POLL_INTERVAL).await;
        if let Some(list) = usable_interface_list(&interfaces(node)) {
            return list;
        }
    }
}

/// The addresses of the cluster for clients. Floating ones replace the fixed ones of their node.
fn interfaces(node: &Node) -> Vec<InterfaceInfo> {
    let state = node.cluster.state();
    let this_node = Some(node.cluster.incarnation().node);
    let all = node.witness.interfaces(&state);
    let floats = |interface: &WitnessInterface| {
        all.iter().any(|other| other.floating && other.node == interface.node)
    };
    let listed = all.iter().filter(|interface| interface.floating || !floats(interface));
    let info = |interface: &WitnessInterface| InterfaceInfo {
        group: interface.name.clone(),
        available: matches!(
            interface.availability,
            NodeAvailability::Serving | NodeAvailability::Standby
        ),
        address: interface.address,
        // The loss of this node cannot be reported by the node itself.
        witness: interface.accepts_registrations && interface.node != this_node,
    };
    listed.map(info).collect()
}

/// Registers a client. Any name is accepted for the cluster, as in SMB.
fn register(
    node: &Node,
    endpoints: ConnectionEndpoints,
    group: u32,
    user: &LoggedOnUser,
    request: &RegisterRequest,
    version: u32,
) -> Result<Guid, NetStatus> {
    if request.version != version {
        return Err(NetStatus::REVISION_MISMATCH);
    }
    let name = |text: &Option<String>| {
        let fits = |text: &&String| !text.is_empty() && text.len() <= NAME_MAX;
        text.as_ref().filter(fits).cloned().ok_or(NetStatus::INVALID_PARAMETER)
    };
    name(&request.net_name)?;
    let address = name(&request.ip_address)?;
    let client_name = name(&request.client_name)?;
    let address: IpAddr = address.parse().map_err(|_| NetStatus::INVALID_STATE)?;
    let address = address.to_canonical();
    let state = node.cluster.state();
    let is_scale_out = concerns_scale_out_share(&state, request, user)?;
    if is_scale_out && !node.witness.interfaces(&state).iter().any(|it| it.address == address) {
        return Err(NetStatus::INVALID_STATE);
    }
    let keep_alive = Some(request.keep_alive_seconds).filter(|seconds| *seconds > 0);
    let registrant = WitnessClient {
        group,
        client: endpoints.client,
        client_name,
        user: user.sid.clone(),
        address,
        keep_alive: keep_alive.map(|seconds| Duration::from_secs(seconds.into())),
        wants_addresses: request.flags.contains(RegisterFlags::IP_NOTIFICATION),
        wants_share_moves: is_scale_out && request.share_name.is_some(),
    };
    let mut key = Guid::ZERO;
    node.random.fill(&mut key.0);
    node.witness.register(&state, key, registrant, node.clock.boot())?;
    Ok(key)
}

/// True if a registration is for a scale-out share, and so needs an address of the cluster. One of
/// version 1 names no share, and counts for all. Only a cluster with such shares refuses the name of
/// an unknown share ([MS-SWN] 3.1.4.2, 3.1.4.5).
fn concerns_scale_out_share(
    state: &ClusterState,
    request: &RegisterRequest,
    user: &LoggedOnUser,
) -> Result<bool, NetStatus> {
    if !state.shares().any(|share| share.settings.policy.scale_out) {
        return Ok(false);
    }
    match &request.share_name {
        None => Ok(request.version == VERSION_1),
        Some(name) if name.eq_ignore_ascii_case(IPC_SHARE) => Ok(false),
        Some(name) => home_directories::share_for(state, name, &user.name)
            .map(|share| share.settings.policy.scale_out)
            .ok_or(NetStatus::INVALID_STATE),
    }
}

fn unregister(node: &Node, key: Guid, user: &LoggedOnUser) -> NetStatus {
    match node.witness.unregister(key, &user.sid) {
        true => NetStatus::SUCCESS,
        false => NetStatus::INVALID_PARAMETER,
    }
}
