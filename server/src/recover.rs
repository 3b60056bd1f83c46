//! `holdfast cluster recover`: makes a cluster of one node whose companions are lost for good.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use holdfast_admin::{Act, ActOutcome, Actor, ago, moment};
use holdfast_cli::CommandResult;
use holdfast_cli::node_selector::{ConfigFile, done};
use holdfast_cluster::ports::{Clock, Random};
use holdfast_cluster::raft::Survivor;
use holdfast_cluster::raft::startup::recovery::RecoveryError;
use holdfast_host::audit::{self, AuditKind};
use holdfast_host::clock::HostClock;
use holdfast_host::config::NodeConfig;
use holdfast_host::folder::{FolderLock, NodeFolder, hand_over};
use holdfast_host::random::HostRandom;
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use holdfast_vfs::local::VolumeMark;

use super::confirmation::confirm;

pub const LONG_ABOUT: &str = "Continue with one node after most nodes are lost for good.\n\n\
    A cluster decides nothing while half of its nodes or more are away. If their data directories still exist, start \
    them instead: then nothing is lost.\n\n\
    Run this on the host of a surviving node, while that node does not run. If several nodes survive, choose the one \
    whose log ends last: the command shows that before it asks. The node becomes the only member of its cluster. \
    Users, shares, settings and the persistent handles in its log are kept. The other nodes are removed for good, and \
    new marks keep them away from the volumes. Then start the node, and add new ones with `holdfast node add`.\n\n\
    DANGER: switch the hosts of all other nodes off first. If one of them still serves clients, files are destroyed.";

/// The surviving node.
#[derive(Args)]
pub struct RecoverArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// Do not ask. This confirms that no other node of the cluster runs
    #[arg(long)]
    yes: bool,
}

pub async fn run(arguments: RecoverArguments) -> CommandResult {
    let file = arguments.config.path()?;
    let config = NodeConfig::load(&file)?;
    let folder = NodeFolder::at(&config.folder);
    folder.must_have_begun()?;
    let _lock = FolderLock::take(&folder)?;
    let written = folder.log_written();
    let stores = folder.open_stores().await?;
    folder.check_members(&config, &stores).await?;
    let survivor = Survivor::open(stores.kv, stores.disk).await?;
    let recovered = recover(&config, survivor, written, arguments.yes).await;
    // Root may have written files for a node that runs as another user.
    hand_over(folder.path())?;
    recovered?;
    done(format_args!(
        "Node {} is the only member of its cluster now. Start it:\n  holdfast serve --config {}\n\
         Then add new nodes: see `holdfast node add --help`.",
        config.id.0,
        file.display()
    ))
}

async fn recover(
    config: &NodeConfig,
    survivor: Survivor,
    written: Duration,
    is_confirmed: bool,
) -> CommandResult {
    let others = survivor.others();
    if others.is_empty() {
        survivor.close().await?;
        return Err(RecoveryError::Alone(config.id).into());
    }
    let marks = marks(config, &survivor)?;
    confirm(&question(&survivor, &others, written), is_confirmed)?;
    if AuditKind::Administration.is_enabled(survivor.state()) {
        let removed: Vec<String> = others.keys().map(|node| format!("node {}", node.0)).collect();
        let act = Act::new("recover cluster", config.id.0.to_string()).target(removed.join(", "));
        let record = act.record(&Actor::of_this_process(), ActOutcome::Begun, HostClock.wall());
        audit::append(&config.folder.join(audit::DIRECTORY), &record);
    }
    let mut renewed = BTreeMap::new();
    for (volume, mut mark) in marks {
        HostRandom.fill(&mut mark.mark.0);
        let path = &config.volumes[&volume];
        mark.replace(path).map_err(|error| format!("{}: {error}", path.display()))?;
        renewed.insert(volume, mark.mark);
    }
    Ok(survivor.take_over(&renewed, &HostRandom).await?)
}

/// Reads the marks of all volumes, which must be mounted.
fn marks(
    config: &NodeConfig,
    survivor: &Survivor,
) -> Result<BTreeMap<VolumeId, VolumeMark>, String> {
    let cluster_id = survivor.state().cluster().map(|cluster| cluster.cluster_id);
    let mut marks = BTreeMap::new();
    for (volume, path) in &config.volumes {
        let Some(known) = survivor.state().volume_mark(*volume) else { continue };
        let found =
            VolumeMark::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        // An interrupted recovery has written another mark of the same cluster.
        let is_ours =
            |mark: &VolumeMark| Some(mark.cluster) == cluster_id && mark.volume == *volume;
        let mark = found.filter(is_ours).ok_or_else(|| {
            format!(
                "{} is not volume {} of this cluster, whose mark is {}: is it mounted?",
                path.display(),
                volume.0,
                Guid::to_string(&known)
            )
        })?;
        marks.insert(*volume, mark);
    }
    Ok(marks)
}

/// Says what may be lost, and which nodes must not run.
fn question(
    survivor: &Survivor,
    others: &BTreeMap<NodeId, Option<String>>,
    written: Duration,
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
         and open files. Data in files is kept.\n\
         What ends for good: {}.\n\n\
         Are the hosts of these nodes switched off? If one of them still serves clients, files are destroyed.",
        survivor.last(),
        moment(written),
        ago(HostClock.wall().saturating_sub(written)),
        state.users().count(),
        state.shares().count(),
        state.open_count(),
        others.join(", ")
    )
}
