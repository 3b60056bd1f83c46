//! The tree from which a copy is made: a snapshot on btrfs and CephFS, and elsewhere the volume itself.

use std::collections::BTreeSet;
use std::fs::{self, File, FileTimes};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use holdfast_admin::pb;
use holdfast_proto::types::VolumeId;
use holdfast_system::files::{entry_names, with_path};
use holdfast_system::input::printable;
use holdfast_system::mounts::MountTable;
use holdfast_terminal::CommandResult;
use holdfast_vfs::byte_names::decode_name;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{BACKUP_DIRECTORY, BTRFS_SNAPSHOT_DIRECTORY, STAGING_DIRECTORY};
use holdfast_vfs::{SnapshotAccess, VolumePath};

use super::context::{BackupContext, now_micros};
use super::gap::{Gap, GapCause, PATH_BYTES_MAX, is_within};
use super::manifest::{Part, PartName};
use super::survey::{Depth, Survey, read_to_end, survey};
use super::work_directory::WorkDirectory;
use crate::quota::share_limits::limit_of;
use crate::restore::{PausedRefills, PausedRestores};
use crate::tree::paths::{open_beneath, path_on_host, pinned_path};
use crate::tree::removal::remove_entry;

const CEPH_SNAPSHOT: &str = ".snap/holdfast-backup";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TreeKind {
    /// A writable snapshot, with one of each nested subvolume in its place.
    Btrfs,
    CephFs,
    /// Clients write while the tree is read.
    Live,
}

impl TreeKind {
    pub fn of(volume: &Path) -> anyhow::Result<TreeKind> {
        if subvolumes::is_subvolume(volume) {
            return Ok(TreeKind::Btrfs);
        }
        let mounts = MountTable::mounted()?;
        Ok(match mounts.entry_containing(volume).map(|mount| mount.fs_type.as_str()) {
            Some("ceph" | "fuse.ceph-fuse") => TreeKind::CephFs,
            _ => TreeKind::Live,
        })
    }
}

pub struct SourceTree {
    pub kind: TreeKind,
    pub root: PathBuf,
    pub taken_micros: u64,
    /// The root, the subvolumes, and the directories with a size limit, parents first.
    pub parts: Vec<Part>,
    pub survey: Survey,
    /// Held while a volume without snapshots is read.
    paused_refills: Option<PausedRefills>,
}

