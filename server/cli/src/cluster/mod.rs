//! `holdfast cluster`: creates a cluster and changes its settings.

mod certificates;
mod encryption;
pub mod next_steps;
mod recover;
pub mod settings;
mod shutdown;
pub mod token;

use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use clap::Subcommand;
use holdfast_cluster::clock::HostClock;
use holdfast_host::certificates::{CertificateAuthority, CertificateDirectory, NODE_VALIDITY_DAYS};
use holdfast_host::cluster_identity::{DEFAULT_NAME, new_cluster_id};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{DataDirectory, InitMode, create_private_directory_owned_like};
use holdfast_host::random::HostRandom;
use holdfast_proto::types::Guid;
use holdfast_terminal::argument_values::parse_volume_id;
use holdfast_terminal::argument_values::{parse_cluster_id, parse_cluster_name};
use holdfast_terminal::confirmation::{confirm, confirm_on_terminal};
use holdfast_terminal::node_selector::{ConfigFileArgument, NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on};

use self::certificates::CertificatesCommand;
use self::recover::RecoverArguments;
use self::settings::{ExportSettingsArguments, ImportSettingsArguments};
use self::shutdown::ShutdownArguments;
use crate::config::describe_initial_members;

/// Commands for a cluster as a whole.
#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Create the data directory of a node
    #[command(
        long_about = "Create the data directory of a node.\n\n\
            Run this once for each node, with its configuration file. For the first node of a new cluster, leave out \
            --cluster-id: the command prints the id of the new cluster. Pass this id for every other node. Then start \
            the nodes with `holdfast serve`. The data directory must be empty, or not exist. Until the node has \
            first run, the command can be repeated, and keeps the cluster's id.\n\n\
            All nodes of a new cluster must list the same [[cluster.peer]] entries. The cluster is bootstrapped with these \
            nodes.\n\n\
            If the configuration files name certificates, use --authority instead of --cluster-id. That creates the CA, \
            which also stores the cluster's id. Nodes on other hosts take --token: there, --authority would create \
            another CA and a second cluster. See `holdfast cluster certificates --help`.\n\n\
            To add a node to an existing cluster, use --join. Its configuration file must list the node itself as \
            [[cluster.peer]], and need not list the others. See `holdfast node add --help`.",
        after_help = "Three nodes:\n  \
            holdfast cluster init --config node1.toml\n  \
            holdfast cluster init --config node2.toml --cluster-id ID\n  \
            holdfast cluster init --config node3.toml --cluster-id ID\n\n\
            With certificates, on the first host and on each other one:\n  \
            holdfast cluster init --authority AUTHORITY\n  \
            holdfast cluster init --token\n\n\
            To join an existing cluster:\n  \
            holdfast cluster init --config node4.toml --cluster-id ID --join"
    )]
    Init {
        #[command(flatten)]
        config: ConfigFileArgument,
        /// Id of the cluster, as printed for its first node
        #[arg(long, value_name = "ID", value_parser = parse_cluster_id)]
        cluster_id: Option<Guid>,
        /// Name of the cluster for clients, such as FILES or files.example.org. Use the same name
        /// for every node
        #[arg(long, default_value = DEFAULT_NAME, value_parser = parse_cluster_name)]
        name: String,
        /// Directory of the cluster's CA, which issues the node's certificate. It is created if it
        /// does not exist
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
        /// Join an existing cluster. The node waits until `holdfast node add` makes it a member
        #[arg(long)]
        join: bool,
        /// Fetch the node's certificate with a token. The token is asked for, or read from standard
        /// input
        #[arg(long, conflicts_with_all = ["authority", "cluster_id"])]
        token: bool,
    },
    /// Create and replace the certificates of the nodes
    #[command(subcommand, long_about = certificates::LONG_ABOUT, after_help = certificates::EXAMPLES)]
    Certificates(CertificatesCommand),
    /// Change a setting of the whole cluster
    #[command(long_about = "Change a setting of the whole cluster.\n\n\
            The change applies to new sessions on every node. Open sessions continue as they are.")]
    Set {
        /// Which sessions are encrypted. Shares with --encrypt always require it
        #[arg(long, value_enum)]
        encryption: encryption::EncryptionChoice,
        /// Accept clients that cannot encrypt (SMB 2.x) even where encryption is required. Their
        /// data can be read in the network
        #[arg(long)]
        accept_unencrypted: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Write users, shares, addresses and settings to a file
    #[command(long_about = settings::EXPORT_HELP)]
    Export(ExportSettingsArguments),
    /// Add users, shares, addresses and settings from such a file
    #[command(long_about = settings::IMPORT_HELP)]
    Import(ImportSettingsArguments),
    /// Continue with one node after most nodes are lost for good
    #[command(long_about = recover::LONG_ABOUT)]
    Recover(RecoverArguments),
    /// End the service of all nodes, so that the hosts can be turned off in any order
    #[command(long_about = shutdown::LONG_ABOUT)]
    Shutdown(ShutdownArguments),
    /// Take over a volume that has no volume id file, or that of another cluster
    #[command(
        long_about = "Take over a volume that has no volume id file, or that of another cluster.\n\n\
            The volume id file .holdfast/volume identifies each volume. A node that does not find that of its \
            cluster serves nothing, because the storage may not be mounted. `holdfast status` names the volume. Run \
            this command on the waiting node. It shows what the node has found, and asks if it runs on a terminal. \
            Then it writes a new id file, and every node that finds it continues. For a moving volume, this does \
            what `holdfast volume force` does for this host's copy.\n\n\
            Check first that the right storage is mounted. If you take over an empty mount point, clients see no \
            files.\n\n\
            DANGER: if the volume belongs to another cluster, make sure that no node of that cluster runs, or ever \
            starts again, with this storage. Two clusters on one volume do not know each other's locks, and destroy \
            the files of their clients.",
        after_help = "A new cluster takes over the files of a lost one:\n  \
            holdfast cluster adopt-volume 1 --config node1.toml"
    )]
    AdoptVolume {
        /// Number of the volume in the configuration file of the node
        #[arg(value_parser = parse_volume_id)]
        volume: u64,
        /// Do not ask. This confirms that the right storage is mounted, and that no other cluster
        /// uses it
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
}

