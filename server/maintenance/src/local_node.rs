//! The node beside which the service runs, and the arguments that name it.

use std::time::Duration;

use clap::Args;
use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_terminal::node_selector::ConfigFileArgument;

use crate::state_directory::StateDirectory;

/// A node replies within a few seconds even if other nodes do not.
const STATUS_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Args)]
pub struct MaintenanceArguments {
    #[command(flatten)]
    pub config: ConfigFileArgument,
    #[command(flatten)]
    pub state: StateDirectory,
}

/// What a job needs of the host on which it runs.
pub struct LocalHost {
    pub config: NodeConfig,
    pub state: StateDirectory,
}

impl MaintenanceArguments {
    pub fn load(&self) -> anyhow::Result<LocalHost> {
        Ok(LocalHost { config: self.config.load()?, state: self.state.clone() })
    }
}

pub async fn connect(config: &NodeConfig) -> Result<AdminClient, AdminError> {
    let directory = DataDirectory::at(&config.data_directory);
    AdminClient::connect_with_timeout(&directory, STATUS_TIMEOUT).await
}

pub async fn read_status(config: &NodeConfig) -> Result<pb::StatusReply, AdminError> {
    connect(config).await?.status().await
}
