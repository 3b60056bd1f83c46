//! Decides whether `setup`, `join` and `volume replace-disk` may format a disk.

use std::fmt;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use holdfast_system::input::printable;
use holdfast_system::program::Program;
use holdfast_system::size::format_bytes;
use rustix::fs::{Mode, OFlags};
use serde::Deserialize;

const STABLE_NAMES: &str = "/dev/disk/by-id";
/// mkfs.xfs takes no less than 300 MiB.
const BYTES_MIN: u64 = 384 << 20;
const SAMPLE_BYTES: usize = 1 << 20;
const SAMPLE_COUNT: u64 = 64;

/// A block device, as `lsblk` describes it.
#[derive(Deserialize)]
pub struct Disk {
    path: String,
    pub size: u64,
    model: Option<String>,
    ro: bool,
    /// Its partitions, and the devices that are built on it.
    #[serde(default)]
    children: Vec<Disk>,
}

/// What `wipefs` has found on a disk.
#[derive(Deserialize)]
pub struct Signature {
    #[serde(rename = "type")]
    pub kind: String,
    pub uuid: Option<String>,
}

fn list_disks(arguments: &[&str]) -> anyhow::Result<Vec<Disk>> {
    #[derive(Deserialize)]
    struct Listing {
        blockdevices: Vec<Disk>,
    }
    let options = ["--json", "--tree", "--bytes", "--output", "PATH,SIZE,MODEL,RO"];
    let output = Program::system("lsblk", "util-linux", &[&options, arguments].concat())?.run()?;
    Ok(serde_json::from_str::<Listing>(&output).context("lsblk")?.blockdevices)
}

impl Disk {
    pub fn at(path: &str) -> anyhow::Result<Disk> {
        if !path.starts_with("/dev/") || !Path::new(path).exists() {
            bail!("this host has no disk {}. `lsblk --paths` lists the disks", printable(path));
        }
        list_disks(&[path])?.pop().with_context(|| format!("{path} is not a disk"))
    }

    /// The disks of this host that may be formatted.
    pub fn find_empty() -> anyhow::Result<Vec<Disk>> {
        let mut disks = list_disks(&[])?;
        disks.retain(|disk| disk.check_unused().and_then(|()| disk.check_blank(|_| false)).is_ok());
        Ok(disks)
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// A name that leads to this disk after the next boot, too. A name such as /dev/sdb may then be another disk's.
    pub fn stable_path(&self) -> String {
        let own = fs::canonicalize(&self.path).ok();
        let entries = fs::read_dir(STABLE_NAMES).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.path()).filter(|it| fs::canonicalize(it).ok() == own);
        // DRBD's configuration would take a backslash for an escape.
        let names = names.filter_map(|name: PathBuf| name.into_os_string().into_string().ok());
        let usable = names.filter(|name| !name.contains(['\\', '"']));
        usable.min().filter(|_| own.is_some()).unwrap_or_else(|| self.path.clone())
    }

    /// Fails if the disk has a partition or holder, is mounted, or is unfit.
    pub fn check_unused(&self) -> anyhow::Result<()> {
        if let Some(child) = self.children.first() {
            bail!("{self} is not empty: it has {}. Name another disk", child.path);
        }
        if self.ro || self.size < BYTES_MIN {
            bail!("{self} is read-only, or smaller than {}", format_bytes(BYTES_MIN));
        }
        let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::CLOEXEC;
        let claimed = rustix::fs::open(&self.path, flags, Mode::empty());
        claimed.map(drop).map_err(|error| anyhow!("{self} is in use, or cannot be opened: {error}"))
    }

    pub fn signatures(&self) -> anyhow::Result<Vec<Signature>> {
        #[derive(Deserialize, Default)]
        struct Listing {
            signatures: Vec<Signature>,
        }
        // wipefs takes a disk that it cannot read for a blank one.
        let mut start = [0; 4096];
        let read = fs::File::open(&self.path)
            .and_then(|mut disk| std::io::Read::read_exact(&mut disk, &mut start));
        read.map_err(|error| anyhow!("{self} cannot be read: {error}"))?;
        let arguments = ["--no-act", "--json", "--output", "TYPE,UUID", &self.path];
        let output = Program::system("wipefs", "util-linux", &arguments)?.run()?;
        let listing: Listing = match output.trim() {
            "" => Listing::default(),
            json => serde_json::from_str(json).context("wipefs")?,
        };
        Ok(listing.signatures)
    }

    /// A warning if samples show data, although the disk has no signature. A disk that was wiped on purpose looks the same as one
    /// with plain dm-crypt, so the administrator decides.
    pub fn content_warning(&self) -> anyhow::Result<Option<String>> {
        let unreadable = |error| anyhow!("{self} cannot be read: {error}");
        let disk = fs::File::open(&self.path).map_err(unreadable)?;
        let last_offset = self.size.saturating_sub(SAMPLE_BYTES as u64);
        let mut sample = vec![0; SAMPLE_BYTES];
        // Erased flash memory can read as ones.
        let erased = [0, u8::MAX].map(|byte| vec![byte; SAMPLE_BYTES]);
        for index in 0..SAMPLE_COUNT {
            let offset = last_offset / (SAMPLE_COUNT - 1) * index;
            disk.read_exact_at(&mut sample, offset).map_err(unreadable)?;
            if !erased.contains(&sample) {
                return Ok(Some(format!(
                    "{} is NOT BLANK: it has data without a known signature, such as that of plain dm-crypt or of a wiped \
                     file system",
                    self.path
                )));
            }
        }
        Ok(None)
    }

    /// Fails if the disk has a signature for which `is_own` is false.
    pub fn check_blank(&self, is_own: impl Fn(&Signature) -> bool) -> anyhow::Result<()> {
        match self.signatures()?.iter().find(|signature| !is_own(signature)) {
            None => Ok(()),
            Some(Signature { kind, .. }) => bail!(
                "{self} is not empty: it has a signature of {kind}. Name another disk. If nothing on this one is needed, \
                 `wipefs --all {}` erases its signatures",
                self.path
            ),
        }
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let model = printable(self.model.as_deref().map_or("no model name", str::trim));
        write!(f, "{} ({model}, {})", self.path, format_bytes(self.size))
    }
}
