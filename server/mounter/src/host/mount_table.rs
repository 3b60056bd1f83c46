//! What the drivers need to know of the mounts and of /etc/fstab.

use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;
use holdfast_system::mounts::{MountEntry, UnreadableTable};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mount {
    /// The `st_dev` of its files. For XFS and ext4, that is the number of the block device.
    pub device: u64,
    pub mount_point: PathBuf,
    pub fs_type: String,
    pub source: String,
    /// False if the mount is read-only, or its file system says that it has stopped after an error.
    pub is_writable: bool,
}

pub struct MountTable(pub Vec<Mount>);

impl MountTable {
    pub(super) fn read() -> Result<MountTable, DeviceError> {
        Ok(MountTable::of(&holdfast_system::mounts::MountTable::mounted().map_err(device_error)?))
    }

    pub(crate) fn parse(mountinfo: &str) -> MountTable {
        MountTable::of(&holdfast_system::mounts::MountTable::parse_mountinfo(mountinfo))
    }

    fn of(table: &holdfast_system::mounts::MountTable) -> MountTable {
        let mount = |entry: &MountEntry| Mount {
            device: rustix::fs::makedev(entry.device.0, entry.device.1),
            mount_point: entry.mount_point.clone(),
            fs_type: entry.fs_type.clone(),
            source: entry.source.clone(),
            is_writable: !["ro", "emergency_ro", "shutdown"].iter().any(|it| entry.has_option(it)),
        };
        MountTable(table.entries().iter().map(mount).collect())
    }

    /// Of several mounts at `path`, the last one hides the others.
    pub fn top_at(&self, path: &Path) -> Option<&Mount> {
        self.0.iter().rfind(|mount| mount.mount_point == path)
    }
}

/// A line of /etc/fstab that is mounted without an administrator's command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AutomaticMount {
    pub source: String,
    pub mount_point: PathBuf,
}

pub(super) fn automatic_mounts() -> Result<Vec<AutomaticMount>, DeviceError> {
    Ok(automatic_mounts_in(&holdfast_system::mounts::MountTable::fstab().map_err(device_error)?))
}

pub fn automatic_mounts_in(fstab: &holdfast_system::mounts::MountTable) -> Vec<AutomaticMount> {
    // systemd mounts an automount point at the first access, whatever `noauto` says.
    let is_automatic =
        |it: &&MountEntry| !it.has_option("noauto") || it.has_option("x-systemd.automount");
    let mount = |entry: &MountEntry| AutomaticMount {
        source: entry.source.replace('"', ""),
        mount_point: entry.mount_point.clone(),
    };
    fstab.entries().iter().filter(is_automatic).map(mount).collect()
}

fn device_error(table: UnreadableTable) -> DeviceError {
    DeviceError(format!("Cannot read {table}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topmost_mount_is_found_with_its_device_and_state() {
        let table = MountTable::parse(
            "25 16 147:0 / /srv/a\\040b rw,relatime shared:1 - xfs /dev/drbd0 rw,attr2\nbroken\n\
             26 25 8:1 / /srv/a\\040b rw - ext4 /dev/sda1 ro,errors=remount-ro\n\
             27 16 8:2 / /srv/c rw - ext4 /dev/sda2 rw,errors=remount-ro\n\
             28 16 8:3 / /srv/d rw - ext4 /dev/sda3 rw,emergency_ro\n",
        );
        let top = table.top_at(Path::new("/srv/a b")).unwrap();
        assert_eq!((top.device, top.source.as_str()), (rustix::fs::makedev(8, 1), "/dev/sda1"));
        let writable: Vec<bool> = table.0.iter().map(|mount| mount.is_writable).collect();
        assert_eq!(writable, [true, false, true, false]);
        assert_eq!(table.top_at(Path::new("/srv")), None);
    }

    #[test]
    fn only_lines_that_mount_by_themselves_count() {
        let lines = automatic_mounts_in(&holdfast_system::mounts::MountTable::parse_fstab(
            "# /dev/a /a xfs defaults\n/dev/b /b xfs noauto 0 0\nLABEL=\"c\" /c xfs\n\n\
             /dev/d /d xfs noauto,x-systemd.automount\n",
        ));
        let sources: Vec<&str> = lines.iter().map(|line| line.source.as_str()).collect();
        assert_eq!(sources, ["LABEL=c", "/dev/d"]);
    }
}
