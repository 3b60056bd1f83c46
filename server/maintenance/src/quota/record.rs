//! The quotas that Holdfast has set on a volume. All others belong to administrators, and are left alone.
//!
//! The record is on the volume, so that it moves with the quotas. The node can write it, so its paths are trusted no more than
//! those of the log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;

use anyhow::anyhow;
use holdfast_system::files::copy_owner;
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::restore::open_directory;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// JSON, in the staging directory.
const FILE: &str = "limits";
const NEW_FILE: &str = "limits.new";
const FILE_BYTES_MAX: u64 = 16 << 20;
const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Default)]
pub(super) struct RecordedQuota {
    /// The limit that was set last. None if the directory has never had one enforced.
    pub limit: Option<u64>,
    /// The project of XFS that all files of the directory have got.
    pub project: Option<u32>,
    /// The quotas of the home directories in this one are Holdfast's.
    #[serde(default)]
    pub limits_homes: bool,
}

pub(super) struct LimitRecord {
    directory: OwnedFd,
    quotas: BTreeMap<String, RecordedQuota>,
}

impl LimitRecord {
    pub fn load(root: &Path) -> anyhow::Result<LimitRecord> {
        let load = || -> io::Result<LimitRecord> {
            let directory = open_directory(File::open(root)?, STAGING_DIRECTORY)?;
            let quotas = match rustix::fs::openat(&directory, FILE, FLAGS, Mode::empty()) {
                Err(Errno::NOENT) => BTreeMap::new(),
                opened => {
                    let mut content = Vec::new();
                    File::from(opened?).take(FILE_BYTES_MAX).read_to_end(&mut content)?;
                    serde_json::from_slice(&content).map_err(io::Error::other)?
                }
            };
            Ok(LimitRecord { directory, quotas })
        };
        load().map_err(|error| {
            let file = root.join(STAGING_DIRECTORY).join(FILE);
            anyhow!("{} cannot be read: {error}. If it is damaged, delete it", file.display())
        })
    }

    pub fn paths(&self) -> Vec<String> {
        self.quotas.keys().cloned().collect()
    }

    pub fn get(&self, path: &str) -> RecordedQuota {
        self.quotas.get(path).copied().unwrap_or_default()
    }

    /// The default removes the entry. Stable on return.
    pub fn set(&mut self, path: &str, quota: RecordedQuota) -> CommandResult {
        if self.get(path) == quota {
            return Ok(());
        }
        let mut quotas = self.quotas.clone();
        quotas.insert(path.to_owned(), quota);
        quotas.retain(|_, quota| *quota != RecordedQuota::default());
        self.save(&quotas)
            .map_err(|error| anyhow!("cannot write {STAGING_DIRECTORY}/{FILE}: {error}"))?;
        self.quotas = quotas;
        Ok(())
    }

    fn save(&self, quotas: &BTreeMap<String, RecordedQuota>) -> io::Result<()> {
        let directory = &self.directory;
        match rustix::fs::unlinkat(directory, NEW_FILE, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        let flags = FLAGS | OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        let mut file =
            File::from(rustix::fs::openat(directory, NEW_FILE, flags, Mode::RUSR | Mode::WUSR)?);
        file.write_all(&serde_json::to_vec(quotas)?)?;
        copy_owner(&file, &File::from(directory.try_clone()?).metadata()?)?;
        file.sync_all()?;
        rustix::fs::renameat(directory, NEW_FILE, directory, FILE)?;
        Ok(rustix::fs::fsync(directory)?)
    }
}
