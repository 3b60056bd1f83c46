//! FileShortNameInformation ([MS-FSA] 2.1.5.15.14). Short names are computed from the long ones, so
//! none can be set.

use holdfast_node::request::RequestContext;
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::FileNameInformation;
use holdfast_proto::types::{AccessMask, CreateOptions, Privileges};
use holdfast_vfs::short_names::is_8_3_name;

/// The status with which the request is refused. The checks are in the order of the specification.
pub(super) fn refusal_status(
    ctx: &RequestContext,
    open: &LocalOpen,
    information: &FileNameInformation,
) -> NtStatus {
    // [MS-SMB2] 3.3.5.21.1.
    if !open.access.contains(AccessMask::DELETE) {
        return NtStatus::ACCESS_DENIED;
    }
    let location = open.state.lock().location.clone();
    // An empty name asks to remove the short name.
    let is_valid = information.name.is_empty() || is_8_3_name(&information.name);
    if !is_valid || open.file == ctx.tree.root.key || location.is_stream() {
        return NtStatus::INVALID_PARAMETER;
    }
    if !open.access.intersects(AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES)
        || open.create_options.contains(CreateOptions::DELETE_ON_CLOSE)
        || ctx.node.cluster.state().is_delete_pending_at(open.file, &location)
    {
        return NtStatus::ACCESS_DENIED;
    }
    if !ctx.session.token().has_privilege(Privileges::RESTORE) {
        return NtStatus::PRIVILEGE_NOT_HELD;
    }
    NtStatus::SHORT_NAMES_NOT_ENABLED_ON_VOLUME
}
