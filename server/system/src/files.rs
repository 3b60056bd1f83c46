//! Files that are replaced atomically, and errors that name their file.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Adds the path of a file to an error.
pub fn with_path(path: &Path, error: &io::Error) -> io::Error {
    let kind = error.kind();
    let text = error.to_string();
    let shown = path.display().to_string();
    io::Error::new(kind, if text.contains(&shown) { text } else { format!("{shown}: {text}") })
}

/// The names in a directory, in no order.
pub fn entry_names(
    directory: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
) -> io::Result<Vec<OsString>> {
    let list = || fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect();
    let names: io::Result<Vec<OsString>> = list();
    let mut names = names.map_err(|error| with_path(directory, &error))?;
    names.retain(|name| !is_excluded(name));
    Ok(names)
}

/// Writes a file atomically: a reader, and a restart after a power cut, find either all of it or
/// the old content. If this process runs as root, the file gets the owner of the old file, or else
/// of its directory: nodes may run as another user.
pub fn write_atomically(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_extension("new");
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // This never writes through a link that another user has put there.
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    file.write_all(content)?;
    copy_owner(&file, &fs::metadata(path).or_else(|_| fs::metadata(parent_of(path)))?)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Gives a file that this process has created the owner of another one. Does nothing unless this
/// process runs as root.
pub fn copy_owner(file: &File, reference: &Metadata) -> io::Result<()> {
    match rustix::process::geteuid().is_root() {
        true => fchown(file, Some(reference.uid()), Some(reference.gid())),
        false => Ok(()),
    }
}

/// Makes the name of a file stable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_of(path))?.sync_all()
}

/// The directory that contains `path`. A name alone is in the working directory.
pub fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(directory) if directory.as_os_str().is_empty() => Path::new("."),
        Some(directory) => directory,
        None => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_file_name_is_in_the_working_directory() {
        assert_eq!(parent_of(Path::new("ready")), Path::new("."));
        assert_eq!(parent_of(Path::new("scratch/ready")), Path::new("scratch"));
        assert_eq!(parent_of(Path::new("/ready")), Path::new("/"));
    }
}
