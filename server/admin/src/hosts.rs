//! Names a host for an administrator who must go there: `the host of node 2 (files2, 192.0.2.2)`.

use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::NodeId;

use crate::pb;

impl pb::StatusReply {
    /// The host of a node, with its name and address.
    pub fn describe_host(&self, id: u64) -> String {
        match self.nodes.iter().find(|node| node.id == id) {
            Some(node) => describe(id, [&node.dns_name, &node.name], &node.peer_address),
            None => describe(id, ["", ""], ""),
        }
    }

    /// The host that acts for a volume.
    pub fn describe_server(&self, volume: u64) -> String {
        match self.acting_node(volume) {
            Some(node) => self.describe_host(node),
            None => "its owner, once `holdfast volume list` shows one".to_owned(),
        }
    }
}

/// Like [`pb::StatusReply::describe_host`], from the node's last join.
pub(crate) fn describe_logged_host(state: &ClusterState, id: NodeId) -> String {
    match state.node(id).map(|record| &record.identity) {
        Some(identity) => {
            describe(id.0, [&identity.dns_name, &identity.name], &identity.peer_address)
        }
        None => describe(id.0, ["", ""], ""),
    }
}

/// Uses the first of the `names` that is not empty.
fn describe(id: u64, names: [&str; 2], peer_address: &str) -> String {
    let name = names.into_iter().find(|name| !name.is_empty());
    let address = peer_address.rsplit_once(':').map(|(host, _port)| host);
    let mut known: Vec<&str> = name.into_iter().chain(address).collect();
    known.dedup();
    match known.is_empty() {
        true => format!("the host of node {id}"),
        false => format!("the host of node {id} ({})", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_named_by_what_is_known_of_it() {
        assert_eq!(
            describe(2, ["", "files2"], "192.0.2.2:14451"),
            "the host of node 2 (files2, 192.0.2.2)"
        );
        assert_eq!(
            describe(2, ["a.example", "a"], "a.example:14451"),
            "the host of node 2 (a.example)"
        );
        assert_eq!(describe(2, ["", ""], ""), "the host of node 2");
    }
}
