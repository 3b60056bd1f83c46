//! Floating addresses on this node. The node puts those that the log assigns to it on an interface.
//! The node announces them to the network and to clients of earlier holders, and removes them again.
//!
//! An address on the interface is a lease. It is put there for [`LIFETIME`], and renewed only when
//! the node's lease is renewed. If the process is killed, frozen or hangs, the kernel therefore
//! removes the address. The log relies on that where a fence proof says nothing about the process.

pub mod frames;
mod further;
#[cfg(not(madsim))]
pub mod linux;
pub mod search;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster::command::ClientPath;
use parking_lot::Mutex;
use tracing::warn;

pub use further::{fixed, further};
pub use search::AddressSearch;

/// How long the kernel keeps an address that is not renewed. The removal may take up to 1.25 s more.
pub const LIFETIME: Duration = Duration::from_secs(2);

/// The interface that carries floating addresses. Every call returns quickly.
pub trait AddressPort: std::fmt::Debug + Send + Sync {
    /// Succeeds if addresses on the interface can be reached.
    ///
    /// # Errors
    /// The reason why they cannot: the interface is gone, or its cable is unplugged.
    fn usable(&self) -> io::Result<()>;
    /// The addresses that are on the interface now, whichever program put them there.
    ///
    /// # Errors
    /// An error of the operating system.
    fn present(&self) -> io::Result<Vec<IpAddr>>;
    /// The addresses that are on the interface now, with the lengths of their network prefixes in bits.
    ///
    /// # Errors
    /// An error of the operating system.
    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>>;
    /// Begins to search the interface's network for the host that has an address.
    ///
    /// # Errors
    /// An error of the operating system.
    fn search(&self, address: IpAddr) -> io::Result<Box<dyn AddressSearch>>;
    /// Puts an address on the interface, or renews it there.
    ///
    /// # Errors
    /// An error of the operating system.
    fn put(&self, address: IpAddr, lifetime: Duration) -> io::Result<()>;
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
    /// Makes a client notice that its connection is lost. Sends a segment that the client's TCP
    /// answers; the host that has the address refuses the answer.
    ///
    /// # Errors
    /// An error of the operating system.
    fn tickle(&self, path: ClientPath) -> io::Result<()>;
}

/// An address of this host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Interface {
    /// Index of the interface, which is the same for all its addresses.
    pub index: u32,
    pub address: IpAddr,
    pub bits_per_second: u64,
    /// True if received packets are spread over processors, so that several connections are faster than one.
    pub parallel: bool,
}

impl Interface {
    /// Values for an interface about which nothing is known.
    pub const UNKNOWN: Interface = Interface {
        index: 1,
        address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        bits_per_second: 1_000_000_000,
        parallel: false,
    };
}

/// Source of this host's addresses. The call returns quickly.
pub trait Interfaces: std::fmt::Debug + Send + Sync {
    /// Every address of every interface.
    ///
    /// # Errors
    /// An error of the operating system.
    fn all(&self) -> io::Result<Vec<Interface>>;
}

/// Addresses of this node, as connections need them.
#[derive(Debug, Default)]
pub struct NodeAddresses {
    /// Floating addresses on this node's interface.
    held: Mutex<BTreeSet<IpAddr>>,
    leaving: Mutex<BTreeSet<IpAddr>>,
    host: OnceLock<(Arc<dyn Interfaces>, Vec<IpAddr>)>,
    /// The interface that carries floating addresses. Not set if this node takes none.
    port: OnceLock<Arc<dyn AddressPort>>,
}

impl NodeAddresses {
    /// True while the node is giving up this address, so that a new connection through it would soon be closed.
    pub fn refuses(&self, address: IpAddr) -> bool {
        self.leaving.lock().contains(&address)
    }

    /// Sets the host's interfaces and the addresses at which the node listens. Must be called only once.
    pub fn set_host(&self, interfaces: Arc<dyn Interfaces>, listened: Vec<IpAddr>) {
        assert!(self.host.set((interfaces, listened)).is_ok(), "a node is on one host");
    }

    /// Sets the interface that carries floating addresses. Must be called only once.
    pub fn set_port(&self, port: Arc<dyn AddressPort>) {
        assert!(self.port.set(port).is_ok(), "a node has one keeper");
    }

    /// Reason why this node should not hold a floating address, as text for people. `None` if there is none.
    ///
    /// # Errors
    /// This node cannot find out. The error is text for people.
    pub async fn objection(&self, address: IpAddr) -> Result<Option<String>, String> {
        let port = self.port.get().ok_or("this node takes no floating addresses")?;
        let own = self.host.get().map_or(Ok(Vec::new()), |(host, _)| host.all());
        let own = own.map_err(|error| error.to_string())?;
        let own: Vec<IpAddr> = own.into_iter().map(|interface| interface.address).collect();
        search::objection(&**port, &own, address).await.map_err(|error| error.to_string())
    }

    /// Addresses at which a client that reached the node at `here` may open further connections.
    pub fn further(&self, here: IpAddr, floating: impl Fn(IpAddr) -> bool) -> Vec<Interface> {
        let (all, listened) = match self.host.get() {
            Some((interfaces, listened)) => {
                let all = interfaces.all().unwrap_or_else(|error| {
                    warn!(%error, "cannot read the addresses of this host");
                    Vec::new()
                });
                (all, listened.as_slice())
            }
            None => (Vec::new(), [].as_slice()),
        };
        further(here, listened, &all, floating)
    }

    /// The addresses of this host at which clients reach the node, without floating ones. Loopback addresses count
    /// only if the node listens at no others.
    pub fn fixed(&self, floating: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
        let Some((interfaces, listened)) = self.host.get() else { return Vec::new() };
        // An error is logged when clients ask for further addresses.
        let all = interfaces.all().unwrap_or_default();
        fixed(listened, &all, floating)
    }

    /// The floating addresses that are on this node's interface.
    pub fn held(&self) -> BTreeSet<IpAddr> {
        self.held.lock().clone()
    }

    /// True if no floating address is on this node's interface.
    pub fn is_empty(&self) -> bool {
        self.held.lock().is_empty()
    }

    pub fn note(&self, held: BTreeSet<IpAddr>, leaving: BTreeSet<IpAddr>) {
        *self.held.lock() = held;
        *self.leaving.lock() = leaving;
    }
}
