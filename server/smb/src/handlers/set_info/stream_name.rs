//! Checks the new name in the rename of a stream ([MS-FSA] 2.1.5.15.12.1). The statuses differ from
//! those of a CREATE with the same name. Pure.

use holdfast_proto::NtStatus;
use holdfast_vfs::name_rules::MAX_NAME_UNITS;

use crate::handlers::create::name::{DATA_TYPE, INDEX_TYPE};

/// Checks `:name` or `:name:type`. `directory`: the open is a directory itself, not one of its
/// named streams. Names that do not begin with a colon are paths, and pass.
pub(super) fn check(new_name: &str, directory: bool) -> Result<(), NtStatus> {
    let Some(rest) = new_name.strip_prefix(':') else { return Ok(()) };
    let (name, stream_type) = rest.split_once(':').unwrap_or((rest, DATA_TYPE));
    let is_forbidden = |part: &str| part.contains(['\\', '/', ':', '\0']);
    if new_name.ends_with(':')
        || is_forbidden(name)
        || is_forbidden(stream_type)
        || name.encode_utf16().count() > MAX_NAME_UNITS
        || name.is_empty() && directory
    {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let own_type = if directory { INDEX_TYPE } else { DATA_TYPE };
    if !stream_type.eq_ignore_ascii_case(own_type) {
        return Err(NtStatus::OBJECT_TYPE_MISMATCH);
    }
    // The index of a directory cannot be renamed.
    if directory { Err(NtStatus::INVALID_PARAMETER) } else { Ok(()) }
}
