//! The SMB client of `holdfast bench` and of the test runners, and the parts that the simulator's clients share with
//! it. It depends only on the wire formats, so that it can detect mistakes of the server.
//!
//! [`connection::ClientConnection`] is a connection over a socket. The simulator's caching clients have their own.
//! [`LogonAttempt`] connects either to a share.

pub mod connection;
mod credits;
mod logon;
mod offer;

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::crypto::{CipherKeys, SigningKey};
use holdfast_proto::header::Header;
use holdfast_proto::msg::{Envelope, Request, Response};
use holdfast_proto::types::SessionId;
use holdfast_proto::{NtStatus, Opcode};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

pub use credits::CreditAccount;
pub use logon::{LogonAttempt, LogonError, LogonStep, ShareSession};
pub use offer::{ClientOffer, NegotiatedParameters};

/// A response: its header and the whole message.
#[derive(Clone, Debug)]
pub struct RawResponse {
    pub header: Header,
    pub message: Bytes,
}

/// The outcome of a request is unknown: the connection ended, or no response arrived in time.
#[derive(Clone, Copy, Debug)]
pub struct NoResponse;

/// Timeouts for a response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseTimeouts {
    pub response: Duration,
    /// Timeout after an interim response.
    pub after_interim: Duration,
    /// If the timeout expires after an interim response, send CANCEL and wait once more.
    pub cancel_on_timeout: bool,
}

/// A request in flight.
#[derive(Debug)]
pub struct SentRequest {
    /// Its message id.
    pub message_id: u64,
    /// The message as it was sent.
    pub message: Bytes,
    /// Interim responses and the final one. Ends with the connection.
    pub responses: mpsc::UnboundedReceiver<RawResponse>,
}

/// A connection to a server. [`LogonAttempt`] and the clients' operations use it.
pub trait SmbConnection: Sync {
    /// Sends related requests in one frame once there are credits for them, which must come within `limit`.
    fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> impl Future<Output = Result<Vec<SentRequest>, NoResponse>> + Send;

    /// Asks the server to cancel a request. `async_id` is that of its interim response.
    fn cancel(&self, message_id: u64, async_id: Option<u64>, envelope: Envelope);

    /// Stops waiting for a request. A late response is ignored.
    fn abandon(&self, message_id: u64);

    /// Closes the connection. Waiting requests get no response.
    fn close(&self);

    /// Signs every message from now on. Lease breaks are acknowledged with these header fields.
    fn enable_signing(&self, key: SigningKey, acknowledgment_envelope: Envelope);

    /// Encrypts every message from now on. [`LogonAttempt`] calls this only if its offer has ciphers.
    fn enable_encryption(&self, _session: SessionId, _keys: &CipherKeys) {
        self.report_violation("encryption, which this client did not offer".to_owned());
    }

    /// Sets the tree connect for acknowledgements of lease breaks.
    fn set_acknowledgment_tree(&self, tree: u32);

    /// Reports a protocol violation by the server.
    fn report_violation(&self, description: String);

    /// Sends a request once there is a credit for it, which must come within `limit`.
    fn send(
        &self,
        request: &Request,
        envelope: Envelope,
        limit: Duration,
    ) -> impl Future<Output = Result<SentRequest, NoResponse>> + Send {
        async move {
            let sent = self.send_all(std::slice::from_ref(request), envelope, limit).await?;
            sent.into_iter().next().ok_or(NoResponse)
        }
    }

    /// Sends a request and waits for its final response. Also returns the message as it was sent.
    fn exchange(
        &self,
        request: &Request,
        envelope: Envelope,
        timeouts: ResponseTimeouts,
    ) -> impl Future<Output = Result<(RawResponse, Bytes), NoResponse>> + Send {
        async move {
            let sent = self.send(request, envelope, timeouts.response).await?;
            self.final_response(sent, envelope, timeouts).await
        }
    }

    /// Waits for the final response to a request. Also returns the message as it was sent.
    fn final_response(
        &self,
        sent: SentRequest,
        envelope: Envelope,
        timeouts: ResponseTimeouts,
    ) -> impl Future<Output = Result<(RawResponse, Bytes), NoResponse>> + Send {
        async move {
            let SentRequest { message_id, message, mut responses } = sent;
            let mut deadline = Instant::now() + timeouts.response;
            let mut async_id = None;
            let mut cancelled = false;
            loop {
                let remaining = deadline.saturating_duration_since(Instant::now());
                match timeout(remaining, responses.recv()).await {
                    Ok(Some(raw_response)) if raw_response.header.status == NtStatus::PENDING => {
                        if async_id.is_some() {
                            self.report_violation("two interim responses".to_owned());
                        }
                        async_id = raw_response.header.async_id();
                        deadline = Instant::now() + timeouts.after_interim;
                    }
                    Ok(Some(raw_response)) => return Ok((raw_response, message)),
                    Ok(None) => return Err(NoResponse),
                    Err(_) if timeouts.cancel_on_timeout && async_id.is_some() && !cancelled => {
                        cancelled = true;
                        self.cancel(message_id, async_id, envelope);
                        deadline = Instant::now() + timeouts.response;
                    }
                    Err(_) => {
                        self.abandon(message_id);
                        return Err(NoResponse);
                    }
                }
            }
        }
    }

    /// Like [`SmbConnection::exchange`], but decodes the response. One that cannot be decoded is reported, and the
    /// connection is closed.
    fn request(
        &self,
        request: &Request,
        envelope: Envelope,
        timeouts: ResponseTimeouts,
    ) -> impl Future<Output = Result<(NtStatus, Response), NoResponse>> + Send {
        async move {
            let (raw_response, _) = self.exchange(request, envelope, timeouts).await?;
            decode_response(self, request.opcode(), &raw_response)
        }
    }

    /// Sends related requests in one frame, and waits for their responses. Every request after the first one uses
    /// the open of the CREATE before it if its file id is [`FileId::ANY`](holdfast_proto::types::FileId).
    fn request_compound(
        &self,
        requests: &[Request],
        envelope: Envelope,
        timeouts: ResponseTimeouts,
    ) -> impl Future<Output = Result<Vec<(NtStatus, Response)>, NoResponse>> + Send {
        async move {
            let mut responses = Vec::with_capacity(requests.len());
            let sent = self.send_all(requests, envelope, timeouts.response).await?;
            for (request, sent) in requests.iter().zip(sent) {
                let (raw_response, _) = self.final_response(sent, envelope, timeouts).await?;
                responses.push(decode_response(self, request.opcode(), &raw_response)?);
            }
            Ok(responses)
        }
    }
}

/// Decodes the response to a request. One that cannot be decoded is reported, and the connection is closed.
fn decode_response(
    connection: &(impl SmbConnection + ?Sized),
    opcode: Opcode,
    raw_response: &RawResponse,
) -> Result<(NtStatus, Response), NoResponse> {
    match Response::decode(&raw_response.header, &raw_response.message) {
        Ok(response) => Ok((raw_response.header.status, response)),
        Err(error) => {
            connection.report_violation(format!("a malformed response to {opcode:?}: {error}"));
            connection.close();
            Err(NoResponse)
        }
    }
}

/// Random numbers for salts, challenges and keys.
pub trait RandomSource: Send {
    fn fill(&mut self, bytes: &mut [u8]);

    fn next_u64(&mut self) -> u64;
}
