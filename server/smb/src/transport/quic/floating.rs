//! QUIC at floating addresses: each has a listener while it is on the interface.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use holdfast_cluster::command::ClientPath;
use holdfast_host::addresses::linux::send_udp_datagram;
use holdfast_host::addresses::{AddressProbe, FloatingAddressPort};
use parking_lot::Mutex;
use tracing::warn;

use super::QuicContext;
use super::listener::QuicListener;
use crate::transport::explain_bind_error;

/// An interface whose floating addresses are served over QUIC, and whose tickles reach QUIC clients.
pub(super) struct QuicAddressPort {
    interface: Arc<dyn FloatingAddressPort>,
    context: Arc<QuicContext>,
    udp_port: u16,
    listeners: Mutex<BTreeMap<IpAddr, QuicListener>>,
}

impl QuicAddressPort {
    pub(super) fn new(
        interface: Arc<dyn FloatingAddressPort>,
        context: Arc<QuicContext>,
        udp_port: u16,
    ) -> QuicAddressPort {
        QuicAddressPort { interface, context, udp_port, listeners: Mutex::default() }
    }

    /// Starts the listener of an address. False if it has one already. After a failure TCP is still served, and the
    /// next renewal of the address tries again.
    fn try_listen(&self, address: IpAddr) -> bool {
        let mut listeners = self.listeners.lock();
        let Entry::Vacant(entry) = listeners.entry(address) else { return false };
        let started = QuicListener::for_floating_address(&self.context, self.with_port(address));
        self.set_listen_error(address, started.map(|listener| entry.insert(listener)).err());
        true
    }

    fn stop_listening(&self, address: IpAddr) {
        self.listeners.lock().remove(&address);
        self.set_listen_error(address, None);
    }

    fn set_listen_error(&self, address: IpAddr, error: Option<io::Error>) {
        let Some(node) = self.context.node.get() else { return };
        let address = self.with_port(address);
        let Some(error) = error else { return node.service.clear_listen_error(address) };
        let why = format!("QUIC: {}", explain_bind_error(&error));
        if node.service.record_listen_error(address, &why) {
            warn!(%address, why, "cannot listen for clients");
        }
    }

    fn with_port(&self, address: IpAddr) -> SocketAddr {
        SocketAddr::new(address, self.udp_port)
    }
}

impl FloatingAddressPort for QuicAddressPort {
    fn check_usable(&self) -> io::Result<()> {
        self.interface.check_usable()
    }

    fn assigned_addresses(&self) -> io::Result<Vec<IpAddr>> {
        self.interface.assigned_addresses()
    }

    fn networks(&self) -> io::Result<Vec<(IpAddr, u8)>> {
        self.interface.networks()
    }

    fn open_probe(&self, address: IpAddr) -> io::Result<Box<dyn AddressProbe>> {
        self.interface.open_probe(address)
    }

    fn add(&self, address: IpAddr, lifetime: Duration) -> io::Result<()> {
        // The socket comes first, so that no client is refused at the address.
        let is_new = self.try_listen(address);
        let added = self.interface.add(address, lifetime);
        if is_new && added.is_err() {
            self.stop_listening(address);
        }
        added
    }

    fn remove(&self, address: IpAddr) -> io::Result<()> {
        self.interface.remove(address)?;
        self.stop_listening(address);
        Ok(())
    }

    fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.interface.announce(address)
    }

    fn send_tickle_ack(&self, path: ClientPath) -> io::Result<()> {
        // A client that is back with the same port has the same token, and must not be reset again.
        let has_returned = self.listeners.lock().contains_key(&path.address)
            && self.context.clients.contains(path);
        if path.port == self.udp_port && !has_returned {
            let keys = self.context.reset_secret.for_floating_address(self.with_port(path.address));
            send_udp_datagram(path, &keys.reset_packet(path, &*self.context.random))?;
        }
        // A path does not name its transport, and TCP may use the same port number.
        self.interface.send_tickle_ack(path)
    }
}

impl fmt::Debug for QuicAddressPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicAddressPort")
            .field("interface", &self.interface)
            .finish_non_exhaustive()
    }
}
