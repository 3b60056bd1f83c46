//! NEGOTIATE, SESSION_SETUP with NTLMv2, TREE_CONNECT: from a connection to a share.

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmssp::{Negotiate, NegotiateFlags};
use holdfast_proto::auth::ntlmv2::{ClientLogon, ClientRandom, NtHash};
use holdfast_proto::crypto::{
    self, Cipher, CipherKeys, Key128, KeySchedule, PreauthHash, SessionKeys, SigningAlgorithm,
    SigningKey,
};
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::negotiate::{
    Cipher as WireCipher, EncryptionCapabilities, GlobalCapabilities, HashAlgorithm,
    PreauthIntegrityCapabilities, SecurityMode, SigningAlgorithm as WireAlgorithm,
    SigningCapabilities,
};
use holdfast_proto::msg::session_setup::{SessionFlags, SessionSetupFlags};
use holdfast_proto::msg::tree_connect::{ShareFlags, TreeConnectResponse};
use holdfast_proto::msg::{
    Envelope, NegotiateContexts, NegotiateRequest, NegotiateResponse, Request, Response,
    SessionSetupRequest, TreeConnectRequest,
};
use holdfast_proto::types::{ClientGuid, Dialect, FileTime, SessionId};

use super::{Answer, Exchange, Negotiated, NoAnswer, Offer, Patience, Random};

const NTLM_FLAGS: NegotiateFlags = NegotiateFlags(
    NegotiateFlags::UNICODE.0
        | NegotiateFlags::REQUEST_TARGET.0
        | NegotiateFlags::SIGN.0
        | NegotiateFlags::NTLM.0
        | NegotiateFlags::EXTENDED_SESSION_SECURITY.0
        | NegotiateFlags::KEY_128.0
        | NegotiateFlags::KEY_EXCH.0,
);

const CAPABILITIES: GlobalCapabilities = GlobalCapabilities(
    GlobalCapabilities::LEASING.0
        | GlobalCapabilities::LARGE_MTU.0
        | GlobalCapabilities::DIRECTORY_LEASING.0
        | GlobalCapabilities::PERSISTENT_HANDLES.0,
);

/// A session and a tree connect.
#[derive(Clone, Copy, Debug)]
pub struct LoggedOn {
    pub session: SessionId,
    pub tree: u32,
    pub server: Negotiated,
    pub share: TreeConnectResponse,
    /// True if the messages are encrypted, not signed.
    pub is_encrypted: bool,
}

/// Why a logon failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogonError {
    /// The connection ended, no response arrived in time, or it was none that a server may send.
    NoAnswer,
    /// The server has refused a step.
    Refused(LogonStep, NtStatus),
    /// The server knows no such user, and lets everybody in as a guest.
    Guest,
    /// The client wants to encrypt, and the server cannot.
    NoCipher,
}

/// The steps of a logon.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogonStep {
    Negotiate,
    SessionSetup,
    TreeConnect,
}

impl LogonStep {
    fn name(self) -> &'static str {
        match self {
            LogonStep::Negotiate => "NEGOTIATE",
            LogonStep::SessionSetup => "SESSION_SETUP",
            LogonStep::TreeConnect => "TREE_CONNECT",
        }
    }
}

impl From<NoAnswer> for LogonError {
    fn from(NoAnswer: NoAnswer) -> LogonError {
        LogonError::NoAnswer
    }
}

/// A session that was set up.
struct Session {
    id: SessionId,
    ciphers: Option<CipherKeys>,
    /// True if the server requires encryption for everything in the session.
    must_encrypt: bool,
}

/// One attempt to log on.
#[derive(Clone, Copy, Debug)]
pub struct Logon<'a> {
    pub user: &'a str,
    pub password: &'a str,
    pub share: &'a str,
    pub offer: Offer<'a>,
    pub workstation: &'a str,
    pub client_guid: ClientGuid,
    /// The session that was lost with the last connection; 0 for none.
    pub previous: SessionId,
    /// The session that the connection joins as a further channel; 0 for a new session. The connection must sign its
    /// requests with the key of that session.
    pub binds: SessionId,
    /// Offer AES-GMAC before AES-CMAC.
    pub gmac: bool,
    /// Time in the client's NTLM message. The server sends its own with the challenge.
    pub time: FileTime,
    /// Time limit for the response to NEGOTIATE. A host accepts connections even if its server process is
    /// stopped.
    pub connect: Duration,
    /// Time limit for each later response.
    pub limit: Duration,
}

