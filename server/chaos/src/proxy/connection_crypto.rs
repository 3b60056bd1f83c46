//! The keys of the sessions on a connection, which follow from the passwords of the cluster's users
//! and from the messages of the logon. With them, the proxy reads encrypted frames, and changes
//! messages like an SMB server.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use holdfast_client::NegotiatedParameters;
use holdfast_proto::NtStatus;
use holdfast_proto::Opcode;
use holdfast_proto::auth::ntlmssp::{Authenticate, Challenge, ResponseKind};
use holdfast_proto::auth::ntlmv2::{Exchange, NtHash, verify};
use holdfast_proto::auth::spnego::{self, Token};
use holdfast_proto::crypto::{EncryptionKey, Key128, PreauthHash, Sender, SessionKeys, SigningKey};
use holdfast_proto::frame::compound::{self, Part};
use holdfast_proto::frame::{FrameKind, TRANSFORM_HEADER_SIZE, TransformHeader};
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::msg::{Message, Request, Response, SessionSetupRequest, SessionSetupResponse};
use holdfast_proto::types::{Dialect, SessionId};

/// More messages than any client puts into a frame.
const COMPOUND_MAX: usize = 256;
/// Position of NextCommand in a header.
const NEXT_COMMAND: std::ops::Range<usize> = 20..24;
/// Position of the signature in the transform header.
const TRANSFORM_SIGNATURE: std::ops::Range<usize> = 4..20;

/// The messages of a frame.
pub struct DecodedFrame {
    pub messages: Vec<Part>,
    /// The header of an encrypted frame.
    transform: Option<TransformHeader>,
}

impl DecodedFrame {
    /// The session of the frame. Related requests after the first one may leave it out.
    pub fn session(&self) -> SessionId {
        self.messages.first().map_or(SessionId(0), |message| message.header.session_id)
    }
}

/// A logon that is under way.
struct PendingLogon {
    preauth: PreauthHash,
    negotiate: Vec<u8>,
    challenge: Vec<u8>,
    authenticate: Vec<u8>,
}

struct ProxySessionKeys {
    signing: SigningKey,
    to_server: Option<EncryptionKey>,
    to_client: Option<EncryptionKey>,
}

/// The negotiated algorithms and the session keys of one connection.
pub struct ConnectionCrypto {
    pub nt_hashes: Vec<NtHash>,
    negotiated: Option<NegotiatedParameters>,
    preauth: PreauthHash,
    /// First requests of logons, by message id. The response names the session.
    first_requests: BTreeMap<u64, Bytes>,
    logons: BTreeMap<SessionId, PendingLogon>,
    sessions: BTreeMap<SessionId, ProxySessionKeys>,
}

