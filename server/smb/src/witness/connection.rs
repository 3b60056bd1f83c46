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
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::association::{Association, Broken, CallId, Incoming};
use super::calls::{self, Answer};

/// How long a client may read nothing while a response waits for it.
const SEND_MAX: Duration = Duration::from_secs(10);
/// Bytes that are read at a time.
const READ_CHUNK: usize = 4096;

/// The addresses of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) client: IpAddr,
    /// The address at which the client has reached this node.
    pub(super) local: IpAddr,
    /// Port of the witness service.
    pub(super) port: u16,
}

/// Why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    #[error("the client closed it")]
    Eof,
    #[error("the client has not logged on in time, or was idle")]
    Idle,
    #[error("the client reads nothing")]
    Stalled,
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Broken(#[from] Broken),
}

/// A call that waits for its results. There are none if the client has cancelled it.
type Waiting = BoxFuture<'static, (CallId, Option<Vec<u8>>)>;

struct Connection {
    node: Arc<Node>,
    ends: Ends,
    /// When the client has connected.
    since: Instant,
    association: Association,
    waiting: FuturesUnordered<Waiting>,
    /// The calls in `waiting`, and how they are cancelled.
    cancels: Vec<(CallId, AbortHandle)>,
}

/// Serves a connection to its end, and returns the reason of the end.
pub(super) async fn serve(
    node: &Arc<Node>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ends: Ends,
) -> Closed {
    let mut connection = Connection {
        node: Arc::clone(node),
        ends,
        since: Instant::now(),
        association: Association::new(Arc::clone(node), ends.port),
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

impl Connection {
    /// Waits for bytes of the client or for the results of a call, and processes them.
    async fn step(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        inbound: &mut Vec<u8>,
    ) -> Result<(), Closed> {
        let end = match self.association.user() {
            Some(_) => Instant::now() + limits::RPC_IDLE_MAX,
            None => self.since + limits::RPC_LOGON_TIME_MAX,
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
                0 => return Err(Closed::Eof),
                count => {
                    inbound.extend_from_slice(&chunk[..count]);
                    let processed = self.process(inbound).await;
                    // A refusal is sent before the connection is closed.
                    self.send(stream).await?;
                    return processed;
                }
            },
            () = sleep_until(end), if self.waiting.is_empty() => return Err(Closed::Idle),
        }
        self.send(stream).await
    }

    async fn send(&mut self, stream: &mut (impl AsyncWrite + Unpin)) -> Result<(), Closed> {
        let outbound = self.association.take_outbound();
        match timeout(SEND_MAX, stream.write_all(&outbound)).await {
            Ok(written) => Ok(written?),
            Err(_) => Err(Closed::Stalled),
        }
    }

    /// Processes every packet that is complete.
    async fn process(&mut self, inbound: &mut Vec<u8>) -> Result<(), Closed> {
        while let Some(length) = Pdu::length(inbound) {
            if length < HEADER {
                return Err(Broken::Malformed.into());
            }
            if inbound.len() < length {
                break;
            }
            let rest = inbound.split_off(length);
            let packet = std::mem::replace(inbound, rest);
            match self.association.receive(packet).await? {
                None => {}
                Some(Incoming::Call { id, interface, opnum, stub }) => {
                    let answer = calls::answer(
                        &self.node,
                        self.ends,
                        &self.association,
                        (interface, opnum),
                        &stub,
                    );
                    self.take(id, answer)?;
                }
                Some(Incoming::Cancelled(number)) => {
                    let cancelled = self.cancels.iter().filter(|(call, _)| call.number == number);
                    cancelled.for_each(|(_, cancel)| cancel.abort());
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, id: CallId, answer: Result<Answer, FaultStatus>) -> Result<(), Broken> {
        match answer {
            Err(status) => self.association.fault(id, status),
            Ok(Answer::Now(stub)) => self.association.respond(id, &stub)?,
            Ok(Answer::Notification { .. })
                if self.waiting.len() >= limits::RPC_CALLS_WAITING_MAX =>
            {
                let stub = notified(Err(NetStatus::NO_SYSTEM_RESOURCES));
                self.association.respond(id, &stub)?;
            }
            Ok(Answer::Notification { key, user }) => {
                let node = Arc::clone(&self.node);
                let (results, cancel) = abortable(async move {
                    let told = node.witness.notification(key, &user, &*node.clock).await;
                    notified(told.as_ref().map_err(|status| *status))
                });
                self.cancels.push((id, cancel));
                self.waiting.push(Box::pin(async move { (id, results.await.ok()) }));
            }
        }
        Ok(())
    }
}
