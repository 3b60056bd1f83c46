//! The port through which the socket of a client moves to another node, without the client noticing.

#[cfg(not(madsim))]
mod conntrack;
#[cfg(not(madsim))]
mod raw_options;
#[cfg(not(madsim))]
mod same_host;
#[cfg(not(madsim))]
mod selection;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod tcp_repair;

use std::io;
use std::net::IpAddr;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_cluster::command::ClientPath;
pub use holdfast_proto::pb::handover::socket::State as SocketState;
#[cfg(not(madsim))]
pub use selection::mover_for;
#[cfg(madsim)]
pub use simulated::ClientSocket;

/// A non-blocking connection that belongs to no runtime.
#[cfg(not(madsim))]
pub type ClientSocket = std::net::TcpStream;

/// Moves sockets between nodes.
#[async_trait]
pub trait SocketMover: Send + Sync {
    /// The relays on this host whose connections move. Empty if connections move with their floating address instead.
    fn relays(&self) -> &[IpAddr] {
        &[]
    }

    /// Gives a socket up. Its floating address must have left this host.
    ///
    /// # Errors
    /// The client has closed the connection, or an error of the operating system.
    fn export(&self, socket: ClientSocket) -> io::Result<ExportedSocket>;

    /// Builds the socket that another node has exported. Its floating address must not be on this host yet.
    ///
    /// # Errors
    /// The state is of another kind of mover, or an error of the operating system.
    async fn import(&self, path: ClientPath, state: SocketState) -> io::Result<ImportedSocket>;
}

pub struct ExportedSocket {
    pub state: SocketState,
    /// The socket can be imported until this is dropped.
    pub guard: Box<dyn Send + Sync>,
}

pub struct ImportedSocket {
    /// What the old socket had received, and its node had not read.
    pub unread: Bytes,
    /// What the old socket had accepted, and not sent.
    pub unsent: Bytes,
    /// To be called once the floating address is on this host.
    pub activate: Box<dyn FnOnce() -> io::Result<ClientSocket> + Send + Sync>,
}

impl ImportedSocket {
    /// A socket that has moved with its buffers.
    pub fn whole(socket: ClientSocket) -> ImportedSocket {
        ImportedSocket {
            unread: Bytes::new(),
            unsent: Bytes::new(),
            activate: Box::new(|| Ok(socket)),
        }
    }
}
