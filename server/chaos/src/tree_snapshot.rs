//! The files of a share after a round, to find out whether a command that reports success has
//! really stored everything.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

/// Files, and what each contains. None for a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TreeSnapshot(BTreeMap<PathBuf, Option<FileDigest>>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct FileDigest {
    size: u64,
    hash: [u8; 32],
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
                let content = if kind.is_file() { Some(FileDigest::compute(&path)?) } else { None };
                if kind.is_dir() {
                    directories.push(path.clone());
                }
                files.insert(path.strip_prefix(directory).unwrap_or(&path).to_owned(), content);
            }
        }
        Ok(TreeSnapshot(files))
    }

    /// Describes the first difference from `expected`.
    pub fn first_difference(&self, expected: &TreeSnapshot) -> Option<String> {
        for (path, expected_digest) in &expected.0 {
            let name = path.display();
            match (self.0.get(path), expected_digest) {
                (None, _) => return Some(format!("\"{name}\" is missing")),
                (Some(found), expected_digest) if found == expected_digest => {}
                (Some(Some(found)), Some(expected_digest))
                    if found.size != expected_digest.size =>
                {
                    return Some(format!(
                        "\"{name}\" has {} bytes instead of {}",
                        found.size, expected_digest.size
                    ));
                }
                _ => return Some(format!("\"{name}\" has another content")),
            }
        }
        let unexpected = self.0.keys().find(|path| !expected.0.contains_key(*path))?;
        Some(format!("\"{}\" should not be there", unexpected.display()))
    }
}

impl FileDigest {
    fn compute(path: &Path) -> io::Result<FileDigest> {
        let mut file = File::open(path)?;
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
        let expected = TreeSnapshot::read(root).unwrap();
        let difference = || TreeSnapshot::read(root).unwrap().first_difference(&expected);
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
}
