//! Moves a TCP connection to another host with Linux's repair mode, in which a socket neither opens nor closes on the wire.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_cluster::command::ClientPath;
use holdfast_proto::pb::handover::TcpState;
use libc::{SOL_SOCKET, c_int};
use rustix::net::RecvFlags;
use socket2::{Domain, SockFilter, Socket, Type};
use tracing::warn;

use super::raw_options::{self, get};
use super::{ClientSocket, ExportedSocket, ImportedSocket, SocketMover, SocketState, conntrack};

/// Values of TCP_REPAIR_QUEUE.
const NO_QUEUE: u32 = 0;
const RECEIVE_QUEUE: u32 = 1;
const SEND_QUEUE: u32 = 2;
/// Kinds of options in a TCP header.
const OPTION_SEGMENT_SIZE: u32 = 2;
const OPTION_WINDOW_SCALE: u32 = 3;
const OPTION_SACK: u32 = 4;
const OPTION_TIMESTAMP: u32 = 8;
/// Bits of `tcpi_options`.
const HAS_TIMESTAMPS: u8 = 1;
const HAS_SACK: u8 = 2;
const HAS_WINDOW_SCALES: u8 = 4;
const HAS_MICROSECOND_TIMESTAMPS: u8 = 64;
const STATE_ESTABLISHED: u8 = 1;
/// Added to the timestamp. A client discards segments whose timestamp is older than one that the old socket has sent since.
const TIMESTAMP_LEAD: u32 = 10;
/// The largest value that TCP_MAXSEG accepts.
const SEGMENT_SIZE_SETTING_MAX: u32 = 32_767;
/// The kernel keeps a segment whole although its beginning is acknowledged.
const SEGMENT_BYTES_MAX: usize = 1 << 20;
const SO_BUF_LOCK: c_int = 72;
/// The filter program `ret #0`.
const DROP_ALL: [SockFilter; 1] = [SockFilter::new(0x06, 0, 0, 0)];

/// The mover for floating addresses.
#[derive(Debug)]
pub struct TcpRepairMover(());

impl TcpRepairMover {
    /// Tries the calls that need privileges.
    ///
    /// # Errors
    /// The process lacks CAP_NET_ADMIN of the host, or the kernel refuses.
    pub fn probe() -> io::Result<TcpRepairMover> {
        let socket = socket_in_repair((Ipv4Addr::UNSPECIFIED, 0).into())?;
        raw_options::set(&socket, SOL_SOCKET, libc::SO_SNDBUFFORCE, &[1 << 16])?;
        socket.attach_filter(&DROP_ALL)?;
        Ok(TcpRepairMover(()))
    }
}

#[async_trait]
impl SocketMover for TcpRepairMover {
    fn export(&self, socket: ClientSocket) -> io::Result<ExportedSocket> {
        let state = SocketState::Tcp(read_state(&socket.into())?);
        Ok(ExportedSocket { state, guard: Box::new(()) })
    }

    async fn import(&self, path: ClientPath, state: SocketState) -> io::Result<ImportedSocket> {
        let SocketState::Tcp(state) = state else { return Err(io::ErrorKind::InvalidInput.into()) };
        if let Err(error) = conntrack::forget(path) {
            warn!(%error, "cannot update the firewall's state of a connection, which may stall");
        }
        let local = SocketAddr::new(path.address, path.port);
        let socket = restore(local, SocketAddr::new(path.client, path.client_port), &state)?;
        let activate = move || {
            // This sends a window probe, whose response acknowledges what has arrived during the move.
            set(&socket, libc::TCP_REPAIR, 0)?;
            set_transparent(&socket, local, false)?;
            // The end of the repair clears this option, without which no listener could take the port again.
            socket.set_reuse_address(true)?;
            Ok(socket.into())
        };
        Ok(ImportedSocket {
            unread: state.unread,
            unsent: state.unsent,
            activate: Box::new(activate),
        })
    }
}

fn set(socket: &Socket, name: c_int, value: u32) -> io::Result<()> {
    raw_options::set(socket, libc::IPPROTO_TCP, name, &[value])
}

fn set_transparent(socket: &Socket, local: SocketAddr, is_transparent: bool) -> io::Result<()> {
    match local {
        SocketAddr::V4(_) => socket.set_ip_transparent_v4(is_transparent),
        SocketAddr::V6(_) => socket.set_ip_transparent_v6(is_transparent),
    }
}

/// A socket that can be bound to an address which the host does not have yet.
fn socket_in_repair(local: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(local), Type::STREAM, None)?;
    set(&socket, libc::TCP_REPAIR, 1)?;
    set_transparent(&socket, local, true)?;
    Ok(socket)
}

