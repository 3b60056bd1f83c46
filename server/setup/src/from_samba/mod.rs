//! `holdfast from-samba`: converts the configuration and accounts of a Samba server to a settings file.

mod accounts;
mod conversion;
mod converter;
mod dfs_links;
mod name_service;
mod networks;
mod pam;
mod parameter_tables;
mod parameters;
mod paths;
mod rights;
mod shares;
mod smb_conf;
#[cfg(test)]
mod tests;
mod usershares;
mod warnings;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{anyhow, ensure};
use clap::Args;
use holdfast_cli::cluster::settings::error_in_file;
use holdfast_proto::types::VolumeId;
use holdfast_system::files::write_atomically;
use holdfast_terminal::node_selector::{ConfigFileArgument, print_success};
use holdfast_terminal::{CommandResult, json};

use self::accounts::SambaAccounts;
use self::conversion::SambaConversion;
use self::smb_conf::SambaConfig;

pub const LONG_ABOUT: &str = "Convert the configuration, users and groups of a Samba server to a file for `holdfast apply`.\n\n\
    Run it as root on Samba's host. It needs no cluster, and Samba can keep running. The report says of each parameter whether \
    it is taken over, needless or not supported. A share with a parameter that is not known to be harmless is closed to every \
    user, until you edit the file.\n\n\
    The file contains the password hashes of the users: keep it secret.";

/// What to convert.
#[derive(Args)]
pub struct FromSambaArguments {
    /// Samba's configuration file
    #[arg(default_value = "/etc/samba/smb.conf")]
    smb_conf: PathBuf,
    /// Settings file to write. It must not exist
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// A directory of Samba's host that becomes a volume. The first is volume 1, the next 2 [default: the volumes in the
    /// node's configuration file]
    #[arg(long, value_name = "[ID=]DIR", conflicts_with = "config")]
    volume: Vec<String>,
    /// Read only smb.conf, and neither users, groups nor share permissions from Samba's databases
    #[arg(long)]
    without_users: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: ConfigFileArgument,
}

pub fn run(arguments: &FromSambaArguments) -> CommandResult {
    let output = &arguments.output;
    ensure!(!output.exists(), "{} exists: remove it, or name another file", output.display());
    let config = SambaConfig::read(&arguments.smb_conf)?;
    let volumes = volumes(arguments)?;
    let accounts = (!arguments.without_users)
        .then(|| SambaAccounts::read(&arguments.smb_conf, &config))
        .transpose()?;
    let conversion = SambaConversion::new(config, accounts, &volumes)?;
    write_atomically(output, conversion.settings_file().as_bytes(), 0o600)
        .map_err(|error| error_in_file(output, error))?;
    if arguments.json {
        json::print(&conversion.report_json());
        return Ok(());
    }
    print_success(format_args!(
        "{}The settings are in {}. Review them, then pass the file to `holdfast apply`.",
        conversion.report(),
        output.display()
    ))
}

fn volumes(arguments: &FromSambaArguments) -> anyhow::Result<BTreeMap<VolumeId, PathBuf>> {
    const REMEDY: &str =
        "pass --volume with the directory that contains the shares, or a node's configuration";
    if arguments.volume.is_empty() {
        return Ok(arguments.node.load().map_err(|error| anyhow!("{REMEDY}: {error}"))?.volumes);
    }
    Ok((1..).zip(&arguments.volume).map(|(position, text)| parse_volume(position, text)).collect())
}

fn parse_volume(position: u64, text: &str) -> (VolumeId, PathBuf) {
    let with_id =
        text.split_once('=').and_then(|(id, directory)| Some((id.parse().ok()?, directory)));
    let (id, directory) = with_id.unwrap_or((position, text));
    (VolumeId(id), directory.into())
}
