//! Corrects the addresses of the other hosts, while the cluster that `holdfast setup` has planned has never had a quorum.

use std::fs;
use std::path::Path;

use anyhow::bail;
use holdfast_cluster::raft::SurvivingNode;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::{DataDirectory, DataDirectoryLock, chown_to_directory_owner};
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::DEFAULT_CONFIG_FILE;
use holdfast_terminal::{CommandResult, block_on};

use super::choices::SetupChoices;
use super::installation;
use super::plan::{ClusterPlan, DATA_DIRECTORY, PlannedHost};
use super::record::{NodeOrigin, SetupLock, SetupRecord};
use super::service;

const REPLACE_INSTEAD: &str =
    "Once two hosts run, replace the wrong one with `holdfast invite --replace`";

/// Leaves the record as one whose installation is still to come.
pub fn correct_hosts(
    record: &mut SetupRecord,
    choices: &SetupChoices,
    lock: &SetupLock,
    is_confirmed: bool,
) -> CommandResult {
    let other_hosts = choices.other_hosts()?;
    let roles =
        |hosts: &[PlannedHost]| hosts.iter().map(|host| host.is_arbiter).collect::<Vec<_>>();
    if roles(&other_hosts) != roles(&record.plan.other_hosts) {
        bail!(
            "only the addresses of the other hosts can be corrected, not their number or roles. {}",
            record.way_to_change()
        );
    }
    let plan = ClusterPlan { other_hosts, ..record.plan.clone() };
    for host in record.plan.other_hosts.iter().chain(&plan.other_hosts) {
        if block_on(async { Ok(service::listens(host).await) })? {
            bail!(
                "a node runs at {} already. Nothing was changed. {REPLACE_INSTEAD}",
                host.address
            );
        }
    }
    installation::ensure_configuration_is_planned(record)?;
    confirm(
        "This stops the node, and sets this host up again with the new addresses. Earlier tokens stop working.",
        is_confirmed,
    )?;
    if record.is_installed {
        service::stop()?;
        if block_on(has_had_quorum())? {
            service::start(&NodeConfig::load(Path::new(DEFAULT_CONFIG_FILE))?)?;
            bail!("this cluster has run already, so its hosts stay. {REPLACE_INSTEAD}");
        }
    }
    // Until the record has the new hosts, a repetition comes here again.
    record.is_installed = false;
    record.save(lock)?;
    DataDirectory::at(DATA_DIRECTORY).forget_first_run()?;
    if Path::new(DEFAULT_CONFIG_FILE).exists() {
        fs::remove_file(DEFAULT_CONFIG_FILE)?;
    }
    record.plan = plan;
    if let NodeOrigin::Setup(earlier) = &mut record.origin {
        earlier.take_hosts_of(choices);
    }
    record.save(lock)
}

/// The first entry that a quorum decides creates the cluster's state.
async fn has_had_quorum() -> anyhow::Result<bool> {
    let directory = DataDirectory::at(DATA_DIRECTORY);
    let _lock = DataDirectoryLock::acquire(&directory)?;
    let stores = directory.open_stores().await?;
    let node = SurvivingNode::open(stores.kv, stores.disk).await?;
    let has_state = node.state().cluster().is_some();
    node.close().await?;
    chown_to_directory_owner(directory.path())?;
    Ok(has_state)
}
