//! One file per opcode: plan (pure), execute (the only await), respond (pure).

use std::sync::Arc;

use holdfast_node::request::{HandlerResult, PipeContext};
use holdfast_node::session::PipeOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::OplockBreakAcknowledgment;

mod audit;
pub mod change_notify;
pub mod close;
mod compression;
pub mod create;
mod duplicate_extents;
pub mod echo;
mod enumerate_snapshots;
mod extended_attributes;
mod file_regions;
pub mod flush;
mod forbidden_content;
#[cfg(feature = "smbtorture")]
pub mod force_unacked_timeout;
pub mod held_times;
mod integrity;
pub mod ioctl;
pub(crate) mod lingering_sessions;
pub mod lock;
pub mod logoff;
mod lookup_attempts;
mod name_policy;
pub mod negotiate;
pub mod network_interfaces;
mod object_id;
mod offload;
pub mod oplock_break;
pub mod query_directory;
pub mod query_info;
pub mod read;
mod reclaim_hold;
mod reclaim_retries;
mod reparse_point;
mod resiliency;
mod server_copy;
pub mod session_setup;
pub(crate) mod session_steps;
pub mod set_info;
mod sparse;
pub mod tree_connect;
pub mod tree_disconnect;
mod trim;
pub mod validate_negotiate;
mod whole_file_copy;
pub mod write;

/// Refuses an opcode that has no meaning for a named pipe.
pub(crate) async fn refuse_on_pipe<R>(
    _context: PipeContext,
    _open: Arc<PipeOpen>,
    _request: R,
) -> HandlerResult {
    Err(NtStatus::INVALID_DEVICE_REQUEST.into())
}

/// Refuses an acknowledgement through IPC$, where there are no leases.
pub(crate) async fn refuse_break_ack_on_ipc(
    _context: PipeContext,
    _request: OplockBreakAcknowledgment,
) -> HandlerResult {
    Err(NtStatus::OBJECT_NAME_NOT_FOUND.into())
}