pub fn run(command: ClusterCommand) -> CommandResult {
    match command {
        ClusterCommand::Init { config, cluster_id, name, authority, join, token } => {
            block_on(init(config.path()?, cluster_id, name, authority, InitOptions { join, token }))
        }
        ClusterCommand::Certificates(command) => certificates::run(command),
        ClusterCommand::Recover(arguments) => block_on(recover::run(arguments)),
        ClusterCommand::Shutdown(arguments) => block_on(shutdown::run(arguments)),
        ClusterCommand::Export(arguments) => block_on(settings::export(arguments)),
        ClusterCommand::Import(arguments) => block_on(settings::import(arguments)),
        ClusterCommand::AdoptVolume { volume, yes, node } => {
            block_on(adopt_volume(volume, yes, node))
        }
        ClusterCommand::Set { encryption, accept_unencrypted, node } => {
            block_on(encryption::set(encryption, accept_unencrypted, node))
        }
    }
}

async fn adopt_volume(volume: u64, is_confirmed: bool, node: NodeSelector) -> CommandResult {
    let mut client = node.connect().await?;
    let status = client.status().await?;
    if let Some(moving) =
        status.moving_volumes.iter().find(|it| it.volume == volume && it.is_down())
    {
        let prompt = format!(
            "{}\n\nAre all nodes of any other cluster on this device switched off?",
            crate::volume::describe_loss(moving, status.node)
        );
        confirm(&prompt, is_confirmed)?;
        return crate::volume::force_onto(&mut client, moving, status.node).await;
    }
    let mut adoptable = status.missing_volumes.iter().chain(&status.volumes_with_other_storage);
    let Some(missing) = adoptable.find(|missing| missing.volume == volume) else {
        bail!(
            "node {} does not wait for a volume {volume}: it is this cluster's volume already, or not in the \
             node's configuration file. `holdfast status` names the volumes that a node waits for",
            status.node
        );
    };
    let prompt = format!(
        "This gives volume {volume} a new volume id file, for the cluster of node {}.\n\n\
         What the node has found: {}\n\
         What stops: every node that knows the volume by another id, of this cluster or of another one.\n\n\
         Is the right storage mounted, and are all nodes of any other cluster on it switched off? If one of them \
         still serves clients, files are destroyed.",
        status.node, missing.why
    );
    confirm_on_terminal(&prompt, is_confirmed)?;
    client.adopt_volume(volume).await?;
    print_success(format_args!(
        "Volume {volume} now belongs to this cluster. Its nodes continue automatically."
    ))
}

/// How a node's data directory is initialized.
struct InitOptions {
    /// The cluster exists already.
    join: bool,
    /// The node's certificate is fetched by a token.
    token: bool,
}

async fn init(
    file: PathBuf,
    cluster_id: Option<Guid>,
    name: String,
    authority: Option<PathBuf>,
    options: InitOptions,
) -> CommandResult {
    let config = NodeConfig::load(&file)?;
    let directory = DataDirectory::at(&config.data_directory);
    // Other nodes may have been given the id of an earlier run.
    let earlier_id = directory.unused_cluster_id(config.id).await?;
    if !options.join && earlier_id.is_none() {
        // Checked before a token is used up or a CA is created.
        let existing_cluster =
            existing_cluster_argument(cluster_id, authority.as_deref(), options.token);
        ensure_no_second_cluster(&config, existing_cluster)?;
    }
    make_certificate_directory(&config)?;
    let cluster_id = match options.token {
        true => Some(token::fetch_certificate(&config).await?),
        false => cluster_id,
    };
    let issuer = certificates::issuer_for_init(&config, authority.as_deref(), cluster_id)?;
    let existing_cluster = cluster_id.or(issuer.as_ref().map(|issuer| issuer.cluster_id()));
    if directory.is_unused() && earlier_id.zip(existing_cluster).is_none_or(|(old, new)| old == new)
    {
        directory.discard_unused()?;
    }
    if options.join && existing_cluster.is_none() {
        bail!(
            "name the cluster to join with --cluster-id, --authority or --token. `holdfast status` on one of \
             its nodes shows its id"
        );
    }
    let id = existing_cluster.or(earlier_id).unwrap_or_else(|| new_cluster_id(&HostRandom));
    let mode = if options.join { InitMode::Join } else { InitMode::Bootstrap };
    directory.initialize(&config, id, &name, mode).await?;
    println!("Node {} of cluster {id}: {}", config.id.0, config.data_directory.display());
    if let (Some(issuer), Some(directory)) = (&issuer, &config.certificates) {
        issuer.issue(
            config.id,
            &CertificateDirectory::at(directory),
            NODE_VALIDITY_DAYS,
            &HostClock,
        )?;
        println!("Its certificate: {}", directory.display());
    }
    if !options.join {
        println!("The cluster begins with {}", describe_initial_members(&config));
    }
    println!("Start the node:\n  {}", next_steps::start_command(&file, &config));
    if !options.join && cluster_id.is_none() && config.peers.len() > 1 {
        print!("{}", next_steps::peer_steps(&config, id, &name, authority.as_deref()));
    }
    if options.join {
        println!(
            "And on a node of the cluster: holdfast node add {} --address {} --config FILE",
            config.id.0, config.peer_listen
        );
    }
    Ok(())
}

