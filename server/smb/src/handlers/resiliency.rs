//! FSCTL_LMR_REQUEST_RESILIENCY ([MS-SMB2] 3.3.5.15.9): an open that outlives its connection.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::Command;
use holdfast_cluster::outcome::Outcome;
use holdfast_node::request::{HandlerResult, RequestContext};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FsctlPayload, ResiliencyRequest};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::Dialect;

use super::create::record_transient;
use super::ioctl::reply;
use super::set_info::position;

/// MaxResiliencyTimeout, in seconds (<226>).
const TIMEOUT_SECONDS_MAX: u32 = 300;
/// Timeout in milliseconds if the request leaves it to the server (<401>).
const DEFAULT_TIMEOUT_MILLIS: u32 = 120_000;

pub(super) async fn handle(
    ctx: &RequestContext,
    open: &Arc<LocalOpen>,
    request: &IoctlRequest,
) -> HandlerResult {
    let negotiated = ctx.connection.negotiated();
    if negotiated.is_none_or(|negotiated| negotiated.dialect < Dialect::SMB_2_1) {
        return Err(NtStatus::INVALID_DEVICE_REQUEST.into());
    }
    let timeout_millis = u64::from(timeout(&request.input)?);
    let open = &match open.open_ref.is_transient() {
        true => Box::pin(record_transient::run(ctx, open)).await?,
        false => Arc::clone(open),
    };
    let command = Command::MakeResilient { open: open.open_ref, timeout_millis };
    if let Outcome::Refused(refusal) = ctx.node.cluster.submit(command).await? {
        return Err(refusal.into());
    }
    position::record_if_changed(ctx, open).await?;
    Ok(reply(open, request, Bytes::new()))
}

/// The requested timeout in milliseconds. Only whole seconds are compared with the maximum.
fn timeout(input: &[u8]) -> Result<u32, NtStatus> {
    let requested = ResiliencyRequest::decode(input).map_err(|_| NtStatus::INVALID_PARAMETER)?;
    match requested.timeout {
        0 => Ok(DEFAULT_TIMEOUT_MILLIS),
        millis if millis / 1_000 > TIMEOUT_SECONDS_MAX => Err(NtStatus::INVALID_PARAMETER),
        millis => Ok(millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resiliency_timeouts_are_limited() {
        let granted = |timeout| super::timeout(&ResiliencyRequest { timeout }.to_bytes());
        assert_eq!(granted(0), Ok(120_000));
        assert_eq!(granted(1), Ok(1));
        assert_eq!(granted(300_999), Ok(300_999));
        assert_eq!(granted(301_000), Err(NtStatus::INVALID_PARAMETER));
        assert_eq!(super::timeout(&[0; 7]), Err(NtStatus::INVALID_PARAMETER));
    }
}
