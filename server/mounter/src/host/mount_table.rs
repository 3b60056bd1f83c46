//! Parses /proc/self/mountinfo and /etc/fstab, without touching a mount.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_device::DeviceError;

use super::Context;

const MOUNTINFO: &str = "/proc/self/mountinfo";
const FSTAB: &str = "/etc/fstab";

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
    pub fn read() -> Result<MountTable, DeviceError> {
        let bytes = fs::read(MOUNTINFO).cannot("read", MOUNTINFO)?;
        Ok(MountTable::parse(&String::from_utf8_lossy(&bytes)))
    }

    pub fn parse(text: &str) -> MountTable {
        MountTable(text.lines().filter_map(parse_mount).collect())
    }

    /// Of several mounts at `path`, the last one hides the others.
    pub fn top_at(&self, path: &Path) -> Option<&Mount> {
        self.0.iter().rfind(|mount| mount.mount_point == path)
    }
}

fn parse_mount(line: &str) -> Option<Mount> {
    let (of_mount, of_file_system) = line.split_once(" - ")?;
    let of_mount: Vec<&str> = of_mount.split(' ').collect();
    let of_file_system: Vec<&str> = of_file_system.split(' ').collect();
    let [_, _, device, _, mount_point, mount_options, ..] = of_mount[..] else { return None };
    let [fs_type, source, fs_options, ..] = of_file_system[..] else { return None };
    let (major, minor) = device.split_once(':')?;
    let mut options = mount_options.split(',').chain(fs_options.split(','));
    Some(Mount {
        device: rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?),
        mount_point: unescape(mount_point).into(),
        fs_type: fs_type.to_owned(),
        source: unescape(source),
        is_writable: !options.any(|option| matches!(option, "ro" | "emergency_ro" | "shutdown")),
    })
}

/// A line of /etc/fstab that is mounted without an administrator's command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AutomaticMount {
    pub source: String,
    pub mount_point: PathBuf,
}

pub fn automatic_mounts() -> Result<Vec<AutomaticMount>, DeviceError> {
    match fs::read(FSTAB) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        bytes => Ok(parse_fstab(&String::from_utf8_lossy(&bytes.cannot("read", FSTAB)?))),
    }
}

pub fn parse_fstab(text: &str) -> Vec<AutomaticMount> {
    let parse_line = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        let source = fields.next().filter(|source| !source.starts_with('#'))?;
        let mount_point = fields.next()?;
        let options: Vec<&str> = fields.nth(1).unwrap_or_default().split(',').collect();
        // systemd mounts an automount point at the first access, whatever `noauto` says.
        let is_automatic = !options.contains(&"noauto") || options.contains(&"x-systemd.automount");
        is_automatic.then(|| AutomaticMount {
            source: unescape(source).replace('"', ""),
            mount_point: unescape(mount_point).into(),
        })
    };
    text.lines().filter_map(parse_line).collect()
}

fn unescape(field: &str) -> String {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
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
        let lines = parse_fstab(
            "# /dev/a /a xfs defaults\n/dev/b /b xfs noauto 0 0\nLABEL=\"c\" /c xfs\n\n\
             /dev/d /d xfs noauto,x-systemd.automount\n",
        );
        let sources: Vec<&str> = lines.iter().map(|line| line.source.as_str()).collect();
        assert_eq!(sources, ["LABEL=c", "/dev/d"]);
    }
}
