//! The files of a share after a round, to find out whether a command that reports success has really stored everything.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

/// Files, and what each contains. None for a folder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Files(BTreeMap<PathBuf, Option<Content>>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Content {
    size: u64,
    hash: [u8; 32],
}

impl Files {
    /// Reads everything below a folder. Symbolic links are not followed.
    pub fn below(folder: &Path) -> io::Result<Files> {
        let mut files = BTreeMap::new();
        let mut folders = vec![folder.to_owned()];
        while let Some(inner) = folders.pop() {
            for entry in fs::read_dir(&inner)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                let path = entry.path();
                let content = if kind.is_file() { Some(Content::of(&path)?) } else { None };
                if kind.is_dir() {
                    folders.push(path.clone());
                }
                files.insert(path.strip_prefix(folder).unwrap_or(&path).to_owned(), content);
            }
        }
        Ok(Files(files))
    }

    /// The first difference to what is expected, in words.
    pub fn difference(&self, expected: &Files) -> Option<String> {
        for (path, wanted) in &expected.0 {
            let name = path.display();
            match (self.0.get(path), wanted) {
                (None, _) => return Some(format!("\"{name}\" is missing")),
                (Some(found), wanted) if found == wanted => {}
                (Some(Some(found)), Some(wanted)) if found.size != wanted.size => {
                    return Some(format!(
                        "\"{name}\" has {} bytes instead of {}",
                        found.size, wanted.size
                    ));
                }
                _ => return Some(format!("\"{name}\" has another content")),
            }
        }
        let surplus = self.0.keys().find(|path| !expected.0.contains_key(*path))?;
        Some(format!("\"{}\" should not be there", surplus.display()))
    }
}

impl Content {
    fn of(path: &Path) -> io::Result<Content> {
        let mut file = File::open(path)?;
        let mut hash = HashWriter(Sha256::new());
        let size = io::copy(&mut file, &mut hash)?;
        Ok(Content { size, hash: hash.0.finalize().into() })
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
        let expected = Files::below(root).unwrap();
        let told = || Files::below(root).unwrap().difference(&expected);
        assert_eq!(told(), None);
        fs::write(root.join("c"), "").unwrap();
        assert_eq!(told().unwrap(), "\"c\" should not be there");
        fs::write(root.join("a/b"), "two").unwrap();
        assert_eq!(told().unwrap(), "\"a/b\" has another content");
        fs::write(root.join("a/b"), "").unwrap();
        assert_eq!(told().unwrap(), "\"a/b\" has 0 bytes instead of 3");
        fs::remove_dir_all(root.join("a")).unwrap();
        assert_eq!(told().unwrap(), "\"a\" is missing");
    }
}
