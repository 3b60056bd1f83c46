//! The directory of one restore on its volume: what is to be moved, and how far that has come.
//!
//! The phase is the name of an empty file. A rename changes it, so of a node that begins the restore and a command that abandons
//! it, exactly one succeeds.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Fingerprint, ObjectMetadata, entry_names, open_directory, stat_entry};
use crate::RestoreId;
use crate::local::volume::{FILE_MODE, open_beneath};
use crate::name_rules::RESTORES_DIRECTORY;

/// In each staging directory of a plan: the directory with the entries that are to be put in place.
pub const NEW_FILES: &str = "new";
/// In each staging directory of a plan: the directory that gets the replaced entries.
pub const OLD_FILES: &str = "old";

const PLAN_FILE: &str = "plan";
const FORMER_METADATA_FILE: &str = "former-metadata";

/// What the node has to move. Paths begin at the root of the volume.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestorePlan {
    /// The file or directory that is restored.
    pub path: String,
    pub swap: Swap,
    /// The node moves nothing unless these files are as they were. A conversion has copied them while clients could change them.
    #[serde(default)]
    pub unchanged: Vec<Fingerprint>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Swap {
    /// One staged entry gets the name. After an exchange, the replaced entry is among the [`NEW_FILES`].
    Entry { staging: String, inode: u64, modified: (i64, i64), may_replace: bool },
    /// Directories stay, and get other content. Parents come first.
    Contents(Vec<Refill>),
}

/// A directory that cannot be replaced, such as a subvolume or the root of a tree connect.
#[derive(Debug, Serialize, Deserialize)]
pub struct Refill {
    pub directory: String,
    pub staging: String,
    /// The entries that are not moved.
    pub fixed_names: BTreeSet<String>,
    pub metadata: ObjectMetadata,
}

/// In the order in which a restore passes them. A node that undoes its work returns from `Filling` to `Emptying`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestorePhase {
    /// Root copies the files, or waits for the node.
    Staging,
    /// The node moves the present entries away.
    Emptying,
    /// The node moves the staged entries in.
    Filling,
    Done,
    /// The files are as they were, and no node will change that.
    Abandoned,
}

impl RestorePhase {
    const ALL: [RestorePhase; 5] =
        [Self::Staging, Self::Emptying, Self::Filling, Self::Done, Self::Abandoned];

    fn file_name(self) -> &'static str {
        match self {
            Self::Staging => "staging",
            Self::Emptying => "emptying",
            Self::Filling => "filling",
            Self::Done => "done",
            Self::Abandoned => "abandoned",
        }
    }
}

/// The directory of a restore at the root of its volume.
#[derive(Debug)]
pub struct RestoreDirectory(OwnedFd);

impl AsFd for RestoreDirectory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl RestoreDirectory {
    /// The path from the root of the volume, or of a subvolume.
    pub fn path(id: RestoreId) -> String {
        format!("{RESTORES_DIRECTORY}/{id}")
    }

    pub fn open(volume: impl AsFd, id: RestoreId) -> Result<RestoreDirectory, Errno> {
        open_directory(volume, &RestoreDirectory::path(id)).map(RestoreDirectory)
    }

    /// The ids of all directories of restores.
    pub fn ids(root: BorrowedFd<'_>) -> Result<Vec<RestoreId>, Errno> {
        let restores = match open_directory(root, RESTORES_DIRECTORY) {
            Err(Errno::NOENT) => return Ok(Vec::new()),
            opened => opened?,
        };
        Ok(entry_names(restores.as_fd())?
            .iter()
            .filter_map(|name| RestoreId::parse(name))
            .collect())
    }

    /// True while a node is moving the files of a restore on the volume, or has yet to finish that.
    pub fn is_any_under_way(root: BorrowedFd<'_>) -> Result<bool, Errno> {
        for id in RestoreDirectory::ids(root)? {
            match RestoreDirectory::open(root, id).and_then(|directory| directory.phase()) {
                Ok(RestorePhase::Emptying | RestorePhase::Filling) => return Ok(true),
                Ok(_) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(errno),
            }
        }
        Ok(false)
    }

    /// Gives a new directory its first phase.
    pub fn begin(&self) -> Result<(), Errno> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
        open_beneath(self.as_fd(), RestorePhase::Staging.file_name(), flags, FILE_MODE).map(drop)
    }

    pub fn phase(&self) -> Result<RestorePhase, Errno> {
        // One pass can miss the step back.
        for phase in RestorePhase::ALL.into_iter().chain(RestorePhase::ALL) {
            if stat_entry(self, phase.file_name())?.is_some() {
                return Ok(phase);
            }
        }
        Err(Errno::NOENT)
    }

    /// Fails with `ENOENT` unless the phase is `from`. Does not sync.
    pub fn change_phase(&self, from: RestorePhase, to: RestorePhase) -> Result<(), Errno> {
        rustix::fs::renameat(self, from.file_name(), self, to.file_name())
    }

    pub fn plan(&self) -> io::Result<RestorePlan> {
        self.read(PLAN_FILE)
    }

    pub fn set_plan(&self, plan: &RestorePlan) -> io::Result<()> {
        self.write(PLAN_FILE, plan)
    }

    /// The metadata that the directory of each [`Refill`] had when the node began.
    pub fn former_metadata(&self) -> io::Result<Vec<ObjectMetadata>> {
        self.read(FORMER_METADATA_FILE)
    }

    pub(super) fn set_former_metadata(&self, metadata: &[ObjectMetadata]) -> io::Result<()> {
        self.write(FORMER_METADATA_FILE, &metadata)
    }

    pub fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        let file =
            open_beneath(self.as_fd(), name, OFlags::RDONLY | OFlags::NONBLOCK, Mode::empty())?;
        Ok(serde_json::from_reader(BufReader::new(File::from(file)))?)
    }

    /// Replaces a file in one step, and makes that stable. The file belongs to the owner of the directory.
    pub fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let temporary_name = format!("{name}.new");
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        let file = File::from(open_beneath(self.as_fd(), &temporary_name, flags, FILE_MODE)?);
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::fchown(&file, Some(rustix::fs::fstat(self)?.st_uid), None)?;
        }
        let mut writer = BufWriter::new(&file);
        serde_json::to_writer(&mut writer, value)?;
        writer.flush()?;
        file.sync_all()?;
        rustix::fs::renameat(self, &temporary_name, self, name)?;
        Ok(rustix::fs::fsync(self)?)
    }
}
