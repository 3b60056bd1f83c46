//! The mounts of a host, as the kernel lists them.

use std::path::{Path, PathBuf};

/// A mount, as described in `/proc/self/mountinfo` (proc_pid_mountinfo(5)).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountInfo {
    /// The mount point.
    pub mount_point: PathBuf,
    /// Type of the file system, such as "ext4", "nfs4" or "fuse.sshfs".
    pub fs_type: String,
    /// What is mounted: a device, a server's path.
    pub source: String,
    /// Options of the mount and of the file system.
    pub options: Vec<String>,
    /// Major and minor number of the device.
    pub device: (u32, u32),
}

impl MountInfo {
    /// True if the mount or its file system has this option, such as "ro" or "vers=4.2".
    pub fn has_option(&self, option: &str) -> bool {
        self.options.iter().any(|own| own == option)
    }
}

/// Whether a host's mount of a volume is coherent with those of other hosts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MountReport {
    /// Settings with which this host would miss changes of other hosts.
    pub problems: Vec<String>,
    /// How this kind of storage has to be mounted. Empty if it is not mounted at all.
    pub remedy: String,
}

/// The mount that contains `path`, which has to be absolute and without links.
pub fn mount_of(mountinfo: &str, path: &Path) -> Option<MountInfo> {
    let mounts = mountinfo.lines().filter_map(parse);
    // Of two mounts at one point, the later one hides the earlier.
    mounts
        .filter(|mount| path.starts_with(&mount.mount_point))
        .max_by_key(|mount| mount.mount_point.as_os_str().len())
}

/// The mount points beneath `root`, relative to it.
pub(crate) fn mount_points_beneath(mountinfo: &str, root: &Path) -> Vec<PathBuf> {
    let mounts = mountinfo.lines().filter_map(parse).filter(|mount| mount.mount_point != root);
    mounts.filter_map(|mount| Some(mount.mount_point.strip_prefix(root).ok()?.to_owned())).collect()
}

fn parse(line: &str) -> Option<MountInfo> {
    let (mount, filesystem) = line.split_once(" - ")?;
    let fields: Vec<&str> = mount.split(' ').collect();
    let (major, minor) = fields.get(2)?.split_once(':')?;
    let mut rest = filesystem.split(' ');
    let kind = rest.next()?;
    let source = rest.next()?;
    let options = fields.get(5)?.split(',').chain(rest.next().unwrap_or_default().split(','));
    Some(MountInfo {
        mount_point: PathBuf::from(unescape(fields.get(4)?)),
        fs_type: kind.to_owned(),
        source: unescape(source),
        options: options.filter(|option| !option.is_empty()).map(str::to_owned).collect(),
        device: (major.parse().ok()?, minor.parse().ok()?),
    })
}

/// Decodes characters such as spaces, which are written as three octal digits.
fn unescape(text: &str) -> String {
    let mut plain = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        let mut ahead = bytes.clone();
        let digits = [ahead.next(), ahead.next(), ahead.next()];
        match digits {
            [Some(a @ b'0'..=b'3'), Some(b @ b'0'..=b'7'), Some(c @ b'0'..=b'7')]
                if byte == b'\\' =>
            {
                plain.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                bytes = ahead;
            }
            _ => plain.push(byte),
        }
    }
    String::from_utf8_lossy(&plain).into_owned()
}