fn read_state(mut socket: &Socket) -> io::Result<TcpState> {
    // Data that was acknowledged from here on would be lost.
    socket.attach_filter(&DROP_ALL)?;
    let mut unread = Vec::new();
    match socket.read_to_end(&mut unread) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
        result => return Err(result.err().unwrap_or(io::ErrorKind::UnexpectedEof.into())),
    }
    set(socket, libc::TCP_REPAIR, 1)?;
    set(socket, libc::TCP_REPAIR_QUEUE, RECEIVE_QUEUE)?;
    let [receive_next] = get(socket, libc::TCP_QUEUE_SEQ)?;
    // With this queue selected, the socket sends no new data.
    set(socket, libc::TCP_REPAIR_QUEUE, SEND_QUEUE)?;
    let [send_end] = get(socket, libc::TCP_QUEUE_SEQ)?;
    let (unacknowledged, unsent) = read_send_queue(socket)?;
    let [status, options] = get(socket, libc::TCP_INFO)?.map(u32::to_ne_bytes);
    let [_, options, scales, _] = options;
    if status[0] != STATE_ESTABLISHED || rustix::io::ioctl_fionread(socket)? > 0 {
        return Err(io::Error::other("the connection has changed during its export"));
    }
    let [timestamp] = get(socket, libc::TCP_TIMESTAMP)?;
    // Since Linux 6.7, the lowest bit selects microseconds.
    let unit = u32::from(options & HAS_MICROSECOND_TIMESTAMPS != 0);
    let timestamp = timestamp.wrapping_add(TIMESTAMP_LEAD) & !1 | unit;
    let window_scales = u32::from(scales & 15) | u32::from(scales >> 4) << 16;
    Ok(TcpState {
        receive_next,
        send_unacknowledged: send_end.wrapping_sub((unacknowledged.len() + unsent.len()) as u32),
        unread: unread.into(),
        unacknowledged,
        unsent,
        segment_size_max: get::<1>(socket, libc::TCP_MAXSEG)?[0],
        timestamp: (options & HAS_TIMESTAMPS != 0).then_some(timestamp),
        window_scales: (options & HAS_WINDOW_SCALES != 0).then_some(window_scales),
        has_sack: options & HAS_SACK != 0,
        window: get::<5>(socket, libc::TCP_REPAIR_WINDOW)?.into(),
        send_buffer_bytes: socket.send_buffer_size()? as u32,
        receive_buffer_bytes: socket.recv_buffer_size()? as u32,
    })
}

/// The data that was sent but not acknowledged, and the data behind it.
fn read_send_queue(socket: &Socket) -> io::Result<(Bytes, Bytes)> {
    let (queued, unsent) = raw_options::send_queue_lengths(socket)?;
    if queued == 0 {
        return Ok(Default::default());
    }
    let mut buffer = vec![0; queued + SEGMENT_BYTES_MAX];
    let (length, _) = rustix::net::recv(socket, &mut buffer[..], RecvFlags::PEEK)?;
    let (start, sent) = length
        .checked_sub(queued)
        .zip(queued.checked_sub(unsent))
        .ok_or_else(|| io::Error::other("the send queue is incomplete"))?;
    let mut unacknowledged = Bytes::copy_from_slice(&buffer[start..length]);
    let unsent = unacknowledged.split_off(sent);
    Ok((unacknowledged, unsent))
}

fn restore(local: SocketAddr, client: SocketAddr, state: &TcpState) -> io::Result<Socket> {
    let mut socket = socket_in_repair(local)?;
    // The buffers must hold the queue, and the window that the client was promised. The kernel doubles both values.
    let send_buffer = state.send_buffer_bytes.max(state.unacknowledged.len() as u32);
    raw_options::set(&socket, SOL_SOCKET, libc::SO_SNDBUFFORCE, &[send_buffer])?;
    raw_options::set(&socket, SOL_SOCKET, libc::SO_RCVBUFFORCE, &[state.receive_buffer_bytes / 2])?;
    // Segments keep the size that `connect` computes.
    set(&socket, libc::TCP_MAXSEG, state.segment_size_max.min(SEGMENT_SIZE_SETTING_MAX))?;
    for (queue, sequence) in
        [(RECEIVE_QUEUE, state.receive_next), (SEND_QUEUE, state.send_unacknowledged)]
    {
        set(&socket, libc::TCP_REPAIR_QUEUE, queue)?;
        set(&socket, libc::TCP_QUEUE_SEQ, sequence)?;
    }
    socket.bind(&local.into())?;
    socket.connect(&client.into())?;
    socket.set_nonblocking(true)?;
    let options = [
        Some([OPTION_SEGMENT_SIZE, state.segment_size_max]),
        state.window_scales.map(|scales| [OPTION_WINDOW_SCALE, scales]),
        state.has_sack.then_some([OPTION_SACK, 0]),
        state.timestamp.map(|_| [OPTION_TIMESTAMP, 0]),
    ];
    let options: Vec<u32> = options.into_iter().flatten().flatten().collect();
    raw_options::set(&socket, libc::IPPROTO_TCP, libc::TCP_REPAIR_OPTIONS, &options)?;
    if let Some(timestamp) = state.timestamp {
        set(&socket, libc::TCP_TIMESTAMP, timestamp)?;
    }
    socket.write_all(&state.unacknowledged)?;
    raw_options::set(&socket, libc::IPPROTO_TCP, libc::TCP_REPAIR_WINDOW, &state.window)?;
    set(&socket, libc::TCP_REPAIR_QUEUE, NO_QUEUE)?;
    unlock_buffer_sizes(&socket, state)?;
    Ok(socket)
}

/// Gives the send buffer its former size, and lets the kernel tune both buffers again.
fn unlock_buffer_sizes(socket: &Socket, state: &TcpState) -> io::Result<()> {
    raw_options::set(socket, SOL_SOCKET, libc::SO_SNDBUFFORCE, &[state.send_buffer_bytes / 2])?;
    match raw_options::set(socket, SOL_SOCKET, SO_BUF_LOCK, &[0]) {
        // Before Linux 5.15, the sizes stay as they are.
        Err(error) if error.raw_os_error() == Some(libc::ENOPROTOOPT) => Ok(()),
        result => result,
    }
}
