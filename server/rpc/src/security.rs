//! The security context of an association, over TCP or a pipe: the logon of its user, and the
//! protection of its packets ([MS-RPCE] 3.3.1.5.2). An association has at most one.

use std::ops::Range;

use holdfast_auth::{AuthAcceptor, AuthError, AuthStep, TicketSigner};
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::session::LoggedOnUser;
use holdfast_node::{Node, limits, logon};
use holdfast_proto::auth::ntlmv2::SessionSecurity;
use holdfast_proto::rpc::pdu::{AuthLevel, AuthType, SecTrailer, Verifier};
use tracing::info;

/// Length of an NTLM signature.
const NTLM_SIGNATURE_LENGTH: usize = 16;

/// Why an association cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum AssociationError {
    #[error("the client has violated the protocol")]
    Malformed,
    #[error("a signature is wrong or missing")]
    Signature,
    #[error("logon refused: {0}")]
    Refused(LogonError),
}

/// Why a logon for remote procedure calls is refused.
#[derive(Debug, thiserror::Error)]
pub enum LogonError {
    #[error("the packets would not be signed")]
    Unsigned,
    #[error("the cluster is not bootstrapped")]
    NotBootstrapped,
    #[error("the cluster has no leader")]
    NoLeader,
    #[error("the client does not offer extended session security")]
    NoExtendedSessionSecurity,
    #[error("the user is not that of the SMB session")]
    OtherUser,
    #[error(transparent)]
    Auth(#[from] AuthError),
}

/// State of the security context.
#[derive(Debug)]
pub enum RpcSecurity {
    /// The client has sent no token.
    None,
    /// The client has to send another token.
    InProgress { trailer: SecTrailer, acceptor: AuthAcceptor },
    /// The user has logged on.
    Established(Box<SecurityContext>),
}

/// A user who has logged on, and the keys for the packets.
#[derive(Debug)]
pub struct SecurityContext {
    trailer: SecTrailer,
    user: LoggedOnUser,
    keys: PacketKeys,
}

#[derive(Debug)]
enum PacketKeys {
    /// The keys for packets of the client, and for those to the client.
    Ntlm(SessionSecurity, SessionSecurity),
    /// The key of a ticket, and the length of its signatures: that of the client's last one.
    Kerberos(Box<dyn TicketSigner>, usize),
}

impl PacketKeys {
    fn open(&mut self, message: &mut [u8], sealed: Option<Range<usize>>, signature: &[u8]) -> bool {
        match (self, sealed) {
            (PacketKeys::Ntlm(inbound, _), Some(part)) => inbound.unseal(message, part, signature),
            (PacketKeys::Ntlm(inbound, _), None) => inbound.verify(message, signature),
            (PacketKeys::Kerberos(keys, length), sealed) => {
                *length = signature.len();
                match sealed {
                    Some(part) => keys.unseal(message, part, signature),
                    None => keys.verify(message, signature),
                }
            }
        }
    }

    fn protect(&mut self, message: &mut [u8], sealed: Option<Range<usize>>) -> Option<Vec<u8>> {
        match (self, sealed) {
            (PacketKeys::Ntlm(_, outbound), Some(part)) => {
                outbound.seal(message, part).map(Vec::from)
            }
            (PacketKeys::Ntlm(_, outbound), None) => Some(outbound.sign(message).to_vec()),
            (PacketKeys::Kerberos(keys, _), Some(part)) => keys.seal(message, part),
            (PacketKeys::Kerberos(keys, _), None) => keys.sign(message),
        }
    }

    fn signature_length(&self) -> usize {
        match self {
            PacketKeys::Ntlm(..) => NTLM_SIGNATURE_LENGTH,
            PacketKeys::Kerberos(_, length) => *length,
        }
    }
}

impl RpcSecurity {
    /// True if the provider is known, and the level at least signs packets.
    pub fn supports(trailer: SecTrailer) -> bool {
        let providers = [AuthType::GSS_NEGOTIATE, AuthType::WINNT, AuthType::GSS_KERBEROS];
        let levels = [AuthLevel::PACKET_INTEGRITY, AuthLevel::PACKET_PRIVACY];
        providers.contains(&trailer.auth_type) && levels.contains(&trailer.level)
    }

    /// How packets are protected.
    pub fn level(&self) -> AuthLevel {
        match self {
            RpcSecurity::Established(context) => context.trailer.level,
            RpcSecurity::None | RpcSecurity::InProgress { .. } => AuthLevel::NONE,
        }
    }

