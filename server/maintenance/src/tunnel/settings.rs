//! The file with this host's private key, its peer, and the server that it has invited. Only root can read it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::anyhow;
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_host::wireguard::WireGuardKey;
use holdfast_mounter::drbd::{MirrorEnds, TUNNEL_ADDRESSES};
use holdfast_system::files::{sync_parent, with_path, write_atomically};
use serde::{Deserialize, Serialize};

const DIRECTORY: &str = "/etc/holdfast/tunnel";
const FILE: &str = "/etc/holdfast/tunnel/settings.json";

pub(super) type PairingSecret = [u8; 32];

/// The addresses of the first and of the second server within the tunnel.
pub fn first_addresses() -> (Ipv4Addr, Ipv4Addr) {
    (TUNNEL_ADDRESSES[0], TUNNEL_ADDRESSES[1])
}

/// What the token of a new server fetches, beside its certificate.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TunnelOffer {
    pub(super) inviter: TunnelPeer,
    /// The new server's address within the tunnel.
    pub(super) address: Ipv4Addr,
    pub(super) secret: PairingSecret,
    /// False if the mirror is encrypted already, and has to stay so.
    pub allows_clear: bool,
}

impl TunnelOffer {
    /// The addresses of the new server and of its inviter within the tunnel.
    pub fn addresses(&self) -> (Ipv4Addr, Ipv4Addr) {
        (self.address, self.inviter.address)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct TunnelPeer {
    pub public_key: WireGuardKey,
    /// The host's address in the network.
    pub endpoint: IpAddr,
    /// Its address within the tunnel.
    pub address: Ipv4Addr,
}

/// How the invited server will mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum InviteeAnswer {
    Tunnel { public_key: WireGuardKey },
    Clear,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Invitee {
    pub node: u64,
    /// Where `holdfast join` waits for the call.
    pub pairing_address: SocketAddr,
    pub secret: PairingSecret,
    /// Its address within the tunnel.
    pub address: Ipv4Addr,
    /// The mirror as it would be without the tunnel.
    pub clear_ends: MirrorEnds,
    pub allows_clear: bool,
    /// An answer takes effect at once. Until then, the server that is to be replaced has the mirror.
    pub is_due: bool,
    /// Until when the helper calls, in seconds since 1970. 0 once the host has answered.
    pub calls_until: u64,
    pub answer: Option<InviteeAnswer>,
}

impl Invitee {
    pub fn as_peer(&self, answer: InviteeAnswer) -> Option<TunnelPeer> {
        let InviteeAnswer::Tunnel { public_key } = answer else { return None };
        Some(TunnelPeer { public_key, endpoint: self.pairing_address.ip(), address: self.address })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct TunnelSettings {
    pub private_key: WireGuardKey,
    pub address: Ipv4Addr,
    pub peer: Option<TunnelPeer>,
    pub invitee: Option<Invitee>,
}

/// Keeps the helper and a command from changing the settings or the interface at the same time.
pub(super) struct SettingsLock {
    _directory: File,
}

impl SettingsLock {
    pub fn acquire() -> anyhow::Result<SettingsLock> {
        let directory = Path::new(DIRECTORY);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        created
            .and_then(|()| sync_parent(directory))
            .map_err(|error| with_path(directory, &error))?;
        SettingsLock::acquire_existing()?.ok_or_else(|| anyhow!("{DIRECTORY} has been removed"))
    }

    /// None if this host has never had a tunnel.
    pub fn acquire_existing() -> anyhow::Result<Option<SettingsLock>> {
        match File::open(DIRECTORY).and_then(|directory| directory.lock().map(|()| directory)) {
            Ok(directory) => Ok(Some(SettingsLock { _directory: directory })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(anyhow!("{DIRECTORY}: {error}")),
        }
    }
}

pub(super) fn random_bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    HostRandom.fill(&mut bytes);
    bytes
}

impl TunnelSettings {
    pub fn new(address: Ipv4Addr) -> TunnelSettings {
        TunnelSettings { private_key: random_bytes(), address, peer: None, invitee: None }
    }

    pub fn load(_lock: &SettingsLock) -> anyhow::Result<Option<TunnelSettings>> {
        let content = match fs::read(FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| anyhow!("{FILE}: {error}"))?,
        };
        // The parser's errors can quote the key.
        let settings = serde_json::from_slice(&content);
        settings.map_err(|_| {
            anyhow!("{FILE} is damaged. Restore it, or replace this server: see docs/hosts.md")
        })
    }

    pub fn save(&self, _lock: &SettingsLock) -> anyhow::Result<()> {
        let saved = write_atomically(Path::new(FILE), &serde_json::to_vec(self)?, 0o600);
        saved.map_err(|error| anyhow!("{FILE}: {error}"))
    }

    pub fn remove(_lock: &SettingsLock) -> anyhow::Result<()> {
        match fs::remove_file(FILE).and_then(|()| sync_parent(Path::new(FILE))) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(anyhow!("{FILE}: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// The other server, and its successor once that has answered.
    pub fn peers(&self) -> Vec<TunnelPeer> {
        let successor = self.invitee.as_ref().and_then(|invitee| invitee.as_peer(invitee.answer?));
        let is_superseded =
            |peer: &TunnelPeer| successor.is_some_and(|next| next.address == peer.address);
        self.peer.filter(|peer| !is_superseded(peer)).into_iter().chain(successor).collect()
    }

    /// An address for a new server, while the one that it replaces still has its own.
    pub fn free_address(&self) -> Ipv4Addr {
        let is_free = |address: &Ipv4Addr| {
            *address != self.address && self.peer.is_none_or(|peer| peer.address != *address)
        };
        TUNNEL_ADDRESSES
            .into_iter()
            .find(is_free)
            .expect("two servers leave one of three addresses")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_server_never_gets_the_address_of_a_running_one() {
        let mut settings = TunnelSettings::new(first_addresses().0);
        assert_eq!(settings.free_address(), first_addresses().1);
        for _ in 0..3 {
            let address = settings.free_address();
            assert!(
                address != settings.address
                    && settings.peers().iter().all(|peer| peer.address != address)
            );
            settings.peer =
                Some(TunnelPeer { public_key: [1; 32], endpoint: [192, 0, 2, 2].into(), address });
        }
    }
}
