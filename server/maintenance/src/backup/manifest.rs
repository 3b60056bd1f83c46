//! The description of one copy. The target gets it last, so a copy without one is incomplete.

use std::io;
use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_system::files::entry_names;
use holdfast_system::input::printable;
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::restore::ObjectMetadata;
use serde::{Deserialize, Serialize};

use super::distant_times::DistantTime;
use super::gap::Gap;

pub const FORMAT_VERSION: u32 = 1;
const LISTED_GAPS_MAX: usize = 1000;
const PRINTED_GAPS_MAX: usize = 20;
const PART_NAME_LENGTH_MAX: usize = 64;

pub struct Description {
    pub manifest: Manifest,
    /// The cluster's export, encrypted for the recovery key.
    pub settings: Vec<u8>,
}

impl Description {
    /// A line with the manifest, and then the settings.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok([&serde_json::to_vec(&self.manifest)?, &b"\n"[..], &self.settings].concat())
    }

    pub fn parse(bytes: &[u8]) -> anyhow::Result<Description> {
        let mut sections = bytes.splitn(2, |byte| *byte == b'\n');
        let manifest = Manifest::parse(sections.next().unwrap_or_default())?;
        let settings = sections.next().unwrap_or_default().to_vec();
        if settings.len() as u64 != manifest.settings_bytes {
            bail!("the settings of the copy are incomplete, or too large");
        }
        Ok(Description { manifest, settings })
    }
}

/// The fields after `parts` are missing from the copies of release 0.5.0.
#[derive(Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    pub cluster_name: String,
    pub volume: u64,
    /// When the snapshots were taken, in microseconds since 1970.
    pub taken_micros: u64,
    /// The ids of the node's user, who may have other ones on new hosts.
    pub node_user: u32,
    pub node_group: u32,
    /// The length of the encrypted settings.
    pub settings_bytes: u64,
    /// The root of the volume comes first, and each subvolume before those in it.
    pub parts: Vec<Part>,
    /// The volume's root directory, which restic does not store.
    pub root: Option<ObjectMetadata>,
    /// The files were read while clients wrote.
    #[serde(default)]
    pub is_live: bool,
    /// The sum of the lengths of the files.
    pub size_bytes: Option<u64>,
    /// What was sent for this copy.
    pub added_bytes: Option<u64>,
    #[serde(default)]
    pub gap_count: u64,
    /// The first gaps.
    #[serde(default)]
    pub gaps: Vec<Gap>,
    #[serde(default)]
    pub distant_times: Vec<DistantTime>,
}

/// One subvolume. On other file systems, a directory with a size limit.
#[derive(Clone, Serialize, Deserialize)]
pub struct Part {
    /// From the root of the volume.
    pub path: String,
    pub name: PartName,
    pub size_limit: Option<u64>,
}

/// The id of a subvolume and the time of its snapshot, such as `256-1798761600000000`. It is safe as a file name and as a word of a
/// command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct PartName(String);

impl PartName {
    pub fn new(subvolume: u64, time_micros: u64) -> PartName {
        PartName(format!("{subvolume}-{time_micros}"))
    }

    /// The name of the snapshot with all subvolumes. No subvolume has the id 0.
    pub fn of_whole_tree(time_micros: u64) -> PartName {
        PartName::new(0, time_micros)
    }

    pub fn is_whole_tree(&self) -> bool {
        self.is_of_same_subvolume(&PartName::of_whole_tree(0))
    }

    pub fn is_valid(text: &str) -> bool {
        let is_number =
            |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit());
        text.len() <= PART_NAME_LENGTH_MAX
            && text.split_once('-').is_some_and(|(id, time)| is_number(id) && is_number(time))
    }

    pub fn all_in(directory: &Path) -> io::Result<Vec<PartName>> {
        let names = entry_names(directory, &|_| false)?.into_iter();
        Ok(names.filter_map(|name| name.into_string().ok()?.try_into().ok()).collect())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_of_same_subvolume(&self, other: &PartName) -> bool {
        self.0.split('-').next() == other.0.split('-').next()
    }
}

impl TryFrom<String> for PartName {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<PartName> {
        if !PartName::is_valid(&text) {
            bail!("that is not the name of a snapshot");
        }
        Ok(PartName(text))
    }
}

impl Manifest {
    pub fn parse(json: &[u8]) -> anyhow::Result<Manifest> {
        let manifest: Manifest = serde_json::from_slice(json).map_err(|error| {
            anyhow!("the manifest of the copy is damaged: {}", printable(&error.to_string()))
        })?;
        if manifest.version != FORMAT_VERSION {
            bail!("the copy has the format {}: update Holdfast on this host", manifest.version);
        }
        let is_valid = |(index, part): (usize, &Part)| {
            part.volume_path()
                .is_ok_and(|path| path.as_str() == part.path && path.is_root() == (index == 0))
        };
        if manifest.parts.is_empty() || !manifest.parts.iter().enumerate().all(is_valid) {
            bail!("the manifest of the copy has a path that is not in the volume");
        }
        Ok(manifest)
    }

    pub fn set_results(&mut self, gaps: &[Gap], added_bytes: u64) {
        self.added_bytes = Some(added_bytes);
        self.gap_count = gaps.len() as u64;
        self.gaps = gaps.iter().take(LISTED_GAPS_MAX).cloned().collect();
    }

    fn unlisted_gap_count(&self) -> u64 {
        self.gap_count.saturating_sub(self.gaps.len() as u64)
    }

    /// True if a gap may be at, in or above `path`.
    pub fn lacks_any_of(&self, path: &str) -> bool {
        self.unlisted_gap_count() > 0 || self.gaps.iter().any(|gap| gap.overlaps(path))
    }

    pub fn print_gaps(&self, path: &str) {
        let mut gaps = self.gaps.iter().filter(|gap| gap.overlaps(path));
        for gap in gaps.by_ref().take(PRINTED_GAPS_MAX) {
            println!("  {}", gap.describe().sentence());
        }
        let further = gaps.count() as u64 + self.unlisted_gap_count();
        if further > 0 {
            println!("  and up to {further} more");
        }
    }
}

impl Part {
    pub fn volume_path(&self) -> anyhow::Result<VolumePath> {
        Ok(VolumePath::parse(&self.path)?)
    }

    /// The path, for messages.
    pub fn subject(&self) -> String {
        format!("/{}", printable(&self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(version: u32, parts: &[(&str, &str)]) -> anyhow::Result<Manifest> {
        let parts: Vec<_> = parts
            .iter()
            .map(|(path, name)| serde_json::json!({ "path": path, "name": name }))
            .collect();
        let manifest = serde_json::json!({
            "version": version, "cluster_name": "FILES", "volume": 1, "taken_micros": 1, "node_user": 2, "node_group": 3,
            "settings_bytes": 4, "parts": parts,
        });
        Manifest::parse(manifest.to_string().as_bytes())
    }

    #[test]
    fn a_manifest_leads_nowhere_but_into_its_copy() {
        assert!(parse(1, &[("", "5-1"), ("a b/c", "256-1")]).is_ok());
        assert!(parse(2, &[("", "5-1")]).is_err());
        assert!(parse(1, &[]).is_err() && parse(1, &[("a", "5-1")]).is_err());
        for path in ["", "..", "a/../..", "/etc", "a\0"] {
            assert!(parse(1, &[("", "5-1"), (path, "256-1")]).is_err(), "{path}");
        }
        for name in ["", "-", "5", "../5-1", "5-1/..", "5-1 x"] {
            assert!(parse(1, &[("", name)]).is_err(), "{name}");
        }
    }
}
