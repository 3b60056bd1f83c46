//! The description of one copy, which the sender passes to the other site when all its parts are there.

use std::io;
use std::path::Path;

use anyhow::{anyhow, bail};
use holdfast_system::input::printable;
use holdfast_vfs::VolumePath;
use serde::{Deserialize, Serialize};

pub const FORMAT_VERSION: u32 = 1;
const PART_NAME_LENGTH_MAX: usize = 64;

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
}

/// The snapshot of one subvolume.
#[derive(Serialize, Deserialize)]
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

    pub fn all_in(directory: &Path) -> io::Result<Vec<PartName>> {
        Ok(super::archive::names_in(directory)?
            .into_iter()
            .filter_map(|name| name.try_into().ok())
            .collect())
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
        let is_number = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_digit());
        match text.split_once('-') {
            Some((id, time))
                if is_number(id) && is_number(time) && text.len() <= PART_NAME_LENGTH_MAX =>
            {
                Ok(PartName(text))
            }
            _ => bail!("that is not the name of a snapshot"),
        }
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
