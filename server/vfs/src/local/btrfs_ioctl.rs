//! The calls of btrfs whose arguments have at most 4,096 bytes and no pointers. Callers check the type of the file system.

use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater};

pub(super) const IOCTL_GROUP: u8 = 0x94;
/// The inode number of the root of every subvolume.
pub(super) const SUBVOLUME_INODE: u64 = 256;

/// The argument of any of these calls.
pub(super) type IoctlWords = [u64; 512];

/// Makes a call whose argument begins with `input`, and returns the argument as the kernel has left it.
pub(super) fn ioctl<const OPCODE: Opcode>(
    directory: &OwnedFd,
    input: &[u64],
) -> Result<IoctlWords, Errno> {
    let mut words: IoctlWords = [0; _];
    words.get_mut(..input.len()).ok_or(Errno::NAMETOOLONG)?.copy_from_slice(input);
    ioctl_in_place::<OPCODE>(directory, &mut words)?;
    Ok(words)
}

#[expect(unsafe_code, reason = "rustix has no wrappers for the calls of btrfs")]
pub(super) fn ioctl_in_place<const OPCODE: Opcode>(
    directory: &OwnedFd,
    words: &mut IoctlWords,
) -> Result<(), Errno> {
    // SAFETY: the directory is on btrfs. The argument of each opcode in use fits into `words`, and has no pointers.
    unsafe { rustix::ioctl::ioctl(directory, Updater::<OPCODE, _>::new(words)) }
}
