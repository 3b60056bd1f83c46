//! Sets the identity of a cluster: its first entry.

use holdfast_proto::types::Guid;

use crate::apply::*;
use crate::command::Timers;
use crate::state::{ClusterInfo, limits};

/// A cluster as it is founded.
fn founded(cluster_id: Guid, server_guid: Guid, name: &str, timers: Timers) -> ClusterInfo {
    ClusterInfo {
        cluster_id,
        server_guid,
        name: name.to_owned(),
        timers,
        encrypt_data: false,
        accept_unencrypted: false,
        unfit_volumes: Vec::new(),
        version: 0,
        volume_marks: Vec::new(),
        domain: None,
        audit: 0,
        access_changed: 0,
        coherence_records: Vec::new(),
        exempt_volumes: Vec::new(),
    }
}

/// The cluster as it was founded, without what was changed since. Every field is named, so that the compiler asks
/// whether a new one belongs to the identity.
fn as_founded(cluster: &ClusterInfo) -> ClusterInfo {
    let ClusterInfo {
        cluster_id,
        server_guid,
        name,
        timers,
        encrypt_data: _,
        accept_unencrypted: _,
        unfit_volumes: _,
        version: _,
        volume_marks: _,
        domain: _,
        audit: _,
        access_changed: _,
        coherence_records: _,
        exempt_volumes: _,
    } = cluster;
    founded(*cluster_id, *server_guid, name, *timers)
}

impl Transition<'_> {
    pub(in crate::apply) fn found_cluster(
        &mut self,
        cluster_id: Guid,
        server_guid: Guid,
        name: &str,
        timers: Timers,
    ) -> Verdict {
        if name.len() > limits::TEXT_BYTES {
            return Err(Refusal::InvalidParameter);
        }
        let info = founded(cluster_id, server_guid, name, timers);
        match &self.state.cluster {
            // Settings that were changed since are not part of the identity.
            Some(cluster) if as_founded(cluster) == info => Ok(Outcome::Done),
            Some(_) => Err(Refusal::Exists),
            None => {
                self.state.cluster = Some(info);
                Ok(Outcome::Done)
            }
        }
    }
}
