//! Passes a socket to another node of this host, over a Unix socket. That needs no privilege, and serves the connections of a relay.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};

use async_trait::async_trait;
use holdfast_cluster::command::ClientPath;
use holdfast_cluster::ports::RandomSource;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tracing::warn;

use super::{ClientSocket, ExportedSocket, ImportedSocket, SocketMover, SocketState};
use crate::random::HostRandom;

/// The mover for a cluster whose nodes and relays are all on this host.
#[derive(Debug)]
pub struct SameHostMover {
    pub relays: Vec<IpAddr>,
}

#[async_trait]
impl SocketMover for SameHostMover {
    fn relays(&self) -> &[IpAddr] {
        &self.relays
    }

    fn export(&self, socket: ClientSocket) -> io::Result<ExportedSocket> {
        let name = format!("{:016x}", HostRandom.next_u64());
        let listener = UnixListener::bind(abstract_path(&name))?;
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(error) = give_away(&listener, socket).await {
                warn!(%error, "cannot pass a connection to another node");
            }
        });
        Ok(ExportedSocket { state: SocketState::PickupName(name), guard: Box::new(task) })
    }

    async fn import(&self, _path: ClientPath, state: SocketState) -> io::Result<ImportedSocket> {
        let SocketState::PickupName(name) = state else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let source = UnixStream::connect(abstract_path(&name)).await?;
        let descriptor = source.async_io(Interest::READABLE, || receive(&source)).await?;
        Ok(ImportedSocket::whole(descriptor.into()))
    }
}

fn abstract_path(name: &str) -> String {
    format!("\0holdfast-handover-{name}")
}

/// Every user of the host can connect to an abstract socket, so others are turned away.
async fn give_away(listener: &UnixListener, socket: ClientSocket) -> io::Result<()> {
    loop {
        let (target, _) = listener.accept().await?;
        if target.peer_cred()?.uid() == rustix::process::geteuid().as_raw() {
            return target.async_io(Interest::WRITABLE, || send(&target, &socket)).await;
        }
    }
}

fn send(target: &UnixStream, socket: &ClientSocket) -> io::Result<()> {
    let descriptors = [socket.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    rustix::net::sendmsg(target, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive(source: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let data = &mut [IoSliceMut::new(&mut byte)];
    rustix::net::recvmsg(source, data, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    descriptor.ok_or_else(|| io::Error::other("the other node has sent no socket"))
}
