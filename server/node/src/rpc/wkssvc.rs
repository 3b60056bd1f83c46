//! The workstation service: returns the name of the server ([MS-WKST] 3.2.4.1).

use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::wkssvc::{Request, WkstaGetInfoResponse, WkstaInfo};

use super::srvsvc::VERSION;
use super::{CallResult, PipeCall};

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    match request {
        Request::WkstaGetInfo(request) => {
            let netbios = &call.identity.names.netbios;
            let info = WkstaInfo {
                computer_name: netbios.clone(),
                // A server without a domain is a workgroup of its own.
                lan_group: netbios.clone(),
                version_major: VERSION.0,
                version_minor: VERSION.1,
            };
            Ok(WkstaGetInfoResponse { level: request.level, info: Ok(info) }.encode())
        }
        Request::Unknown(_) => Err(FaultStatus::OP_RANGE_ERROR),
    }
}
