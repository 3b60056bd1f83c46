//! Runs the `snapshot_command` of a volume.

use std::path::PathBuf;

use async_trait::async_trait;
use holdfast_vfs::{SnapshotAccess, SnapshotError, SnapshotProgram, VolumePath};

use crate::config::FenceCommand;
use crate::program::{self, Termination};

#[derive(Debug)]
pub struct SnapshotCommand {
    pub command: FenceCommand,
    /// The root of the volume on this host.
    pub volume: PathBuf,
}

impl SnapshotCommand {
    async fn run(&self, action: &str, directory: &VolumePath) -> Result<(), SnapshotError> {
        self.command
            .check_program()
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
        match program::run(&self.command, &environment).await {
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
