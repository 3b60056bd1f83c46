//! The settings of a `[[volume]]` about its snapshots.

use std::time::Duration;

use holdfast_system::program::ExternalCommand;
use holdfast_vfs::SnapshotPattern;

use super::problem::invalid_setting;
use super::quoted;
use super::reader::ConfigSection;
use crate::config::external_command;

const EXAMPLE_PATTERN: &str = "\".snapshots/%Y-%m-%dT%H%M%SZ\"";
const COMMAND_KEY: &str = "snapshot_command";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotSettings {
    pub pattern: SnapshotPattern,
    /// Creates and deletes snapshots, in place of the file system's own method.
    pub command: Option<ExternalCommand>,
}

impl SnapshotSettings {
    pub(super) fn read(volume: &ConfigSection<'_>) -> Option<SnapshotSettings> {
        let pattern = volume.optional("snapshots", |value| {
            SnapshotPattern::parse(&value.text()?)
                .map_err(|reason| invalid_setting!("{reason}: {EXAMPLE_PATTERN}"))
        });
        let command = external_command::read(volume, COMMAND_KEY, COMMAND_TIMEOUT);
        if command.is_some() && !pattern.as_ref().is_some_and(SnapshotPattern::has_seconds) {
            volume.reject(
                COMMAND_KEY,
                &format!(
                    "say where its snapshots appear, with seconds: snapshots = {EXAMPLE_PATTERN}"
                ),
            );
        }
        Some(SnapshotSettings { pattern: pattern?, command })
    }

    pub(super) fn to_toml(&self) -> String {
        let command =
            self.command.as_ref().map(|command| external_command::to_toml(command, COMMAND_KEY));
        format!("snapshots = {}\n{}", quoted(self.pattern.as_str()), command.unwrap_or_default())
    }
}
