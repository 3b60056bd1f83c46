//! Selects the node to which a command connects.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use holdfast_admin::AdminClient;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::VolumeId;
use holdfast_system::duration::format_age;

/// Environment variable with the path of the configuration file, if no argument names it.
const CONFIG_VARIABLE: &str = "HOLDFAST_CONFIG";
/// The configuration file to use if neither an argument nor the environment names one.
pub const DEFAULT_CONFIG_FILE: &str = "/etc/holdfast/holdfast.toml";
/// The name of the configuration file that `holdfast dev` keeps in each data directory.
const CONFIG_IN_DATA_DIRECTORY: &str = "node.toml";

/// The configuration file of a node on this host.
#[derive(Args)]
pub struct ConfigFileArgument {
    /// Configuration file of a node on this host [default: $HOLDFAST_CONFIG, or
    /// /etc/holdfast/holdfast.toml]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl ConfigFileArgument {
    /// Returns the path from the argument, the environment or the default location.
    ///
    /// # Errors
    /// Neither is set, and the default file does not exist.
    pub fn path(&self) -> anyhow::Result<PathBuf> {
        match &self.config {
            Some(file) => Ok(file.clone()),
            None => default_config_path(
                std::env::var_os(CONFIG_VARIABLE),
                Path::new(DEFAULT_CONFIG_FILE),
            ),
        }
    }

    /// True if the command line names the file.
    pub fn is_named(&self) -> bool {
        self.config.is_some()
    }

    /// Reads and checks the file.
    pub fn load(&self) -> anyhow::Result<NodeConfig> {
        Ok(NodeConfig::load(&self.path()?)?)
    }
}

/// The node to ask: any node of the cluster that runs on this host.
#[derive(Args)]
pub struct NodeSelector {
    /// Data directory of a running node on this host
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    node_dir: Option<PathBuf>,
    #[command(flatten)]
    file: ConfigFileArgument,
}

impl NodeSelector {
    /// Connects to the node. The client warns on standard error of replies without a quorum.
    pub async fn connect(&self) -> anyhow::Result<AdminClient> {
        let client = AdminClient::connect(&self.data_directory()?).await?;
        Ok(client
            .on_stale_reply(|as_of| eprintln!("{}", stale_reply_warning(as_of, HostClock.wall()))))
    }

    pub fn data_directory(&self) -> anyhow::Result<DataDirectory> {
        Ok(match &self.node_dir {
            Some(data_directory) => DataDirectory::at(data_directory),
            None => DataDirectory::at(self.file.load()?.data_directory),
        })
    }

    /// The node's configuration. For a data directory, that is the file in it, or else this host's default file.
    ///
    /// # Errors
    /// The file is invalid, or neither of them names the data directory.
    pub fn config(&self) -> anyhow::Result<NodeConfig> {
        Ok(NodeConfig::load(&self.config_file()?)?)
    }

    /// The file that [`NodeSelector::config`] reads.
    pub fn config_file(&self) -> anyhow::Result<PathBuf> {
        let Some(directory) = &self.node_dir else { return self.file.path() };
        let wanted = directory.canonicalize();
        let wanted = wanted.map_err(|error| anyhow!("{}: {error}", directory.display()))?;
        let candidates = [Some(directory.join(CONFIG_IN_DATA_DIRECTORY)), self.file.path().ok()];
        for file in candidates.into_iter().flatten().filter(|file| file.exists()) {
            let config = NodeConfig::load(&file)?;
            if config.data_directory.canonicalize().is_ok_and(|found| found == wanted) {
                return Ok(file);
            }
        }
        Err(anyhow!(
            "{}: the configuration file of this data directory is unknown. Pass --config FILE instead",
            directory.display()
        ))
    }

    /// Paths of the volumes on this host. Empty if the arguments name no configuration file, but a
    /// data directory.
    pub fn volumes(&self) -> anyhow::Result<BTreeMap<VolumeId, PathBuf>> {
        match self.node_dir {
            Some(_) => Ok(BTreeMap::new()),
            None => Ok(self.file.load()?.volumes),
        }
    }
}

/// A running node that the command line must name explicitly, so that a default cannot select a
/// production cluster by accident.
#[derive(Args)]
pub struct ExplicitNodeSelector {
    /// Use the running cluster of this node instead of a new one. Data directory of a node on this
    /// host
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    node_dir: Option<PathBuf>,
    /// Like --node-dir, but with the configuration file of the node [default without FILE:
    /// $HOLDFAST_CONFIG, or /etc/holdfast/holdfast.toml]
    #[arg(short, long, value_name = "FILE", num_args = 0..=1)]
    config: Option<Option<PathBuf>>,
}

impl ExplicitNodeSelector {
    /// Data directory of the node, if one is named.
    pub fn data_directory(&self) -> anyhow::Result<Option<DataDirectory>> {
        Ok(match (&self.node_dir, &self.config) {
            (Some(path), _) => Some(DataDirectory::at(path)),
            (None, Some(file)) => {
                let file = ConfigFileArgument { config: file.clone() };
                Some(DataDirectory::at(file.load()?.data_directory))
            }
            (None, None) => None,
        })
    }
}

fn default_config_path(
    from_environment: Option<OsString>,
    default: &Path,
) -> anyhow::Result<PathBuf> {
    match from_environment {
        Some(from_environment) => Ok(from_environment.into()),
        None if default.exists() => Ok(default.to_owned()),
        None => Err(anyhow!(
            "which node is meant? Pass --config FILE, or set {CONFIG_VARIABLE}; there is no {}",
            default.display()
        )),
    }
}

/// The warning about a reply from a node without a quorum. Both times are since the Unix epoch.
fn stale_reply_warning(as_of: Duration, now: Duration) -> String {
    let age = format_age(now.saturating_sub(as_of));
    format!("There is no quorum. This is what the node knew {age} ago; it may have changed since.")
}

/// Prints the result of a command that has succeeded.
pub fn print_success(message: impl std::fmt::Display) -> anyhow::Result<()> {
    println!("{message}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_without_a_quorum_shows_its_age() {
        let message = |age: u64| {
            stale_reply_warning(Duration::from_secs(1_000), Duration::from_secs(1_000 + age))
        };
        assert!(message(34).contains("knew 34 seconds ago"), "{}", message(34));
    }

    #[test]
    fn the_node_of_this_host_is_found_without_arguments() {
        let existing = Path::new("/");
        let missing = Path::new("/nowhere/holdfast.toml");
        let from_environment = default_config_path(Some("/a.toml".into()), existing);
        assert_eq!(from_environment.unwrap(), Path::new("/a.toml"));
        assert_eq!(default_config_path(None, existing).unwrap(), existing);
        let message = default_config_path(None, missing).unwrap_err().to_string();
        assert!(
            message.contains("--config") && message.contains("/nowhere/holdfast.toml"),
            "{message}"
        );
    }
}
