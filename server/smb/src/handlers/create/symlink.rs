//! Answers a path that leads through a symbolic link, or another reparse point. The client gets the
//! link's target, and follows it itself ([MS-SMB2] 2.2.2.2.1). Pure.

use holdfast_node::request::Failure;
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::msg::error::SymlinkError;

/// The failure for a reparse point that is component `at` of `path`. Clients only understand
/// symbolic links.
pub fn stopped(path: &str, at: usize, point: Option<&ReparsePoint>) -> Failure {
    let Some(point) = point else { return NtStatus::ACCESS_DENIED.into() };
    let Some(link) = point.as_symbolic_link() else {
        return NtStatus::IO_REPARSE_TAG_NOT_HANDLED.into();
    };
    let error = SymlinkError { unparsed_path_length: behind(path, at), link };
    Failure::with_data(NtStatus::STOPPED_ON_SYMLINK, error.to_bytes())
}

/// Number of bytes of the path behind its component `at`, including the separator.
fn behind(path: &str, at: usize) -> u16 {
    let rest = path.match_indices('\\').nth(at).map_or("", |(place, _)| &path[place..]);
    u16::try_from(2 * rest.encode_utf16().count()).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use holdfast_proto::fsctl::ReparseTag;
    use holdfast_vfs::link_to;

    use super::*;

    /// The example of 2.2.2.2.1.1.
    #[test]
    fn the_unparsed_part_of_the_path_is_counted() {
        let path = "Public\\ProtocolDocs\\DailyDocs\\[MS-SMB].doc";
        let failure = stopped(path, 1, link_to("../PDocs").as_ref());
        let Failure::Status { status, data: Some(data) } = failure else { panic!("{failure:?}") };
        assert_eq!(status, NtStatus::STOPPED_ON_SYMLINK);
        let told = SymlinkError::decode(&data).expect("error data");
        assert_eq!((told.unparsed_path_length, told.link.relative), (0x2E, true));
        assert_eq!(told.link.substitute_name, "..\\PDocs");
        assert_eq!(behind("a\\link", 1), 0);
    }

    #[test]
    fn only_symbolic_links_are_described_to_clients() {
        assert_eq!(stopped("link", 0, None), Failure::from(NtStatus::ACCESS_DENIED));
        let other = ReparsePoint { tag: ReparseTag::NFS, guid: None, data: Bytes::new() };
        let unknown = Failure::from(NtStatus::IO_REPARSE_TAG_NOT_HANDLED);
        assert_eq!(stopped("link", 0, Some(&other)), unknown);
    }
}
