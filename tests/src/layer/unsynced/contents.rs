//! Unsynced data, length and extended attributes of one object.

use std::collections::BTreeMap;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{self, XattrFlags};
use rustix::io::Errno;

use super::undo_log::{SyncEpoch, UndoLog};
use super::{LostChanges, SyncScope};
use crate::layer::passthrough::proc_fd_path;
use crate::random::SeededRandom;

/// Bytes that a disk writes as a whole.
pub const SECTOR: u64 = 512;
/// Largest value of an extended attribute in Linux, in bytes.
const ATTRIBUTE_MAX: usize = 1 << 16;

/// What one object would lose in a power failure.
pub struct UnsyncedContents {
    /// Used to read the current contents and to restore old ones.
    fd: OwnedFd,
    epoch: SyncEpoch,
    /// Old contents of sectors, by number. Sectors beyond the end of the file are empty.
    sectors: BTreeMap<u64, UndoLog<Vec<u8>>>,
    length: UndoLog<u64>,
    attributes: BTreeMap<Vec<u8>, UndoLog<Option<Vec<u8>>>>,
}

impl UnsyncedContents {
    pub fn new(fd: OwnedFd) -> UnsyncedContents {
        let sectors = BTreeMap::new();
        let attributes = BTreeMap::new();
        UnsyncedContents { fd, epoch: 1, sectors, length: UndoLog::default(), attributes }
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// True if a power failure would lose nothing.
    pub fn is_stable(&self) -> bool {
        self.sectors.is_empty() && self.length.is_empty() && self.attributes.is_empty()
    }

    /// Records bytes that are about to be written or cleared.
    pub fn before_write(&mut self, range: Range<u64>) -> Result<(), Errno> {
        let length = length_of(&self.fd)?;
        if range.end > length {
            self.length.save_before_change(self.epoch, || Ok::<_, Errno>(length))?;
        }
        for number in range.start / SECTOR..range.end.div_ceil(SECTOR) {
            let fd = &self.fd;
            let before = self.sectors.entry(number).or_default();
            before.save_before_change(self.epoch, || read_sector(fd, number))?;
        }
        Ok(())
    }

    /// Records the length and, if the file becomes shorter, the data that is cut off.
    pub fn before_resize(&mut self, to: u64) -> Result<(), Errno> {
        let length = length_of(&self.fd)?;
        self.length.save_before_change(self.epoch, || Ok::<_, Errno>(length))?;
        if to < length { self.before_write(to..length) } else { Ok(()) }
    }

    /// Records the length if the file is about to grow to `to` bytes.
    pub fn before_grow(&mut self, to: u64) -> Result<(), Errno> {
        match length_of(&self.fd)? {
            length if length < to => self.length.save_before_change(self.epoch, || Ok(length)),
            _ => Ok(()),
        }
    }

    /// Records bytes that are about to be cleared, up to the end of the file.
    pub fn before_clear(&mut self, range: Range<u64>) -> Result<(), Errno> {
        let end = range.end.min(length_of(&self.fd)?);
        if range.start < end { self.before_write(range.start..end) } else { Ok(()) }
    }

    /// Records an attribute that is about to be set or removed.
    pub fn before_attribute_change(&mut self, name: &[u8]) -> Result<(), Errno> {
        let fd = &self.fd;
        let before = self.attributes.entry(name.to_vec()).or_default();
        before.save_before_change(self.epoch, || attribute(fd, name))
    }

    /// Begins a sync. Returns the epoch that it covers, for `finish_sync`.
    pub fn begin_sync(&mut self) -> SyncEpoch {
        self.epoch += 1;
        self.epoch - 1
    }

    /// Drops old values that a successful sync of this epoch covers. A sync of data alone covers no attributes.
    pub fn finish_sync(&mut self, epoch: SyncEpoch, scope: SyncScope) {
        self.length.finish_sync(epoch);
        self.sectors.retain(|_, undo_log| {
            undo_log.finish_sync(epoch);
            !undo_log.is_empty()
        });
        if scope == SyncScope::All {
            self.attributes.retain(|_, undo_log| {
                undo_log.finish_sync(epoch);
                !undo_log.is_empty()
            });
        }
    }

    /// Simulates a power failure: restores the stable contents, except for changes that `survives` selects,
    /// sector by sector.
    pub fn lose(
        &self,
        random: &mut SeededRandom,
        survives: impl Fn(&mut SeededRandom) -> bool,
    ) -> Result<LostChanges, Errno> {
        let mut lost = LostChanges::default();
        let now = length_of(&self.fd)?;
        let mut length = now;
        if let Some(stable) = self.length.stable().filter(|_| !survives(random)) {
            length = *stable;
            lost.sizes = 1;
        }
        let mut to_restore = Vec::new();
        for (number, undo_log) in &self.sectors {
            // A sector beyond the current end of the file has no newer data that could survive.
            let survived = number * SECTOR < now && survives(random);
            let kept = match survived {
                // Of several writes, an earlier one may be the survivor.
                true => undo_log
                    .values()
                    .skip(1)
                    .nth(random.below(undo_log.values().len() as u64) as usize),
                false => undo_log.stable(),
            };
            lost.survived += u64::from(survived);
            lost.sectors += u64::from(!survived);
            to_restore.extend(kept.map(|data| (number * SECTOR, data)));
        }
        if length != now {
            fs::ftruncate(&self.fd, length)?;
        }
        for (offset, data) in to_restore {
            let mut sector = data.clone();
            sector.resize(SECTOR.min(length.saturating_sub(offset)) as usize, 0);
            write_all(&self.fd, &sector, offset)?;
        }
        for (name, undo_log) in &self.attributes {
            let Some(stable) = undo_log.stable().filter(|_| !survives(random)) else { continue };
            lost.attributes += 1;
            set_attribute(&self.fd, name, stable.as_deref())?;
        }
        Ok(lost)
    }
}

fn length_of(fd: &OwnedFd) -> Result<u64, Errno> {
    Ok(fs::fstat(fd)?.st_size as u64)
}

fn read_sector(fd: &OwnedFd, number: u64) -> Result<Vec<u8>, Errno> {
    let mut data = vec![0; SECTOR as usize];
    let mut filled = 0;
    while filled < data.len() {
        match rustix::io::pread(fd, &mut data[filled..], number * SECTOR + filled as u64)? {
            0 => break,
            read => filled += read,
        }
    }
    data.truncate(filled);
    Ok(data)
}

fn write_all(fd: &OwnedFd, data: &[u8], offset: u64) -> Result<(), Errno> {
    let mut written = 0;
    while written < data.len() {
        written += rustix::io::pwrite(fd, &data[written..], offset + written as u64)?;
    }
    Ok(())
}

fn attribute(fd: &OwnedFd, name: &[u8]) -> Result<Option<Vec<u8>>, Errno> {
    let mut value = vec![0; ATTRIBUTE_MAX];
    match fs::getxattr(proc_fd_path(fd), name, &mut value[..]) {
        Ok(length) => {
            value.truncate(length);
            Ok(Some(value))
        }
        Err(Errno::NODATA) => Ok(None),
        Err(errno) => Err(errno),
    }
}

fn set_attribute(fd: &OwnedFd, name: &[u8], value: Option<&[u8]>) -> Result<(), Errno> {
    let path = proc_fd_path(fd);
    match value {
        Some(value) => fs::setxattr(path, name, value, XattrFlags::empty()),
        None => match fs::removexattr(path, name) {
            Err(Errno::NODATA) => Ok(()),
            removed => removed,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Read;
    use std::os::unix::fs::FileExt;

    use super::*;

    fn scratch(name: &str) -> (std::path::PathBuf, File, UnsyncedContents) {
        let path = std::env::temp_dir().join(format!("holdfast-{name}-{}", std::process::id()));
        let open =
            || File::options().read(true).write(true).create(true).truncate(false).open(&path);
        let contents = UnsyncedContents::new(open().unwrap().into());
        let file = open().unwrap();
        (path, file, contents)
    }

    fn write(file: &File, contents: &mut UnsyncedContents, data: &[u8], offset: u64) {
        contents.before_write(offset..offset + data.len() as u64).unwrap();
        file.write_all_at(data, offset).unwrap();
    }

    #[test]
    fn synced_data_is_kept_and_the_rest_is_lost() {
        let (path, mut file, mut contents) = scratch("loses");
        write(&file, &mut contents, &[1; 1500], 0);
        let epoch = contents.begin_sync();
        write(&file, &mut contents, &[2; 600], 100);
        contents.finish_sync(epoch, SyncScope::Data);
        write(&file, &mut contents, &[3; 5000], 1000);
        contents.before_resize(10).unwrap();
        file.set_len(10).unwrap();
        let lost = contents.lose(&mut SeededRandom::new(1), |_| false).unwrap();
        assert_eq!((lost.sizes, lost.survived), (1, 0));
        let mut data = Vec::new();
        file.read_to_end(&mut data).unwrap();
        assert_eq!(data, [1; 1500]);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn unsynced_writes_are_torn_at_sector_boundaries() {
        let (path, mut file, mut contents) = scratch("tears");
        write(&file, &mut contents, &[1; 4096], 0);
        let epoch = contents.begin_sync();
        contents.finish_sync(epoch, SyncScope::Data);
        assert!(contents.is_stable());
        write(&file, &mut contents, &[2; 4096], 0);
        let lost = contents.lose(&mut SeededRandom::new(5), |random| random.percent(50)).unwrap();
        assert!(lost.sectors > 0 && lost.survived > 0 && lost.sectors + lost.survived == 8);
        let mut data = Vec::new();
        file.read_to_end(&mut data).unwrap();
        assert!(data.chunks(512).all(|sector| sector == [1; 512] || sector == [2; 512]));
        assert_eq!(data.chunks(512).filter(|sector| sector[0] == 1).count() as u64, lost.sectors);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn attributes_need_a_full_sync() {
        let (path, file, mut contents) = scratch("attributes");
        let path_of = proc_fd_path(&file);
        let set =
            |value: &[u8]| rustix::fs::setxattr(&path_of, "user.a", value, XattrFlags::empty());
        contents.before_attribute_change(b"user.a").unwrap();
        if set(b"one").is_err() {
            return println!("not run: this directory keeps no attributes");
        }
        let epoch = contents.begin_sync();
        contents.finish_sync(epoch, SyncScope::Data);
        assert!(!contents.is_stable());
        let epoch = contents.begin_sync();
        contents.finish_sync(epoch, SyncScope::All);
        contents.before_attribute_change(b"user.a").unwrap();
        set(b"two").unwrap();
        assert_eq!(contents.lose(&mut SeededRandom::new(1), |_| false).unwrap().attributes, 1);
        assert_eq!(attribute(&contents.fd, b"user.a").unwrap().unwrap(), b"one");
        std::fs::remove_file(path).unwrap();
    }
}
