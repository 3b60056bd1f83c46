//! Commands about floating addresses.

use std::net::IpAddr;

use super::*;

impl World {
    /// One of a few addresses, so that each is added, moved and removed repeatedly.
    fn address(&mut self) -> IpAddr {
        IpAddr::from([10, 0, 0, 1 + self.dice.roll(5) as u8])
    }

    pub(super) fn path(&mut self) -> Option<ClientPath> {
        let address = self.address();
        let client = IpAddr::from([10, 0, 1, self.dice.roll(9) as u8]);
        self.dice.chance(60).then_some(ClientPath { address, port: 445, client, client_port: 9 })
    }

    pub(super) fn about_address(&mut self, life: NodeLife) -> (NodeLife, Command) {
        let held: Vec<(NodeLife, IpAddr)> = self
            .state
            .addresses()
            .iter()
            .filter_map(|(address, record)| Some((record.holder?, address)))
            .collect();
        let address = self.address();
        let to = NodeId(1 + self.dice.roll(3));
        let (holder, own) = self.dice.pick(&held).unwrap_or((life, address));
        match self.dice.roll(9) {
            0..=1 => (life, Command::AddAddress { address }),
            2 => (life, Command::RemoveAddress { address }),
            3 => (life, Command::MoveAddress { address, to }),
            4 => (life, Command::SpreadAddresses),
            5..=6 => (life, Command::CarryAddresses { life, carries: self.dice.chance(80) }),
            7 => (holder, Command::ReleaseAddress { life: holder, address: own }),
            _ => (holder, Command::ClientsTold { life: holder, address: own }),
        }
    }
}
