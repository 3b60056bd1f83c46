//! The copy of the workspace. A file is written only if it differs, because cargo rebuilds by modification time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// What the crates and their tests are built from.
const COPIED: [&str; 9] =
    ["Cargo.lock", "Cargo.toml", "cluster", "docs", "packaging", "proto", "server", "sim", "tests"];
/// Directories in which tools keep what they generate.
const GENERATED: [&str; 3] = ["target", "corpus", "__pycache__"];

/// Makes `copy` equal to `workspace`, except for the files in `edited`.
pub fn update(
    workspace: &Path,
    copy: &Path,
    mut edited: BTreeMap<PathBuf, String>,
) -> anyhow::Result<()> {
    fs::create_dir_all(copy).with_context(|| format!("cannot create {}", copy.display()))?;
    // Another simulator may start at the same time.
    let lock = File::open(copy)?;
    lock.lock()?;
    let files = copied_files(workspace)?;
    for path in copied_files(copy)?.difference(&files).map(|path| copy.join(path)) {
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    for path in files {
        let content = match edited.remove(&path) {
            Some(text) => Ok(text.into_bytes()),
            None => fs::read(workspace.join(&path)),
        };
        content
            .and_then(|content| write_if_different(&copy.join(&path), &content))
            .with_context(|| format!("cannot copy {} to {}", path.display(), copy.display()))?;
    }
    Ok(())
}

fn copied_files(root: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for name in COPIED {
        files.extend(files_below(root, Path::new(name))?);
    }
    Ok(files)
}

/// The files at and below `path`, in order. All paths are relative to `root`.
pub fn files_below(root: &Path, path: &Path) -> anyhow::Result<BTreeSet<PathBuf>> {
    let full_path = root.join(path);
    let mut files = BTreeSet::new();
    if full_path.is_file() {
        files.insert(path.to_owned());
    } else if full_path.is_dir() && !GENERATED.iter().any(|name| path.ends_with(name)) {
        let context = || format!("cannot list {}", full_path.display());
        for entry in fs::read_dir(&full_path).with_context(context)? {
            files.extend(files_below(root, &path.join(entry.with_context(context)?.file_name()))?);
        }
    }
    Ok(files)
}

fn write_if_different(path: &Path, content: &[u8]) -> io::Result<()> {
    match fs::read(path) {
        Ok(old) if old == content => return Ok(()),
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
        }
        Err(error) => return Err(error),
    }
    fs::write(path, content)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn the_copy_follows_the_workspace_and_keeps_the_times_of_unchanged_files() {
        let directory = tempfile::tempdir().unwrap();
        let workspace = directory.path();
        let copy = workspace.join("target/overlay");
        for name in ["sim/same", "sim/changed", "sim/removed", "sim/edited", "sim/target/built"] {
            write_if_different(&workspace.join(name), b"old").unwrap();
        }
        let edited = || BTreeMap::from([("sim/edited".into(), "wrong".to_owned())]);
        update(workspace, &copy, edited()).unwrap();
        let unchanged = ["sim/same", "sim/edited"].map(|name| copy.join(name));
        for path in &unchanged {
            File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }

        fs::write(workspace.join("sim/changed"), "new").unwrap();
        fs::remove_file(workspace.join("sim/removed")).unwrap();
        update(workspace, &copy, edited()).unwrap();

        for path in &unchanged {
            assert_eq!(path.metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        }
        assert_eq!(fs::read_to_string(copy.join("sim/edited")).unwrap(), "wrong");
        assert_eq!(fs::read_to_string(copy.join("sim/changed")).unwrap(), "new");
        assert!(!copy.join("sim/removed").exists());
        assert!(!copy.join("sim/target").exists());
    }
}
