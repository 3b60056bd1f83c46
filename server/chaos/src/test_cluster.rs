//! The lifecycle of the cluster that a run uses.

use std::sync::Arc;

use async_trait::async_trait;

use super::fault::Fault;
use super::test_share::TestShare;
use crate::fault_injector::FaultInjector;
use crate::local_cluster::stop_signals::StopSignals;
use crate::scheduled_fault::FaultTarget;

/// A fault that cannot happen, and why.
pub type ImpossibleFault = (Fault, &'static str);

/// A cluster on which a command is tested.
#[async_trait]
pub trait TestCluster: Send + Sync {
    /// Describes what the run uses, for its first line of output.
    fn title(&self) -> String;

    fn injector(&self) -> &Arc<FaultInjector>;

    /// The share on which the command works.
    fn share(&self) -> &TestShare;

    /// The fault that cannot happen to this cluster, if there is one.
    fn impossible_fault(&self) -> Option<ImpossibleFault> {
        None
    }

    /// Refuses a node that cannot be a fault target.
    fn ensure_target_exists(&self, target: FaultTarget) -> anyhow::Result<()>;

    /// Creates what the command needs, and waits until every node serves.
    async fn prepare(&self) -> anyhow::Result<()>;

    /// Removes everything that the run has made. Must be called in any case. If that takes long,
    /// another stop signal may end it.
    async fn clean_up(&self, stop_signals: &mut StopSignals) -> anyhow::Result<()>;
}
