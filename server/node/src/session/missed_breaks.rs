//! Breaks of persistent leases that have begun while their client was away. They follow the reclaim of an open, not the
//! logon ([MS-SMB2] 3.3.5.9.12): until then the client does not know the lease on its new connection.

use std::collections::BTreeSet;

use holdfast_cluster::command::LeaseName;
use holdfast_cluster::state::{ClusterState, LeaseId, Open};
use holdfast_proto::types::ClientGuid;

use crate::Node;

/// The breaks that were pending at a logon, by lease and epoch.
#[derive(Debug)]
pub struct MissedBreaks(pub(super) BTreeSet<(LeaseName, u16)>);

impl MissedBreaks {
    pub fn at_logon(state: &ClusterState, client: ClientGuid) -> MissedBreaks {
        let leases = state.leases_with_pending_notifications(client);
        MissedBreaks(leases.filter_map(|id| Some((id.key, state.lease(id)?.1.epoch))).collect())
    }
}

/// True if the break of a lease is older than all sessions of its client on this node, and no open of the lease is reclaimed.
pub(crate) fn awaits_reclaim(node: &Node, id: LeaseId) -> bool {
    let state = node.cluster.state();
    let Some((file, lease)) = state.lease(id).filter(|(_, lease)| lease.breaking.is_some()) else {
        return false;
    };
    let is_unclaimed = state.file(file).is_some_and(|file| {
        file.is_lease_persistent(id) && file.lease_opens(id).all(Open::is_disconnected)
    });
    let is_missed = |missed: &MissedBreaks| missed.0.contains(&(id.key, lease.epoch));
    is_unclaimed
        && node
            .connections_of(id.client_guid)
            .iter()
            .flat_map(|connection| connection.sessions())
            .all(|session| session.missed_breaks.get().is_some_and(is_missed))
}
