//! Verification of tickets by the system's MIT krb5.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_gssapi::{
    AcceptStep, EstablishedContext, GssError, GssLibrary, GssLoadError, PendingContext,
    TicketAcceptor,
};
use holdfast_proto::auth::kerberos_token;
use holdfast_proto::crypto::SessionKey;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use super::kerberos::{
    AuthenticatorId, KerberosTicket, KerberosVerifier, TicketError, TicketSigner, TicketStep,
    UnfinishedTicket,
};

/// The most threads that verify tickets at the same time. Each takes less than a millisecond.
const VERIFICATIONS_MAX: usize = 8;
/// How long a logon waits for the key of its ticket. While the password of the cluster's account is
/// changed, clients get tickets for the new key some seconds before the nodes have it.
const NEW_KEY_TIMEOUT: Duration = Duration::from_secs(10);

/// Types of authorization data that may stand outside AD-IF-RELEVANT. Any other type there may
/// restrict the ticket, which must then be refused (RFC 4120 5.2.6).
const KNOWN_AUTHORIZATION_TYPES: [i32; 9] = [
    1,   // AD-IF-RELEVANT
    4,   // AD-KDCIssued, which only grants rights
    8,   // AD-MANDATORY-FOR-KDC
    128, // AD-WIN2K-PAC
    129, // AD-ETYPE-NEGOTIATION
    141, // KERB_AUTH_DATA_TOKEN_RESTRICTIONS, ignored between hosts ([MS-KILE] 3.4.5.3)
    142, // KERB_AUTH_DATA_LOOPBACK, likewise
    143, // AD-AUTH-DATA-AP-OPTIONS
    144, // The name of the service as the client has spelt it
];

/// Why this node cannot verify tickets: the library or the keytab is missing or unusable.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct KerberosUnavailableError {
    reason: String,
}

impl KerberosUnavailableError {
    fn new(reason: impl std::fmt::Display) -> KerberosUnavailableError {
        KerberosUnavailableError { reason: reason.to_string() }
    }
}

/// The system's Kerberos library with the cluster's keytab.
#[derive(Debug)]
pub struct SystemKerberos {
    library: Result<GssLibrary, GssLoadError>,
    /// Verifies tickets, or the reason why none can be verified. Logons wait here for another
    /// keytab.
    acceptor: watch::Sender<Result<Arc<TicketAcceptor>, KerberosUnavailableError>>,
    verifications: Arc<Semaphore>,
}

impl Default for SystemKerberos {
    fn default() -> SystemKerberos {
        SystemKerberos {
            library: GssLibrary::load(),
            acceptor: watch::Sender::new(Err(KerberosUnavailableError::new(
                "this node has no keytab",
            ))),
            verifications: Arc::new(Semaphore::new(VERIFICATIONS_MAX)),
        }
    }
}

impl SystemKerberos {
    /// Uses this keytab from now on.
    pub fn set_keytab(&self, path: &Path) -> Result<(), KerberosUnavailableError> {
        let opened = match &self.library {
            Ok(library) => {
                TicketAcceptor::new(library, path).map_err(KerberosUnavailableError::new)
            }
            Err(error) => Err(KerberosUnavailableError::new(error)),
        };
        let opened = opened.map(Arc::new);
        self.acceptor.send_modify(|acceptor| *acceptor = opened.clone());
        opened.map(|_| ())
    }

    /// Accepts no more tickets, for this reason.
    pub fn disable(&self, why: &str) {
        self.acceptor.send_modify(|acceptor| *acceptor = Err(KerberosUnavailableError::new(why)));
    }

    /// Verifies a ticket with the keys that the node has now.
    async fn accept(
        &self,
        acceptor: Arc<TicketAcceptor>,
        token: Arc<[u8]>,
    ) -> Result<Result<TicketStep, GssError>, TicketError> {
        let permit = Arc::clone(&self.verifications).acquire_owned().await;
        // The library reads files, so that it must not run on a thread of the server.
        let verified = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            match acceptor.accept(&token) {
                Ok(step) => ticket_step(acceptor, step, &token).map(Ok),
                Err(error) => Ok(Err(error)),
            }
        });
        verified.await.map_err(|error| TicketError(error.to_string()))?
    }
}

#[async_trait]
impl KerberosVerifier for SystemKerberos {
    fn unavailable_reason(&self) -> Option<String> {
        self.acceptor.borrow().as_ref().err().map(ToString::to_string)
    }

    async fn verify(&self, token: Vec<u8>) -> Result<TicketStep, TicketError> {
        let token: Arc<[u8]> = token.into();
        let mut keytabs = self.acceptor.subscribe();
        let deadline = Instant::now() + NEW_KEY_TIMEOUT;
        loop {
            let acceptor =
                keytabs.borrow_and_update().clone().map_err(|error| TicketError(error.reason))?;
            let error = match self.accept(acceptor, Arc::clone(&token)).await? {
                Ok(step) => return Ok(step),
                Err(error) => error,
            };
            if !error.is_key_missing() || timeout_at(deadline, keytabs.changed()).await.is_err() {
                return rejection_step(error);
            }
        }
    }
}

