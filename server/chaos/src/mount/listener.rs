//! Passes a listening socket out of the network namespace of the user-mode kernel.
//!
//! The proxy then has the client's own TCP connections, so that resets and silence reach the client as they are.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use tokio::io::Interest;
use tokio::net::UnixDatagram;

pub const SMB_PORT: u16 = 445;

/// Listens on the SMB port, and sends the listener to a Unix socket.
pub fn pass_listener(socket: &Path) -> anyhow::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, SMB_PORT))?;
    listener.set_nonblocking(true)?;
    let sender = std::os::unix::net::UnixDatagram::unbound()?;
    sender.connect(socket)?;
    let descriptors = [listener.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    rustix::net::sendmsg(&sender, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

pub async fn receive(socket: &UnixDatagram) -> io::Result<tokio::net::TcpListener> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let read = || {
        Ok(rustix::net::recvmsg(
            socket,
            &mut [IoSliceMut::new(&mut [0])],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )?)
    };
    socket.async_io(Interest::READABLE, read).await?;
    let descriptor = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    tokio::net::TcpListener::from_std(descriptor.ok_or(io::ErrorKind::InvalidData)?.into())
}
