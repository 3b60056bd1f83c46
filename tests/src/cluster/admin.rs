//! Runs administrators' commands on a cluster.

use std::process::{Command, Stdio};

use anyhow::anyhow;

use super::running::TestCluster;

impl TestCluster {
    /// Runs a command on a node and returns its output. An error means that the node refuses.
    pub async fn run_admin_command(&self, node: u64, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(&self.settings.program);
        command
            .args(arguments)
            .arg("--node-dir")
            .arg(self.data_directory(node))
            .stdin(Stdio::null());
        let output = tokio::task::spawn_blocking(move || command.output()).await?;
        let output =
            output.map_err(|error| anyhow!("holdfast {}: {error}", arguments.join(" ")))?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(anyhow!("{}", String::from_utf8_lossy(&output.stderr).trim())),
        }
    }
}
