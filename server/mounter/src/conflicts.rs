//! Tells a volume's own mount from others, and finds what else on this host mounts its device or its mount point.

use std::path::{Path, PathBuf};

use holdfast_device::{DeviceCommands, DeviceError, DeviceKind};

use crate::host::{AutomaticMount, Host, Mount, MountTable, Superblock};

/// The tags of /etc/fstab, and where udev links to their devices.
const TAG_DIRECTORIES: [(&str, &str); 5] = [
    ("UUID", "/dev/disk/by-uuid"),
    ("LABEL", "/dev/disk/by-label"),
    ("PARTUUID", "/dev/disk/by-partuuid"),
    ("PARTLABEL", "/dev/disk/by-partlabel"),
    ("ID", "/dev/disk/by-id"),
];

/// What is mounted at a volume's mount point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MountSource {
    Device(PathBuf),
    /// A block device that has no name at present: a DRBD resource that is down.
    Absent,
    /// Whatever the administrator's `attach` command mounts.
    Command,
}

impl MountSource {
    pub fn of(kind: &DeviceKind, device: Option<PathBuf>) -> MountSource {
        match (kind, device) {
            (DeviceKind::Commands(DeviceCommands { path: None, .. }), _) => MountSource::Command,
            (_, Some(device)) => MountSource::Device(device),
            (_, None) => MountSource::Absent,
        }
    }

    pub fn device(&self) -> Option<&Path> {
        match self {
            MountSource::Device(device) => Some(device),
            MountSource::Absent | MountSource::Command => None,
        }
    }
}

/// Where a volume's mount belongs, and how to recognize it.
pub struct Placement {
    pub host: &'static dyn Host,
    /// Without symbolic links.
    pub mount_point: PathBuf,
    pub source: MountSource,
    /// The [`Mount::device`] of the recorded mount, which identifies it even after its block device has disappeared.
    pub mount_device: Option<u64>,
}

impl Placement {
    /// The volume's mount at its mount point, even if another one hides it.
    pub fn own_mount<'a>(&self, table: &'a MountTable) -> Option<&'a Mount> {
        table.0.iter().rfind(|mount| mount.mount_point == self.mount_point && self.is_own(mount))
    }

    fn device_number(&self) -> Option<u64> {
        self.host.device_number(self.source.device()?)
    }

    fn is_own(&self, mount: &Mount) -> bool {
        self.source == MountSource::Command
            || self.mount_device == Some(mount.device)
            || is_on(self.host, mount, self.device_number().as_slice())
    }

    /// The numbers of the device and of those directly below it, which show the same file system.
    fn device_numbers(&self) -> Result<Vec<u64>, DeviceError> {
        let Some(number) = self.device_number() else {
            return Ok(Vec::new());
        };
        let lower = self.host.lower_devices(number)?;
        let lower =
            lower.iter().filter_map(|name| self.host.device_number(&Path::new("/dev").join(name)));
        Ok(lower.chain([number]).collect())
    }
}

fn is_on(host: &dyn Host, mount: &Mount, devices: &[u64]) -> bool {
    // Btrfs reports a device number of its own.
    devices.contains(&mount.device)
        || (mount.fs_type == "btrfs" && names_any(host, &mount.source, devices))
}

/// True if a source of a mount table leads to one of `devices`.
fn names_any(host: &dyn Host, source: &str, devices: &[u64]) -> bool {
    let tagged = source.split_once('=').and_then(|(tag, value)| {
        let (_, directory) = TAG_DIRECTORIES.iter().find(|(known, _)| *known == tag)?;
        Some(Path::new(directory).join(value))
    });
    let path = tagged.unwrap_or_else(|| source.into());
    // Any other path could lie on a file system that hangs.
    path.starts_with("/dev") && host.device_number(&path).is_some_and(|it| devices.contains(&it))
}

/// Returns each conflict with its remedy. Reads nothing from the device.
pub fn find(
    placement: &Placement,
    table: &MountTable,
    superblock: Option<&Superblock>,
) -> Result<Vec<String>, DeviceError> {
    let devices = placement.device_numbers()?;
    let mut problems = in_mount_table(placement, table, &devices);
    problems.extend(in_fstab(placement, &placement.host.automatic_mounts()?, &devices, superblock));
    if table.top_at(&placement.mount_point).is_none() {
        problems.extend(missing_mount_point(placement.host, &placement.mount_point));
    }
    Ok(problems)
}

