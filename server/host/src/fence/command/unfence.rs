//! The unfence command: a program of the administrator that restores a fenced host's access to the storage.

use holdfast_proto::types::VolumeId;
use holdfast_system::program::ExternalCommand;
use holdfast_system::program::supervised::{Termination, run};

use crate::config::NodeConfig;
use crate::config::external_command;
use crate::fence::error::{FenceMethodError, method_error};
use crate::own_address;

/// Runs the command for the node of `config`, on its own host.
///
/// # Errors
/// The command did not exit with 0, or a user other than root could have changed it.
pub async fn unfence(
    command: &ExternalCommand,
    config: &NodeConfig,
    volume: VolumeId,
) -> Result<(), FenceMethodError> {
    external_command::check_program_for_root(&command.program)?;
    let address = own_address::of_node(config, None).map_err(|error| method_error!("{error}"))?;
    let mut environment = vec![
        ("HOLDFAST_NODE", config.id.0.to_string()),
        ("HOLDFAST_NODE_NAME", config.name.clone()),
        ("HOLDFAST_PEER_ADDRESS", address.to_string()),
        ("HOLDFAST_VOLUME", volume.0.to_string()),
        ("HOLDFAST_TIMEOUT_SECONDS", command.timeout.as_secs().to_string()),
    ];
    let name = config.peer_listen.dns_name();
    environment.extend(name.map(|name| ("HOLDFAST_DNS_NAME", name.to_string())));
    match run(command, &environment).await {
        (Termination::Exited(0), _) => Ok(()),
        (termination, output) => {
            Err(method_error!("{}: {termination}; its output: {output}", command.program.display()))
        }
    }
}
