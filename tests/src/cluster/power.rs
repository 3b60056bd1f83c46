//! Simulates power failures. Processes end at once, and only what they had synced is certain to exist when they
//! start again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use rustix::process::Signal;

use super::process::ProcessHandle;
use super::running::{Supervision, TestCluster};
use super::supervisor::{NodePower, NodeSupervisor};
use crate::layer::{LayeredStorage, LostChanges, ProcessIo};
use crate::random::SeededRandom;

/// The storages of a cluster whose power can fail. A layer under each of them tracks unsynced changes.
pub struct CrashableStorages {
    /// The storage of the share, for all nodes.
    share: Arc<LayeredStorage>,
    /// The storages of the nodes' data directories, from node 1 on.
    data_directories: Vec<Arc<LayeredStorage>>,
}

/// Parts of a cluster that lose their power.
#[derive(Clone, Debug)]
pub struct PowerCut {
    /// Nodes that lose their power, with their data directories.
    pub nodes: Vec<u64>,
    /// True if the storage of the share loses its power as well. All nodes must then be in `nodes`.
    pub includes_share: bool,
    /// The percentage of unsynced changes that survive, in any order.
    pub survival_percent: u64,
}

impl CrashableStorages {
    /// Puts a layer under the share in `volume` and under each of the nodes' data directories.
    pub fn new<'a>(
        root: &Path,
        volume: &Path,
        directories: impl Iterator<Item = &'a Path>,
    ) -> anyhow::Result<CrashableStorages> {
        let share = Arc::new(LayeredStorage::crashable(volume, root)?);
        let directories = directories
            .map(|directory| LayeredStorage::crashable_in_place(directory, root).map(Arc::new));
        Ok(CrashableStorages { share, data_directories: directories.collect::<Result<_, _>>()? })
    }

    /// The storages that a node uses: the share's and its own.
    pub fn of_node(&self, node: u64) -> anyhow::Result<[&Arc<LayeredStorage>; 2]> {
        let directory = usize::try_from(node)
            .ok()
            .and_then(|node| self.data_directories.get(node.checked_sub(1)?));
        Ok([&self.share, directory.ok_or_else(|| anyhow!("there is no node {node}"))?])
    }

    /// The storage of the share.
    pub fn share(&self) -> &Arc<LayeredStorage> {
        &self.share
    }

    /// Discards the recorded operations, which no check uses.
    pub fn clear_operations(&self) {
        for storage in self.data_directories.iter().chain([&self.share]) {
            storage.forget_before(tokio::time::Instant::now());
        }
    }

    /// Unmounts everything. The nodes must have ended.
    pub fn unmount(&self) {
        for storage in self.data_directories.iter().chain([&self.share]) {
            storage.unmount();
        }
    }
}

impl TestCluster {
    /// Cuts the power, discards unsynced changes, and turns the power on again. Returns what was lost. Does not
    /// wait until the nodes serve.
    pub async fn cut_power(
        &self,
        cut: &PowerCut,
        random: &mut SeededRandom,
        limit: Duration,
    ) -> anyhow::Result<LostChanges> {
        let processes = self.with_supervisor(|supervisor| {
            kill_simultaneously(supervisor, self.crashable_storages()?, cut)
        })?;
        for process in &processes {
            process.wait_for_exit(limit).await?;
        }
        let storages = self.crashable_storages()?;
        let mut lost = LostChanges::default();
        if cut.includes_share {
            lost.add(storages.share.lose_unsynced(random, cut.survival_percent)?);
        }
        for node in &cut.nodes {
            let [_, directory] = storages.of_node(*node)?;
            lost.add(directory.lose_unsynced(random, cut.survival_percent)?);
        }
        storages.clear_operations();
        self.with_supervisor(|supervisor| {
            cut.nodes.iter().try_for_each(|node| supervisor.set_power(*node, NodePower::On))
        })?;
        Ok(lost)
    }

    fn with_supervisor<T>(
        &self,
        action: impl FnOnce(&NodeSupervisor) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        match &*self.supervision.lock() {
            Supervision::Runner(supervisor) => action(supervisor),
            _ => Err(anyhow!("not a cluster whose nodes are kept one by one")),
        }
    }
}

/// Kills the nodes while their storages are frozen, so that everything stops at one moment. No node can see an
/// error of its storage and report it.
fn kill_simultaneously(
    supervisor: &NodeSupervisor,
    storages: &CrashableStorages,
    cut: &PowerCut,
) -> anyhow::Result<Vec<ProcessHandle>> {
    let mut process_ios: Vec<Arc<ProcessIo>> = Vec::new();
    for node in &cut.nodes {
        supervisor.set_power(*node, NodePower::Off)?;
        for storage in storages.of_node(*node)? {
            process_ios.push(storage.process_io(*node)?);
        }
    }
    let processes = cut.nodes.iter().map(|node| supervisor.process(*node));
    let processes = processes.collect::<anyhow::Result<Vec<ProcessHandle>>>()?;
    let frozen: Vec<_> = process_ios.iter().map(|process_io| process_io.freeze()).collect();
    let mut killed = Ok(());
    for process in &processes {
        killed = killed.and(process.send_signal(Signal::KILL));
    }
    for process_io in frozen {
        process_io.cut_off();
    }
    killed?;
    Ok(processes)
}
