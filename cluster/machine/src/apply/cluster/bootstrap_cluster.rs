//! Sets the identity of a cluster: its first entry.

use holdfast_proto::types::Guid;

use crate::apply::*;
use crate::command::{ClusterTimers, MachineAccount};
use crate::state::{ClusterInfo, limits};

/// The settings of a cluster right after its bootstrap.
fn initial_cluster_info(
    cluster_id: Guid,
    server_guid: Guid,
    name: &str,
    timers: ClusterTimers,
) -> ClusterInfo {
    ClusterInfo {
        cluster_id,
        server_guid,
        name: name.to_owned(),
        timers,
        encrypt_data: false,
        accept_unencrypted: false,
        encrypt_marked_shares_only: false,
        unfit_volumes: Vec::new(),
        version: 0,
        volume_marks: Vec::new(),
        domain: None,
        machine_account: MachineAccount::default(),
        audit: 0,
        access_changed: 0,
        coherence_records: Vec::new(),
        exempt_volumes: Vec::new(),
        privileges: Vec::new(),
        snapshots: Default::default(),
        console_tokens: Vec::new(),
        staged_settings: None,
        counted_days: Default::default(),
    }
}

/// The cluster as it was bootstrapped, without later changes. Every field is named, so that a new one must be
/// classified as part of the identity or not.
fn identity_of(cluster: &ClusterInfo) -> ClusterInfo {
    let ClusterInfo {
        cluster_id,
        server_guid,
        name,
        timers,
        encrypt_data: _,
        accept_unencrypted: _,
        encrypt_marked_shares_only: _,
        unfit_volumes: _,
        version: _,
        volume_marks: _,
        domain: _,
        machine_account: _,
        audit: _,
        access_changed: _,
        coherence_records: _,
        exempt_volumes: _,
        privileges: _,
        snapshots: _,
        console_tokens: _,
        staged_settings: _,
        counted_days: _,
    } = cluster;
    initial_cluster_info(*cluster_id, *server_guid, name, *timers)
}

impl StateTransition<'_> {
    pub(in crate::apply) fn bootstrap_cluster(
        &mut self,
        cluster_id: Guid,
        server_guid: Guid,
        name: &str,
        timers: ClusterTimers,
    ) -> CommandResult {
        if name.len() > limits::TEXT_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        let info = initial_cluster_info(cluster_id, server_guid, name, timers);
        match &self.state.cluster {
            // Settings that were changed since are not part of the identity.
            Some(cluster) if identity_of(cluster) == info => Ok(Outcome::Done),
            Some(_) => Err(CommandRefusal::Exists),
            None => {
                self.state.cluster = Some(info.into());
                Ok(Outcome::Done)
            }
        }
    }
}
