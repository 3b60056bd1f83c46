//! The AAPL context, which describes the server to Apple's clients, so that F_FULLFSYNC works for
//! them, and with it backups.
//!
//! Only features that exist are reported. There are no attributes in listings (READ_DIR_ATTR), no
//! copies by name (OSX_COPYFILE), no POSIX modes in access control lists (NFS_ACE), and no files by
//! id (RESOLVE_ID). With UNIX_BASED clients would expect Unix names.

use holdfast_proto::msg::create::{
    AppleAnswer, AppleCapabilities, AppleQuery, AppleTopics, AppleVolumeCapabilities,
};

/// Model name that the server reports.
const MODEL: &str = "Holdfast";

/// Returns the topics that the client has requested. FULL_SYNC is reported because a FLUSH always
/// makes data stable on the medium. Names are compared without case.
pub(super) fn response_context(query: AppleQuery) -> AppleAnswer {
    let is_requested = |topic| query.topics.contains(topic);
    AppleAnswer {
        capabilities: is_requested(AppleTopics::SERVER_CAPABILITIES)
            .then_some(AppleCapabilities::NONE),
        volume: is_requested(AppleTopics::VOLUME_CAPABILITIES)
            .then_some(AppleVolumeCapabilities::FULL_SYNC),
        model: is_requested(AppleTopics::MODEL).then(|| MODEL.to_owned()),
    }
}
