//! The keys of the sessions on a connection, which follow from the password of the cluster's user and from the
//! messages of the logon. With them, the proxy reads encrypted frames, and changes messages like an SMB server.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use holdfast_proto::NtStatus;
use holdfast_proto::Opcode;
use holdfast_proto::auth::ntlmssp::{Authenticate, Challenge, ResponseKind};
use holdfast_proto::auth::ntlmv2::{Exchange, NtHash, verify};
use holdfast_proto::auth::spnego::{self, Token};
use holdfast_proto::crypto::{
    Cipher, EncryptionKey, Key128, KeySchedule, PreauthHash, Sender, SessionKeys, SigningAlgorithm,
    SigningKey,
};
use holdfast_proto::frame::compound::{self, Part};
use holdfast_proto::frame::{FrameKind, TRANSFORM_HEADER_SIZE, TransformHeader};
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::msg::{
    Message, NegotiateResponse, Request, Response, SessionSetupRequest, SessionSetupResponse,
};
use holdfast_proto::types::{Dialect, SessionId};

/// More messages than any client puts into a frame.
const COMPOUND_MAX: usize = 256;
/// Position of NextCommand in a header.
const NEXT_COMMAND: std::ops::Range<usize> = 20..24;
/// Place of the signature in the header of an encrypted frame.
const TRANSFORM_SIGNATURE: std::ops::Range<usize> = 4..20;

/// The messages of a frame.
pub struct Opened {
    pub messages: Vec<Part>,
    /// The header of an encrypted frame.
    transform: Option<TransformHeader>,
}

impl Opened {
    /// The session of the frame. Related requests after the first one may leave it out.
    pub fn session(&self) -> SessionId {
        self.messages.first().map_or(SessionId(0), |message| message.header.session_id)
    }
}

/// What client and server have agreed on by NEGOTIATE.
#[derive(Clone, Copy)]
struct Terms {
    dialect: Dialect,
    signing: SigningAlgorithm,
    cipher: Option<Cipher>,
}

/// A logon that is under way.
struct Logon {
    preauth: PreauthHash,
    negotiate: Vec<u8>,
    challenge: Vec<u8>,
    authenticate: Vec<u8>,
}

struct Keys {
    signing: SigningKey,
    to_server: Option<EncryptionKey>,
    to_client: Option<EncryptionKey>,
}

/// What the proxy learns of the sessions on a connection.
pub struct Conversation {
    hash: NtHash,
    terms: Option<Terms>,
    preauth: PreauthHash,
    /// First requests of logons, by message id. The response names the session.
    first_requests: BTreeMap<u64, Bytes>,
    logons: BTreeMap<SessionId, Logon>,
    sessions: BTreeMap<SessionId, Keys>,
}

