//! The files of a share after a round, to find out whether a command that reports success has
//! really stored everything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

/// Files, and what each contains. None for a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeSnapshot(BTreeMap<PathBuf, Option<FileDigest>>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileDigest {
    pub size: u64,
    /// SHA-256.
    pub hash: [u8; 32],
}

/// What all runs without faults have in common, for each path that one of them has.
pub struct ExpectedFiles(BTreeMap<PathBuf, Expectation>);

#[derive(PartialEq, Eq)]
enum Expectation {
    /// None for a directory.
    Content(Option<FileDigest>),
    /// The content varies, as that of a log with timestamps does.
    Existence,
    /// The name varies, so other names may stand beside it.
    Nothing,
}

impl TreeSnapshot {
    /// Reads everything below a directory. Symbolic links are not followed.
    pub fn read(directory: &Path) -> io::Result<TreeSnapshot> {
        let mut files = BTreeMap::new();
        let mut directories = vec![directory.to_owned()];
        while let Some(current) = directories.pop() {
            for entry in fs::read_dir(&current)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                let path = entry.path();
                let digest = || FileDigest::compute(File::open(&path)?);
                let content = kind.is_file().then(digest).transpose()?;
                if kind.is_dir() {
                    directories.push(path.clone());
                }
                files.insert(path.strip_prefix(directory).unwrap_or(&path).to_owned(), content);
            }
        }
        Ok(TreeSnapshot(files))
    }
}

impl ExpectedFiles {
    pub fn new(first: TreeSnapshot) -> ExpectedFiles {
        let entries = first.0.into_iter().map(|(path, found)| (path, Expectation::Content(found)));
        ExpectedFiles(entries.collect())
    }

    /// Stops expecting what is different in another run without faults.
    pub fn merge(&mut self, other: &TreeSnapshot) {
        for (path, expectation) in &mut self.0 {
            match (other.0.get(path), &*expectation) {
                (None, _) => *expectation = Expectation::Nothing,
                (Some(found), Expectation::Content(expected)) if found != expected => {
                    *expectation = Expectation::Existence;
                }
                _ => {}
            }
        }
        for path in other.0.keys() {
            self.0.entry(path.clone()).or_insert(Expectation::Nothing);
        }
    }

    /// The files whose name or content differs between runs without faults.
    pub fn varying(&self) -> impl Iterator<Item = &Path> {
        let varying = self.0.iter().filter(|(_, it)| !matches!(it, Expectation::Content(_)));
        varying.map(|(path, _)| path.as_path())
    }

    /// Describes the first way in which `found` is not as expected.
    pub fn first_difference(&self, found: &TreeSnapshot) -> Option<String> {
        for (path, expectation) in &self.0 {
            let name = path.display();
            let difference = match (expectation, found.0.get(path)) {
                (Expectation::Nothing, _) | (Expectation::Existence, Some(_)) => continue,
                (_, None) => "is missing".to_owned(),
                (Expectation::Content(expected), Some(found)) if found == expected => continue,
                (Expectation::Content(Some(expected)), Some(Some(found)))
                    if found.size != expected.size =>
                {
                    format!("has {} bytes instead of {}", found.size, expected.size)
                }
                _ => "has another content".to_owned(),
            };
            return Some(format!("\"{name}\" {difference}"));
        }
        let optional = self.0.iter().filter(|(_, it)| **it == Expectation::Nothing);
        let with_varying_names: BTreeSet<_> = optional.map(|(path, _)| path.parent()).collect();
        // Below a new directory, only that directory has a known parent.
        let unexpected = found.0.keys().find(|path| {
            let parent = path.parent();
            let is_parent_known =
                parent.is_some_and(|it| it.as_os_str().is_empty() || self.0.contains_key(it));
            !self.0.contains_key(*path) && is_parent_known && !with_varying_names.contains(&parent)
        })?;
        Some(format!("\"{}\" should not be there", unexpected.display()))
    }
}

impl FileDigest {
    pub fn compute(mut file: File) -> io::Result<FileDigest> {
        let mut hash = HashWriter(Sha256::new());
        let size = io::copy(&mut file, &mut hash)?;
        Ok(FileDigest { size, hash: hash.0.finalize().into() })
    }
}

struct HashWriter(Sha256);

impl io::Write for HashWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.update(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn differences_are_named() {
        let scratch = TempDir::new().unwrap();
        let root = scratch.path();
        fs::create_dir(root.join("a")).unwrap();
        fs::write(root.join("a/b"), "one").unwrap();
        let expected = ExpectedFiles::new(TreeSnapshot::read(root).unwrap());
        let difference = || expected.first_difference(&TreeSnapshot::read(root).unwrap());
        assert_eq!(difference(), None);
        fs::write(root.join("c"), "").unwrap();
        assert_eq!(difference().unwrap(), "\"c\" should not be there");
        fs::write(root.join("a/b"), "two").unwrap();
        assert_eq!(difference().unwrap(), "\"a/b\" has another content");
        fs::write(root.join("a/b"), "").unwrap();
        assert_eq!(difference().unwrap(), "\"a/b\" has 0 bytes instead of 3");
        fs::remove_dir_all(root.join("a")).unwrap();
        assert_eq!(difference().unwrap(), "\"a\" is missing");
    }

    #[test]
    fn files_that_vary_hide_no_other_file() {
        let tree = |files: &[(&str, &str)]| {
            let scratch = TempDir::new().unwrap();
            for (path, content) in files {
                let path = scratch.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, content).unwrap();
            }
            TreeSnapshot::read(scratch.path()).unwrap()
        };
        let data = ("data", "same");
        let mut expected = ExpectedFiles::new(tree(&[data, ("log", "1"), ("runs/1/log", "")]));
        expected.merge(&tree(&[data, ("log", "2"), ("runs/2/log", "")]));
        let varying: Vec<_> = expected.varying().map(|path| path.to_str().unwrap()).collect();
        assert_eq!(varying, ["log", "runs/1", "runs/1/log", "runs/2", "runs/2/log"]);

        let log = ("log", "3");
        let run = ("runs/3/log", "");
        let difference = |files: &[(&str, &str)]| expected.first_difference(&tree(files));
        assert_eq!(difference(&[data, log, run]), None);
        assert_eq!(
            difference(&[("data", ""), log, run]).unwrap(),
            "\"data\" has 0 bytes instead of 4"
        );
        assert_eq!(difference(&[data, run]).unwrap(), "\"log\" is missing");
        assert_eq!(
            difference(&[data, log, run, ("data.tmp", "")]).unwrap(),
            "\"data.tmp\" should not be there"
        );
    }
}
