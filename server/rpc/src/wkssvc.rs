//! The workstation service: returns the names of the server and its domain ([MS-WKST] 3.2.4).

use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::wkssvc::{Request, WkstaGetInfoResponse, WkstaInfo, join_information};

use super::srvsvc::VERSION;
use super::{CallResult, PipeCall, principals};

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    let domain = call.with_context(principals::primary_domain);
    match request {
        Request::GetJoinInformation => Ok(join_information(&domain)),
        Request::WkstaGetInfo(request) => {
            let netbios = &call.identity.names.netbios;
            let info = WkstaInfo {
                computer_name: netbios.clone(),
                lan_group: domain.name,
                version_major: VERSION.0,
                version_minor: VERSION.1,
            };
            Ok(WkstaGetInfoResponse { level: request.level, info: Ok(info) }.encode())
        }
        Request::Unknown(_) => Err(FaultStatus::OP_RANGE_ERROR),
    }
}
