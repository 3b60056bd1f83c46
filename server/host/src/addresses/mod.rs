//! Floating addresses on this node. The node puts those that the log assigns to it on an interface.
//! The node announces them to the network and to clients of earlier holders, and removes them again.
//!
//! An address on the interface is a lease. It is put there for [`ADDRESS_LIFETIME`], and renewed only when
//! the node's lease is renewed. If the process is killed, frozen or hangs, the kernel therefore
//! removes the address. The log relies on that where a fence proof says nothing about the process.

pub mod conflict;
pub mod frames;
#[cfg(not(madsim))]
pub mod linux;
mod selection;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use parking_lot::Mutex;
use tracing::warn;

use crate::config::Forwarding;

pub use conflict::AddressProbe;
pub use selection::{fixed_addresses, multichannel_addresses};

/// How long the kernel keeps an address that is not renewed. The removal may take up to 1.25 s more.
pub const ADDRESS_LIFETIME: Duration = Duration::from_secs(2);

/// The interface that carries floating addresses. Every call returns quickly.
pub trait FloatingAddressPort: std::fmt::Debug + Send + Sync {
    /// Succeeds if addresses on the interface can be reached.
    ///
    /// # Errors
    /// The reason why they cannot: the interface is gone, or its cable is unplugged.
    fn check_usable(&self) -> io::Result<()>;
    /// The addresses that are on the interface now, whichever program put them there.
    ///
    /// # Errors
    /// An error of the operating system.
    fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>>;
    /// The addresses that are on the interface now, with the lengths of their network prefixes in bits.
    ///
    /// # Errors
    /// An error of the operating system.
    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>>;
    /// Opens a probe for the host on the interface's network that has an address.
    ///
    /// # Errors
    /// An error of the operating system.
    fn open_probe(&self, address: IpAddr) -> io::Result<Box<dyn AddressProbe>>;
    /// Puts an address on the interface, or renews it there.
    ///
    /// # Errors
    /// An error of the operating system.
    fn add(&self, address: IpAddr, lifetime: Duration) -> io::Result<()>;
    /// Removes an address from the interface. Succeeds if it is not there.
    ///
    /// # Errors
    /// An error of the operating system.
    fn remove(&self, address: IpAddr) -> io::Result<()>;
    /// Announces to the network that the address is here.
    ///
    /// # Errors
    /// An error of the operating system.
    fn announce(&self, address: IpAddr) -> io::Result<()>;
    /// Makes a client notice that its connection is lost. Sends a TCP segment that the client acknowledges, and the
    /// host that has the address now responds with a reset.
    ///
    /// # Errors
    /// An error of the operating system.
    fn send_tickle_ack(&self, path: ClientPath) -> io::Result<()>;
}

/// An address of this host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InterfaceAddress {
    /// Index of the interface, which is the same for all its addresses.
    pub index: u32,
    pub address: IpAddr,
    pub bits_per_second: u64,
    /// True if received packets are spread over processors, so that several connections are faster than one.
    pub is_rss_capable: bool,
}

impl InterfaceAddress {
    /// Values for an interface about which nothing is known.
    pub const UNKNOWN: InterfaceAddress = InterfaceAddress {
        index: 1,
        address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        bits_per_second: 1_000_000_000,
        is_rss_capable: false,
    };
}

/// Source of this host's addresses. The call returns quickly.
pub trait InterfaceSource: std::fmt::Debug + Send + Sync {
    /// Every address of every interface.
    ///
    /// # Errors
    /// An error of the operating system.
    fn all(&self) -> io::Result<Vec<InterfaceAddress>>;
}

