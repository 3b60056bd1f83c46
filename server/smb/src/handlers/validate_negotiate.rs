//! FSCTL_VALIDATE_NEGOTIATE_INFO ([MS-SMB2] 3.3.5.15.12): detects changed NEGOTIATE messages in
//! dialects without a preauthentication hash.

use holdfast_node::framing::NegotiateValidation;
use holdfast_node::request::{ConnectionContext, HandlerResponse, HandlerResult, RequestFailure};
use holdfast_proto::fsctl::{FsctlPayload, ValidateNegotiateInfoRequest};
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::ioctl::{IoctlRequest, IoctlResponse};

/// Why a validation fails. Each cause closes the connection.
enum ValidationError {
    /// The connection has kept no NEGOTIATE messages to compare with.
    NotNeeded,
    OutputTooSmall,
    Mismatch,
}

impl From<ValidationError> for RequestFailure {
    fn from(error: ValidationError) -> RequestFailure {
        RequestFailure::Disconnect(match error {
            ValidationError::NotNeeded => {
                "the client validates a negotiation that needs no validation"
            }
            ValidationError::OutputTooSmall => {
                "the client validates its negotiation, but accepts no response that is long enough"
            }
            ValidationError::Mismatch => {
                "the negotiation with the client was changed on the network"
            }
        })
    }
}

/// Confirms what was negotiated, or closes the connection.
pub async fn handle(context: ConnectionContext, request: IoctlRequest) -> HandlerResult {
    let negotiation = context.connection.core(|core| core.validation().cloned());
    let output = confirm(negotiation.as_ref(), &request)?;
    Ok(HandlerResponse::success(IoctlResponse {
        ctl_code: request.ctl_code,
        file_id: FileId::ANY,
        output,
        ..IoctlResponse::default()
    }))
}

fn confirm(
    negotiation: Option<&NegotiateValidation>,
    request: &IoctlRequest,
) -> Result<bytes::Bytes, ValidationError> {
    let negotiation = negotiation.ok_or(ValidationError::NotNeeded)?;
    let output = negotiation.chosen.to_bytes();
    if output.len() > request.max_output_response as usize {
        return Err(ValidationError::OutputTooSmall);
    }
    match ValidateNegotiateInfoRequest::decode(&request.input) {
        Ok(repeated) if repeated == negotiation.offered => Ok(output),
        _ => Err(ValidationError::Mismatch),
    }
}
