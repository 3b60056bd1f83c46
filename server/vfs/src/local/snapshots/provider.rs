//! Creates and deletes snapshots at the paths of the volume's pattern.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_proto::types::FileTime;
use holdfast_system::mounts::MountTable;
use rustix::fs::{AtFlags, OFlags};
use rustix::io::Errno;

use super::btrfs_moment::KEEPS_CHANGING;
use super::{VolumeSnapshots, btrfs};
use crate::local::btrfs_ioctl::SUBVOLUME_INODE;
use crate::local::errno::os_error;
use crate::local::volume::{BTRFS_MAGIC, DIRECTORY_MODE, VolumeState, has_file_system_type};
use crate::name_rules::CEPH_SNAPSHOT_DIRECTORY;
use crate::{
    IoIssuer, OmittedSubvolume, SnapshotAccess, SnapshotError, SnapshotPattern, SnapshotProgram,
    SnapshotProvider, VolumePath,
};

const NEEDS_SECONDS: SnapshotError = SnapshotError::Pattern("its time needs %H, %M and %S");

#[derive(Clone, Debug)]
pub(in crate::local) enum SnapshotMethod {
    Btrfs,
    CephFs,
    Program(Arc<dyn SnapshotProgram>),
}

impl SnapshotMethod {
    /// The method of the volume's file system. Blocks.
    pub(in crate::local) fn detect(volume: &VolumeState) -> Result<SnapshotMethod, SnapshotError> {
        if volume.profile.is_cephfs() {
            return Ok(SnapshotMethod::CephFs);
        }
        if !has_file_system_type(volume.root(), &[BTRFS_MAGIC]) {
            return Err(SnapshotError::Unsupported);
        }
        match rustix::fs::fstat(volume.root()).map_err(os_error("stat"))?.st_ino {
            SUBVOLUME_INODE => Ok(SnapshotMethod::Btrfs),
            _ => Err(SnapshotError::NoSubvolume),
        }
    }

    /// The pattern of a volume whose configuration has none.
    pub(in crate::local) fn default_pattern(&self) -> Option<SnapshotPattern> {
        let text = match self {
            SnapshotMethod::Btrfs => ".holdfast-snapshots/%Y-%m-%dT%H%M%SZ",
            SnapshotMethod::CephFs => ".snap/holdfast-%Y-%m-%dT%H%M%SZ",
            SnapshotMethod::Program(_) => return None,
        };
        SnapshotPattern::parse(text).ok()
    }
}

pub(in crate::local) fn provider_for(
    method: SnapshotMethod,
    snapshots: Arc<VolumeSnapshots>,
) -> Result<Arc<dyn SnapshotProvider>, SnapshotError> {
    let pattern = &snapshots.pattern;
    match method {
        _ if !pattern.has_seconds() => Err(NEEDS_SECONDS),
        SnapshotMethod::Btrfs | SnapshotMethod::CephFs if !pattern.ends_with_time() => {
            Err(SnapshotError::Pattern("its last component must be the time"))
        }
        SnapshotMethod::CephFs if pattern.directory().as_str() != CEPH_SNAPSHOT_DIRECTORY => {
            Err(SnapshotError::Pattern("on CephFS its directory must be .snap"))
        }
        _ => Ok(Arc::new(LocalProvider { method, snapshots })),
    }
}

#[derive(Debug)]
struct LocalProvider {
    method: SnapshotMethod,
    snapshots: Arc<VolumeSnapshots>,
}

impl LocalProvider {
    /// The directory and the name of a snapshot.
    fn location(&self, time: FileTime) -> Result<(VolumePath, String), SnapshotError> {
        let pattern = &self.snapshots.pattern;
        Ok((pattern.directory().clone(), pattern.name_at(time).ok_or(NEEDS_SECONDS)?))
    }

