//! The cluster of a run, from its beginning to its end.

use std::sync::Arc;

use async_trait::async_trait;

use super::cluster::Cluster;
use super::fault::Fault;
use super::nodes::Error;
use super::strike::Target;
use super::test_share::TestShare;
use crate::local_cluster::stop_signals::StopSignals;

/// A fault that cannot happen, and why.
pub type Impossible = (Fault, &'static str);

/// A cluster on which a command is tested.
#[async_trait]
pub trait TestCluster: Send + Sync {
    /// What the run uses, for people.
    fn title(&self) -> String;

    fn cluster(&self) -> &Arc<Cluster>;

    /// The share on which the command works.
    fn share(&self) -> &TestShare;

    /// The fault that cannot happen to this cluster, if there is one.
    fn impossible(&self) -> Option<Impossible> {
        None
    }

    /// Refuses a node that faults cannot strike.
    fn must_have(&self, _target: Target) -> Result<(), String> {
        Ok(())
    }

    /// Creates what the command needs, and waits until every node serves.
    async fn ready(&self) -> Result<(), Error>;

    /// Removes everything that the run has made. Must be called in any case. If that takes long, another stop signal
    /// may end it.
    async fn end(&self, stop_signals: &mut StopSignals) -> Result<(), Error>;
}
