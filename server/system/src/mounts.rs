//! Reads the kernel's table of mounts (proc_pid_mountinfo(5)) and fstab(5), without touching a mount.

use std::path::{Path, PathBuf};
use std::{fs, io};

pub const MOUNTINFO: &str = "/proc/self/mountinfo";
const FSTAB: &str = "/etc/fstab";

#[derive(Debug, thiserror::Error)]
#[error("{file}: {error}")]
pub struct UnreadableTable {
    pub file: &'static str,
    pub error: io::Error,
}

/// One line of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountEntry {
    /// The device, or the remote file system.
    pub source: String,
    /// The source as the table spells it, with its escapes. The file ids that clients see depend on this text.
    pub escaped_source: String,
    pub mount_point: PathBuf,
    /// The type of the file system, such as "ext4", "nfs4" or "fuse.sshfs".
    pub fs_type: String,
    /// The options of the mount, and then those of its file system.
    pub options: Vec<String>,
    /// Major and minor number of the `st_dev` of its files. In fstab, both are 0, which no mount has.
    pub device: (u32, u32),
}

impl MountEntry {
    /// True if the mount or its file system has this option, such as "ro" or "vers=4.2".
    pub fn has_option(&self, option: &str) -> bool {
        self.options.iter().any(|own| own == option)
    }

    fn new(source: &str, mount_point: &str, fs_type: &str, option_lists: &[&str]) -> MountEntry {
        let options = option_lists.iter().flat_map(|list| list.split(','));
        MountEntry {
            source: unescape(source),
            escaped_source: source.to_owned(),
            mount_point: unescape(mount_point).into(),
            fs_type: fs_type.to_owned(),
            options: options.filter(|option| !option.is_empty()).map(str::to_owned).collect(),
            device: (0, 0),
        }
    }

    fn from_mountinfo(line: &str) -> Option<MountEntry> {
        let (of_mount, of_file_system) = line.split_once(" - ")?;
        let of_mount: Vec<&str> = of_mount.split(' ').collect();
        let [_, _, device, _, mount_point, mount_options, ..] = of_mount[..] else { return None };
        let (major, minor) = device.split_once(':')?;
        let mut fields = of_file_system.split(' ');
        let fs_type = fields.next()?;
        let source = fields.next()?;
        let options = [mount_options, fields.next().unwrap_or_default()];
        Some(MountEntry {
            device: (major.parse().ok()?, minor.parse().ok()?),
            ..MountEntry::new(source, mount_point, fs_type, &options)
        })
    }

    fn from_fstab(line: &str) -> Option<MountEntry> {
        let mut fields = line.split_ascii_whitespace();
        let source = fields.next().filter(|source| !source.starts_with('#'))?;
        let mount_point = fields.next()?;
        let fs_type = fields.next()?;
        Some(MountEntry::new(source, mount_point, fs_type, &[fields.next().unwrap_or_default()]))
    }
}

/// The entries of a table, in its order. Lines that cannot be understood are left out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountTable(Vec<MountEntry>);

impl MountTable {
    /// What is mounted now.
    pub fn mounted() -> Result<MountTable, UnreadableTable> {
        Ok(MountTable::parse_mountinfo(&read(MOUNTINFO)?))
    }

    /// What the administrator has configured. A host without the file has nothing.
    pub fn fstab() -> Result<MountTable, UnreadableTable> {
        match read(FSTAB) {
            Err(it) if it.error.kind() == io::ErrorKind::NotFound => Ok(MountTable(Vec::new())),
            text => Ok(MountTable::parse_fstab(&text?)),
        }
    }

    pub fn parse_mountinfo(text: &str) -> MountTable {
        MountTable(text.lines().filter_map(MountEntry::from_mountinfo).collect())
    }

    pub fn parse_fstab(text: &str) -> MountTable {
        MountTable(text.lines().filter_map(MountEntry::from_fstab).collect())
    }

    pub fn entries(&self) -> &[MountEntry] {
        &self.0
    }

    /// The entry whose mount point is exactly `path`. Of several, the last one hides the others.
    pub fn entry_at(&self, path: &Path) -> Option<&MountEntry> {
        self.0.iter().rfind(|entry| entry.mount_point == path)
    }

    /// The entry of the file system in which `path` lies. The path must contain no symbolic link.
    pub fn entry_containing(&self, path: &Path) -> Option<&MountEntry> {
        path.ancestors().find_map(|directory| self.entry_at(directory))
    }

    /// The first mount of the device with this major and minor number.
    pub fn entry_of_device(&self, device: (u32, u32)) -> Option<&MountEntry> {
        self.0.iter().find(|entry| entry.device == device)
    }

    /// The mount points beneath `root`, relative to it.
    pub fn mount_points_beneath(&self, root: &Path) -> Vec<PathBuf> {
        let others = self.0.iter().filter(|entry| entry.mount_point != root);
        others.filter_map(|it| Some(it.mount_point.strip_prefix(root).ok()?.to_owned())).collect()
    }
}

/// The name of any mount point may be in another encoding.
fn read(file: &'static str) -> Result<String, UnreadableTable> {
    let bytes = fs::read(file).map_err(|error| UnreadableTable { file, error })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Decodes characters such as spaces, which are written as three octal digits.
fn unescape(text: &str) -> String {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        rest = match rest {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                plain.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                rest
            }
            [byte, rest @ ..] => {
                plain.push(*byte);
                rest
            }
            [] => return String::from_utf8_lossy(&plain).into_owned(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,errors=remount-ro
30 22 0:25 / /tmp rw,nosuid - tmpfs tmpfs rw,size=1024k
31 22 0:40 / /srv/a\\040b ro - nfs4 files:/my\\040export rw,vers=4.2
nonsense
22 - x
36 22 0:51 / /tmp rw - ext4 /dev/vdd rw
";

    #[test]
    fn a_path_lies_on_the_nearest_and_latest_mount() {
        let table = MountTable::parse_mountinfo(MOUNTS);
        let source_at = |path: &str| &table.entry_containing(Path::new(path)).unwrap().source;
        assert_eq!(source_at("/srv/a b/x"), "files:/my export");
        assert_eq!(source_at("/srv/a"), "/dev/vda", "only whole components count");
        assert_eq!(source_at("/tmp/x"), "/dev/vdd");
        assert_eq!(table.mount_points_beneath(Path::new("/srv")), [Path::new("a b")]);
        assert!(table.mount_points_beneath(Path::new("/tmp")).is_empty());
    }

    #[test]
    fn a_mount_has_its_own_options_and_those_of_its_file_system() {
        let table = MountTable::parse_mountinfo(MOUNTS);
        assert_eq!(table.entry_of_device((0, 40)).unwrap().options, ["ro", "rw", "vers=4.2"]);
    }

    #[test]
    fn the_last_line_of_fstab_for_exactly_the_path_is_found() {
        let table = MountTable::parse_fstab(
            "# none /old ceph ro\n\nbroken\n/dev/a /srv xfs rw 0 0\nx /srv/a\\040b autofs rw\n\
             :/ /srv/a\\040b/\tceph name=x,noshare 0 0\n",
        );
        let entry = table.entry_at(Path::new("/srv/a b")).unwrap();
        assert_eq!(entry.fs_type, "ceph");
        assert_eq!(entry.options, ["name=x", "noshare"]);
        for absent in ["/old", "/srv/other", "none"] {
            assert_eq!(table.entry_at(Path::new(absent)), None, "{absent}");
        }
    }
}
