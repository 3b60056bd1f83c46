//! FSCTL_GET_REPARSE_POINT, FSCTL_SET_REPARSE_POINT and FSCTL_DELETE_REPARSE_POINT ([MS-FSA]
//! 2.1.5.10.14, 2.1.5.10.37, 2.1.5.10.3). Clients use them for symbolic links, and for data of
//! their own.
//!
//! A reparse point may have extended attributes, as on recent versions of NTFS: WSL needs both.

use bytes::Bytes;
use holdfast_node::gate::IoKind;
use holdfast_node::opens::file_access;
use holdfast_node::request::{HandlerResult, RequestContext, RequestFailure};
use holdfast_node::session::LocalOpen;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{FsctlPayload, ReparsePoint, ReparseTag};
use holdfast_proto::msg::ioctl::IoctlRequest;
use holdfast_proto::types::{AccessMask, CompletionFilter};
use holdfast_vfs::{VfsError, VfsFile};

use super::create::links;
use super::ioctl::reply;

/// Maximum size of a reparse point in bytes.
const SIZE_MAX: usize = 16_384;

/// Returns the reparse point of a file or directory.
pub(super) async fn get(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let point = file.reparse_point().await;
    file.leave().await?;
    let point = match point {
        Err(VfsError::AccessDenied) => {
            links::relative_reparse_point(ctx, open).await?.ok_or(NtStatus::ACCESS_DENIED)?
        }
        point => point?.ok_or(NtStatus::NOT_A_REPARSE_POINT)?,
    };
    let capacity = request.max_output_response as usize;
    if capacity < point.head_size() {
        return Err(NtStatus::BUFFER_TOO_SMALL.into());
    }
    let mut output = point.to_bytes();
    let status = match output.len() > capacity {
        true => NtStatus::BUFFER_OVERFLOW,
        false => NtStatus::SUCCESS,
    };
    output.truncate(capacity);
    Ok(reply(open, request, output).with_status(status))
}

/// Turns a file or directory into a reparse point, or replaces the data of one.
pub(super) async fn set(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    check_open(ctx, open)?;
    let requested = parse(&request.input)?;
    check_new(&requested, open.directory)?;
    change(ctx, open, ReparseChange::Set(requested)).await?;
    Ok(reply(open, request, Bytes::new()))
}

/// Turns a reparse point into an ordinary file or directory again.
pub(super) async fn delete(
    ctx: &RequestContext,
    open: &LocalOpen,
    request: &IoctlRequest,
) -> HandlerResult {
    check_open(ctx, open)?;
    let requested = parse(&request.input)?;
    if requested.tag.is_reserved() {
        return Err(NtStatus::IO_REPARSE_TAG_INVALID.into());
    }
    if !requested.data.is_empty() {
        return Err(NtStatus::IO_REPARSE_DATA_INVALID.into());
    }
    change(ctx, open, ReparseChange::Delete(requested)).await?;
    Ok(reply(open, request, Bytes::new()))
}

/// A change of a reparse point.
enum ReparseChange {
    Set(ReparsePoint),
    /// Removes the reparse point. Only tag and GUID of the value count.
    Delete(ReparsePoint),
}

async fn change(
    ctx: &RequestContext,
    open: &LocalOpen,
    change: ReparseChange,
) -> Result<(), RequestFailure> {
    let file = file_access::enter(&ctx.node, open, &IoKind::Other).await?;
    let result = change_file(open, &*file, change).await;
    file.leave().await?;
    result
}

async fn change_file(
    open: &LocalOpen,
    file: &dyn VfsFile,
    change: ReparseChange,
) -> Result<(), RequestFailure> {
    let current = file.reparse_point().await?;
    let new = match (current, change) {
        (Some(current), ReparseChange::Set(requested)) => {
            check_same(&current, &requested)?;
            Some(requested)
        }
        (None, ReparseChange::Set(requested)) => {
            check_empty(file, &requested, open.directory).await?;
            Some(requested)
        }
        (Some(current), ReparseChange::Delete(requested)) => {
            check_same(&current, &requested)?;
            None
        }
        (None, ReparseChange::Delete(_)) => return Err(NtStatus::NOT_A_REPARSE_POINT.into()),
    };
    open.descriptor.mark_listing_stale();
    let stored = file.set_reparse_point(new).await;
    open.descriptor.record_changes(CompletionFilter::ATTRIBUTES);
    stored?;
    if open.stable_writes {
        file.sync().await?;
    }
    Ok(())
}