    /// Processes a token, and returns that for the client. After a refusal the connection has to be
    /// closed.
    pub async fn step(
        &mut self,
        node: &Node,
        trailer: SecTrailer,
        token: &[u8],
    ) -> Result<Vec<u8>, AssociationError> {
        let acceptor = match std::mem::replace(self, RpcSecurity::None) {
            RpcSecurity::None => AuthAcceptor::default(),
            RpcSecurity::InProgress { trailer: first_trailer, acceptor }
                if first_trailer == trailer =>
            {
                acceptor
            }
            RpcSecurity::InProgress { .. } | RpcSecurity::Established(_) => {
                return Err(AssociationError::Malformed);
            }
        };
        if !RpcSecurity::supports(trailer) {
            return Err(AssociationError::Refused(LogonError::Unsigned));
        }
        match accept(node, trailer, acceptor, token).await {
            Ok((security, reply)) => {
                *self = security;
                Ok(reply)
            }
            Err(error) => {
                // An attacker who guesses passwords has to wait for each result.
                tokio::time::sleep(limits::LOGON_DELAY).await;
                Err(AssociationError::Refused(error))
            }
        }
    }

    /// The user who has logged on.
    pub fn user(&self) -> Option<&LoggedOnUser> {
        match self {
            RpcSecurity::Established(context) => Some(&context.user),
            RpcSecurity::None | RpcSecurity::InProgress { .. } => None,
        }
    }

    /// Checks and decrypts a request. Before a logon, requests have no signature.
    #[must_use]
    pub fn open(&mut self, packet: &mut [u8], verifier: Option<&Verifier>) -> bool {
        match (self, verifier) {
            (RpcSecurity::None, None) => true,
            (RpcSecurity::Established(context), Some(verifier))
                if verifier.trailer == context.trailer =>
            {
                let (message, signature) = packet.split_at_mut(verifier.value);
                let sealed = context.sealed(&verifier.stub);
                context.keys.open(message, sealed, signature)
            }
            _ => false,
        }
    }

    /// Number of bytes that the protection of a response needs.
    pub fn overhead(&self) -> usize {
        match self {
            RpcSecurity::Established(context) => Verifier::ROOM + context.keys.signature_length(),
            RpcSecurity::None | RpcSecurity::InProgress { .. } => 0,
        }
    }

    /// Signs a response, and encrypts it if the client requested that. False if the key cannot do
    /// so.
    #[must_use]
    pub fn protect(&mut self, packet: &mut Vec<u8>) -> bool {
        let RpcSecurity::Established(context) = self else { return true };
        let length = context.keys.signature_length();
        let verifier = Verifier::append(packet, context.trailer, length);
        let signature = context.keys.protect(packet, context.sealed(&verifier.stub));
        packet.extend(signature.iter().flatten());
        signature.is_some_and(|signature| signature.len() == length)
    }
}

impl SecurityContext {
    /// The part of a packet that is encrypted.
    fn sealed(&self, stub: &Range<usize>) -> Option<Range<usize>> {
        (self.trailer.level == AuthLevel::PACKET_PRIVACY).then(|| stub.clone())
    }
}

async fn accept(
    node: &Node,
    trailer: SecTrailer,
    mut acceptor: AuthAcceptor,
    token: &[u8],
) -> Result<(RpcSecurity, Vec<u8>), LogonError> {
    let identity =
        ServerIdentity::from_state(&node.cluster.state()).ok_or(LogonError::NotBootstrapped)?;
    let no_leader = |_| LogonError::NoLeader;
    let step = logon::step(node, &identity, &mut acceptor, token).await;
    let (logged_on, keys) = match step.map_err(no_leader)?? {
        AuthStep::Continue(reply) => {
            return Ok((RpcSecurity::InProgress { trailer, acceptor }, reply));
        }
        AuthStep::Retry(error, reply) => {
            info!(%error, "logon for remote procedure calls refused: the client may try again");
            tokio::time::sleep(limits::LOGON_DELAY).await;
            return Ok((RpcSecurity::InProgress { trailer, acceptor }, reply));
        }
        AuthStep::Claim(claim) => {
            let judged = logon::authenticate_ntlm(node, &identity, &claim).await;
            let logged_on = judged.map_err(no_leader)??;
            let keys = claim.packet_security(&logged_on.verified);
            let keys = keys.ok_or(LogonError::NoExtendedSessionSecurity)?;
            (logged_on, PacketKeys::Ntlm(keys.0, keys.1))
        }
        AuthStep::Authenticated(ticket, token) => {
            let judged = logon::authenticate_ticket(node, &identity, &ticket, &token).await;
            (judged.map_err(no_leader)??, PacketKeys::Kerberos(ticket.signer, 0))
        }
        AuthStep::Anonymous(_) => return Err(AuthError::Anonymous.into()),
        AuthStep::Ticket(_) => return Err(AuthError::OutOfOrder.into()),
    };
    info!(user = %logged_on.user.name, "logged on for remote procedure calls");
    let context = SecurityContext { trailer, user: logged_on.user, keys };
    Ok((RpcSecurity::Established(Box::new(context)), logged_on.verified.token))
}
