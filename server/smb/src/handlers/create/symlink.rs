//! The failure for a path that leads through a symbolic link, or another reparse point. The client
//! gets the link's target, and follows it itself ([MS-SMB2] 2.2.2.2.1). Pure.

use holdfast_node::request::RequestFailure;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::msg::error::SymlinkError;

/// The failure for a reparse point that is component `index` of `path`. Clients only understand
/// symbolic links.
pub fn reparse_point_failure(
    path: &str,
    index: usize,
    point: Option<&ReparsePoint>,
) -> RequestFailure {
    let Some(point) = point else { return NtStatus::ACCESS_DENIED.into() };
    let Some(link) = point.as_symbolic_link() else {
        return NtStatus::IO_REPARSE_TAG_NOT_HANDLED.into();
    };
    let error = SymlinkError { unparsed_path_length: unparsed_path_length(path, index), link };
    RequestFailure::with_data(NtStatus::STOPPED_ON_SYMLINK, error.to_bytes())
}

/// Number of bytes of the path behind its component `index`, including the separator.
fn unparsed_path_length(path: &str, index: usize) -> u16 {
    let rest = path.match_indices('\\').nth(index).map_or("", |(offset, _)| &path[offset..]);
    u16::try_from(2 * rest.encode_utf16().count()).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_proto::fsctl::ReparseTag;
    use holdfast_vfs::symlink_reparse_point;

    use super::*;

    /// The example of 2.2.2.2.1.1.
    #[test]
    fn the_unparsed_part_of_the_path_is_counted() {
        let path = "Public\\ProtocolDocs\\DailyDocs\\[MS-SMB].doc";
        let failure = reparse_point_failure(path, 1, symlink_reparse_point("../PDocs").as_ref());
        let RequestFailure::Status { status, data: Some(data) } = failure else {
            panic!("{failure:?}")
        };
        assert_eq!(status, NtStatus::STOPPED_ON_SYMLINK);
        let error = SymlinkError::decode(&data).expect("error data");
        assert_eq!((error.unparsed_path_length, error.link.relative), (0x2E, true));
        assert_eq!(error.link.substitute_name, "..\\PDocs");
        assert_eq!(unparsed_path_length("a\\link", 1), 0);
    }

    #[test]
    fn only_symbolic_links_are_described_to_clients() {
        assert_eq!(
            reparse_point_failure("link", 0, None),
            RequestFailure::from(NtStatus::ACCESS_DENIED)
        );
        let other = ReparsePoint { tag: ReparseTag::NFS, guid: None, data: Bytes::new() };
        let unknown = RequestFailure::from(NtStatus::IO_REPARSE_TAG_NOT_HANDLED);
        assert_eq!(reparse_point_failure("link", 0, Some(&other)), unknown);
    }
}
