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
pub fn spares_oplocks(access: AccessMask) -> bool {
    is_stat_only(access) && !access.contains(AccessMask::READ_CONTROL)
}

/// What other opens must share to allow this access.
fn needs(access: AccessMask) -> ShareAccess {
    let mut needs = ShareAccess::NONE;
    if access.intersects(AccessMask::READ_DATA | AccessMask::EXECUTE) {
        needs |= ShareAccess::READ;
    }
    if access.intersects(AccessMask::WRITE_DATA | AccessMask::APPEND_DATA) {
        needs |= ShareAccess::WRITE;
    }
    if access.contains(AccessMask::DELETE) {
        needs |= ShareAccess::DELETE;
    }
    needs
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

    /// True if the two cannot be open together. An open that neither reads, writes nor deletes conflicts with no other.
    pub fn conflicts(self, other: ShareMode) -> bool {
        self.part().zip(other.part()).is_some_and(|(mine, theirs)| mine.excludes(theirs))
    }

    /// What matters for conflicts; none if there can be no conflict.
    pub(super) fn part(self) -> Option<Part> {
        let needs = needs(self.access);
        (!needs.is_empty()).then_some(Part { needs, lets: self.share & ALL })
    }
}

/// All access that can be shared.
const ALL: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

/// What matters of a share mode for conflicts. There are few different values, however many opens there are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Part {
    needs: ShareAccess,
    lets: ShareAccess,
}

impl Part {
    /// Excludes exactly the opens with DELETE access.
    pub const NO_DELETE: Part = Part {
        needs: ShareAccess::NONE,
        lets: ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0),
    };

    pub fn excludes(self, other: Part) -> bool {
        !other.lets.contains(self.needs) || !self.lets.contains(other.needs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READER: ShareMode = ShareMode { access: AccessMask::READ_DATA, share: ShareAccess::READ };

    #[test]
    fn a_writer_conflicts_with_opens_that_do_not_share_write() {
        let writer = ShareMode { access: AccessMask::WRITE_DATA, share: ShareAccess(7) };
        assert!(READER.conflicts(writer));
        assert!(writer.conflicts(READER));
        let lenient = ShareMode { share: ShareAccess(7), ..READER };
        assert!(!lenient.conflicts(writer));
    }

    #[test]
    fn opens_that_only_read_attributes_never_conflict() {
        let stat = ShareMode { access: AccessMask::READ_ATTRIBUTES, share: ShareAccess::NONE };
        let alone = ShareMode { access: AccessMask::FILE_ALL, share: ShareAccess::NONE };
        assert!(!stat.conflicts(alone));
        assert!(is_stat_only(stat.access));
        assert!(!is_stat_only(READER.access));
    }
}
