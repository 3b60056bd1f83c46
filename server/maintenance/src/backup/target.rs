//! What the commands need from either kind of target.

use std::path::Path;

use holdfast_terminal::CommandResult;

use super::copies::CopySummary;
use super::digest::{FileDigest, Probe};
use super::manifest::{Description, Manifest};
use super::source_tree::SourceTree;

/// Data at the target is wrong or lost. Unlike other errors, this one does not go away by a repetition.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Damage(pub String);

/// Gets the complete manifest before the copy becomes the newest one at the target.
pub type BeforeCommit<'a> = dyn Fn(&Manifest) -> CommandResult + 'a;

/// A target as the cluster uses it. One copy calls the methods in their order.
pub trait CopyWriter {
    /// Reaches the target. With `is_full`, the copy that follows relies on nothing that the target has.
    fn prepare(&mut self, is_full: bool) -> CommandResult;

    /// Adds the entries that cannot be read to the gaps of `tree`, and completes `description` by them.
    fn store(
        &mut self,
        tree: &mut SourceTree,
        description: &mut Description,
        before_commit: &BeforeCommit<'_>,
    ) -> anyhow::Result<CopySummary>;

    /// What the files of a sample must stay below, together.
    fn sample_bytes_max(&self) -> anyhow::Result<u64>;

    /// Reads parts of the copy that was just stored.
    fn read_back(&self, copy: &CopySummary, probes: &[Probe]) -> anyhow::Result<Vec<FileDigest>>;

    /// Deletes the copies that have expired, if that is up to the cluster.
    fn prune(&self) -> CommandResult;
}

/// A target as a restoration uses it.
pub trait CopyReader {
    fn copies(&self) -> anyhow::Result<Vec<CopySummary>>;

    fn description(&self, copy: &CopySummary) -> anyhow::Result<Description>;

    /// Puts the entries at `paths`, with the directories above them, into an empty directory that stands for the volume's root.
    fn fetch_paths(&self, copy: &CopySummary, paths: &[String], into: &Path) -> CommandResult;

    /// Fills a volume that has no files, or those of an interrupted call. `progress` is a directory on the volume that lasts
    /// from one call to the next.
    fn fetch_volume(
        &self,
        copy: &CopySummary,
        manifest: &Manifest,
        volume: &Path,
        progress: &Path,
    ) -> CommandResult;
}