pub fn missing_mount_point(host: &dyn Host, path: &Path) -> Option<String> {
    let name = path.display();
    let problem = format!("The mount point {name} is not a directory. Run `mkdir -p {name}`.");
    (!host.is_directory(path)).then_some(problem)
}

fn in_mount_table(placement: &Placement, table: &MountTable, devices: &[u64]) -> Vec<String> {
    let conflict = |mount: &Mount| {
        let Mount { source, mount_point, .. } = mount;
        let path = mount_point.display();
        if *mount_point == placement.mount_point {
            return (!placement.is_own(mount)).then(|| {
                format!("{source} is mounted at the volume's mount point. Run `umount {path}`.")
            });
        }
        is_on(placement.host, mount, devices).then(|| {
            format!(
                "{source} is mounted at {path}, but only Holdfast may mount the volume's device. Run `umount {path}`."
            )
        })
    };
    table.0.iter().filter_map(conflict).collect()
}

fn in_fstab(
    placement: &Placement,
    lines: &[AutomaticMount],
    devices: &[u64],
    superblock: Option<&Superblock>,
) -> Vec<String> {
    let names_file_system = |source: &str| match (source.split_once('='), superblock) {
        (Some(("UUID", uuid)), Some(superblock)) => uuid.eq_ignore_ascii_case(&superblock.uuid),
        (Some(("LABEL", label)), Some(superblock)) => label == superblock.label,
        _ => false,
    };
    let is_conflict = |line: &&AutomaticMount| {
        line.mount_point == placement.mount_point
            || placement.source.device() == Some(Path::new(&line.source))
            || names_any(placement.host, &line.source, devices)
            || names_file_system(&line.source)
    };
    let describe = |line: &AutomaticMount| {
        format!(
            "/etc/fstab mounts {} at {} automatically, even while another host has the volume. Remove that line, or \
             give it the option noauto and no automount.",
            line.source,
            line.mount_point.display()
        )
    };
    lines.iter().filter(is_conflict).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{LocalHost, mount_table};

    fn placement() -> Placement {
        Placement {
            host: &LocalHost,
            mount_point: "/srv/data".into(),
            source: MountSource::Device("/dev/absent".into()),
            mount_device: Some(rustix::fs::makedev(147, 0)),
        }
    }

    #[test]
    fn other_mounts_of_the_device_and_at_the_mount_point_are_conflicts() {
        let table = MountTable::parse(
            "1 0 8:1 / / rw - ext4 /dev/root rw\n2 1 147:0 / /srv/data rw - xfs /dev/drbd0 rw\n\
             3 1 147:0 / /mnt rw - xfs /dev/drbd0 rw\n4 2 0:9 / /srv/data rw - tmpfs scratch rw\n",
        );
        let problems = in_mount_table(&placement(), &table, &[rustix::fs::makedev(147, 0)]);
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].contains("umount /mnt"));
        assert!(problems[1].starts_with("scratch is mounted"));
        assert_eq!(placement().own_mount(&table).unwrap().fs_type, "xfs");
    }

    #[test]
    fn fstab_conflicts_by_device_uuid_label_or_mount_point() {
        let superblock = Superblock {
            fs_type: "xfs",
            uuid: "ab-12".into(),
            label: "data".into(),
            has_journal: true,
        };
        let count = |line: &str| {
            let lines = mount_table::automatic_mounts_in(
                &holdfast_system::mounts::MountTable::parse_fstab(line),
            );
            in_fstab(&placement(), &lines, &[], Some(&superblock)).len()
        };
        for line in
            ["/dev/absent /a xfs", "UUID=AB-12 /a xfs", "LABEL=data /a xfs", "x /srv/data/ xfs"]
        {
            assert_eq!(count(line), 1, "{line}");
        }
        for line in ["UUID=ab-13 / xfs defaults", "LABEL=data /srv/data xfs noauto"] {
            assert_eq!(count(line), 0, "{line}");
        }
    }
}
