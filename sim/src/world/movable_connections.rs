//! Connections to floating addresses, which nodes can hand over to each other.
//!
//! A simulated TCP connection belongs to one host for good. So each floating address is a host of its own, which relays its
//! connections into pipes. The other end of a pipe is the socket that moves.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_cluster::command::ClientPath;
use holdfast_cluster::gap::{HandoverStep, PauseFuture};
use holdfast_host::sockets::{
    ClientSocket, ExportedSocket, ImportedSocket, SocketMover, SocketState,
};
use holdfast_node::Node;
use holdfast_proto::frame::TransformHeader;
use holdfast_proto::types::SessionId;
use holdfast_smb::transport::{TcpTransport, accept};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

use super::SimWorld;
use super::address::floating_ip;
use crate::clients::SMB_PORT;
use crate::event::SimEvent;

/// Small, so that large frames are cut by a handover.
const PIPE_BYTES: usize = 16 << 10;

type ExportSlot = Mutex<Option<ClientSocket>>;

/// What the relays and the nodes share.
#[derive(Default)]
pub(super) struct MovableConnections {
    /// Where the newest process of each node accepts connections.
    backlogs: BTreeMap<u64, mpsc::UnboundedSender<(ClientPath, DuplexStream)>>,
    /// An exported socket lives as long as its guard.
    exports: Vec<Weak<ExportSlot>>,
    /// The nonces of all frames that nodes have encrypted.
    nonces: BTreeSet<(SessionId, [u8; 16])>,
    /// The step at which the next handover pauses, and who is told.
    breakpoint: Option<(HandoverStep, oneshot::Sender<PausedHandover>)>,
}

/// A handover goes on when this is dropped.
pub struct PausedHandover {
    _resume: oneshot::Sender<()>,
}

impl SimWorld {
    /// Pauses the next handover that reaches this step.
    pub fn pause_handover_at(&self, step: HandoverStep) -> oneshot::Receiver<PausedHandover> {
        let (paused_tx, paused_rx) = oneshot::channel();
        self.movable.lock().breakpoint = Some((step, paused_tx));
        paused_rx
    }

    pub(super) fn pass_handover_step(&self, step: HandoverStep) -> Option<PauseFuture> {
        let (_, paused_tx) = self.movable.lock().breakpoint.take_if(|(at, _)| *at == step)?;
        let (resume_tx, resume_rx) = oneshot::channel();
        paused_tx.send(PausedHandover { _resume: resume_tx }).ok()?;
        Some(Box::pin(async move {
            // Nothing is ever sent: the error is the signal.
            let _ = resume_rx.await;
        }))
    }
}

/// Starts the host of each floating address.
pub(super) fn start_relays(world: &Arc<SimWorld>) {
    for address in (1..=world.plan.nodes).map(floating_ip) {
        let host = world.handle.create_node().name(address.to_string()).ip(address).build();
        let world = Arc::clone(world);
        host.spawn(async move {
            let any_address = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), SMB_PORT);
            let listener = TcpListener::bind(any_address).await.expect("the host is new");
            while let Ok((stream, client)) = listener.accept().await {
                tokio::spawn(relay(Arc::clone(&world), address, client, stream));
            }
        });
    }
}

/// Connects a client to the node that has the address now, until either side closes.
async fn relay(world: Arc<SimWorld>, address: IpAddr, client: SocketAddr, stream: TcpStream) {
    let holder = world.wait_for_holder(address).await;
    let (near_end, far_end) = tokio::io::duplex(PIPE_BYTES);
    let path =
        ClientPath { address, port: SMB_PORT, client: client.ip(), client_port: client.port() };
    let backlog = world.movable.lock().backlogs.get(&holder.0).cloned();
    if backlog.is_none_or(|backlog| backlog.send((path, far_end)).is_err()) {
        return;
    }
    let (mut from_client, to_client) = tokio::io::split(stream);
    let (from_node, mut to_node) = tokio::io::split(near_end);
    tokio::select! {
        biased;
        _ = relay_frames(&world, from_node, to_client) => {}
        _ = tokio::io::copy(&mut from_client, &mut to_node) => {}
    }
}

/// Relays what nodes send, and reports a nonce that was used before.
async fn relay_frames(
    world: &SimWorld,
    mut from_node: impl AsyncRead + Unpin,
    mut to_client: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    loop {
        let length = from_node.read_u32().await?;
        let mut frame = vec![0; length as usize];
        from_node.read_exact(&mut frame).await?;
        let frame = Bytes::from(frame);
        if let Ok((header, _)) = TransformHeader::decode(&frame)
            && !world.movable.lock().nonces.insert((header.session_id, header.nonce))
        {
            let description = format!("session {:?} repeats a nonce", header.session_id);
            let topic = "encryption".to_owned();
            world.recorder.record(SimEvent::RuleViolated { topic, description });
        }
        to_client.write_all(&[&length.to_be_bytes(), &frame[..]].concat()).await?;
        to_client.flush().await?;
    }
}

/// Lets the process of a node accept relayed connections, and hand them over.
pub(super) fn attach(world: &Arc<SimWorld>, number: u64, node: &Arc<Node>) {
    node.handovers.enable(Arc::new(SimMover(Arc::clone(world))), Box::new(TcpTransport));
    let (backlog_tx, mut backlog_rx) = mpsc::unbounded_channel();
    world.movable.lock().backlogs.insert(number, backlog_tx);
    let node = Arc::clone(node);
    tokio::spawn(async move {
        while let Some((path, socket)) = backlog_rx.recv().await {
            let client = SocketAddr::new(path.client, path.client_port);
            accept(&node, client, Some(path), ClientSocket::new(socket));
        }
    });
}

struct SimMover(Arc<SimWorld>);

#[async_trait]
impl SocketMover for SimMover {
    fn export(&self, socket: ClientSocket) -> io::Result<ExportedSocket> {
        let slot = Arc::new(Mutex::new(Some(socket)));
        let exports = &mut self.0.movable.lock().exports;
        let state = SocketState::PickupName(exports.len().to_string());
        exports.push(Arc::downgrade(&slot));
        Ok(ExportedSocket { state, guard: Box::new(slot) })
    }

    async fn import(&self, _path: ClientPath, state: SocketState) -> io::Result<ImportedSocket> {
        let SocketState::PickupName(name) = state else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        let index: usize = name.parse().map_err(io::Error::other)?;
        let slot = self.0.movable.lock().exports[index].upgrade();
        let socket = slot.and_then(|slot| slot.lock().take());
        self.0.recorder.count("connections_moved", socket.is_some().into());
        socket.map(ImportedSocket::whole).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}
