//! The workstation service: returns the name of the server ([MS-WKST] 3.2.4.1).

use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::wkssvc::{Request, WkstaGetInfoResponse, WkstaInfo};

use super::RpcContext;
use super::srvsvc::VERSION;

/// Returns the encoded results of one call.
pub(super) fn handle_call(
    opnum: u16,
    stub: &[u8],
    context: &RpcContext<'_>,
) -> Result<Vec<u8>, FaultStatus> {
    match Request::decode(opnum, stub).map_err(|_| FaultStatus::BAD_STUB_DATA)? {
        Request::WkstaGetInfo(request) => {
            let netbios = &context.identity.names.netbios;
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
