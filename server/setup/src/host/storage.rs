//! Recognises the storage of a volume by the tables of mounts.

use std::fmt;
use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_system::mounts::{MountEntry, MountTable};

pub const DEFAULT_VOLUME: &str = "/srv/holdfast";

/// The options by which the kernel's client and ceph-fuse name a file system.
const CEPH_NAME_OPTIONS: [&str; 4] =
    ["mds_namespace=", "fs=", "ceph.client_fs=", "ceph.client_mds_namespace="];

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StorageKind {
    CephFs {
        file_system: Option<String>,
    },
    /// Another type of file system that several hosts can mount at once.
    Network(String),
    /// A type of file system that only containers on one kernel can share, as far as is known.
    Local(String),
}

impl StorageKind {
    /// # Errors
    /// `volume` is no directory, or no storage is mounted there.
    pub fn at(volume: &Path) -> anyhow::Result<StorageKind> {
        let shown = volume.display();
        let path = volume.canonicalize().map_err(|error| {
            anyhow!("{shown}: {error}. Mount the shared storage there, and run this again")
        })?;
        let mounted = MountTable::mounted()?;
        let mount = mounted.entry_containing(&path).filter(|it| it.mount_point != Path::new("/"));
        let Some(mount) = mount else {
            bail!(
                "{shown} is on this host's root file system. Mount the shared storage there, and run this again"
            );
        };
        // The kernel does not know the options of ceph-fuse. A container may have no fstab.
        let fstab = MountTable::fstab().ok();
        Ok(StorageKind::of(mount, fstab.as_ref().and_then(|it| it.entry_at(&mount.mount_point))))
    }

    /// True if a node can take snapshots without a command of the administrator's.
    pub fn has_snapshots(&self) -> bool {
        matches!(self, StorageKind::CephFs { .. })
            || *self == StorageKind::Local("btrfs".to_owned())
    }

    fn of(mount: &MountEntry, configured: Option<&MountEntry>) -> StorageKind {
        let fs_type = mount.fs_type.clone();
        match fs_type.as_str() {
            "ceph" | "fuse.ceph-fuse" => {
                let file_system = [mount].into_iter().chain(configured).find_map(ceph_file_system);
                StorageKind::CephFs { file_system }
            }
            "nfs" | "nfs4" | "fuse.glusterfs" | "gfs2" | "ocfs2" | "gpfs" | "lustre" => {
                StorageKind::Network(fs_type)
            }
            _ => StorageKind::Local(fs_type),
        }
    }
}

/// The default path if something is mounted there, or else the only mount of storage that hosts can share.
pub fn find_volume(mounted: &MountTable) -> Option<String> {
    if mounted.entry_at(Path::new(DEFAULT_VOLUME)).is_some() {
        return Some(DEFAULT_VOLUME.to_owned());
    }
    let is_shared =
        |mount: &&MountEntry| !matches!(StorageKind::of(mount, None), StorageKind::Local(_));
    let mut shared = mounted.entries().iter().filter(is_shared);
    let only = shared.next().filter(|_| shared.next().is_none())?;
    only.mount_point.to_str().map(str::to_owned)
}

fn ceph_file_system(mount: &MountEntry) -> Option<String> {
    let by_option = mount
        .options
        .iter()
        .find_map(|option| CEPH_NAME_OPTIONS.iter().find_map(|prefix| option.strip_prefix(prefix)));
    // Since Ceph 17, the source can be USER@FSID.NAME=/PATH.
    let by_source = || Some(mount.source.split_once('@')?.1.split_once('=')?.0.split_once('.')?.1);
    by_option.or_else(by_source).map(str::to_owned)
}

impl fmt::Display for StorageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageKind::CephFs { .. } => f.write_str("CephFS"),
            StorageKind::Network(fs_type) | StorageKind::Local(fs_type) => f.write_str(fs_type),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(mounted: &str, configured: &str) -> StorageKind {
        let fstab = MountTable::parse_fstab(configured);
        StorageKind::of(&MountTable::parse_fstab(mounted).entries()[0], fstab.entries().first())
    }

    #[test]
    fn the_name_of_a_cephfs_is_found_in_every_syntax() {
        let fuse = "ceph-fuse /v fuse.ceph-fuse rw";
        for (mounted, configured) in [
            ("192.0.2.9:6789:/ /v ceph rw,name=holdfast,mds_namespace=files", ""),
            ("holdfast@0123-ab.files=/ /v ceph rw", ""),
            (fuse, "none /v fuse.ceph ceph.id=holdfast,ceph.client_fs=files"),
        ] {
            let expected = StorageKind::CephFs { file_system: Some("files".to_owned()) };
            assert_eq!(kind(mounted, configured), expected, "{mounted}");
        }
        assert_eq!(kind(fuse, ""), StorageKind::CephFs { file_system: None });
    }

    #[test]
    fn a_volume_is_proposed_only_if_there_is_no_other_candidate() {
        let found = |mounts: &str| {
            find_volume(&MountTable::parse_fstab(&format!("/dev/a / ext4 rw\n{mounts}")))
        };
        assert_eq!(found(""), None);
        assert_eq!(found("s:/ /data nfs4 rw").as_deref(), Some("/data"));
        assert_eq!(found("s:/ /data nfs4 rw\ns:/h /home nfs4 rw"), None);
        assert_eq!(
            found("s:/ /data nfs4 rw\n/dev/b /srv/holdfast xfs rw").as_deref(),
            Some(DEFAULT_VOLUME)
        );
    }
}
