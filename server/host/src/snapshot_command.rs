//! Runs the `snapshot_command` of a volume.

use std::path::PathBuf;

use async_trait::async_trait;
use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::{self, Termination};
use holdfast_vfs::{SnapshotAccess, SnapshotError, SnapshotProgram, VolumePath};

use crate::config::external_command;

#[derive(Debug)]
pub struct SnapshotCommand {
    pub command: ExternalCommand,
    /// The root of the volume on this host.
    pub volume: PathBuf,
}

impl SnapshotCommand {
    async fn run(&self, action: &str, directory: &VolumePath) -> Result<(), SnapshotError> {
        external_command::check_program(&self.command.program)
            .map_err(|problem| SnapshotError::Command(problem.to_string()))?;
        let environment = [
            ("HOLDFAST_SNAPSHOT_ACTION", action.to_owned()),
            (
                "HOLDFAST_SNAPSHOT_NAME",
                directory.components().last().unwrap_or_default().to_owned(),
            ),
            ("HOLDFAST_SNAPSHOT_PATH", self.volume.join(directory.as_str()).display().to_string()),
            ("HOLDFAST_VOLUME_PATH", self.volume.display().to_string()),
        ];
        match supervised::run(&self.command, &environment).await {
            (Termination::Exited(0), _) => Ok(()),
            (termination, output) => {
                Err(SnapshotError::Command(format!("{termination}: {output}")))
            }
        }
    }
}

#[async_trait]
impl SnapshotProgram for SnapshotCommand {
    async fn create(
        &self,
        directory: &VolumePath,
        access: SnapshotAccess,
    ) -> Result<(), SnapshotError> {
        let action = match access {
            SnapshotAccess::ReadOnly => "create",
            SnapshotAccess::Writable => "create-writable",
        };
        self.run(action, directory).await
    }

    async fn delete(&self, directory: &VolumePath) -> Result<(), SnapshotError> {
        self.run("delete", directory).await
    }
}
