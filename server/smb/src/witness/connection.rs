//! Serves one connection: reads packets, and writes responses in the order in which they are ready.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::FuturesUnordered;
use holdfast_node::Node;
use holdfast_node::limits;
use holdfast_proto::rpc::pdu::{FaultStatus, HEADER};
use holdfast_proto::rpc::witness::notified;
use holdfast_proto::rpc::{NetStatus, Pdu};
use holdfast_rpc::security::AssociationError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::association::{CallEvent, CallId, RpcAssociation};
use super::calls::{self, CallResponse};

/// How long a client may read nothing while a response waits for it.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are read at a time.
const READ_CHUNK: usize = 4096;

/// The addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionEndpoints {
    pub(super) client: IpAddr,
    /// The address at which the client has reached this node.
    pub(super) local: IpAddr,
    /// Port of the witness service.
    pub(super) port: u16,
}

/// Why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionCloseReason {
    #[error("the client closed it")]
    Eof,
    #[error("the client has not logged on in time, or was idle")]
    Idle,
    #[error("the client reads nothing")]
    Stalled,
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Broken(#[from] AssociationError),
}

/// A call that waits for its results. There are none if the client has cancelled it.
type PendingCall = BoxFuture<'static, (CallId, Option<Vec<u8>>)>;

struct RpcConnection {
    node: Arc<Node>,
    endpoints: ConnectionEndpoints,
    /// When the client has connected.
    connected_at: Instant,
    association: RpcAssociation,
    waiting: FuturesUnordered<PendingCall>,
    /// The calls in `waiting`, and how they are cancelled.
    cancels: Vec<(CallId, AbortHandle)>,
}

/// Serves a connection to its end, and returns the reason of the end.
pub(super) async fn serve(
    node: &Arc<Node>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    endpoints: ConnectionEndpoints,
) -> ConnectionCloseReason {
    let mut connection = RpcConnection {
        node: Arc::clone(node),
        endpoints,
        connected_at: Instant::now(),
        association: RpcAssociation::new(Arc::clone(node), endpoints.port),
        waiting: FuturesUnordered::new(),
        cancels: Vec::new(),
    };
    let mut inbound = Vec::new();
    loop {
        if let Err(closed) = connection.step(&mut stream, &mut inbound).await {
            return closed;
        }
    }
}

impl RpcConnection {
    /// Waits for bytes of the client or for the results of a call, and processes them.
    async fn step(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        inbound: &mut Vec<u8>,
    ) -> Result<(), ConnectionCloseReason> {
        let deadline = match self.association.user() {
            Some(_) => Instant::now() + limits::RPC_IDLE_MAX,
            None => self.connected_at + limits::RPC_LOGON_TIME_MAX,
        };
        let mut chunk = [0; READ_CHUNK];
        tokio::select! {
            biased;
            Some((call, stub)) = self.waiting.next() => {
                self.cancels.retain(|(waiting, _)| *waiting != call);
                match stub {
                    Some(stub) => self.association.respond(call, &stub)?,
                    None => self.association.fault(call, FaultStatus::CANCEL),
                }
            }
            read = stream.read(&mut chunk) => match read? {
                0 => return Err(ConnectionCloseReason::Eof),
                count => {
                    inbound.extend_from_slice(&chunk[..count]);
                    let processed = self.process(inbound).await;
                    // A refusal is sent before the connection is closed.
                    self.send(stream).await?;
                    return processed;
                }
            },
            () = sleep_until(deadline), if self.waiting.is_empty() => return Err(ConnectionCloseReason::Idle),
        }
        self.send(stream).await
    }

    async fn send(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), ConnectionCloseReason> {
        let outbound = self.association.take_outbound();
        match timeout(SEND_TIMEOUT, stream.write_all(&outbound)).await {
            Ok(written) => Ok(written?),
            Err(_) => Err(ConnectionCloseReason::Stalled),
        }
    }

    /// Processes every packet that is complete.
    async fn process(&mut self, inbound: &mut Vec<u8>) -> Result<(), ConnectionCloseReason> {
        while let Some(length) = Pdu::length(inbound) {
            if length < HEADER {
                return Err(AssociationError::Malformed.into());
            }
            if inbound.len() < length {
                break;
            }
            let rest = inbound.split_off(length);
            let packet = std::mem::replace(inbound, rest);
            match self.association.receive(packet).await? {
                None => {}
                Some(CallEvent::Call { id, interface, opnum, stub }) => {
                    let response = calls::execute_call(
                        &self.node,
                        self.endpoints,
                        &self.association,
                        (interface, opnum),
                        &stub,
                    );
                    self.respond_or_defer(id, response)?;
                }
                Some(CallEvent::Cancelled(number)) => {
                    let cancelled = self.cancels.iter().filter(|(call, _)| call.number == number);
                    cancelled.for_each(|(_, cancel)| cancel.abort());
                }
            }
        }
        Ok(())
    }

    fn respond_or_defer(
        &mut self,
        id: CallId,
        response: Result<CallResponse, FaultStatus>,
    ) -> Result<(), AssociationError> {
        match response {
            Err(status) => self.association.fault(id, status),
            Ok(CallResponse::Immediate(stub)) => self.association.respond(id, &stub)?,
            // The failures of both methods are encoded alike: a null pointer and the status.
            Ok(_) if self.waiting.len() >= limits::RPC_CALLS_WAITING_MAX => {
                let stub = notified(Err(NetStatus::NO_SYSTEM_RESOURCES));
                self.association.respond(id, &stub)?;
            }
            Ok(CallResponse::Notification { key, user }) => {
                let node = Arc::clone(&self.node);
                self.respond_later(id, async move {
                    let notification = node.witness.notification(key, &user, &*node.clock).await;
                    notified(notification.as_ref().map_err(|status| *status))
                });
            }
            Ok(CallResponse::InterfaceList) => {
                let node = Arc::clone(&self.node);
                self.respond_later(id, async move { super::calls::wait_for_witness(&node).await });
            }
        }
        Ok(())
    }

    fn respond_later(
        &mut self,
        id: CallId,
        results: impl Future<Output = Vec<u8>> + Send + 'static,
    ) {
        let (results, cancel) = abortable(results);
        self.cancels.push((id, cancel));
        self.waiting.push(Box::pin(async move { (id, results.await.ok()) }));
    }
}
