//! The last known addresses of clients. The replicated state identifies the client of a disconnected open only by its GUID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::shared_ticks;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::ClientGuid;

use super::ConsoleServer;
use crate::sessions::collect_client_reports;

/// The address of a client whose sessions last less than this may stay unknown.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Clients that have left are forgotten once the table has grown by this many. That takes a scan of all opens.
const GROWTH_MAX: usize = 1_024;

/// Runs until the process exits.
pub(super) async fn observe(server: Arc<ConsoleServer>) {
    let mut previous = Arc::<ClusterState>::default();
    loop {
        shared_ticks::sleep(POLL_INTERVAL).await;
        let Ok(joined) = server.service.joined() else { continue };
        let state = joined.cluster.state();
        if state.has_same_sessions(&previous) {
            continue;
        }
        let addresses = collect_client_reports(&*joined.cluster).await.addresses;
        server.client_addresses.lock().update(&state, &addresses);
        // A node that has not replied in time is asked again.
        if state.sessions().all(|(id, _)| addresses.contains_key(&id.0)) {
            previous = state;
        }
    }
}

#[derive(Clone, Default)]
pub(super) struct ClientAddresses {
    by_guid: BTreeMap<ClientGuid, String>,
    size_after_pruning: usize,
}

impl ClientAddresses {
    pub fn get(&self, client: ClientGuid) -> Option<&str> {
        self.by_guid.get(&client).map(String::as_str)
    }

    /// `addresses` are those of sessions, by their ids.
    fn update(&mut self, state: &ClusterState, addresses: &BTreeMap<u64, String>) {
        for (id, session) in state.sessions() {
            if let Some(address) = addresses.get(&id.0) {
                self.by_guid.insert(session.client_guid, address.clone());
            }
        }
        if self.by_guid.len() > self.size_after_pruning + GROWTH_MAX {
            let connected = state.sessions().map(|(_, session)| session.client_guid);
            let present: BTreeSet<ClientGuid> =
                connected.chain(state.opens().map(|(_, open)| open.client_guid)).collect();
            self.by_guid.retain(|client, _| present.contains(client));
            self.size_after_pruning = self.by_guid.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Guid;

    use super::*;

    #[test]
    fn clients_without_sessions_or_opens_are_forgotten_when_there_are_many() {
        let mut clients = ClientAddresses::default();
        let mut add_and_count = |numbers: std::ops::Range<usize>| {
            let client = |number| (Guid((number as u128).to_le_bytes()), "192.0.2.7".to_owned());
            clients.by_guid.extend(numbers.map(client));
            clients.update(&ClusterState::default(), &BTreeMap::new());
            clients.by_guid.len()
        };
        assert_eq!(add_and_count(0..GROWTH_MAX), GROWTH_MAX);
        assert_eq!(add_and_count(GROWTH_MAX..GROWTH_MAX + 1), 0);
    }
}
