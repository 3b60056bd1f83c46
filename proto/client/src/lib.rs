//! The SMB client of `holdfast bench` and of the runners, and what the simulator's clients share with it. It knows
//! wire formats alone, so that all of them can disagree with the server.
//!
//! [`connection::Connection`] is a connection over a socket. The simulator's caching clients have their own.
//! [`Logon`] brings either to a share.

pub mod connection;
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

pub use logon::{LoggedOn, Logon, LogonError, LogonStep};
pub use offer::{Negotiated, Offer};

/// A response: its header and the whole message.
#[derive(Clone, Debug)]
pub struct Answer {
    pub header: Header,
    pub message: Bytes,
}

/// The outcome of a request is unknown: the connection ended, or no response arrived in time.
#[derive(Clone, Copy, Debug)]
pub struct NoAnswer;

/// Time limits for a response.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    pub answer: Duration,
    /// Time limit after an interim response.
    pub pending: Duration,
    /// If an operation is pending when the time is over, cancel it by CANCEL before giving up.
    pub cancel: bool,
}

/// A request on its way.
#[derive(Debug)]
pub struct Sent {
    /// Its message id.
    pub id: u64,
    /// The message as it was sent.
    pub message: Bytes,
    /// Interim responses and the final one. Ends with the connection.
    pub answers: mpsc::UnboundedReceiver<Answer>,
}

/// A connection to a server. [`Logon`] and the clients' operations use it.
pub trait Exchange: Sync {
    /// Sends related requests in one frame once there are credits for them, which must come within `limit`.
    fn send_all(
        &self,
        requests: &[Request],
        envelope: Envelope,
        limit: Duration,
    ) -> impl Future<Output = Result<Vec<Sent>, NoAnswer>> + Send;

    /// Asks the server to cancel a request. `async_id` is that of its interim response.
    fn cancel(&self, id: u64, async_id: Option<u64>, envelope: Envelope);

    /// Ignores the response to a request, should it still come.
    fn forget(&self, id: u64);

    /// Closes the connection. Waiting requests get no response.
    fn close(&self);

    /// Signs every message from now on. Lease breaks are acknowledged with these header fields.
    fn sign_with(&self, key: SigningKey, acknowledging: Envelope);

    /// Encrypts every message from now on. [`Logon`] calls this only if its offer has ciphers.
    fn encrypt_with(&self, _session: SessionId, _keys: &CipherKeys) {
        self.bad("encryption, which this client did not offer".to_owned());
    }

    /// Sets the tree connect for acknowledgements of lease breaks.
    fn acknowledge_on(&self, tree: u32);

    /// Reports a response that no server may send.
    fn bad(&self, what: String);

    /// Sends a request once there is a credit for it, which must come within `limit`.
    fn send(
        &self,
        request: &Request,
        envelope: Envelope,
        limit: Duration,
    ) -> impl Future<Output = Result<Sent, NoAnswer>> + Send {
        async move {
            let sent = self.send_all(std::slice::from_ref(request), envelope, limit).await?;
            sent.into_iter().next().ok_or(NoAnswer)
        }
    }

    /// Sends a request and waits for its final response. Also returns the message as it was sent.
    fn exchange(
        &self,
        request: &Request,
        envelope: Envelope,
        patience: Patience,
    ) -> impl Future<Output = Result<(Answer, Bytes), NoAnswer>> + Send {
        async move {
            let sent = self.send(request, envelope, patience.answer).await?;
            self.final_answer(sent, envelope, patience).await
        }
    }

    /// Waits for the final response to a request. Also returns the message as it was sent.
    fn final_answer(
        &self,
        sent: Sent,
        envelope: Envelope,
        patience: Patience,
    ) -> impl Future<Output = Result<(Answer, Bytes), NoAnswer>> + Send {
        async move {
            let Sent { id, message, mut answers } = sent;
            let mut deadline = Instant::now() + patience.answer;
            let mut pending = None;
            let mut cancelled = false;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                match timeout(left, answers.recv()).await {
                    Ok(Some(answer)) if answer.header.status == NtStatus::PENDING => {
                        if pending.is_some() {
                            self.bad("two interim responses".to_owned());
                        }
                        pending = answer.header.async_id();
                        deadline = Instant::now() + patience.pending;
                    }
                    Ok(Some(answer)) => return Ok((answer, message)),
                    Ok(None) => return Err(NoAnswer),
                    Err(_) if patience.cancel && pending.is_some() && !cancelled => {
                        cancelled = true;
                        self.cancel(id, pending, envelope);
                        deadline = Instant::now() + patience.answer;
                    }
                    Err(_) => {
                        self.forget(id);
                        return Err(NoAnswer);
                    }
                }
            }
        }
    }

    /// Like [`Exchange::exchange`], but decodes the response. One that cannot be decoded is reported, and the
    /// connection is closed.
    fn ask(
        &self,
        request: &Request,
        envelope: Envelope,
        patience: Patience,
    ) -> impl Future<Output = Result<(NtStatus, Response), NoAnswer>> + Send {
        async move {
            let (answer, _) = self.exchange(request, envelope, patience).await?;
            decoded(self, request.opcode(), &answer)
        }
    }

    /// Sends related requests in one frame, and waits for their responses. Every request after the first one uses
    /// the open of the CREATE before it if its file id is [`FileId::ANY`](holdfast_proto::types::FileId).
    fn ask_compound(
        &self,
        requests: &[Request],
        envelope: Envelope,
        patience: Patience,
    ) -> impl Future<Output = Result<Vec<(NtStatus, Response)>, NoAnswer>> + Send {
        async move {
            let mut answers = Vec::with_capacity(requests.len());
            let sent = self.send_all(requests, envelope, patience.answer).await?;
            for (request, sent) in requests.iter().zip(sent) {
                let (answer, _) = self.final_answer(sent, envelope, patience).await?;
                answers.push(decoded(self, request.opcode(), &answer)?);
            }
            Ok(answers)
        }
    }
}

/// Decodes the response to a request. One that cannot be decoded is reported, and the connection is closed.
fn decoded(
    connection: &(impl Exchange + ?Sized),
    opcode: Opcode,
    answer: &Answer,
) -> Result<(NtStatus, Response), NoAnswer> {
    match Response::decode(&answer.header, &answer.message) {
        Ok(response) => Ok((answer.header.status, response)),
        Err(error) => {
            connection.bad(format!("{opcode:?} is answered by what is no message: {error}"));
            connection.close();
            Err(NoAnswer)
        }
    }
}

/// Random numbers for salts, challenges and keys.
pub trait Random: Send {
    fn fill(&mut self, bytes: &mut [u8]);

    fn next_u64(&mut self) -> u64;
}
