//! Which requests a client waits for, and which responses end its wait.

use holdfast_proto::frame::compound::Part;
use holdfast_proto::header::Header;
use holdfast_proto::msg::{CreateRequest, Message as _};
use holdfast_proto::{NtStatus, Opcode};

use crate::client_waits::ResponseKind;

/// A frame that the proxy cannot decrypt, such as another user's, counts as this.
pub const UNREADABLE_RESPONSE: ResponseKind = ResponseKind::Service { is_write: false };

/// What a successful response to the request means. None if no program waits for it.
pub fn expected_response(request: &Part) -> Option<ResponseKind> {
    Some(match request.header.command {
        Opcode::CANCEL | Opcode::ECHO | Opcode::CHANGE_NOTIFY => return None,
        Opcode::NEGOTIATE | Opcode::SESSION_SETUP | Opcode::TREE_CONNECT => ResponseKind::Logon,
        Opcode::CREATE if is_reclaim(request) => ResponseKind::Reclaim,
        command => ResponseKind::Service { is_write: command == Opcode::WRITE },
    })
}

fn is_reclaim(request: &Part) -> bool {
    CreateRequest::decode(&request.message).is_ok_and(|create| {
        create.contexts.durable_reconnect.is_some()
            || create.contexts.durable_reconnect_v2.is_some()
    })
}

/// False for an interim response, after which the client goes on waiting. A lock waits for other clients, not for the cluster.
pub fn is_answer(response: &Header) -> bool {
    response.status != NtStatus::PENDING || response.command == Opcode::LOCK
}

/// What the response with this status means for a request that has expected another or the same.
pub fn actual_response(expected: ResponseKind, status: NtStatus) -> ResponseKind {
    if status.is_not_now() || status.is_session_gone() || status == NtStatus::DISK_FULL {
        return ResponseKind::Refusal;
    }
    let is_final_error = status.is_error() && status != NtStatus::MORE_PROCESSING_REQUIRED;
    match expected {
        // The client has to open its file anew.
        ResponseKind::Reclaim if is_final_error => ResponseKind::Refusal,
        _ if is_final_error => ResponseKind::Service { is_write: false },
        _ => expected,
    }
}