impl ConnectionCrypto {
    /// Creates the state of a new connection. `nt_hashes` are those of the passwords that clients may use.
    pub fn new(nt_hashes: Vec<NtHash>) -> ConnectionCrypto {
        ConnectionCrypto {
            nt_hashes,
            negotiated: None,
            preauth: PreauthHash::ZERO,
            first_requests: BTreeMap::new(),
            logons: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }

    /// True if a client has just authenticated with a password that is not among `nt_hashes`.
    pub fn lacks_password(&self) -> bool {
        let mut logons = self.logons.values().filter(|logon| !logon.authenticate.is_empty());
        logons.any(|logon| self.nt_hashes.iter().all(|hash| logon.session_key(hash).is_none()))
    }

    /// The messages of a frame. None if it is not SMB 2, or of a session whose keys are unknown.
    pub fn decode(&self, frame: &Bytes, sender: Sender) -> Option<DecodedFrame> {
        match FrameKind::of(frame) {
            FrameKind::Smb2 => {
                let messages = compound::split(frame, COMPOUND_MAX).ok()?;
                Some(DecodedFrame { messages, transform: None })
            }
            FrameKind::Encrypted => {
                let (header, sealed) = TransformHeader::decode(frame).ok()?;
                let key = self.cipher(header.session_id, sender)?;
                let mut data = BytesMut::from(&sealed[..]);
                key.open(&header.authenticated_data(), &mut data, &header.signature).ok()?;
                let messages = compound::split(&data.freeze(), COMPOUND_MAX).ok()?;
                Some(DecodedFrame { messages, transform: Some(header) })
            }
            FrameKind::Compressed | FrameKind::Smb1 | FrameKind::Unknown => None,
        }
    }

    /// Puts changed messages into a frame like that of `original`, signed or encrypted as that was.
    /// None if the keys are unknown.
    ///
    /// An encrypted frame keeps its nonce. Its original must therefore not be sent as well.
    pub fn encode(
        &self,
        original: &DecodedFrame,
        mut messages: Vec<Vec<u8>>,
        sender: Sender,
    ) -> Option<Bytes> {
        let last = messages.len().saturating_sub(1);
        for (index, message) in messages.iter_mut().enumerate() {
            let next = if index == last { 0 } else { message.len().next_multiple_of(8) };
            if index < last {
                message.resize(next, 0);
            }
            message[NEXT_COMMAND].copy_from_slice(&u32::try_from(next).ok()?.to_le_bytes());
        }
        if let Some(transform) = original.transform {
            return self.encrypt(transform, &messages.concat(), sender);
        }
        for message in &mut messages {
            let header = Header::decode(message).ok()?;
            if header.flags.contains(HeaderFlags::SIGNED) {
                let keys = self.sessions.get(&original.session())?;
                keys.signing.sign_message(sender, message).then_some(())?;
            }
        }
        Some(messages.concat().into())
    }

    fn encrypt(&self, mut header: TransformHeader, plain: &[u8], sender: Sender) -> Option<Bytes> {
        let key = self.cipher(header.session_id, sender)?;
        header.original_message_size = u32::try_from(plain.len()).ok()?;
        let mut frame = header.to_bytes().to_vec();
        frame.extend_from_slice(plain);
        let signature = key.seal(&header.authenticated_data(), &mut frame[TRANSFORM_HEADER_SIZE..]);
        frame[TRANSFORM_SIGNATURE].copy_from_slice(&signature);
        Some(frame.into())
    }

    fn cipher(&self, session: SessionId, sender: Sender) -> Option<&EncryptionKey> {
        let keys = self.sessions.get(&session)?;
        match sender {
            Sender::Client => keys.to_server.as_ref(),
            Sender::Server => keys.to_client.as_ref(),
        }
    }

    /// Updates the state from a request before it is forwarded.
    pub fn observe_request(&mut self, part: &Part) {
        let session = part.header.session_id;
        match part.header.command {
            Opcode::NEGOTIATE => self.preauth.update(&part.message),
            Opcode::SESSION_SETUP if session == SessionId(0) => {
                self.first_requests.insert(part.header.message_id, part.message.clone());
            }
            Opcode::SESSION_SETUP => {
                // Reauthentication of an established session keeps its keys ([MS-SMB2] 3.2.5.3.2).
                if let Some(logon) = self.logons.get_mut(&session) {
                    logon.preauth.update(&part.message);
                    logon.record_client_token(&part.message);
                }
            }
            _ => {}
        }
    }

    /// Updates the state from a response before it is forwarded.
    pub fn observe_response(&mut self, part: &Part) {
        match part.header.command {
            Opcode::NEGOTIATE => self.observe_negotiate(part),
            Opcode::SESSION_SETUP => self.observe_session_setup(part),
            Opcode::LOGOFF => drop(self.sessions.remove(&part.header.session_id)),
            _ => {}
        }
    }

    fn observe_negotiate(&mut self, part: &Part) {
        let Ok(Response::Negotiate(response)) = Response::decode(&part.header, &part.message)
        else {
            return;
        };
        if response.dialect_revision == Dialect::SMB_3_1_1 {
            self.preauth.update(&part.message);
        }
        self.negotiated = Some(NegotiatedParameters::from(&response));
    }

    fn observe_session_setup(&mut self, part: &Part) {
        let Header { session_id: session, status, message_id, .. } = part.header;
        if let Some(request) = self.first_requests.remove(&message_id) {
            let mut preauth = self.preauth.clone();
            preauth.update(&request);
            let mut logon = PendingLogon {
                preauth,
                negotiate: Vec::new(),
                challenge: Vec::new(),
                authenticate: Vec::new(),
            };
            logon.record_client_token(&request);
            self.logons.insert(session, logon);
        }
        match status {
            NtStatus::MORE_PROCESSING_REQUIRED => {
                if let Some(logon) = self.logons.get_mut(&session) {
                    logon.preauth.update(&part.message);
                    logon.record_server_token(&part.message);
                }
            }
            NtStatus::SUCCESS => {
                let logon = self.logons.remove(&session);
                let keys = logon.zip(self.negotiated).and_then(|(logon, negotiated)| {
                    let session_key =
                        self.nt_hashes.iter().find_map(|hash| logon.session_key(hash))?;
                    Some(ProxySessionKeys::derive(negotiated, &session_key, &logon.preauth))
                });
                if let Some(keys) = keys {
                    self.sessions.insert(session, keys);
                }
            }
            _ => drop(self.logons.remove(&session)),
        }
    }
}

impl ProxySessionKeys {
    fn derive(
        negotiated: NegotiatedParameters,
        session_key: &Key128,
        preauth: &PreauthHash,
    ) -> ProxySessionKeys {
        let keys =
            SessionKeys::derive(session_key, negotiated.key_schedule(preauth), negotiated.cipher);
        let ciphers = keys.ciphers.as_ref();
        ProxySessionKeys {
            signing: SigningKey::new(negotiated.signing, &keys.signing),
            to_server: ciphers.map(|keys| EncryptionKey::new(keys.cipher, &keys.client_to_server)),
            to_client: ciphers.map(|keys| EncryptionKey::new(keys.cipher, &keys.server_to_client)),
        }
    }
}

impl PendingLogon {
    fn record_client_token(&mut self, request: &Bytes) {
        let Ok(request) = SessionSetupRequest::decode(request) else { return };
        let Some(message) = ntlm_message(&request.security_buffer) else { return };
        match self.challenge.is_empty() {
            true => self.negotiate = message,
            false => self.authenticate = message,
        }
    }

