//! Reads a sample of a new copy back, and compares it with the tree from which the copy was made.

use std::fs::File;

use anyhow::bail;
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_system::input::printable;

use super::copies::CopySummary;
use super::digest::{BLOCK_BYTES, Probe};
use super::source_tree::SourceTree;
use super::survey::SampledFile;
use super::target::{CopyWriter, Damage};
use crate::tree::paths::open_beneath;

/// Returns how many files were compared.
///
/// # Errors
/// [`Damage`] if a file differs.
pub fn prove(
    target: &dyn CopyWriter,
    copy: &CopySummary,
    tree: &SourceTree,
) -> anyhow::Result<u64> {
    let root = File::open(&tree.root)?;
    let mut budget = target.sample_bytes_max()?;
    let mut probes = Vec::new();
    let mut expected = Vec::new();
    for file in &tree.survey.sample {
        let length = file.status.st_size.unsigned_abs();
        if length >= budget || tree.survey.gaps.iter().any(|gap| gap.overlaps(&file.path)) {
            continue;
        }
        let block = HostRandom.next_u64() % length.div_ceil(BLOCK_BYTES).max(1);
        let probe = Probe { path: file.path.clone(), block };
        if let Some(digest) = probe.digest(&root).filter(|_| is_unchanged(&root, file)) {
            budget -= length;
            probes.push(probe);
            expected.push(Some(digest));
        }
    }
    let found = target.read_back(copy, &probes)?;
    if found.len() != probes.len() {
        bail!("the target has not answered for each file");
    }
    match (0..probes.len()).find(|index| found[*index] != expected[*index]) {
        Some(index) => {
            let path: String = printable(&probes[index].path).chars().take(300).collect();
            let problem = if found[index].is_some() { "differs" } else { "cannot be read" };
            Err(Damage(format!("/{path} {problem} in the copy {}", copy.name)).into())
        }
        None => Ok(probes.len() as u64),
    }
}

/// On a volume without snapshots, the copy may have either version of a file that has changed since the survey.
fn is_unchanged(root: &File, file: &SampledFile) -> bool {
    let version =
        |status: &rustix::fs::Stat| (status.st_ino, status.st_ctime, status.st_ctime_nsec);
    let now = open_beneath(root, &file.path).and_then(|opened| Ok(rustix::fs::fstat(opened)?));
    now.is_ok_and(|now| version(&now) == version(&file.status))
}
