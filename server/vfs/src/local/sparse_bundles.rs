//! The size of sparse bundles, in which Time Machine keeps its backups. A bundle is a directory whose subdirectory
//! `bands` has the data, in up to some hundred thousand files of one maximum size.

use std::collections::BinaryHeap;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::node_staging::{names_in, open_directory};
use super::volume::VolumeState;
use super::walk::for_each_name;
use crate::hash::mix;
use crate::{VfsResult, VolumePath};

/// Number of bands of a bundle whose size is read. The others count with the mean of these.
const SAMPLE_SIZE: usize = 1_024;

/// Bundles are recognised by their content, because their names change while they are created.
pub(super) fn usage(volume: &VolumeState, path: &VolumePath) -> VfsResult<u64> {
    const OPERATION: &str = "search for sparse bundles";
    let directory =
        volume.open_path(path, OFlags::RDONLY | OFlags::DIRECTORY).map_err(os_error(OPERATION))?;
    let mut total = 0_u64;
    for name in names_in(directory.as_fd(), |name| !matches!(name, "." | ".."))? {
        match open_directory(directory.as_fd(), &format!("{name}/bands")) {
            Ok(bands) => total = total.saturating_add(size_of_bands(bands.as_fd())?),
            // No bundle, or none that clients can reach.
            Err(Errno::NOENT | Errno::STALE | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS) => {}
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        }
    }
    Ok(total)
}

fn size_of_bands(bands: BorrowedFd<'_>) -> VfsResult<u64> {
    // The sample has the bands with the lowest hashes: every node takes the same, and new bands change few of them.
    let mut sample = BinaryHeap::new();
    let mut count = 0_u128;
    for_each_name(bands, |name| {
        if let Ok(number) = u64::from_str_radix(name, 16) {
            count += 1;
            sample.push((mix(number), name.to_owned()));
            if sample.len() > SAMPLE_SIZE {
                sample.pop();
            }
        }
    })?;
    let mut sampled_bytes = 0;
    for (_, name) in &sample {
        match FsObject::Child(bands, name).statx() {
            Ok(statx) => sampled_bytes += u128::from(statx.stx_size),
            // The band was removed meanwhile.
            Err(Errno::NOENT | Errno::STALE) => {}
            Err(errno) => return Err(os_error("read the size of a band")(errno)),
        }
    }
    Ok(u64::try_from(sampled_bytes * count / sample.len().max(1) as u128).unwrap_or(u64::MAX))
}