    /// Runs `work` with the volume's root. The pool is that of the snapshots, so that a long call delays no current file.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&OwnedFd) -> Result<T, Errno> + Send + 'static,
    ) -> Result<T, SnapshotError> {
        let volume = Arc::clone(&self.snapshots.volume);
        let job = move || {
            work(&volume.open_path(&VolumePath::root(), OFlags::RDONLY | OFlags::DIRECTORY)?)
        };
        let result = self.snapshots.volume.pool.run(move || Ok(job())).await?;
        result.map_err(|errno| match (errno, &self.method) {
            (Errno::EXIST, _) => SnapshotError::Exists,
            (Errno::PERM | Errno::ACCESS, SnapshotMethod::Btrfs) => SnapshotError::BtrfsPermission,
            (KEEPS_CHANGING, SnapshotMethod::Btrfs) => SnapshotError::NotSimultaneous,
            (Errno::DQUOT, SnapshotMethod::Btrfs) => SnapshotError::BtrfsLimit,
            (Errno::ACCESS, SnapshotMethod::CephFs) => SnapshotError::CephPermission,
            (Errno::PERM, SnapshotMethod::CephFs) => SnapshotError::CephForbidden,
            (Errno::MLINK, SnapshotMethod::CephFs) => SnapshotError::CephLimit,
            _ => os_error("create or delete a snapshot")(errno).into(),
        })
    }

    async fn exists(&self, path: VolumePath) -> Result<bool, SnapshotError> {
        self.run(move |root| {
            was_found(rustix::fs::statat(root, path.as_str(), AtFlags::SYMLINK_NOFOLLOW))
        })
        .await
    }
}

#[async_trait]
impl SnapshotProvider for LocalProvider {
    fn root_at(&self, time: FileTime) -> Result<VolumePath, SnapshotError> {
        self.snapshots.pattern.root_at(time).ok_or(NEEDS_SECONDS)
    }

    async fn check(
        &self,
        directory: &VolumePath,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotError> {
        if access == SnapshotAccess::Writable && matches!(self.method, SnapshotMethod::CephFs) {
            return Err(SnapshotError::ReadOnly);
        }
        let volume = Arc::clone(&self.snapshots.volume);
        let mut mounts = self
            .snapshots
            .volume
            .pool
            .run(move || volume.query_mount_table(MountTable::mount_points_beneath))
            .await?;
        mounts.retain(|mount| !mount.starts_with(self.snapshots.pattern.hidden_directory()));
        let directory = Path::new(directory.as_str());
        match mounts
            .iter()
            .find(|mount| mount.starts_with(directory) || directory.starts_with(mount))
        {
            Some(mount) => Err(SnapshotError::NestedMount(mount.display().to_string())),
            None => Ok(()),
        }
    }

    async fn create(
        &self,
        _issuer: IoIssuer,
        time: FileTime,
        access: SnapshotAccess,
        simultaneous: Vec<VolumePath>,
    ) -> Result<Vec<OmittedSubvolume>, SnapshotError> {
        let (directory, name) = self.location(time)?;
        let path = directory.join(&name);
        if self.exists(path.clone()).await? {
            return Err(SnapshotError::Exists);
        }
        match &self.method {
            SnapshotMethod::Btrfs => {
                self.run(move |root| btrfs::create(root, &directory, &name, access, &simultaneous))
                    .await
            }
            SnapshotMethod::CephFs => {
                self.run(move |root| rustix::fs::mkdirat(root, path.as_str(), DIRECTORY_MODE))
                    .await?;
                Ok(Vec::new())
            }
            SnapshotMethod::Program(program) => {
                // A storage array does not see this host's page cache.
                self.run(|root| rustix::fs::syncfs(root)).await?;
                program.create(&path, access).await?;
                let root = self.root_at(time)?;
                let missing = SnapshotError::Command(format!(
                    "it has not created {} on the volume",
                    root.as_str()
                ));
                self.exists(root).await?.then(Vec::new).ok_or(missing)
            }
        }
    }

    async fn delete(&self, _issuer: IoIssuer, time: FileTime) -> Result<(), SnapshotError> {
        let (directory, name) = self.location(time)?;
        let path = directory.join(&name);
        match &self.method {
            SnapshotMethod::Btrfs => self
                .run(move |root| was_found(btrfs::delete(root, &directory, &name)))
                .await
                .map(drop),
            SnapshotMethod::CephFs => self
                .run(move |root| {
                    was_found(rustix::fs::unlinkat(root, path.as_str(), AtFlags::REMOVEDIR))
                })
                .await
                .map(drop),
            SnapshotMethod::Program(program) => program.delete(&path).await,
        }
    }
}

fn was_found<T>(result: Result<T, Errno>) -> Result<bool, Errno> {
    match result {
        Err(Errno::NOENT) => Ok(false),
        result => result.map(|_| true),
    }
}
