//! The settings that all nodes of a new cluster share, and the configuration file that follows from them for each.

use std::net::SocketAddr;
use std::path::Path;
use std::{fs, io};

use holdfast_cluster::peer_address::{PeerAddress, PeerHost};
use holdfast_host::config::{MaintenanceSettings, quoted};
use holdfast_host::own_address::{self, HostAddressError};
use holdfast_proto::types::{Guid, NodeId, VolumeId};
use serde::{Deserialize, Serialize};

use super::console;
use super::fence_choice::FenceChoice;
use super::mirror_plan::MirrorPlan;

pub const DATA_DIRECTORY: &str = "/var/lib/holdfast";
pub const CERTIFICATE_DIRECTORY: &str = "/etc/holdfast/certificates";
pub const VOLUME: VolumeId = VolumeId(1);
pub const PEER_PORT: u16 = 14_451;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedHost {
    pub node: u64,
    pub address: PeerHost,
    pub is_arbiter: bool,
}

impl PlannedHost {
    pub fn id(&self) -> NodeId {
        NodeId(self.node)
    }

    pub fn peer_address(&self) -> PeerAddress {
        self.address.with_port(PEER_PORT)
    }

    /// The IP address that this process's host finds for this one now.
    pub fn resolve(&self) -> Result<SocketAddr, HostAddressError> {
        own_address::resolve(&self.peer_address()).map(|found| found[0])
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterPlan {
    /// The bytes of a [`Guid`].
    pub id: [u8; 16],
    pub name: String,
    pub first_host: PlannedHost,
    pub other_hosts: Vec<PlannedHost>,
    pub volume: String,
    pub fence: FenceChoice,
    /// With a moving volume: the user and group ids of the first host's node, which will own the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_ids: Option<(u32, u32)>,
    /// The interface for floating addresses. None: on each host, that of its own address.
    pub interface: Option<String>,
    /// The servers make their DRBD resource of empty disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirror: Option<MirrorPlan>,
    /// The recipients of notifications.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mail: Vec<String>,
    /// The nodes run as root, so that they can serve the files of other users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_as_root: bool,
    /// The servers serve the console.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_console: bool,
    /// The command that completes the cluster schedules snapshots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_snapshots: bool,
}

/// What a node's configuration takes from its own host.
pub struct HostFacts {
    pub host_name: String,
    pub interface: String,
}

pub fn host_name() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_owned())
}

impl ClusterPlan {
    pub fn cluster_id(&self) -> Guid {
        Guid(self.id)
    }

    pub fn hosts(&self) -> impl Iterator<Item = &PlannedHost> + Clone {
        [&self.first_host].into_iter().chain(&self.other_hosts)
    }

    /// Where `host` will listen for the other nodes. This process must run on it.
    pub fn listen_address(&self, host: &PlannedHost) -> Result<SocketAddr, HostAddressError> {
        let members: Vec<PeerAddress> = self.hosts().map(PlannedHost::peer_address).collect();
        own_address::among(&host.peer_address(), &members)
    }

    pub fn volume_path(&self) -> &Path {
        Path::new(&self.volume)
    }

    pub fn configuration(&self, host: &PlannedHost, facts: &HostFacts) -> String {
        let mut text = format!(
            "# Configuration of the Holdfast node on this host. `holdfast config check --help` explains every key.\n\n\
             [node]\nid = {}\nname = {}\nfolder = \"{DATA_DIRECTORY}\"\n\n\
             [cluster]\nlisten = \"{}\"\ncertificates = \"{CERTIFICATE_DIRECTORY}\"\n",
            host.node,
            quoted(&facts.host_name),
            host.peer_address()
        );
        for peer in self.hosts() {
            let role = if peer.is_arbiter { "role = \"arbiter\"\n" } else { "" };
            let address = peer.peer_address();
            text +=
                &format!("\n[[cluster.peer]]\nid = {}\naddress = \"{address}\"\n{role}", peer.node);
        }
        text += &MaintenanceSettings { mail: self.mail.clone(), ..Default::default() }.to_toml();
        if host.is_arbiter {
            return text;
        }
        if self.has_console {
            text += &console::settings(&host.address).to_toml();
        }
        text += &format!("\n[[volume]]\nid = {}\npath = {}\n", VOLUME.0, quoted(&self.volume));
        text += &self.fence.to_toml();
        if let Some(options) = self.mirror.as_ref().and_then(MirrorPlan::mount_options) {
            text += &format!("mount_options = \"{options}\"\n");
        }
        text + &format!("\n[addresses]\ninterface = {}\n", quoted(&facts.interface))
    }
}

#[cfg(test)]
pub mod tests {
    use holdfast_host::config::NodeConfig;

    use super::*;

    /// Two storage nodes, and an arbiter with a name.
    pub fn example_plan(fence: FenceChoice) -> ClusterPlan {
        let host = |node: u8| PlannedHost {
            node: node.into(),
            address: if node == 3 { "third".to_owned() } else { format!("192.0.2.{node}") }
                .parse()
                .unwrap(),
            is_arbiter: node == 3,
        };
        ClusterPlan {
            id: [7; 16],
            name: "FILES".to_owned(),
            first_host: host(1),
            other_hosts: vec![host(2), host(3)],
            volume: "/srv/\"odd\"\n[testing]".to_owned(),
            fence,
            owner_ids: None,
            interface: None,
            mirror: None,
            mail: vec!["root".to_owned()],
            runs_as_root: false,
            has_console: true,
            has_snapshots: false,
        }
    }

    pub fn parsed_configuration(plan: &ClusterPlan, host: &PlannedHost) -> NodeConfig {
        let facts = HostFacts { host_name: "files\"1".to_owned(), interface: "eth0".to_owned() };
        NodeConfig::parse(Path::new("/etc/n.toml"), &plan.configuration(host, &facts)).unwrap()
    }

    #[test]
    fn a_device_makes_the_volume_a_moving_one() {
        for fence in
            [FenceChoice::Drbd("r0".to_owned()), FenceChoice::SharedDisk("/dev/sdb".to_owned())]
        {
            let plan = example_plan(fence);
            assert!(parsed_configuration(&plan, &plan.first_host).devices.contains_key(&VOLUME));
        }
    }

    #[test]
    fn every_host_gets_a_valid_configuration_with_the_same_members() {
        let plan = example_plan(FenceChoice::CephFs("files".to_owned()));
        let configs: Vec<NodeConfig> =
            plan.hosts().map(|host| parsed_configuration(&plan, host)).collect();
        assert!(configs.iter().all(|config| config.peers == configs[0].peers));
        assert!(configs.iter().all(|config| config.maintenance.mail == ["root"]));
        assert_eq!(configs[1].volumes[&VOLUME], plan.volume_path());
        assert_eq!(configs[1].name, "files\"1");
        assert!(configs[1].fence.cephfs(VOLUME).is_some());
        assert_eq!(configs[2].peer_listen.to_string(), "third:14451");
        assert!(configs[1].console.as_ref().unwrap().tls.is_some() && configs[2].console.is_none());
        assert!(configs[2].is_arbiter() && configs[2].volumes.is_empty());
    }
}
