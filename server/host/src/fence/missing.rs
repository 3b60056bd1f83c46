//! Messages about a cluster on several hosts that has no fence: before a host is lost, and after.

use std::collections::BTreeSet;

use holdfast_cluster::command::NodeIdentity;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{NodeId, VolumeId};

use crate::config::NodeConfig;

/// The beginning of every warning of this module.
pub const WARNING_PREFIX: &str = "no fence is configured";

/// Warns if the configuration lists storage nodes on other hosts, and nothing to fence them with.
pub fn warning_for_config(config: &NodeConfig) -> Option<String> {
    let own_host = config.peer_listen.host();
    let has_other_host = config.peers.iter().any(|(node, address)| {
        let is_other_node = *node != config.id && !config.arbiters.contains(node);
        is_other_node && address.host() != own_host && !address.is_loopback()
    });
    // A watchdog on this host suggests that the others have one, too.
    let is_unprotected = has_other_host && config.fence.watchdog.is_none();
    warning(volumes_without_method(config).filter(|_| is_unprotected))
}

/// Warns if a node runs on another host that this one could not fence. Volumes with timed fencing need no fence.
pub fn warning_for_cluster(config: &NodeConfig, state: &ClusterState) -> Option<String> {
    let running = state.nodes().filter(|(_, record)| !record.has_ended());
    let own_identity = &state.node(config.id)?.identity;
    let is_unprotected = needs_method(own_identity, running.map(|(_, record)| &record.identity));
    warning(
        volumes_without_method(config).filter(|volume| is_unprotected && !state.is_timed(*volume)),
    )
}

/// Why a lost node of another host cannot be fenced. `detail` says why it is not taken for an earlier boot of this host.
pub(super) fn explain_loss(node: NodeId, detail: &str) -> String {
    tracing::debug!(%node, detail, "the node did not run on this host");
    format!(
        "{WARNING_PREFIX} for other hosts, so the files of node {0} stay locked. Start that node, or make \
         sure that its host is off and run \"holdfast node fence {0} --confirm-off\". See docs/fencing.md",
        node.0
    )
}

fn needs_method<'a>(own: &NodeIdentity, mut nodes: impl Iterator<Item = &'a NodeIdentity>) -> bool {
    nodes.any(|other| other.boot_id != own.boot_id && other.watchdog_seconds == 0)
}

fn volumes_without_method(config: &NodeConfig) -> impl Iterator<Item = VolumeId> {
    config.volumes.keys().copied().filter(|volume| !config.fence.has_method(*volume))
}

fn warning(volumes: impl Iterator<Item = VolumeId>) -> Option<String> {
    let volumes: BTreeSet<VolumeId> = volumes.collect();
    let more = match volumes.len().checked_sub(1)? {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "{WARNING_PREFIX} for volume {}{more}: if another host is lost, its open files stay locked until it \
         returns. Add [fence] to the configuration: see docs/fencing.md",
        volumes.first()?.0
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_three_hosts_of_the_package_get_a_warning_until_they_have_a_fence() {
        let warning = |text: &str| {
            warning_for_config(&NodeConfig::parse(Path::new("/etc/n.toml"), text).unwrap())
        };
        let sample = include_str!("../../../../packaging/holdfast.toml");
        assert!(warning(sample).unwrap().starts_with("no fence is configured for volume 1: "));
        assert_eq!(warning(&sample.replace("192.0.2.", "127.0.0.")), None);
        for fence in
            ["[fence]\ncommand = [\"/bin/true\"]", "[fence.watchdog]\ndevice = \"/nowhere\""]
        {
            assert_eq!(warning(&format!("{sample}{fence}\n")), None);
        }
    }

    #[test]
    fn only_other_hosts_without_a_watchdog_need_a_method() {
        let on = |host: &str, watchdog_seconds| NodeIdentity {
            boot_id: host.to_owned(),
            watchdog_seconds,
            ..NodeIdentity::default()
        };
        let own = on("here", 0);
        assert!(!needs_method(&own, [own.clone(), on("there", 10)].iter()));
        assert!(needs_method(&own, [own.clone(), on("there", 0)].iter()));
    }
}
