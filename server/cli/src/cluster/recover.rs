//! `holdfast cluster recover`: turns a surviving node into a one-node cluster after the others are
//! permanently lost.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use holdfast_admin::{ActionOutcome, AdminAction, AuditActor, format_timestamp};
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::{Clock, RandomSource};
use holdfast_cluster::raft::SurvivingNode;
use holdfast_cluster::raft::startup::recovery::RecoveryError;
use holdfast_cluster::state::{ClusterState, MovingVolume};
use holdfast_host::audit::{self, AuditKind};
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{DataDirectory, DataDirectoryLock, chown_to_directory_owner};
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use holdfast_system::duration::format_age;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::{ConfigFileArgument, print_success};
use holdfast_vfs::local::VolumeIdFile;

pub const LONG_ABOUT: &str = "Continue with one node after most nodes are lost for good.\n\n\
    A cluster decides nothing while half of its nodes or more are away. If their data directories still exist, start \
    them instead: then nothing is lost.\n\n\
    Run this on the host of a surviving node, while that node does not run. If several nodes survive, choose the one \
    whose log ends last: the command shows that before it asks. The node becomes the only member of its cluster. \
    Users, shares, settings and the persistent handles in its log are kept. The other nodes are removed for good, and \
    new volume id files keep them away from the volumes. Then start the node, and add new ones with `holdfast node add`.\n\n\
    On the only node of a cluster, this records a new address from the configuration file instead, and loses nothing.\n\n\
    DANGER: switch the hosts of all other nodes off first. If one of them still serves clients, files are destroyed.";

/// The surviving node.
#[derive(Args)]
pub struct RecoverArguments {
    #[command(flatten)]
    config: ConfigFileArgument,
    /// Do not ask. This confirms that no other node of the cluster runs
    #[arg(long)]
    yes: bool,
}

pub async fn run(arguments: RecoverArguments) -> CommandResult {
    let file = arguments.config.path()?;
    let config = NodeConfig::load(&file)?;
    let directory = DataDirectory::at(&config.data_directory);
    directory.check_initialized()?;
    let _lock = DataDirectoryLock::acquire(&directory)?;
    let last_log_write = directory.log_modified_at();
    let stores = directory.open_stores().await?;
    directory.check_members(&config, &stores).await?;
    let survivor = SurvivingNode::open(stores.kv, stores.disk).await?;
    let recovered = recover(&config, survivor, last_log_write, arguments.yes).await;
    // Root may have written files for a node that runs as another user.
    chown_to_directory_owner(directory.path())?;
    recovered?;
    print_success(format_args!(
        "Node {} is the only member of its cluster now. Start it:\n  {}\n\
         Then add new nodes: see `holdfast node add --help`.",
        config.id.0,
        super::next_steps::start_command(&file, &config)
    ))
}

async fn recover(
    config: &NodeConfig,
    survivor: SurvivingNode,
    last_log_write: Duration,
    is_confirmed: bool,
) -> CommandResult {
    let others = survivor.other_nodes();
    if others.is_empty() {
        let address = config.peer_listen.to_string();
        if survivor.address().is_some_and(|logged| logged != address) {
            println!("Node {} gets the address {address}.", config.id.0);
            return Ok(survivor.change_address(address).await?);
        }
        survivor.close().await?;
        return Err(RecoveryError::OnlyMember(config.id).into());
    }
    let id_files = read_volume_id_files(config, &survivor)?;
    confirm(&recovery_prompt(&survivor, &others, last_log_write), is_confirmed)?;
    if AuditKind::Administration.is_enabled(survivor.state()) {
        let removed: Vec<String> = others.keys().map(|node| format!("node {}", node.0)).collect();
        let action =
            AdminAction::new("recover cluster", config.id.0.to_string()).target(removed.join(", "));
        let record = action.to_audit_record(
            &AuditActor::current_process(),
            ActionOutcome::Started,
            HostClock.wall(),
        );
        audit::append(&config.data_directory.join(audit::DIRECTORY), &record);
    }
    let mut new_ids = BTreeMap::new();
    for (volume, mut id_file) in id_files {
        HostRandom.fill(&mut id_file.random_id.0);
        let path = &config.volumes[&volume];
        id_file.replace(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        new_ids.insert(volume, id_file.random_id);
    }
    Ok(survivor.take_over(&new_ids, &HostRandom).await?)
}

/// Reads the id files of all shared volumes, which must be mounted.
fn read_volume_id_files(
    config: &NodeConfig,
    survivor: &SurvivingNode,
) -> anyhow::Result<BTreeMap<VolumeId, VolumeIdFile>> {
    let cluster_id = survivor.state().cluster().map(|cluster| cluster.cluster_id);
    let mut id_files = BTreeMap::new();
    for (volume, path) in config.volumes.iter().filter(|(id, _)| !config.devices.contains_key(id)) {
        let Some(recorded) = survivor.state().volume_guid(*volume) else { continue };
        let found =
            VolumeIdFile::read(path).map_err(|error| anyhow!("{}: {error}", path.display()))?;
        // Any id of this cluster is accepted: an interrupted recovery may have written a new one.
        let is_ours = |id_file: &VolumeIdFile| {
            Some(id_file.cluster) == cluster_id && id_file.volume == *volume
        };
        let id_file = found.filter(is_ours).ok_or_else(|| {
            anyhow!(
                "{} is not volume {} of this cluster, whose id is {}: is it mounted?",
                path.display(),
                volume.0,
                Guid::to_string(&recorded)
            )
        })?;
        id_files.insert(*volume, id_file);
    }
    Ok(id_files)
}

/// The confirmation prompt: what may be lost, and which nodes must be off.
fn recovery_prompt(
    survivor: &SurvivingNode,
    others: &BTreeMap<NodeId, Option<String>>,
    last_log_write: Duration,
) -> String {
    let name = |(node, address): (&NodeId, &Option<String>)| match address {
        Some(address) => format!("node {} at {address}", node.0),
        None => format!("node {}", node.0),
    };
    let others: Vec<String> = others.iter().map(name).collect();
    let node = survivor.node().0;
    let state = survivor.state();
    format!(
        "This makes a cluster of node {node} alone.\n\n\
         What it knows: the log up to entry {}, written on {} ({} ago), with {} users, {} shares and {} open files.\n\
         What may be lost: everything that the cluster decided later. That concerns users, shares, settings, locks \
         and open files. {}\n\
         What ends for good: {}.\n\n\
         Are the hosts of these nodes switched off? If one of them still serves clients, files are destroyed.",
        survivor.last(),
        format_timestamp(last_log_write),
        format_age(HostClock.wall().saturating_sub(last_log_write)),
        state.users().count(),
        state.shares().count(),
        state.open_count(),
        describe_data(state),
        others.join(", ")
    )
}

fn describe_data(state: &ClusterState) -> &'static str {
    if !state.moving_volumes().any(MovingVolume::is_replicated) {
        return "Data in files is kept.";
    }
    "This log cannot tell whether this host's DRBD copy has the newest files. The copy is served only after DRBD has \
     compared it with the other one, or after `holdfast volume force`."
}