/// Deletes the snapshots that [`SourceTree::take`] has made, also in an interrupted run.
pub fn remove_snapshots(volume: &Path) -> CommandResult {
    if TreeKind::of(volume)? == TreeKind::CephFs {
        return match fs::remove_dir(volume.join(CEPH_SNAPSHOT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => Ok(removed.map_err(|error| with_path(&volume.join(CEPH_SNAPSHOT), &error))?),
        };
    }
    Ok(WorkDirectory::open(volume)?.delete_snapshots(PartName::is_whole_tree)?)
}

impl SourceTree {
    pub fn take(context: &BackupContext<'_>, shares: &[pb::Share]) -> anyhow::Result<SourceTree> {
        let volume = &context.volume.root;
        let configured = context.config.snapshots.get(&VolumeId(context.volume.id));
        let snapshots = configured
            .map_or(BTRFS_SNAPSHOT_DIRECTORY, |setting| setting.pattern.hidden_directory());
        let paused_restores = PausedRestores::wait_for(&context.volume)?;
        let mut tree = SourceTree {
            kind: TreeKind::of(volume)?,
            root: volume.clone(),
            taken_micros: now_micros(),
            parts: Vec::new(),
            survey: Survey::default(),
            paused_refills: None,
        };
        match tree.kind {
            TreeKind::Btrfs => tree.snapshot_btrfs(volume, snapshots)?,
            TreeKind::CephFs => tree.snapshot_cephfs(volume)?,
            TreeKind::Live => tree.paused_refills = Some(paused_restores.pause_refills()?),
        }
        drop(paused_restores);
        let shares: Vec<&pb::Share> =
            shares.iter().filter(|share| share.volume == context.volume.id).collect();
        tree.record_limits(&shares);

        let mounts = mounts_beneath(volume)?;
        let skipped = mounts.iter().cloned().chain([snapshots.to_owned()]).collect();
        tree.survey = survey(&File::open(&tree.root)?, &skipped, Depth::Names)?;
        let is_shared = |gap: &Gap| {
            !is_within(&gap.path, snapshots)
                && shares.iter().any(|share| gap.overlaps(share.path.trim_matches('/')))
        };
        let mounts = mounts.into_iter().map(|path| Gap { path, cause: GapCause::Mount });
        tree.survey.gaps.extend(mounts.filter(is_shared));
        Ok(tree)
    }

    fn add_part(&mut self, path: &str, subvolume: u64) {
        let name = PartName::new(subvolume, self.taken_micros);
        self.parts.push(Part { path: path.to_owned(), name, size_limit: None });
    }

    fn snapshot_btrfs(&mut self, volume: &Path, snapshots: &str) -> CommandResult {
        self.root =
            WorkDirectory::open(volume)?.join(PartName::of_whole_tree(self.taken_micros).as_str());
        subvolumes::keep_reserve(volume)?;
        subvolumes::snapshot(volume, &self.root, SnapshotAccess::Writable).map_err(|error| {
            let remedy = match error.kind() {
                // Release 0.5.0 has made the directory of the snapshots a plain one.
                io::ErrorKind::QuotaExceeded => ". Raise the limit of the share at the volume's root. `holdfast backup stop` and `set` then keep this from recurring",
                _ => "",
            };
            anyhow!("cannot take a snapshot of the volume: {error}{remedy}")
        })?;
        self.add_part("", subvolumes::id(volume)?);
        let volume_root = File::open(volume)?;
        for path in subvolumes::list(volume, Some(snapshots))? {
            if path_on_host(Path::new(""), &path).as_os_str().len() > PATH_BYTES_MAX {
                continue;
            }
            let graft = || {
                let source = open_beneath(&volume_root, &path)?;
                subvolumes::graft(&pinned_path(&source), &self.root, &VolumePath::parse(&path)?)?;
                anyhow::Ok(subvolumes::id(&pinned_path(&source))?)
            };
            match graft() {
                Ok(id) => self.add_part(&path, id),
                // The survey finds its placeholder, and counts that as a gap.
                Err(error) => eprintln!("cannot take a snapshot of /{}: {error}", printable(&path)),
            }
        }
        Ok(())
    }

    fn snapshot_cephfs(&mut self, volume: &Path) -> CommandResult {
        self.root = volume.join(CEPH_SNAPSHOT);
        fs::create_dir(&self.root).map_err(|error| {
            anyhow!("cannot take a snapshot of the volume: {error}. The user of its mount needs the flag `s`: see docs/cephfs.md")
        })
    }

    /// A restoration on btrfs makes a subvolume of each part, which a size limit needs there.
    fn record_limits(&mut self, shares: &[&pb::Share]) {
        let limits: Vec<(&str, u64)> = shares
            .iter()
            .filter_map(|share| Some((share.path.trim_matches('/'), limit_of(share)?)))
            .collect();
        if self.kind != TreeKind::Btrfs {
            let paths: BTreeSet<&str> = limits.iter().map(|(path, _)| *path).chain([""]).collect();
            paths.into_iter().for_each(|path| self.add_part(path, 0));
        }
        for part in &mut self.parts {
            let of_part = limits.iter().filter(|(path, _)| *path == part.path);
            part.size_limit = of_part.map(|(_, bytes)| *bytes).min();
        }
    }

    /// Removes from a snapshot of btrfs what must not be sent, because `btrfs send` can leave nothing out. `suspects` are the
    /// gaps of the last copy: trying those files first spares a transfer that would fail.
    pub fn remove_unsendable(&mut self, suspects: &[Gap]) -> CommandResult {
        let root = File::open(&self.root)?;
        for suspect in suspects.iter().filter(|gap| gap.cause == GapCause::Unreadable) {
            let file = open_beneath(&root, &suspect.path).ok();
            let file = file.filter(|file| file.metadata().is_ok_and(|metadata| metadata.is_file()));
            if file.is_some_and(|file| read_to_end(file).is_err()) {
                self.survey.gaps.push(suspect.clone());
            }
        }
        let mut unwanted = Vec::new();
        for directory in
            self.survey.foreign.iter().filter(|path| Path::new(path).ends_with(STAGING_DIRECTORY))
        {
            unwanted.extend(entries_of(&root, directory)?);
        }
        // The directory with the backup's snapshots stays, because `btrfs send` cannot remove their placeholders. Its files go.
        unwanted.retain(|path| path != BACKUP_DIRECTORY);
        let is_snapshot = |path: &String| path.rsplit('/').next().is_some_and(PartName::is_valid);
        unwanted.extend(
            entries_of(&root, BACKUP_DIRECTORY)?.into_iter().filter(|path| !is_snapshot(path)),
        );
        let gaps = self.survey.gaps.iter().filter(|gap| gap.cause != GapCause::Mount);
        unwanted.iter().chain(gaps.map(|gap| &gap.path)).try_for_each(|path| remove(&root, path))
    }

    /// Reads all files of a part, and removes those that are damaged. False if none is.
    pub fn remove_damaged(&mut self, part: &str) -> anyhow::Result<bool> {
        let root = File::open(&self.root)?;
        let others = self.parts.iter().map(|other| &other.path);
        let others = others.filter(|other| !is_within(part, other)).chain(&self.survey.foreign);
        let damaged = survey(&root, &others.cloned().collect(), Depth::Content)?.gaps;
        damaged.iter().try_for_each(|gap| remove(&root, &gap.path))?;
        self.survey.gaps.extend_from_slice(&damaged);
        Ok(!damaged.is_empty())
    }
}

fn mounts_beneath(volume: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mounts = MountTable::mounted()?;
    let paths =
        mounts.entries().iter().filter_map(|mount| mount.mount_point.strip_prefix(volume).ok());
    let paths = paths.map(|path| decode_name(path.as_os_str().as_encoded_bytes()).into_owned());
    Ok(paths.filter(|path| !path.is_empty()).collect())
}

fn entries_of(root: &File, directory: &str) -> io::Result<Vec<String>> {
    let opened = open_beneath(root, directory)?;
    let names = entry_names(&pinned_path(&opened), &|_| false)?;
    Ok(names
        .iter()
        .map(|name| format!("{directory}/{}", decode_name(name.as_encoded_bytes())))
        .collect())
}

/// The parent keeps its time.
fn remove(root: &File, path: &str) -> CommandResult {
    let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
    let remove = || {
        let directory = open_beneath(root, directory)?;
        let modified = directory.metadata()?.modified()?;
        remove_entry(directory.as_fd(), name)?;
        anyhow::Ok(directory.set_times(FileTimes::new().set_modified(modified))?)
    };
    remove().map_err(|error| anyhow!("cannot leave /{} out of the copy: {error}", printable(path)))
}