/// Why a node cannot check a floating address for conflicts.
#[derive(Debug, thiserror::Error)]
pub enum ConflictCheckError {
    #[error("this node takes no floating addresses")]
    NoInterface,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Addresses of this node, as connections need them.
#[derive(Debug, Default)]
pub struct NodeAddresses {
    /// Floating addresses on this node's interface.
    assigned: Mutex<BTreeSet<IpAddr>>,
    /// Floating addresses that this node is handing over.
    releasing: Mutex<BTreeSet<IpAddr>>,
    /// The interfaces of the host, and the addresses at which the node listens.
    host: OnceLock<(Arc<dyn InterfaceSource>, Vec<IpAddr>)>,
    /// The interface that carries floating addresses. Not set if this node takes none.
    port: OnceLock<Arc<dyn FloatingAddressPort>>,
    forwarding: Mutex<Forwarding>,
}

impl NodeAddresses {
    /// True while the node is giving up this address, so that a new connection through it would soon be closed.
    pub fn is_releasing(&self, address: IpAddr) -> bool {
        self.releasing.lock().contains(&address)
    }

    /// Sets the host's interfaces and the addresses at which the node listens. Must be called only once.
    pub fn set_host(&self, interfaces: Arc<dyn InterfaceSource>, listen_addresses: Vec<IpAddr>) {
        assert!(self.host.set((interfaces, listen_addresses)).is_ok(), "a node is on one host");
    }

    pub fn set_forwarding(&self, forwarding: Forwarding) {
        *self.forwarding.lock() = forwarding;
    }

    /// False if the client of this connection may have used an address that the node does not have.
    pub fn offers_multichannel(&self, path: Option<ClientPath>) -> bool {
        !path.is_some_and(|path| self.forwarding.lock().may_hide_address(path))
    }

    /// Sets the interface that carries floating addresses. Must be called only once.
    pub fn set_port(&self, port: Arc<dyn FloatingAddressPort>) {
        assert!(self.port.set(port).is_ok(), "a node has one interface for floating addresses");
    }

    /// Reason why this node should not hold a floating address, as a message for the administrator. `None` if there is none.
    ///
    /// # Errors
    /// The node has no interface for floating addresses, or cannot query it.
    pub async fn find_conflict(
        &self,
        address: IpAddr,
    ) -> Result<Option<String>, ConflictCheckError> {
        let port = self.port.get().ok_or(ConflictCheckError::NoInterface)?;
        let own = self.host.get().map_or(Ok(Vec::new()), |(host, _)| host.all())?;
        let own: Vec<IpAddr> = own.into_iter().map(|interface| interface.address).collect();
        Ok(conflict::find_conflict(&**port, &own, address).await?)
    }

    /// Addresses at which a client that reached the node at `local` may open further connections.
    pub fn multichannel_addresses(
        &self,
        local: IpAddr,
        is_floating: impl Fn(IpAddr) -> bool,
    ) -> Vec<InterfaceAddress> {
        let (all, listen_addresses) = match self.host.get() {
            Some((interfaces, listen_addresses)) => {
                let all = interfaces.all().unwrap_or_else(|error| {
                    warn!(%error, "cannot read the addresses of this host");
                    Vec::new()
                });
                (all, listen_addresses.as_slice())
            }
            None => (Vec::new(), [].as_slice()),
        };
        multichannel_addresses(local, listen_addresses, &all, is_floating)
    }

    /// The addresses of this host at which clients reach the node, without floating ones. A loopback address counts
    /// only if the node listens at it explicitly.
    pub fn fixed_addresses(&self, is_floating: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
        let Some((interfaces, listen_addresses)) = self.host.get() else { return Vec::new() };
        // An error is logged when clients ask for further addresses.
        let all = interfaces.all().unwrap_or_default();
        fixed_addresses(listen_addresses, &all, is_floating)
    }

    /// The floating addresses that are on this node's interface.
    pub fn assigned(&self) -> BTreeSet<IpAddr> {
        self.assigned.lock().clone()
    }

    /// True if no floating address is on this node's interface.
    pub fn is_empty(&self) -> bool {
        self.assigned.lock().is_empty()
    }

    /// Records which floating addresses are on the interface, and which the node is handing over.
    pub fn set_floating(&self, assigned: BTreeSet<IpAddr>, releasing: BTreeSet<IpAddr>) {
        *self.assigned.lock() = assigned;
        *self.releasing.lock() = releasing;
    }
}
