//! Reads tables in the format of fstab(5), without touching a mount.

use std::fs;
use std::path::{Path, PathBuf};

use super::MountError;

/// One line of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountEntry {
    /// The device, or the remote file system.
    pub source: String,
    pub mount_point: PathBuf,
    /// The type of the file system.
    pub fs_type: String,
    pub options: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MountTable(Vec<MountEntry>);

impl MountTable {
    /// What is mounted now.
    pub fn mounted() -> Result<MountTable, MountError> {
        MountTable::read("/proc/self/mounts")
    }

    /// What the administrator has configured.
    pub fn fstab() -> Result<MountTable, MountError> {
        MountTable::read("/etc/fstab")
    }

    fn read(file: &str) -> Result<MountTable, MountError> {
        let bytes = fs::read(file).map_err(|error| MountError::io(file, error))?;
        Ok(MountTable::parse(&String::from_utf8_lossy(&bytes)))
    }

    pub fn parse(text: &str) -> MountTable {
        let entry = |line: &str| {
            let mut fields = line.split_ascii_whitespace();
            let source = fields.next().filter(|source| !source.starts_with('#'))?.to_owned();
            let point =
                fields.next()?.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
            let fs_type = fields.next()?.to_owned();
            let options = fields.next().unwrap_or_default().split(',').map(str::to_owned).collect();
            Some(MountEntry { source, mount_point: point.into(), fs_type, options })
        };
        MountTable(text.lines().filter_map(entry).collect())
    }

    /// The entry whose mount point is exactly `path`. Of several, the last one hides the others.
    pub fn entry_at(&self, path: &Path) -> Option<&MountEntry> {
        self.0.iter().rfind(|entry| entry.mount_point == path)
    }

    /// The entry of the file system in which `path` lies. The path must contain no symbolic link.
    pub fn entry_containing(&self, path: &Path) -> Option<&MountEntry> {
        path.ancestors().find_map(|directory| self.entry_at(directory))
    }

    pub fn entries(&self) -> &[MountEntry] {
        &self.0
    }

    /// Fails if the mount helper could not mount `path`.
    pub fn check_fstab(path: &Path) -> Result<(), MountError> {
        MountTable::fstab()?
            .entry_at(path)
            .map(drop)
            .ok_or_else(|| MountError::MissingInFstab(path.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topmost_mount_at_exactly_the_path_is_found() {
        let table = MountTable::parse(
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
