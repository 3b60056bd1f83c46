//! AllocationSize on file systems whose `st_blocks` only follows the size of a file, such as CephFS.
//!
//! Clients expect to read back at least the size that they requested ([MS-FSA] 2.1.5.15.1). That size is therefore
//! stored with the DOS attributes, which every stat reads anyway. As on ext4, it lasts until the file is truncated.

use super::errno::os_error;
use super::fs_object::FsObject;
use super::volume::{VolumeState, dos_attributes};
use crate::VfsResult;

/// Unit to which a stored size is rounded up.
const ALLOCATION_UNIT: u64 = 4096;

impl VolumeState {
    /// The allocation size to store with a file for which a client allocates `size` bytes; 0 if the file system counts
    /// it.
    pub(super) fn uncounted_allocation(&self, size: u64) -> u64 {
        match self.profile.counts_preallocation() {
            true => 0,
            false => size.checked_next_multiple_of(ALLOCATION_UNIT).unwrap_or(size),
        }
    }

    /// The size that is stored with a file; 0 if there is none.
    pub(super) fn stored_allocation(&self, file: &FsObject<'_>) -> VfsResult<u64> {
        match self.profile.counts_preallocation() {
            true => Ok(0),
            false => Ok(dos_attributes(file)?.allocation),
        }
    }

    /// Stores that a client has set the allocation of a file to `size` bytes.
    pub(super) fn store_allocation(&self, file: &FsObject<'_>, size: u64) -> VfsResult<()> {
        let allocation = self.uncounted_allocation(size);
        if self.stored_allocation(file)? == allocation {
            return Ok(());
        }
        self.update_dos_attributes(file, None, |stored| stored.allocation = allocation)
    }

    /// Removes the stored size if setting the length to `new_len` truncates the file.
    pub(super) fn release_allocation_if_truncated(
        &self,
        file: &FsObject<'_>,
        new_len: u64,
    ) -> VfsResult<()> {
        if self.stored_allocation(file)? == 0
            || new_len > file.statx().map_err(os_error("statx"))?.stx_size
        {
            return Ok(());
        }
        self.update_dos_attributes(file, None, |stored| stored.allocation = 0)
    }
}