    fn record_server_token(&mut self, response: &Bytes) {
        let Ok(response) = SessionSetupResponse::decode(response) else { return };
        if let Some(message) = ntlm_message(&response.security_buffer) {
            self.challenge = message;
        }
    }

    /// Session.SessionKey, if the client has logged on with the password of `nt_hash`.
    fn session_key(&self, nt_hash: &NtHash) -> Option<Key128> {
        let challenge = Challenge::decode(&self.challenge).ok()?;
        let message = Authenticate::decode_answer(&self.authenticate, challenge.flags).ok()?;
        let Ok(ResponseKind::NtlmV2(response)) = message.kind() else { return None };
        let exchange = Exchange {
            negotiate: &self.negotiate,
            challenge: &self.challenge,
            authenticate: &self.authenticate,
            server_challenge: &challenge.server_challenge,
        };
        Some(verify(nt_hash, &exchange, &message, &response).ok()?.session_key)
    }
}

/// The NTLM message in a security buffer, with or without SPNEGO.
fn ntlm_message(token: &[u8]) -> Option<Vec<u8>> {
    let message = match spnego::decode(token).ok()? {
        Token::RawNtlm(message) => Some(message),
        Token::Init(init) => init.mech_token,
        Token::Resp(resp) => resp.response_token,
    };
    message.filter(|message| !message.is_empty()).map(<[u8]>::to_vec)
}

/// The message of a request with the header of another one.
pub fn request_message(request: &Request, header: &Header) -> Vec<u8> {
    request.to_message(header).to_bytes().to_vec()
}

/// The message of a response with this header.
pub fn response_message(response: &Response, header: &Header) -> Vec<u8> {
    response.to_message(header).to_bytes().to_vec()
}

#[cfg(test)]
mod tests;
