//! Large values, each in a file with a number as its name. A file is durable before its number is used, and never
//! changes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

/// The directory of large values: one file for each, with a number as its name.
pub(super) struct ValueFiles {
    directory: PathBuf,
    directory_file: File,
    next: AtomicU64,
}

impl ValueFiles {
    /// Opens the directory of the files, which is made if it is missing.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let directory_file = File::open(directory)?;
        let next = AtomicU64::new(numbers(directory)?.last().map_or(0, |last| last + 1));
        Ok(Self { directory: directory.to_owned(), directory_file, next })
    }

    /// Saves a value and returns its number.
    pub(super) fn save(&self, value: &[u8]) -> io::Result<u64> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let mut file = File::create_new(self.path(number))?;
        file.write_all(value)?;
        file.sync_all()?;
        self.directory_file.sync_all()?;
        Ok(number)
    }

    pub(super) fn file(&self, number: u64) -> io::Result<File> {
        File::open(self.path(number))
    }

    pub(super) fn remove(&self, number: u64) -> io::Result<()> {
        fs::remove_file(self.path(number))
    }

    /// Removes every file but these.
    pub(super) fn retain(&self, keep: impl Iterator<Item = u64>) -> io::Result<()> {
        let keep: BTreeSet<u64> = keep.collect();
        numbers(&self.directory)?.difference(&keep).try_for_each(|number| self.remove(*number))
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(number.to_string())
    }
}

/// Reads a value of this length. If the file is shorter or longer, the checksum differs.
pub(super) fn read(file: File, length: u64) -> io::Result<Bytes> {
    let mut value = Vec::with_capacity(length.min(super::super::MAX_VALUE as u64) as usize);
    file.take(length + 1).read_to_end(&mut value)?;
    Ok(value.into())
}

fn numbers(directory: &Path) -> io::Result<BTreeSet<u64>> {
    let mut numbers = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    Ok(numbers)
}
