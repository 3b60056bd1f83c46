//! Conversion of symbolic links on the storage to reparse points, by which SMB represents links.

use holdfast_proto::fsctl::{ReparsePoint, SymbolicLink};

/// The reparse point that clients see for a symbolic link to `target`. Absolute targets have a
/// meaning only on this host, and are not disclosed to clients.
pub fn symlink_reparse_point(target: &str) -> Option<ReparsePoint> {
    if target.is_empty() || target.starts_with('/') || target.contains('\\') {
        return None;
    }
    let name = target.replace('/', "\\");
    let link = SymbolicLink { substitute_name: name.clone(), print_name: name, relative: true };
    Some(ReparsePoint::symbolic_link(&link))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absolute_link_targets_are_not_shown_to_clients() {
        for target in ["/etc/passwd", "", "a\\b"] {
            assert_eq!(symlink_reparse_point(target), None, "{target:?}");
        }
        let link = symlink_reparse_point("../b/c")
            .and_then(|point| point.as_symbolic_link())
            .expect("a link");
        assert_eq!((link.substitute_name.as_str(), link.relative), ("..\\b\\c", true));
    }
}
