//! File times that a client has set through an open, and that later changes leave alone ([MS-FSA]
//! 2.1.1.6).

use holdfast_proto::types::FileTime;

/// Time that a client sets to let later changes update the file's time again ([MS-FSCC] 2.4.7).
const THAW: FileTime = FileTime(-2i64 as u64);

/// Open.UserSetAccessTime, Open.UserSetModificationTime and Open.UserSetChangeTime.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FrozenTimes {
    pub access: bool,
    pub write: bool,
    pub change: bool,
}

impl FrozenTimes {
    /// The flags after a FileBasicInformation with these times ([MS-FSA] 2.1.5.15.2).
    #[must_use]
    pub fn after(self, access: FileTime, write: FileTime, change: FileTime) -> FrozenTimes {
        let is_frozen = |before, time| match time {
            FileTime::UNCHANGED => before,
            THAW => false,
            _ => true,
        };
        FrozenTimes {
            access: is_frozen(self.access, access),
            write: is_frozen(self.write, write),
            change: is_frozen(self.change, change),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_times_can_be_set_frozen_and_thawed() {
        let none = FrozenTimes::default();
        let write = FrozenTimes { write: true, ..none };
        let freeze = FileTime(u64::MAX);
        let set = FileTime(5);
        assert_eq!(none.after(FileTime::UNCHANGED, set, FileTime::UNCHANGED), write);
        assert_eq!(
            write.after(set, FileTime::UNCHANGED, freeze),
            FrozenTimes { access: true, write: true, change: true }
        );
        assert_eq!(write.after(THAW, THAW, THAW), none);
    }
}