/// Checks the open. A share's own directory and streams cannot be reparse points.
fn check_open(ctx: &RequestContext, open: &LocalOpen) -> Result<(), NtStatus> {
    let writes = AccessMask::WRITE_DATA | AccessMask::WRITE_ATTRIBUTES;
    if !open.access.intersects(writes) || open.file == ctx.tree.root.key {
        return Err(NtStatus::ACCESS_DENIED);
    }
    match open.state.lock().location.is_stream() {
        true => Err(NtStatus::INVALID_PARAMETER),
        false => Ok(()),
    }
}

/// Parses the input, which has to be exactly one reparse point.
fn parse(input: &Bytes) -> Result<ReparsePoint, NtStatus> {
    let point = ReparsePoint::decode(input).ok();
    let point = point.filter(|point| point.size() == input.len() && input.len() <= SIZE_MAX);
    point.ok_or(NtStatus::IO_REPARSE_DATA_INVALID)
}

fn check_new(point: &ReparsePoint, directory: bool) -> Result<(), NtStatus> {
    match point.tag {
        tag if tag.is_reserved() => Err(NtStatus::IO_REPARSE_DATA_INVALID),
        ReparseTag::MOUNT_POINT if !directory => Err(NtStatus::NOT_A_DIRECTORY),
        // Clients that come to the link need its target.
        ReparseTag::SYMLINK if point.as_symbolic_link().is_none() => {
            Err(NtStatus::IO_REPARSE_DATA_INVALID)
        }
        _ => Ok(()),
    }
}

/// Refuses to turn one kind of reparse point into another.
fn check_same(current: &ReparsePoint, requested: &ReparsePoint) -> Result<(), NtStatus> {
    match requested {
        _ if requested.tag != current.tag => Err(NtStatus::IO_REPARSE_TAG_MISMATCH),
        _ if requested.guid != current.guid => Err(NtStatus::REPARSE_ATTRIBUTE_CONFLICT),
        _ => Ok(()),
    }
}

/// Refuses a file or directory whose content could not be reached any more.
async fn check_empty(
    file: &dyn VfsFile,
    requested: &ReparsePoint,
    directory: bool,
) -> Result<(), RequestFailure> {
    if directory {
        return match file.is_empty().await? {
            true => Ok(()),
            false => Err(NtStatus::DIRECTORY_NOT_EMPTY.into()),
        };
    }
    match requested.tag == ReparseTag::SYMLINK && file.stat().await?.len > 0 {
        true => Err(NtStatus::IO_REPARSE_DATA_INVALID.into()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::fsctl::SymbolicLink;
    use holdfast_proto::types::Guid;

    use super::*;

    fn with(tag: u32, guid: Option<u8>) -> ReparsePoint {
        let guid = guid.map(|byte| Guid([byte; 16]));
        ReparsePoint { tag: ReparseTag(tag), guid, data: Bytes::from_static(b"12") }
    }

    #[test]
    fn the_input_is_one_reparse_point() {
        let point = with(0x8000_0014, None);
        let bytes = point.to_bytes();
        assert_eq!(parse(&bytes), Ok(point));
        let invalid = Err(NtStatus::IO_REPARSE_DATA_INVALID);
        for length in 0..bytes.len() {
            assert_eq!(parse(&bytes.slice(..length)), invalid, "{length}");
        }
        assert_eq!(parse(&[&bytes[..], b"x"].concat().into()), invalid);
        let long = ReparsePoint { data: vec![0; SIZE_MAX - 7].into(), ..with(0x8000_0014, None) };
        assert_eq!(parse(&long.to_bytes()), invalid);
    }

    #[test]
    fn only_valid_reparse_points_can_be_set() {
        let invalid = Err(NtStatus::IO_REPARSE_DATA_INVALID);
        assert_eq!(check_new(&with(1, Some(1)), false), invalid);
        assert_eq!(check_new(&with(ReparseTag::SYMLINK.0, None), false), invalid);
        let link = ReparsePoint::symbolic_link(&SymbolicLink::default());
        assert_eq!(check_new(&link, false), Ok(()));
        let mount = with(ReparseTag::MOUNT_POINT.0, None);
        assert_eq!(check_new(&mount, false), Err(NtStatus::NOT_A_DIRECTORY));
        assert_eq!(check_new(&mount, true), Ok(()));
    }

    #[test]
    fn a_reparse_point_keeps_its_tag_and_guid() {
        let current = with(0x55, Some(1));
        assert_eq!(check_same(&current, &current), Ok(()));
        let mismatch = Err(NtStatus::IO_REPARSE_TAG_MISMATCH);
        assert_eq!(check_same(&current, &with(0x56, Some(1))), mismatch);
        let conflict = Err(NtStatus::REPARSE_ATTRIBUTE_CONFLICT);
        assert_eq!(check_same(&current, &with(0x55, Some(2))), conflict);
    }
}