/// Completes the verification of a first token that the library has accepted.
fn ticket_step(
    acceptor: Arc<TicketAcceptor>,
    step: AcceptStep,
    token: &[u8],
) -> Result<TicketStep, TicketError> {
    let request = kerberos_token::ap_request(token)
        .map_err(|error| TicketError(format!("its framing is malformed: {error}")))?;
    let content = acceptor.inspect(request).map_err(|error| TicketError(error.to_string()))?;
    let mut types = content.authorization_types.iter();
    if let Some(unknown) = types.find(|kind| !KNOWN_AUTHORIZATION_TYPES.contains(kind)) {
        return Err(TicketError(format!(
            "it has mandatory authorization data of the unknown type {unknown}"
        )));
    }
    let mut digest = [0; 16];
    digest.copy_from_slice(&Sha256::digest(&*content.identity)[..16]);
    let authenticator = AuthenticatorId { time: content.client_time.into(), digest };
    match step {
        AcceptStep::Complete(accepted) => {
            Ok(TicketStep::Verified(authenticator, ticket(*accepted)?))
        }
        AcceptStep::ContinueNeeded(mut context) => {
            let reply = std::mem::take(&mut context.reply);
            let pending = PendingTicket { acceptor, context: Mutex::new(context) };
            Ok(TicketStep::Unfinished(authenticator, reply, Box::new(pending)))
        }
    }
}

/// Passes an error token on only if the library has decrypted ticket and authenticator. Other error
/// tokens would show strangers which names and key versions the keytab has.
fn rejection_step(error: GssError) -> Result<TicketStep, TicketError> {
    if error.is_clock_skew() {
        let cause = TicketError(format!(
            "{error}: the clocks of client and server differ by more than 5 minutes"
        ));
        // A client that asks for no mutual authentication gets no token.
        return match kerberos_token::with_skew_recovery(&error.token) {
            Ok(token) => Ok(TicketStep::Recoverable(cause, token)),
            Err(_) => Err(cause),
        };
    }
    let cause = TicketError(error.to_string());
    match error.is_outside_lifetime() && !error.token.is_empty() {
        true => Ok(TicketStep::Recoverable(cause, error.token)),
        false => Err(cause),
    }
}

/// A ticket whose owner still has to answer a token.
#[derive(Debug)]
struct PendingTicket {
    acceptor: Arc<TicketAcceptor>,
    /// The lock lets references pass between threads, as for [`GssapiSigner`].
    context: Mutex<PendingContext>,
}

impl UnfinishedTicket for PendingTicket {
    /// Only the first token needs keys from a file, so that this does not block.
    fn finish(self: Box<Self>, token: &[u8]) -> Result<KerberosTicket, TicketError> {
        match self.acceptor.continue_accept(self.context.into_inner(), token) {
            Ok(AcceptStep::Complete(accepted)) => ticket(*accepted),
            Ok(AcceptStep::ContinueNeeded(_)) => {
                Err(TicketError("the client sends no end".to_owned()))
            }
            Err(error) => Err(TicketError(error.to_string())),
        }
    }
}

fn ticket(mut accepted: EstablishedContext) -> Result<KerberosTicket, TicketError> {
    let session_key = SessionKey::from_bytes(&accepted.session_key)
        .ok_or_else(|| TicketError("its session key is too long".to_owned()))?;
    Ok(KerberosTicket {
        client: std::mem::take(&mut accepted.client),
        session_key,
        pac: accepted.pac.take(),
        expires_at: accepted.expires_at,
        reply: std::mem::take(&mut accepted.reply),
        signer: Box::new(GssapiSigner(Mutex::new(accepted))),
    })
}

/// The lock lets references to a ticket pass between threads, which the library does not allow
/// otherwise.
#[derive(Debug)]
struct GssapiSigner(Mutex<EstablishedContext>);

impl TicketSigner for GssapiSigner {
    fn sign(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        self.0.get_mut().sign(message).ok()
    }

    fn verify(&mut self, message: &[u8], signature: &[u8]) -> bool {
        self.0.get_mut().verify(message, signature).is_ok()
    }

    fn seal(&mut self, message: &mut [u8], part: Range<usize>) -> Option<Vec<u8>> {
        self.0.get_mut().seal(message, part).ok()
    }

    fn unseal(&mut self, message: &mut [u8], part: Range<usize>, signature: &[u8]) -> bool {
        self.0.get_mut().unseal(message, part, signature).is_ok()
    }
}
