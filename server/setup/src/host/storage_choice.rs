//! Where a new cluster keeps its files: the options for that, and the questions that offer the set-ups of docs/choose.md.

use std::path::Path;

use anyhow::{Context, anyhow, bail};
use clap::{Args, ValueEnum};
use holdfast_mounter::drbd::creation::RESOURCE_NAME;
use holdfast_system::mounts::MountTable;
use holdfast_terminal::confirmation::ask;
use serde::{Deserialize, Serialize};

use super::fence_choice::{FenceChoice, FenceOptions};
use super::mirror_plan::{FileSystem, MirrorPlan, ask_for_disk};
use super::storage::{self, DEFAULT_VOLUME, StorageKind};

const SETUP_QUESTION: &str = "Where will the files be? See docs/choose.md.\n  \
    1  on an empty disk in each of two servers, which Holdfast mirrors with DRBD\n  \
    2  on a DRBD resource that you have prepared\n  \
    3  on a shared disk, such as a SAN's, that you have formatted\n  \
    4  on shared storage, such as CephFS or NFS, that every server has mounted\n\
    Number";
const FILE_SYSTEM_QUESTION: &str = "btrfs suits people's files: it has snapshots, scrubs and backups of one moment. XFS \
    suits databases and virtual disks: their writes are two to three times as fast there.\nFile system";

#[derive(Args, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StorageOptions {
    /// Where every host mounts the shared storage, or Holdfast a moving volume [default: /srv/holdfast]
    #[arg(long, value_name = "DIR", value_parser = parse_absolute_path)]
    volume: Option<String>,
    /// Format this empty disk, and mirror it to one of the other server with DRBD, which needs no other fence
    #[arg(long, value_name = "DEVICE", group = "fence")]
    disk: Option<String>,
    /// The file system of that mirror [default: xfs]
    #[arg(long, requires = "disk")]
    file_system: Option<FileSystem>,
}

pub enum StorageChoice {
    NewMirror(MirrorPlan),
    /// The device of a moving volume, which the administrator has prepared.
    Device(FenceChoice),
    /// The path of shared storage.
    Mounted(String),
}

impl StorageOptions {
    pub fn mount_point(&self) -> String {
        self.volume.as_deref().unwrap_or(DEFAULT_VOLUME).to_owned()
    }

    pub fn choose(&self, fence: &FenceOptions) -> anyhow::Result<StorageChoice> {
        if let Some(disk) = &self.disk {
            return self.new_mirror(disk.clone());
        }
        if let Some(choice) = fence.device().map(StorageChoice::Device) {
            return Ok(choice);
        }
        let found = storage::find_volume(&MountTable::mounted()?);
        if self.volume.is_some() || found.as_deref() == Some(DEFAULT_VOLUME) {
            return Ok(StorageChoice::Mounted(self.mount_point()));
        }
        let answer = match found.is_none() && *fence == FenceOptions::default() {
            true => self.ask_for_setup()?,
            // Another mount may well serve another purpose, so it is never taken unasked.
            false => ask_for_mount(found.as_deref())?,
        };
        answer.ok_or_else(|| {
            anyhow!(
                "nothing is mounted at {DEFAULT_VOLUME}: mount the shared storage there, or pass --volume, --disk, --drbd \
                 or --shared-disk"
            )
        })
    }

    fn ask_for_setup(&self) -> anyhow::Result<Option<StorageChoice>> {
        let parse_number = |answer: &str| {
            answer.parse().ok().filter(|it| (1..=4).contains(it)).context("write 1, 2, 3 or 4")
        };
        let device = |choice: Option<FenceChoice>| choice.map(StorageChoice::Device);
        Ok(match ask::<u8>(SETUP_QUESTION, Some("1"), parse_number)? {
            None => None,
            Some(1) => ask_for_disk()?.map(|disk| self.new_mirror(disk)).transpose()?,
            Some(2) => device(ask("Name of the DRBD resource", Some(RESOURCE_NAME), |name| {
                Ok(FenceChoice::Drbd(name.to_owned()))
            })?),
            Some(3) => device(ask("Path of the shared disk, in /dev/disk/by-id", None, |path| {
                if !path.starts_with("/dev/") || !Path::new(path).exists() {
                    bail!("this host has no such device");
                }
                Ok(FenceChoice::SharedDisk(path.to_owned()))
            })?),
            Some(_) => ask_for_mount(None)?,
        })
    }

    fn new_mirror(&self, disk: String) -> anyhow::Result<StorageChoice> {
        let parse = |name: &str| {
            FileSystem::from_str(name, true).map_err(|_| anyhow!("write xfs or btrfs"))
        };
        let file_system = match self.file_system {
            Some(named) => named,
            None => ask(FILE_SYSTEM_QUESTION, Some("xfs"), parse)?.unwrap_or(FileSystem::Xfs),
        };
        MirrorPlan::new(disk, file_system).map(StorageChoice::NewMirror)
    }
}

fn ask_for_mount(proposal: Option<&str>) -> anyhow::Result<Option<StorageChoice>> {
    ask("Where is the shared storage mounted", proposal, |answer| {
        let path = parse_absolute_path(answer)?;
        StorageKind::at(Path::new(&path)).map(|_| StorageChoice::Mounted(path))
    })
}

pub fn parse_absolute_path(text: &str) -> anyhow::Result<String> {
    if !Path::new(text).is_absolute() {
        bail!("write the whole path, from /");
    }
    Ok(text.to_owned())
}
