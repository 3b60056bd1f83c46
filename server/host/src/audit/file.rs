//! The file of the audit log. When it is full, it is renamed, and the oldest one is deleted.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::writer::LineSink;

/// The largest file, in bytes.
const FILE_MAX: u64 = 64 << 20;
/// Number of full files that are kept beside the current one.
const ROTATED_FILES: u32 = 4;

/// The files `audit.jsonl`, `audit.1.jsonl` (the newest full one), and so on.
#[derive(Debug)]
pub(super) struct AuditFile {
    directory: PathBuf,
    size_max: u64,
    /// The current file and its size. None until the first line, and after an error.
    current: Option<(File, u64)>,
}

impl AuditFile {
    pub(super) fn new(directory: &Path) -> AuditFile {
        AuditFile { directory: directory.to_owned(), size_max: FILE_MAX, current: None }
    }

    fn path(&self, number: u32) -> PathBuf {
        self.directory.join(match number {
            0 => "audit.jsonl".to_owned(),
            number => format!("audit.{number}.jsonl"),
        })
    }

    /// Opens the current file. Only the node's own user may read it.
    fn open(&self) -> io::Result<(File, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(self.path(0))?;
        let size = file.metadata()?.len();
        Ok((file, size))
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (0..ROTATED_FILES).rev() {
            match fs::rename(self.path(number), self.path(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl LineSink for AuditFile {
    fn append(&mut self, lines: &str) -> io::Result<()> {
        let (mut file, mut size) = match self.current.take() {
            Some(current) => current,
            None => self.open()?,
        };
        let length = lines.len() as u64;
        if size > 0 && size + length > self.size_max {
            self.rotate()?;
            (file, size) = self.open()?;
        }
        if let Err(error) = file.write_all(lines.as_bytes()) {
            // On a full disk, the beginning of a line may be left. Only whole lines stay.
            file.set_len(size)?;
            return Err(error);
        }
        self.current = Some((file, size + length));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_files_are_renamed_and_the_oldest_is_deleted() {
        let scratch = tempfile::TempDir::new().unwrap();
        let directory = scratch.path().join("audit");
        let file = || AuditFile { size_max: 8, ..AuditFile::new(&directory) };
        let mut log = file();
        for number in 0..8 {
            if number == 5 {
                // The node starts again.
                log = file();
            }
            log.append(&format!("{number}\n")).unwrap();
            log.append("more\n").unwrap();
        }
        let kept = |number| fs::read_to_string(file().path(number)).unwrap_or_default();
        assert_eq!(kept(0), "7\nmore\n");
        assert_eq!(kept(1), "6\nmore\n");
        assert_eq!((kept(4), kept(5)), ("3\nmore\n".to_owned(), String::new()));
    }
}