impl Conversation {
    /// Creates the state of a new connection. `hash` is that of the password of the cluster's user.
    pub fn new(hash: NtHash) -> Conversation {
        Conversation {
            hash,
            terms: None,
            preauth: PreauthHash::ZERO,
            first_requests: BTreeMap::new(),
            logons: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }

    /// The messages of a frame. None if it is not SMB 2, or of a session whose keys are unknown.
    pub fn open(&self, frame: &Bytes, sender: Sender) -> Option<Opened> {
        match FrameKind::of(frame) {
            FrameKind::Smb2 => {
                let messages = compound::split(frame, COMPOUND_MAX).ok()?;
                Some(Opened { messages, transform: None })
            }
            FrameKind::Encrypted => {
                let (header, sealed) = TransformHeader::decode(frame).ok()?;
                let key = self.cipher(header.session_id, sender)?;
                let mut data = BytesMut::from(&sealed[..]);
                key.open(&header.authenticated_data(), &mut data, &header.signature).ok()?;
                let messages = compound::split(&data.freeze(), COMPOUND_MAX).ok()?;
                Some(Opened { messages, transform: Some(header) })
            }
            FrameKind::Compressed | FrameKind::Smb1 | FrameKind::Unknown => None,
        }
    }

    /// Puts changed messages into a frame like that of `original`, signed or encrypted as that was. None if the keys
    /// are unknown.
    ///
    /// An encrypted frame keeps its nonce. Its original must therefore not be sent as well.
    pub fn close(
        &self,
        original: &Opened,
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
            return self.encrypted(transform, &messages.concat(), sender);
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

    fn encrypted(
        &self,
        mut header: TransformHeader,
        plain: &[u8],
        sender: Sender,
    ) -> Option<Bytes> {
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

    /// Learns from a request before it is sent to the server.
    pub fn note_request(&mut self, part: &Part) {
        let session = part.header.session_id;
        match part.header.command {
            Opcode::NEGOTIATE => self.preauth.update(&part.message),
            Opcode::SESSION_SETUP if session == SessionId(0) => {
                self.first_requests.insert(part.header.message_id, part.message.clone());
            }
            Opcode::SESSION_SETUP => {
                // A session that is known logs on again and keeps its keys ([MS-SMB2] 3.2.5.3.2).
                if let Some(logon) = self.logons.get_mut(&session) {
                    logon.preauth.update(&part.message);
                    logon.note_client_token(&part.message);
                }
            }
            _ => {}
        }
    }

    /// Learns from a response before it is sent to the client.
    pub fn note_response(&mut self, part: &Part) {
        match part.header.command {
            Opcode::NEGOTIATE => self.note_negotiated(part),
            Opcode::SESSION_SETUP => self.note_logon(part),
            Opcode::LOGOFF => drop(self.sessions.remove(&part.header.session_id)),
            _ => {}
        }
    }

    fn note_negotiated(&mut self, part: &Part) {
        let Ok(Response::Negotiate(response)) = Response::decode(&part.header, &part.message)
        else {
            return;
        };
        if response.dialect_revision == Dialect::SMB_3_1_1 {
            self.preauth.update(&part.message);
        }
        self.terms = Some(Terms::of(&response));
    }

    fn note_logon(&mut self, part: &Part) {
        let Header { session_id: session, status, message_id, .. } = part.header;
        if let Some(request) = self.first_requests.remove(&message_id) {
            let mut preauth = self.preauth.clone();
            preauth.update(&request);
            let mut logon = Logon {
                preauth,
                negotiate: Vec::new(),
                challenge: Vec::new(),
                authenticate: Vec::new(),
            };
            logon.note_client_token(&request);
            self.logons.insert(session, logon);
        }
        match status {
            NtStatus::MORE_PROCESSING_REQUIRED => {
                if let Some(logon) = self.logons.get_mut(&session) {
                    logon.preauth.update(&part.message);
                    logon.note_server_token(&part.message);
                }
            }
            NtStatus::SUCCESS => {
                let logon = self.logons.remove(&session);
                let keys = logon.zip(self.terms).and_then(|(logon, terms)| {
                    let session_key = logon.session_key(&self.hash)?;
                    Some(terms.keys(&session_key, &logon.preauth))
                });
                if let Some(keys) = keys {
                    self.sessions.insert(session, keys);
                }
            }
            _ => drop(self.logons.remove(&session)),
        }
    }
}

impl Terms {
    fn of(response: &NegotiateResponse) -> Terms {
        let signing = &response.contexts.signing;
        let encryption = &response.contexts.encryption;
        let signing = signing.as_ref().and_then(|chosen| chosen.signing_algorithms.first());
        let signing = signing.and_then(|algorithm| SigningAlgorithm::from_wire(algorithm.0));
        let cipher = encryption.as_ref().and_then(|chosen| chosen.ciphers.first());
        let dialect = response.dialect_revision;
        Terms {
            dialect,
            signing: signing.unwrap_or(match dialect >= Dialect::SMB_3_0 {
                true => SigningAlgorithm::AesCmac,
                false => SigningAlgorithm::HmacSha256,
            }),
            cipher: match dialect {
                Dialect::SMB_3_1_1 => cipher.and_then(|cipher| Cipher::from_wire(cipher.0)),
                _ => Some(Cipher::Aes128Ccm),
            },
        }
    }

    fn keys(self, session_key: &Key128, preauth: &PreauthHash) -> Keys {
        let schedule = match self.dialect {
            Dialect::SMB_3_1_1 => KeySchedule::Smb311(preauth),
            dialect if dialect >= Dialect::SMB_3_0 => KeySchedule::Smb30,
            _ => KeySchedule::Smb2,
        };
        let keys = SessionKeys::derive(session_key, schedule, self.cipher);
        let ciphers = keys.ciphers.as_ref();
        Keys {
            signing: SigningKey::new(self.signing, &keys.signing),
            to_server: ciphers.map(|keys| EncryptionKey::new(keys.cipher, &keys.client_to_server)),
            to_client: ciphers.map(|keys| EncryptionKey::new(keys.cipher, &keys.server_to_client)),
        }
    }
}

impl Logon {
    fn note_client_token(&mut self, request: &Bytes) {
        let Ok(request) = SessionSetupRequest::decode(request) else { return };
        let Some(message) = ntlm_message(&request.security_buffer) else { return };
        match self.challenge.is_empty() {
            true => self.negotiate = message,
            false => self.authenticate = message,
        }
    }

    fn note_server_token(&mut self, response: &Bytes) {
        let Ok(response) = SessionSetupResponse::decode(response) else { return };
        if let Some(message) = ntlm_message(&response.security_buffer) {
            self.challenge = message;
        }
    }

    /// Session.SessionKey, if the client has logged on with the password of `hash`.
    fn session_key(&self, hash: &NtHash) -> Option<Key128> {
        let challenge = Challenge::decode(&self.challenge).ok()?;
        let message = Authenticate::decode(&self.authenticate).ok()?;
        let Ok(ResponseKind::NtlmV2(response)) = message.kind() else { return None };
        let exchange = Exchange {
            negotiate: &self.negotiate,
            challenge: &self.challenge,
            authenticate: &self.authenticate,
            server_challenge: &challenge.server_challenge,
        };
        Some(verify(hash, &exchange, &message, &response).ok()?.session_key)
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
