//! Records the identity of the cluster's domain in the replicated state, so that every node reports
//! the same one, also while no controller replies.

use std::sync::Arc;
use std::time::Duration;

use holdfast_auth::LdapDirectory;
use holdfast_cluster::command::{ClusterCommand, Command, MachineAccountUpdate};
use holdfast_cluster::outcome::Outcome;
use tracing::warn;

use crate::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds of the pause after a failure, which doubles.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(15 * 60);

/// Reads the identity once for each keytab, because a domain may have been created again under its
/// old name. Runs until the task is aborted.
pub async fn run(node: Arc<Node>, directory: Arc<LdapDirectory>) {
    let mut keytab = None;
    let mut is_recorded = false;
    let mut not_before = Duration::ZERO;
    let mut backoff = RETRY_MIN;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let state = node.cluster.state();
        let Some(domain) = state.domain() else { continue };
        if keytab.as_ref() != Some(&domain.keytab) {
            keytab = Some(domain.keytab.clone());
            backoff = RETRY_MIN;
        } else if (is_recorded && state.domain_info().is_some()) || node.clock.boot() < not_before {
            continue;
        }
        is_recorded = record(&node, &directory).await;
        not_before = node.clock.boot() + backoff;
        backoff = (backoff * 2).min(RETRY_MAX);
    }
}

/// True if the replicated state has what a controller reports.
async fn record(node: &Node, directory: &LdapDirectory) -> bool {
    let Some(info) = directory.domain_info().await else { return false };
    if node.cluster.state().domain_info() == Some(&info) {
        return true;
    }
    let update = MachineAccountUpdate::RecordDomain { info };
    match node
        .cluster
        .submit(Command::Cluster(ClusterCommand::UpdateMachineAccount { update }))
        .await
    {
        Ok(Outcome::Done) => true,
        outcome => {
            warn!(?outcome, "cannot record the identity of the domain");
            false
        }
    }
}