/// Creates the certificate directory with the owner of the data directory, so that the node can
/// read it.
pub fn make_certificate_directory(config: &NodeConfig) -> CommandResult {
    let Some(directory) = &config.certificates else { return Ok(()) };
    let parent_exists = directory.parent().is_some_and(Path::is_dir);
    if parent_exists && config.data_directory.is_dir() {
        create_private_directory_owned_like(directory, &config.data_directory)
            .map_err(|error| anyhow!("{}: {error}", directory.display()))?;
    }
    Ok(())
}

/// The argument that refers to an existing cluster. None if a new cluster is bootstrapped.
fn existing_cluster_argument(
    cluster_id: Option<Guid>,
    authority: Option<&Path>,
    token: bool,
) -> Option<&'static str> {
    if cluster_id.is_some() {
        return Some("--cluster-id");
    }
    if token {
        return Some("--token");
    }
    let ca_exists =
        authority.is_some_and(|directory| CertificateAuthority::open(directory).is_ok());
    ca_exists.then_some("an existing CA")
}

/// Refuses to bootstrap a second cluster by mistake. A single node has a quorum by itself, and
/// would serve the same storage as the existing cluster without sharing its locks.
fn ensure_no_second_cluster(config: &NodeConfig, argument: Option<&str>) -> anyhow::Result<()> {
    match argument {
        Some(argument) if config.peers.len() == 1 => Err(anyhow!(
            "{argument} refers to a cluster of other nodes, but the configuration lists only node {}. That \
             would create a second cluster on the same storage. If the cluster already runs, add --join. \
             Otherwise list all of its nodes as [[cluster.peer]]. A cluster of one node needs its own id or \
             CA",
            config.id.0
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    const CLUSTER: Guid = Guid([7; 16]);

    /// Writes a configuration of node 4 that lists no other node, in a directory of its own.
    fn write_config(scratch: &TempDir, directory: &str, certificates: &str) -> PathBuf {
        let file = scratch.path().join(directory).join("node.toml");
        fs::create_dir(scratch.path().join(directory)).unwrap();
        let text = format!(
            "[node]\nid = 4\nfolder = \"node\"\n[cluster]\nlisten = \"127.0.0.4:1\"\n{certificates}\n\
             [[cluster.peer]]\nid = 4\naddress = \"127.0.0.4:1\"\n[[volume]]\nid = 1\npath = \"v\"\n"
        );
        fs::write(&file, text).unwrap();
        file
    }

    async fn try_init(
        file: &Path,
        id: Option<Guid>,
        authority: Option<&Path>,
        join: bool,
    ) -> anyhow::Result<()> {
        let name = DEFAULT_NAME.to_owned();
        let authority = authority.map(Path::to_owned);
        let done = init(file.to_owned(), id, name, authority, InitOptions { join, token: false });
        done.await
    }

    #[tokio::test]
    async fn a_second_node_must_join_instead_of_beginning_the_cluster_again() {
        let scratch = TempDir::new().unwrap();
        let file = write_config(&scratch, "plain", "");
        let refused = try_init(&file, Some(CLUSTER), None, false).await.unwrap_err().to_string();
        assert!(refused.contains("add --join"), "{refused}");
        assert!(!file.with_file_name("node").exists(), "nothing was begun");
        try_init(&file, Some(CLUSTER), None, true).await.unwrap();

        let authority = scratch.path().join("authority");
        let certificates = "certificates = \"certificates\"";
        let first = write_config(&scratch, "first", certificates);
        try_init(&first, None, Some(&authority), false).await.unwrap();
        let second = write_config(&scratch, "second", certificates);
        let refused =
            try_init(&second, None, Some(&authority), false).await.unwrap_err().to_string();
        assert!(refused.starts_with("an existing CA"), "{refused}");
        try_init(&second, None, Some(&authority), true).await.unwrap();
    }
}
