//! Reports whether the cluster is a member of a domain ([MS-DSSP] 3.2.5.1).

use holdfast_proto::rpc::dssetup;
use holdfast_proto::rpc::pdu::FaultStatus;

use super::{CallResult, PipeCall, principals};

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    if call.opnum != dssetup::GET_PRIMARY_DOMAIN_INFORMATION {
        return Err(FaultStatus::OP_RANGE_ERROR);
    }
    let level = dssetup::decode_level(call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    Ok(dssetup::role_information(level, &call.with_context(principals::primary_domain)))
}