impl Logon<'_> {
    /// Logs on over `connection` and connects to the share. If the server created a session, `made` is its id,
    /// even if a later step fails.
    pub async fn run(
        &self,
        connection: &impl Exchange,
        random: &mut impl Random,
        made: &mut SessionId,
    ) -> Result<LoggedOn, LogonError> {
        let mut preauth = PreauthHash::ZERO;
        let server = self.negotiate(connection, random, &mut preauth).await?;
        if self.offer.encrypt && server.cipher.is_none() {
            return Err(LogonError::NoCipher);
        }
        let session = self.set_up(connection, random, &mut preauth, &server, made).await?;
        let mut is_encrypted = false;
        let mut encrypt = || match &session.ciphers {
            Some(keys) if !is_encrypted => {
                connection.encrypt_with(session.id, keys);
                is_encrypted = true;
            }
            _ => {}
        };
        if self.offer.encrypt || session.must_encrypt {
            encrypt();
        }
        let envelope = Envelope { session: session.id, ..Envelope::default() };
        let path = format!("\\\\{}\\{}", self.offer.server, self.share);
        let request = TreeConnectRequest { path, ..TreeConnectRequest::default() };
        let (answer, _) = connection.exchange(&request.into(), envelope, self.patience()).await?;
        let share = match decode(connection, LogonStep::TreeConnect, &answer)? {
            Response::TreeConnect(share) => share,
            other => {
                return Err(refused(connection, LogonStep::TreeConnect, &answer, &other));
            }
        };
        if share.share_flags.contains(ShareFlags::ENCRYPT_DATA) {
            encrypt();
        }
        let tree = answer.header.tree_id().unwrap_or(0);
        connection.acknowledge_on(tree);
        Ok(LoggedOn { session: session.id, tree, server, share, is_encrypted })
    }

    fn patience(&self) -> Patience {
        Patience { answer: self.limit, pending: self.limit, cancel: false }
    }

    async fn negotiate(
        &self,
        connection: &impl Exchange,
        random: &mut impl Random,
        preauth: &mut PreauthHash,
    ) -> Result<Negotiated, LogonError> {
        let mut salt = [0; 32];
        random.fill(&mut salt);
        let signing_algorithms = match self.gmac {
            true => vec![WireAlgorithm::AES_GMAC, WireAlgorithm::AES_CMAC],
            false => vec![WireAlgorithm::AES_CMAC],
        };
        let Offer { dialects, ciphers, .. } = self.offer;
        let encryption = (!ciphers.is_empty()).then(|| EncryptionCapabilities {
            ciphers: ciphers.iter().map(|cipher| WireCipher(cipher.to_wire())).collect(),
        });
        let capabilities = match encryption {
            Some(_) => CAPABILITIES | GlobalCapabilities::ENCRYPTION,
            None => CAPABILITIES,
        };
        let request = NegotiateRequest {
            security_mode: SecurityMode::SIGNING_ENABLED,
            capabilities,
            client_guid: self.client_guid,
            dialects: dialects.to_vec(),
            contexts: NegotiateContexts {
                preauth: Some(PreauthIntegrityCapabilities {
                    hash_algorithms: vec![HashAlgorithm::SHA_512],
                    salt: Bytes::copy_from_slice(&salt),
                }),
                signing: Some(SigningCapabilities { signing_algorithms }),
                encryption,
                ..NegotiateContexts::default()
            },
        };
        let patience = Patience { answer: self.connect, ..self.patience() };
        let (answer, sent) =
            connection.exchange(&request.into(), Envelope::default(), patience).await?;
        preauth.update(&sent);
        preauth.update(&answer.message);
        let response = match decode(connection, LogonStep::Negotiate, &answer)? {
            Response::Negotiate(response) => response,
            other => return Err(refused(connection, LogonStep::Negotiate, &answer, &other)),
        };
        let negotiated = negotiated(&response, ciphers);
        let is_of_cluster = negotiated.dialect == Dialect::SMB_3_1_1
            && negotiated.capabilities.contains(GlobalCapabilities::PERSISTENT_HANDLES);
        if self.offer.is_to_cluster && !is_of_cluster {
            connection.bad("a server without 3.1.1 or persistent handles".to_owned());
        }
        Ok(negotiated)
    }

    async fn set_up(
        &self,
        connection: &impl Exchange,
        random: &mut impl Random,
        preauth: &mut PreauthHash,
        server: &Negotiated,
        made: &mut SessionId,
    ) -> Result<Session, LogonError> {
        let negotiate = Negotiate { flags: NTLM_FLAGS, version: None }.encode();
        let first = self.token(connection, &negotiate, self.binds, preauth).await?;
        preauth.update(&first.message);
        let id = first.header.session_id;
        let challenge = match decode(connection, LogonStep::SessionSetup, &first)? {
            Response::SessionSetup(response)
                if first.header.status == NtStatus::MORE_PROCESSING_REQUIRED =>
            {
                response.security_buffer
            }
            other => return Err(refused(connection, LogonStep::SessionSetup, &first, &other)),
        };
        let mut session_key = [0; 16];
        random.fill(&mut session_key);
        let client_random = ClientRandom {
            challenge: random.next_u64().to_le_bytes(),
            session_key: Key128::new(session_key),
        };
        let logon = ClientLogon {
            user: self.user,
            domain: self.offer.domain,
            workstation: self.workstation,
            target_name: &format!("cifs/{}", self.offer.server),
            hash: NtHash::of_password(self.password),
        };
        let answer = logon
            .answer(NTLM_FLAGS, &negotiate, &challenge, self.time, &client_random)
            .map_err(|error| {
                connection.bad(format!("a CHALLENGE that is none: {error}"));
                NoAnswer
            })?;
        let last = self.token(connection, &answer.message, id, preauth).await?;
        let flags = match decode(connection, LogonStep::SessionSetup, &last)? {
            Response::SessionSetup(response) if last.header.status == NtStatus::SUCCESS => {
                response.session_flags
            }
            other => return Err(refused(connection, LogonStep::SessionSetup, &last, &other)),
        };
        if flags.contains(SessionFlags::IS_GUEST) || flags.contains(SessionFlags::IS_NULL) {
            return Err(LogonError::Guest);
        }
        *made = id;
        let schedule = match server.dialect {
            Dialect::SMB_3_1_1 => KeySchedule::Smb311(preauth),
            _ => KeySchedule::Smb30,
        };
        let keys = SessionKeys::derive(&answer.session_key, schedule, server.cipher);
        let key = SigningKey::new(server.signing, &keys.signing);
        let signed = last.header.flags.contains(HeaderFlags::SIGNED)
            && key.verify_message(crypto::Sender::Server, &last.message);
        if !signed {
            connection.bad("the last answer to SESSION_SETUP is not signed, or wrongly".to_owned());
        }
        let acknowledging = Envelope { session: id, ..Envelope::default() };
        connection.sign_with(key, acknowledging);
        let must_encrypt = flags.contains(SessionFlags::ENCRYPT_DATA);
        Ok(Session { id, ciphers: keys.ciphers, must_encrypt })
    }

    async fn token(
        &self,
        connection: &impl Exchange,
        token: &[u8],
        session: SessionId,
        preauth: &mut PreauthHash,
    ) -> Result<Answer, NoAnswer> {
        let flags = match self.binds {
            SessionId(0) => SessionSetupFlags::default(),
            _ => SessionSetupFlags::BINDING,
        };
        let request: Request = SessionSetupRequest {
            flags,
            security_mode: SecurityMode::SIGNING_ENABLED,
            previous_session_id: self.previous,
            security_buffer: Bytes::copy_from_slice(token),
            ..SessionSetupRequest::default()
        }
        .into();
        let envelope = Envelope { session, ..Envelope::default() };
        let (answer, sent) = connection.exchange(&request, envelope, self.patience()).await?;
        preauth.update(&sent);
        Ok(answer)
    }
}

