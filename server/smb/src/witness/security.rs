//! The security context of a connection: the logon of its user, and the protection of its packets
//! ([MS-RPCE] 3.3.1.5.2). A connection has at most one.

use std::ops::Range;

use holdfast_node::Node;
use holdfast_node::auth::{Acceptor, AuthError, Signatures, Step};
use holdfast_node::limits;
use holdfast_node::logon;
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::session::LoggedOnUser;
use holdfast_proto::auth::ntlmv2::SessionSecurity;
use holdfast_proto::rpc::pdu::{AuthLevel, AuthType, SecTrailer, Verifier};
use tracing::info;

use super::association::Broken;

/// Length of an NTLM signature.
const NTLM_SIGNATURE: usize = 16;

/// State of the security context.
#[derive(Debug)]
pub(super) enum Security {
    /// The client has sent no token.
    None,
    /// The client has to send another token.
    Begun { trailer: SecTrailer, acceptor: Acceptor },
    /// The user has logged on.
    On(Box<Context>),
}

/// A user who has logged on, and the keys for the packets.
#[derive(Debug)]
pub(super) struct Context {
    trailer: SecTrailer,
    user: LoggedOnUser,
    keys: Keys,
}

#[derive(Debug)]
enum Keys {
    /// The keys for packets of the client, and for those to the client.
    Ntlm(SessionSecurity, SessionSecurity),
    /// The key of a ticket, and the length of its signatures: that of the client's last one.
    Kerberos(Box<dyn Signatures>, usize),
}

impl Keys {
    fn open(&mut self, message: &mut [u8], sealed: Option<Range<usize>>, signature: &[u8]) -> bool {
        match (self, sealed) {
            (Keys::Ntlm(inbound, _), Some(part)) => inbound.unseal(message, part, signature),
            (Keys::Ntlm(inbound, _), None) => inbound.verify(message, signature),
            (Keys::Kerberos(keys, length), sealed) => {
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
            (Keys::Ntlm(_, outbound), Some(part)) => outbound.seal(message, part).map(Vec::from),
            (Keys::Ntlm(_, outbound), None) => Some(outbound.sign(message).to_vec()),
            (Keys::Kerberos(keys, _), Some(part)) => keys.seal(message, part),
            (Keys::Kerberos(keys, _), None) => keys.sign(message),
        }
    }

    fn signature_length(&self) -> usize {
        match self {
            Keys::Ntlm(..) => NTLM_SIGNATURE,
            Keys::Kerberos(_, length) => *length,
        }
    }
}

impl Security {
    /// Processes a token, and returns that for the client. After a refusal the connection has to be closed.
    pub(super) async fn step(
        &mut self,
        node: &Node,
        trailer: SecTrailer,
        token: &[u8],
    ) -> Result<Vec<u8>, Broken> {
        let acceptor = match std::mem::replace(self, Security::None) {
            Security::None => Acceptor::default(),
            Security::Begun { trailer: begun, acceptor } if begun == trailer => acceptor,
            Security::Begun { .. } | Security::On(_) => return Err(Broken::Malformed),
        };
        let is_known = [AuthType::GSS_NEGOTIATE, AuthType::WINNT, AuthType::GSS_KERBEROS]
            .contains(&trailer.auth_type);
        let levels = [AuthLevel::PACKET_INTEGRITY, AuthLevel::PACKET_PRIVACY];
        if !is_known || !levels.contains(&trailer.level) {
            return Err(Broken::Refused("the packets would not be signed".to_owned()));
        }
        match accept(node, trailer, acceptor, token).await {
            Ok((security, reply)) => {
                *self = security;
                Ok(reply)
            }
            Err(why) => {
                // Somebody who guesses passwords has to wait for each result.
                tokio::time::sleep(limits::LOGON_DELAY).await;
                Err(Broken::Refused(why))
            }
        }
    }

    /// The user who has logged on.
    pub(super) fn user(&self) -> Option<&LoggedOnUser> {
        match self {
            Security::On(context) => Some(&context.user),
            Security::None | Security::Begun { .. } => None,
        }
    }

    /// Checks and decrypts a request. Before a logon, requests have no signature.
    #[must_use]
    pub(super) fn open(&mut self, packet: &mut [u8], verifier: Option<&Verifier>) -> bool {
        match (self, verifier) {
            (Security::None, None) => true,
            (Security::On(context), Some(verifier)) if verifier.trailer == context.trailer => {
                let (message, signature) = packet.split_at_mut(verifier.value);
                let sealed = context.sealed(&verifier.stub);
                context.keys.open(message, sealed, signature)
            }
            _ => false,
        }
    }

    /// Room that the protection of a response needs.
    pub(super) fn room(&self) -> usize {
        match self {
            Security::On(context) => Verifier::ROOM + context.keys.signature_length(),
            Security::None | Security::Begun { .. } => 0,
        }
    }

    /// Signs a response, and encrypts it if the client requested that. False if the key cannot do so.
    #[must_use]
    pub(super) fn protect(&mut self, packet: &mut Vec<u8>) -> bool {
        let Security::On(context) = self else { return true };
        let length = context.keys.signature_length();
        let verifier = Verifier::append(packet, context.trailer, length);
        let signature = context.keys.protect(packet, context.sealed(&verifier.stub));
        packet.extend(signature.iter().flatten());
        signature.is_some_and(|signature| signature.len() == length)
    }
}

impl Context {
    /// The part of a packet that is encrypted.
    fn sealed(&self, stub: &Range<usize>) -> Option<Range<usize>> {
        (self.trailer.level == AuthLevel::PACKET_PRIVACY).then(|| stub.clone())
    }
}

async fn accept(
    node: &Node,
    trailer: SecTrailer,
    mut acceptor: Acceptor,
    token: &[u8],
) -> Result<(Security, Vec<u8>), String> {
    let text = |error: AuthError| error.to_string();
    let identity = ServerIdentity::of(&node.cluster.state()).ok_or("the cluster is not founded")?;
    let no_leader = |_| "the cluster has no leader";
    let step = logon::step(node, &identity, &mut acceptor, token).await;
    let (logged_on, keys) = match step.map_err(no_leader)?.map_err(text)? {
        Step::Continue(reply) => return Ok((Security::Begun { trailer, acceptor }, reply)),
        Step::Retry(error, reply) => {
            info!(%error, "logon to the witness service refused: the client may try again");
            tokio::time::sleep(limits::LOGON_DELAY).await;
            return Ok((Security::Begun { trailer, acceptor }, reply));
        }
        Step::Claim(claim) => {
            let judged = logon::judge(node, &identity, &claim).await;
            let logged_on = judged.map_err(no_leader)?.map_err(text)?;
            let keys = claim.packet_security(&logged_on.verified);
            let keys = keys.ok_or("the client does not offer extended session security")?;
            (logged_on, Keys::Ntlm(keys.0, keys.1))
        }
        Step::Proven(ticket, token) => {
            let judged = logon::judge_ticket(node, &identity, &ticket, &token).await;
            (judged.map_err(no_leader)?.map_err(text)?, Keys::Kerberos(ticket.signatures, 0))
        }
        Step::Nobody(_) => return Err(text(AuthError::Anonymous)),
        Step::Ticket(_) => return Err(text(AuthError::OutOfOrder)),
    };
    info!(user = %logged_on.user.name, "logged on to the witness service");
    let context = Context { trailer, user: logged_on.user, keys };
    Ok((Security::On(Box::new(context)), logged_on.verified.token))
}
