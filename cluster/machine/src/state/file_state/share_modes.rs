//! Share modes ([MS-FSA] 2.1.5.1.2.2): each open must share the access of every other open.

use holdfast_proto::types::{AccessMask, ShareAccess};

/// Access that touches neither data nor name: such an open breaks no lease ([MS-FSA] 2.1.4.12).
pub fn is_stat_only(access: AccessMask) -> bool {
    access
        .without(AccessMask::READ_ATTRIBUTES)
        .without(AccessMask::WRITE_ATTRIBUTES)
        .without(AccessMask::READ_CONTROL)
        .without(AccessMask::SYNCHRONIZE)
        .is_empty()
}

/// Access that breaks no oplock. Reading the security descriptor does, in contrast to leases ([MS-FSA] 2.1.4.12).
pub fn breaks_no_oplock(access: AccessMask) -> bool {
    is_stat_only(access) && !access.contains(AccessMask::READ_CONTROL)
}

/// What other opens must share to allow this access.
fn required_sharing(access: AccessMask) -> ShareAccess {
    let mut required_sharing = ShareAccess::NONE;
    if access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE) {
        required_sharing |= ShareAccess::READ;
    }
    if access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA) {
        required_sharing |= ShareAccess::WRITE;
    }
    if access.contains(AccessMask::DELETE) {
        required_sharing |= ShareAccess::DELETE;
    }
    required_sharing
}

/// The access of an open, and what it shares with others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareMode {
    pub access: AccessMask,
    pub share: ShareAccess,
}

impl ShareMode {
    /// The share mode of an open that is requested. Overwriting counts as writing ([MS-FSA] 2.1.5.1.2), whatever access
    /// the open gets.
    pub fn of_contender(access: AccessMask, share: ShareAccess, overwrites: bool) -> ShareMode {
        let added = if overwrites { AccessMask::WRITE_DATA } else { AccessMask::NONE };
        ShareMode { access: access | added, share }
    }

    /// The share mode with which a rename or link opens the directory of the new name for a moment ([MS-FSA]
    /// 2.1.5.15.12, <185>). `moves_directory`: what gets the name is a directory.
    pub(crate) fn of_rename_destination(moves_directory: bool) -> ShareMode {
        let access = if moves_directory { AccessMask::APPEND_DATA } else { AccessMask::WRITE_DATA };
        ShareMode { access, share: ShareAccess::READ | ShareAccess::WRITE }
    }

    /// True if the two cannot be open together. An open that neither reads, writes nor deletes conflicts with no other.
    pub fn conflicts_with(self, other: ShareMode) -> bool {
        self.class().zip(other.class()).is_some_and(|(mine, theirs)| mine.conflicts_with(theirs))
    }

    /// The part of the share mode that decides conflicts; none if there can be no conflict.
    pub(super) fn class(self) -> Option<ShareModeClass> {
        let needs = required_sharing(self.access);
        (!needs.is_empty()).then_some(ShareModeClass {
            required_sharing: needs,
            granted_sharing: self.share & SHARE_ALL,
        })
    }
}

/// All access that can be shared.
const SHARE_ALL: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

/// The part of a share mode that decides conflicts: what others must share, and what the open shares. There are few
/// different values, however many opens there are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct ShareModeClass {
    required_sharing: ShareAccess,
    granted_sharing: ShareAccess,
}

impl ShareModeClass {
    /// Excludes exactly the opens with DELETE access.
    pub const NO_DELETE: ShareModeClass = ShareModeClass {
        required_sharing: ShareAccess::NONE,
        granted_sharing: ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0),
    };

    pub fn conflicts_with(self, other: ShareModeClass) -> bool {
        !other.granted_sharing.contains(self.required_sharing)
            || !self.granted_sharing.contains(other.required_sharing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READER: ShareMode = ShareMode { access: AccessMask::READ_DATA, share: ShareAccess::READ };

    #[test]
    fn a_writer_conflicts_with_opens_that_do_not_share_write() {
        let writer = ShareMode { access: AccessMask::WRITE_DATA, share: ShareAccess(7) };
        assert!(READER.conflicts_with(writer));
        assert!(writer.conflicts_with(READER));
        let lenient = ShareMode { share: ShareAccess(7), ..READER };
        assert!(!lenient.conflicts_with(writer));
    }

    #[test]
    fn opens_that_only_read_attributes_never_conflict() {
        let stat = ShareMode { access: AccessMask::READ_ATTRIBUTES, share: ShareAccess::NONE };
        let exclusive = ShareMode { access: AccessMask::FILE_ALL, share: ShareAccess::NONE };
        assert!(!stat.conflicts_with(exclusive));
        assert!(is_stat_only(stat.access));
        assert!(!is_stat_only(READER.access));
    }
}