/// What the server has chosen of this offer.
fn negotiated(response: &NegotiateResponse, ciphers: &[Cipher]) -> Negotiated {
    let contexts = &response.contexts;
    let signing = contexts.signing.as_ref().and_then(|signing| signing.signing_algorithms.first());
    let encryption = contexts.encryption.as_ref().and_then(|chosen| chosen.ciphers.first());
    let cipher = match response.dialect_revision {
        Dialect::SMB_3_1_1 => encryption.and_then(|cipher| Cipher::from_wire(cipher.0)),
        _ if response.capabilities.contains(GlobalCapabilities::ENCRYPTION) => {
            Some(Cipher::Aes128Ccm)
        }
        _ => None,
    };
    Negotiated {
        dialect: response.dialect_revision,
        capabilities: response.capabilities,
        signing: signing
            .and_then(|algorithm| SigningAlgorithm::from_wire(algorithm.0))
            .unwrap_or(SigningAlgorithm::AesCmac),
        cipher: cipher.filter(|_| !ciphers.is_empty()),
        max_read: response.max_read_size,
        max_write: response.max_write_size,
        clock: response.system_time,
    }
}

/// The refusal of a step. Reports it, unless a missing leader can be the reason.
fn refused(
    connection: &impl Exchange,
    step: LogonStep,
    answer: &Answer,
    response: &Response,
) -> LogonError {
    let what = step.name();
    let status = answer.header.status;
    let wrong = [
        NtStatus::LOGON_FAILURE,
        NtStatus::BAD_NETWORK_NAME,
        NtStatus::ACCESS_DENIED,
        NtStatus::INVALID_PARAMETER,
    ];
    if !matches!(response, Response::Error(_)) {
        connection.bad(format!("{what} is answered by {response:?}"));
    } else if wrong.contains(&status) {
        connection.bad(format!("{what} is refused: {status}"));
    }
    LogonError::Refused(step, status)
}

fn decode(
    connection: &impl Exchange,
    step: LogonStep,
    answer: &Answer,
) -> Result<Response, NoAnswer> {
    Response::decode(&answer.header, &answer.message).map_err(|error| {
        connection.bad(format!("{} is answered by what is no message: {error}", step.name()));
        NoAnswer
    })
}
