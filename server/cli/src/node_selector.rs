//! Selects the node that a command asks.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_admin::AdminClient;
use holdfast_host::config::NodeConfig;
use holdfast_host::folder::NodeFolder;
use holdfast_proto::types::VolumeId;

use super::CommandResult;

/// Environment variable with the configuration file of the node to ask, if no argument names it.
const VARIABLE: &str = "HOLDFAST_CONFIG";
/// The configuration file to use if neither an argument nor the environment names one.
const USUAL_FILE: &str = "/etc/holdfast/holdfast.toml";

/// The configuration file of a node on this host.
#[derive(Args)]
pub struct ConfigFile {
    /// Configuration file of a node on this host [default: $HOLDFAST_CONFIG, or /etc/holdfast/holdfast.toml]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl ConfigFile {
    /// Returns the path from the argument, the environment or the usual place.
    ///
    /// # Errors
    /// None of them leads to a file.
    pub fn path(&self) -> Result<PathBuf, String> {
        match &self.config {
            Some(file) => Ok(file.clone()),
            None => file_of_this_host(std::env::var_os(VARIABLE), Path::new(USUAL_FILE)),
        }
    }

    /// Reads and checks the file.
    pub fn load(&self) -> Result<NodeConfig, Box<dyn std::error::Error + Send + Sync>> {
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
    file: ConfigFile,
}

impl NodeSelector {
    /// Connects to the node.
    pub async fn connect(&self) -> Result<AdminClient, Box<dyn std::error::Error + Send + Sync>> {
        let folder = match &self.node_dir {
            Some(folder) => NodeFolder::at(folder),
            None => NodeFolder::at(self.file.load()?.folder),
        };
        Ok(AdminClient::connect(&folder).await?)
    }

    /// Paths of the volumes on this host. Empty if the arguments name no configuration file, but a data
    /// directory.
    pub fn volumes(
        &self,
    ) -> Result<BTreeMap<VolumeId, PathBuf>, Box<dyn std::error::Error + Send + Sync>> {
        match self.node_dir {
            Some(_) => Ok(BTreeMap::new()),
            None => Ok(self.file.load()?.volumes),
        }
    }
}

/// A running node that the command line must name. Without it, the command uses no running cluster: a usual place must not
/// lead there by accident.
#[derive(Args)]
pub struct RunningNode {
    /// Use the running cluster of this node instead of a new one. Data directory of a node on this host
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    node_dir: Option<PathBuf>,
    /// Like --node-dir, but with the configuration file of the node [default without FILE: $HOLDFAST_CONFIG, or /etc/holdfast/holdfast.toml]
    #[arg(short, long, value_name = "FILE", num_args = 0..=1)]
    config: Option<Option<PathBuf>>,
}

impl RunningNode {
    /// Data directory of the node, if one is named.
    pub fn folder(&self) -> Result<Option<NodeFolder>, Box<dyn std::error::Error + Send + Sync>> {
        Ok(match (&self.node_dir, &self.config) {
            (Some(folder), _) => Some(NodeFolder::at(folder)),
            (None, Some(file)) => {
                let file = ConfigFile { config: file.clone() };
                Some(NodeFolder::at(file.load()?.folder))
            }
            (None, None) => None,
        })
    }
}

fn file_of_this_host(named: Option<OsString>, usual: &Path) -> Result<PathBuf, String> {
    match named {
        Some(named) => Ok(named.into()),
        None if usual.exists() => Ok(usual.to_owned()),
        None => Err(format!(
            "which node is meant? Pass --config FILE, or set {VARIABLE}; there is no {}",
            usual.display()
        )),
    }
}

/// Prints the result of a command that has succeeded.
pub fn done(what: impl std::fmt::Display) -> CommandResult {
    println!("{what}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_of_this_host_is_found_without_arguments() {
        let there = Path::new("/");
        let missing = Path::new("/nowhere/holdfast.toml");
        assert_eq!(file_of_this_host(Some("/a.toml".into()), there), Ok("/a.toml".into()));
        assert_eq!(file_of_this_host(None, there), Ok("/".into()));
        let told = file_of_this_host(None, missing).unwrap_err();
        assert!(told.contains("--config") && told.contains("/nowhere/holdfast.toml"), "{told}");
    }
}
