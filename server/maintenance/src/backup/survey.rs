//! Walks the tree that is to be copied: finds what no target can take, and draws the sample for the proof.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;

use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::byte_names::decode_name;
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::{STAGING_DIRECTORY, STREAMS_DIRECTORY, is_internal_directory};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::distant_times::{self, DistantTime};
use super::gap::{Gap, GapCause, PATH_BYTES_MAX};
use crate::tree::paths::{open_beneath, pinned_path};

const SAMPLE_FILES: usize = 100;

pub struct SampledFile {
    pub path: String,
    pub status: Stat,
}

#[derive(Default)]
pub struct Survey {
    pub gaps: Vec<Gap>,
    /// The server's own directories, and mount points. No copy contains them.
    pub foreign: Vec<String>,
    pub sample: Vec<SampledFile>,
    pub distant_times: Vec<DistantTime>,
    pub file_count: u64,
    pub size_bytes: u64,
}

/// How far a survey reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Names,
    /// Also the content of each file, which finds damaged blocks.
    Content,
}

/// `skipped` are paths that count as foreign, in addition to the server's directories.
pub fn survey(root: &File, skipped: &BTreeSet<String>, depth: Depth) -> io::Result<Survey> {
    let mut surveyor = Surveyor {
        survey: Survey::default(),
        skipped,
        depth,
        progress: ProgressPoller::without_limit(),
    };
    surveyor.visit_directory(&open_beneath(root, "")?, "", 0)?;
    Ok(surveyor.survey)
}

pub fn read_to_end(mut file: File) -> io::Result<()> {
    io::copy(&mut file, &mut io::sink()).map(drop)
}

struct Surveyor<'a> {
    survey: Survey,
    skipped: &'a BTreeSet<String>,
    depth: Depth,
    progress: ProgressPoller,
}

/// An entry of a directory.
struct Entry<'a> {
    directory: &'a File,
    name: &'a std::ffi::CStr,
    path: &'a str,
    /// The length of the path on the disk.
    path_bytes: usize,
}

impl Surveyor<'_> {
    /// `prefix` is empty, or ends with a slash.
    fn visit_directory(
        &mut self,
        directory: &File,
        prefix: &str,
        prefix_bytes: usize,
    ) -> io::Result<()> {
        self.progress.report(&format!("{} files found", self.survey.file_count));
        for entry in Dir::read_from(directory)? {
            let entry = entry?;
            let name = decode_name(entry.file_name().to_bytes());
            if name == "." || name == ".." {
                continue;
            }
            let path = format!("{prefix}{name}");
            let is_internal = match prefix {
                "" => name != STREAMS_DIRECTORY && is_internal_directory(&name),
                _ => name == STAGING_DIRECTORY && subvolumes::is_subvolume(&pinned_path(directory)),
            };
            if is_internal || self.skipped.contains(&path) {
                self.survey.foreign.push(path);
                continue;
            }
            let name = entry.file_name();
            let path_bytes = prefix_bytes + name.count_bytes();
            match self.visit_entry(&Entry { directory, name, path: &path, path_bytes }) {
                Ok(None) => {}
                Ok(Some(cause)) => self.survey.gaps.push(Gap { path, cause }),
                Err(error) => match Errno::from_io_error(&error) {
                    // A client has removed or replaced the entry of a volume without snapshots.
                    Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                    Some(Errno::NOMEM | Errno::MFILE | Errno::NFILE) => return Err(error),
                    _ => self.survey.gaps.push(Gap { path, cause: GapCause::Unreadable }),
                },
            }
        }
        Ok(())
    }

    /// Returns why the entry cannot be copied.
    fn visit_entry(&mut self, entry: &Entry<'_>) -> io::Result<Option<GapCause>> {
        if entry.path_bytes > PATH_BYTES_MAX {
            return Ok(Some(GapCause::PathTooLong));
        }
        let status = rustix::fs::statat(entry.directory, entry.name, AtFlags::SYMLINK_NOFOLLOW)?;
        if self.survey.distant_times.len() < distant_times::LISTED_MAX {
            self.survey.distant_times.extend(DistantTime::of(entry.path, &status));
        }
        let open = |kind: OFlags| {
            // A new access time would be a change that `btrfs send` has to pass on.
            let flags =
                OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NOATIME | OFlags::CLOEXEC | kind;
            rustix::fs::openat(entry.directory, entry.name, flags, Mode::empty()).map(File::from)
        };
        match FileType::from_raw_mode(status.st_mode) {
            FileType::BlockDevice | FileType::CharacterDevice => return Ok(Some(GapCause::Device)),
            FileType::Directory => {
                let directory = open(OFlags::DIRECTORY)?;
                if subvolumes::is_placeholder(&directory) {
                    return Ok(Some(GapCause::Unreadable));
                }
                self.visit_directory(
                    &directory,
                    &format!("{}/", entry.path),
                    entry.path_bytes + 1,
                )?;
            }
            FileType::RegularFile => {
                if self.depth == Depth::Content {
                    self.progress.report_bytes("looking for damaged files", self.survey.size_bytes);
                    read_to_end(open(OFlags::NONBLOCK)?)?;
                }
                self.survey.count(entry.path, status);
            }
            _ => {}
        }
        Ok(None)
    }
}

impl Survey {
    /// Reservoir sampling gives each file the same chance.
    fn count(&mut self, path: &str, status: Stat) {
        self.file_count += 1;
        self.size_bytes = self.size_bytes.saturating_add(status.st_size.unsigned_abs());
        // A proof would take the time that restic restores for damage.
        if DistantTime::of(path, &status).is_some() {
            return;
        }
        let file = || SampledFile { path: path.to_owned(), status };
        if self.sample.len() < SAMPLE_FILES {
            self.sample.push(file());
        } else if let Some(slot) =
            self.sample.get_mut((HostRandom.next_u64() % self.file_count) as usize)
        {
            *slot = file();
        }
    }
}
