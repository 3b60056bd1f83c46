//! A socket that sends whole Ethernet frames.

use std::io;
use std::mem::size_of;
use std::os::fd::OwnedFd;
use std::ptr;

use rustix::io::Errno;
use rustix::net::addr::{SocketAddrArg, SocketAddrLen, SocketAddrOpaque};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netdevice};

/// The interface to which frames are sent: Linux's `sockaddr_ll`, packet(7).
#[repr(C)]
#[derive(Clone, Copy, Debug)]
struct LinkAddress {
    family: u16,
    protocol: u16,
    index: i32,
    hardware_type: u16,
    packet_type: u8,
    hardware_length: u8,
    hardware: [u8; 8],
}

// SAFETY: `f` is given a pointer to all of `self`, a plain value without padding (asserted below)
// that is borrowed for as long as `f` runs, with its size. Its fields are those of `sockaddr_ll`, in
// their order and sizes, so it is a valid socket address of its family.
#[expect(unsafe_code, reason = "the library has no such address, and asks for this proof")]
unsafe impl SocketAddrArg for LinkAddress {
    unsafe fn with_sockaddr<R>(
        &self,
        f: impl FnOnce(*const SocketAddrOpaque, SocketAddrLen) -> R,
    ) -> R {
        f(ptr::from_ref(self).cast(), size_of::<LinkAddress>() as SocketAddrLen)
    }
}

const _: () = assert!(size_of::<LinkAddress>() == 20, "sockaddr_ll has 20 bytes, all named");

/// Sends Ethernet frames on one interface, and can receive frames of one type.
#[derive(Debug)]
pub struct LinkSocket {
    socket: OwnedFd,
    destination: LinkAddress,
}

impl LinkSocket {
    /// Opens a socket on the interface with this index. It also receives frames of this Ethernet type.
    pub fn listen(index: u32, ethernet_type: u16) -> io::Result<LinkSocket> {
        let link = LinkSocket::open(index)?;
        let from = LinkAddress { protocol: ethernet_type.to_be(), ..link.destination };
        rustix::net::bind(&link.socket, &from)?;
        Ok(link)
    }

    /// The next received frame, with its Ethernet header. `None` if there is none yet.
    pub fn receive<'a>(&self, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
        try_receive(&self.socket, buffer)
    }

    /// Opens a socket on the interface with this index, for sending only.
    pub fn open(index: u32) -> io::Result<LinkSocket> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        // Protocol 0: nothing is received.
        let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
        let index = i32::try_from(index).map_err(io::Error::other)?;
        let destination = LinkAddress {
            family: AddressFamily::PACKET.as_raw(),
            protocol: 0,
            index,
            hardware_type: 0,
            packet_type: 0,
            hardware_length: 6,
            hardware: [0; 8],
        };
        Ok(LinkSocket { socket, destination })
    }

    /// Sends a frame with its Ethernet header.
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        rustix::net::sendto(&self.socket, frame, SendFlags::empty(), &self.destination)?;
        Ok(())
    }
}

/// The next packet that a non-blocking socket has received. `None` if there is none yet.
pub fn try_receive<'a>(socket: &OwnedFd, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
    match rustix::net::recv(socket, &mut *buffer, RecvFlags::empty()) {
        Ok((_, length)) => Ok(Some(&buffer[..length.min(buffer.len())])),
        Err(Errno::AGAIN) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Index of the interface with this name.
pub fn index_of(name: &str) -> io::Result<u32> {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    Ok(netdevice::name_to_index(&socket, name)?)
}
