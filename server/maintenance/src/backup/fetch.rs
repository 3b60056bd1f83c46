//! Reads the copies of a volume's schedule for jobs: lists them, and fetches one file or folder for a restore.

use std::fs::{self, File};
use std::path::Path;

use anyhow::bail;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_vfs::VolumePath;
use holdfast_vfs::name_rules::{STAGING_DIRECTORY, STREAMS_DIRECTORY};

use super::context::BackupContext;
use super::copies::CopySummary;
use super::manifest::Manifest;
use super::restore::{announce, give_to_node};
use super::source::open_scheduled;
use super::{copies, distant_times};
use crate::local_node::LocalHost;
use crate::tree::streams::large_streams;

/// Beside the entries of the image, under a name that clients cannot use at a volume's root.
const SECOND_PASS: &str = STAGING_DIRECTORY;

pub const GAP_WARNING: &str = "What the copy lacks will be missing from the restored files.";

/// Oldest first.
pub fn list_copies(host: &LocalHost, volume: u64) -> anyhow::Result<Vec<CopySummary>> {
    open_scheduled(&BackupContext::of(host.config.clone(), &host.state, volume)?)?.copies()
}

/// True if the copy is damaged, or lacks something at or beneath `path`. Prints what that is.
pub fn has_gaps(
    host: &LocalHost,
    volume: u64,
    copy: Option<&str>,
    path: &str,
) -> anyhow::Result<bool> {
    let context = BackupContext::of(host.config.clone(), &host.state, volume)?;
    let reader = open_scheduled(&context)?;
    let copy = copies::select(reader.copies()?, copy)?;
    let manifest = reader.description(&copy)?.manifest;
    let has_gaps = is_incomplete(&copy, &manifest, path);
    if has_gaps {
        announce(&copy, &manifest, path);
    }
    Ok(has_gaps)
}

fn is_incomplete(copy: &CopySummary, manifest: &Manifest, path: &str) -> bool {
    copy.is_damaged || manifest.lacks_any_of(path)
}

/// Fills the empty directory `into` like the root of the volume, but only with `path` and the large streams of its files.
/// Without `copy`, the newest one is used.
pub fn fetch(
    host: &LocalHost,
    volume: u64,
    copy: Option<&str>,
    path: &VolumePath,
    accepts_gaps: bool,
    into: &Path,
) -> CommandResult {
    let context = BackupContext::of(host.config.clone(), &host.state, volume)?;
    let reader = open_scheduled(&context)?;
    let copy = copies::select(reader.copies()?, copy)?;
    let manifest = reader.description(&copy)?.manifest;
    announce(&copy, &manifest, path.as_str());
    if is_incomplete(&copy, &manifest, path.as_str()) {
        confirm(GAP_WARNING, accepts_gaps)?;
    }
    reader.fetch_paths(&copy, &[path.as_str().to_owned()], into)?;

    let streams = if path.is_root() { Vec::new() } else { large_streams(into, path)? };
    let streams: Vec<String> = streams.iter().map(|stream| stream.as_str().to_owned()).collect();
    if !streams.is_empty() {
        // A directory of its own has no link of the first pass, through which the second could write.
        let second = into.join(SECOND_PASS);
        fs::create_dir(&second)?;
        reader.fetch_paths(&copy, &streams, &second)?;
        if !second
            .join(STREAMS_DIRECTORY)
            .symlink_metadata()
            .is_ok_and(|metadata| metadata.is_dir())
        {
            bail!(
                "the copy {} lacks the large streams of these files. Choose another one",
                copy.name
            );
        }
        fs::rename(second.join(STREAMS_DIRECTORY), into.join(STREAMS_DIRECTORY))?;
        fs::remove_dir_all(second)?;
    }
    if let Some(root) = manifest.root.as_ref().filter(|_| path.is_root()) {
        root.write(File::open(into)?)?;
    }
    distant_times::restore(&manifest.distant_times, into)?;
    give_to_node(&context, &manifest, into)
}
