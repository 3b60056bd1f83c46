//! The AAPL context, which describes the server to Apple's clients, so that F_FULLFSYNC works for
//! them, and with it backups.
//!
//! Only features that exist are reported. There are no POSIX modes in access control lists
//! (NFS_ACE), and no files by id (RESOLVE_ID).

use holdfast_node::request::{CompoundOpenUse, RequestContext};
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    AppleAnswer, AppleCapabilities, AppleQuery, AppleTopics, AppleVolumeCapabilities,
};

/// Model name that the server reports.
const MODEL: &str = "Holdfast";

/// Without UNIX_BASED, a Mac sets the size that it knows after it has extended a file. That would cut off what another client has
/// appended meanwhile.
const SERVER_CAPABILITIES: AppleCapabilities = AppleCapabilities::READ_DIR_ATTR
    .union(AppleCapabilities::OSX_COPYFILE)
    .union(AppleCapabilities::UNIX_BASED);

/// The capabilities that both sides have. None if the client has not asked for them.
pub(super) fn common_capabilities(query: AppleQuery) -> Option<AppleCapabilities> {
    let is_requested = query.topics.contains(AppleTopics::SERVER_CAPABILITIES);
    is_requested.then_some(query.capabilities & SERVER_CAPABILITIES)
}

/// Returns the topics that the client has requested. FULL_SYNC is reported because a FLUSH always
/// makes data stable on the medium. Names are compared without case.
pub(super) fn response_context(query: AppleQuery) -> AppleAnswer {
    let is_requested = |topic| query.topics.contains(topic);
    AppleAnswer {
        capabilities: common_capabilities(query),
        volume: is_requested(AppleTopics::VOLUME_CAPABILITIES)
            .then_some(AppleVolumeCapabilities::FULL_SYNC),
        model: is_requested(AppleTopics::MODEL).then(|| MODEL.to_owned()),
    }
}

/// After a reconnect, a Mac repeats the compound that sets an extended attribute without the data. That would empty the stream,
/// and its program would be told of a success.
pub(super) fn refuse_lost_write(ctx: &RequestContext) -> Result<(), NtStatus> {
    if ctx.info.open_use == CompoundOpenUse::EmptyWrite && ctx.session.has_negotiated_aapl() {
        return Err(NtStatus::UNEXPECTED_IO_ERROR);
    }
    Ok(())
}
