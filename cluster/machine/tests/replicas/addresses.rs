//! Commands about floating addresses.

use std::net::IpAddr;

use super::*;

impl RandomWorkload {
    /// One of a few addresses, so that each is added, moved and removed repeatedly.
    fn address(&mut self) -> IpAddr {
        IpAddr::from([10, 0, 0, 1 + self.rng.below(5) as u8])
    }

    pub(super) fn path(&mut self) -> Option<ClientPath> {
        let address = self.address();
        let client = IpAddr::from([10, 0, 1, self.rng.below(9) as u8]);
        self.rng.chance(60).then_some(ClientPath { address, port: 445, client, client_port: 9 })
    }

    pub(super) fn address_command(
        &mut self,
        incarnation: NodeIncarnation,
    ) -> (NodeIncarnation, Command) {
        let held: Vec<(NodeIncarnation, IpAddr)> = self
            .state
            .addresses()
            .iter()
            .filter_map(|(address, record)| Some((record.holder?, address)))
            .collect();
        let address = self.address();
        let to = NodeId(1 + self.rng.below(3));
        let (holder, own) = self.rng.pick(&held).unwrap_or((incarnation, address));
        match self.rng.below(9) {
            0..=1 => (
                incarnation,
                Command::Cluster(ClusterCommand::AddAddress { address, volume: None }),
            ),
            2 => (incarnation, Command::Cluster(ClusterCommand::RemoveAddress { address })),
            3 => (incarnation, Command::Cluster(ClusterCommand::MoveAddress { address, to })),
            4 => (incarnation, Command::Cluster(ClusterCommand::SpreadAddresses)),
            5..=6 => (
                incarnation,
                Command::Cluster(ClusterCommand::SetAddressEligibility {
                    incarnation,
                    eligible: self.rng.chance(80),
                }),
            ),
            7 => (
                holder,
                Command::Cluster(ClusterCommand::ReleaseAddress {
                    incarnation: holder,
                    address: own,
                }),
            ),
            _ => (
                holder,
                Command::Cluster(ClusterCommand::ConnectionsReset {
                    incarnation: holder,
                    address: own,
                }),
            ),
        }
    }
}
