//! NEGOTIATE, SESSION_SETUP with NTLMv2, TREE_CONNECT: from a connection to a share.

use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmssp::{Negotiate, NegotiateFlags};
use holdfast_proto::auth::ntlmv2::{ClientLogon, ClientRandom, NtHash};
use holdfast_proto::crypto::{self, CipherKeys, Key128, PreauthHash, SessionKeys, SigningKey};
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::negotiate::{GlobalCapabilities, SecurityMode};
use holdfast_proto::msg::session_setup::{SessionFlags, SessionSetupFlags};
use holdfast_proto::msg::tree_connect::{ShareFlags, TreeConnectResponse};
use holdfast_proto::msg::{Envelope, Request, Response, SessionSetupRequest, TreeConnectRequest};
use holdfast_proto::types::{ClientGuid, Dialect, FileTime, SessionId};

use super::{
    ClientOffer, NegotiatedParameters, NoResponse, RandomSource, RawResponse, ResponseTimeouts,
    SmbConnection,
};

const NTLM_FLAGS: NegotiateFlags = NegotiateFlags(
    NegotiateFlags::UNICODE.0
        | NegotiateFlags::REQUEST_TARGET.0
        | NegotiateFlags::SIGN.0
        | NegotiateFlags::NTLM.0
        | NegotiateFlags::EXTENDED_SESSION_SECURITY.0
        | NegotiateFlags::KEY_128.0
        | NegotiateFlags::KEY_EXCH.0,
);

/// A session and a tree connect.
#[derive(Clone, Copy, Debug)]
pub struct ShareSession {
    pub session: SessionId,
    pub tree: u32,
    pub server: NegotiatedParameters,
    pub share: TreeConnectResponse,
    /// True if the messages are encrypted, not signed.
    pub is_encrypted: bool,
}

/// Why a logon failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogonError {
    /// The connection ended, no response arrived in time, or the response violated the protocol.
    NoResponse,
    /// The server has refused a step.
    Refused(LogonStep, NtStatus),
    /// The server has mapped the user to a guest or anonymous session.
    Guest,
    /// The client requires encryption, and the server does not support it.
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

impl From<NoResponse> for LogonError {
    fn from(NoResponse: NoResponse) -> LogonError {
        LogonError::NoResponse
    }
}

/// A session that was set up.
struct EstablishedSession {
    id: SessionId,
    ciphers: Option<CipherKeys>,
    /// True if the server requires encryption for everything in the session.
    must_encrypt: bool,
}

/// One attempt to log on.
#[derive(Clone, Copy, Debug)]
pub struct LogonAttempt<'a> {
    pub user: &'a str,
    pub password: &'a str,
    pub share: &'a str,
    pub offer: ClientOffer<'a>,
    pub workstation: &'a str,
    pub client_guid: ClientGuid,
    /// The session that was lost with the last connection; 0 for none.
    pub previous_session: SessionId,
    /// The session that the connection joins as a further channel; 0 for a new session. The connection must sign its
    /// requests with the key of that session.
    pub bind_to_session: SessionId,
    /// Offer AES-GMAC before AES-CMAC.
    pub prefers_gmac: bool,
    /// Time in the client's NTLM message. The server sends its own with the challenge.
    pub time: FileTime,
    /// Timeout for the response to NEGOTIATE. A host accepts connections even if its server process is stopped.
    pub negotiate_timeout: Duration,
    /// Timeout for each later response.
    pub response_timeout: Duration,
}

impl LogonAttempt<'_> {
    /// Logs on over `connection` and connects to the share. If the server created a session, `created_session` is its id,
    /// even if a later step fails.
    pub async fn run(
        &self,
        connection: &impl SmbConnection,
        random: &mut impl RandomSource,
        created_session: &mut SessionId,
    ) -> Result<ShareSession, LogonError> {
        let mut preauth = PreauthHash::ZERO;
        let server = self.negotiate(connection, random, &mut preauth).await?;
        if self.offer.encrypt && server.cipher.is_none() {
            return Err(LogonError::NoCipher);
        }
        let session =
            self.set_up_session(connection, random, &mut preauth, &server, created_session).await?;
        let mut is_encrypted = false;
        let mut encrypt = || match &session.ciphers {
            Some(keys) if !is_encrypted => {
                connection.enable_encryption(session.id, keys);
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
        let (raw_response, _) =
            connection.exchange(&request.into(), envelope, self.timeouts()).await?;
        let share = match decode(connection, LogonStep::TreeConnect, &raw_response)? {
            Response::TreeConnect(share) => share,
            other => {
                return Err(refusal_error(
                    connection,
                    LogonStep::TreeConnect,
                    &raw_response,
                    &other,
                ));
            }
        };
        if share.share_flags.contains(ShareFlags::ENCRYPT_DATA) {
            encrypt();
        }
        let tree = raw_response.header.tree_id().unwrap_or(0);
        connection.set_acknowledgment_tree(tree);
        Ok(ShareSession { session: session.id, tree, server, share, is_encrypted })
    }

    fn timeouts(&self) -> ResponseTimeouts {
        ResponseTimeouts {
            response: self.response_timeout,
            after_interim: self.response_timeout,
            cancel_on_timeout: false,
        }
    }

    async fn negotiate(
        &self,
        connection: &impl SmbConnection,
        random: &mut impl RandomSource,
        preauth: &mut PreauthHash,
    ) -> Result<NegotiatedParameters, LogonError> {
        let mut salt = [0; 32];
        random.fill(&mut salt);
        let request = self.offer.negotiate_request(self.client_guid, salt, self.prefers_gmac);
        let timeouts = ResponseTimeouts { response: self.negotiate_timeout, ..self.timeouts() };
        let (raw_response, sent) =
            connection.exchange(&request.into(), Envelope::default(), timeouts).await?;
        preauth.update(&sent);
        preauth.update(&raw_response.message);
        let response = match decode(connection, LogonStep::Negotiate, &raw_response)? {
            Response::Negotiate(response) => response,
            other => {
                return Err(refusal_error(connection, LogonStep::Negotiate, &raw_response, &other));
            }
        };
        let mut negotiated = NegotiatedParameters::from(&response);
        // Before 3.1.1, the capabilities of a Mac offer a cipher by themselves.
        if self.offer.ciphers.is_empty() && !self.offer.has_mac_capabilities {
            negotiated.cipher = None;
        }
        let is_cluster_node = negotiated.dialect == Dialect::SMB_3_1_1
            && negotiated.capabilities.contains(GlobalCapabilities::PERSISTENT_HANDLES);
        if self.offer.expects_cluster && !is_cluster_node {
            connection.report_violation("a server without 3.1.1 or persistent handles".to_owned());
        }
        Ok(negotiated)
    }

    async fn set_up_session(
        &self,
        connection: &impl SmbConnection,
        random: &mut impl RandomSource,
        preauth: &mut PreauthHash,
        server: &NegotiatedParameters,
        created_session: &mut SessionId,
    ) -> Result<EstablishedSession, LogonError> {
        let negotiate = Negotiate { flags: NTLM_FLAGS, version: None }.encode();
        let first =
            self.send_session_setup(connection, &negotiate, self.bind_to_session, preauth).await?;
        preauth.update(&first.message);
        let id = first.header.session_id;
        let challenge = match decode(connection, LogonStep::SessionSetup, &first)? {
            Response::SessionSetup(response)
                if first.header.status == NtStatus::MORE_PROCESSING_REQUIRED =>
            {
                response.security_buffer
            }
            other => {
                return Err(refusal_error(connection, LogonStep::SessionSetup, &first, &other));
            }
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
        let authenticate = logon
            .answer(NTLM_FLAGS, &negotiate, &challenge, self.time, &client_random)
            .map_err(|error| {
                connection.report_violation(format!("an invalid NTLM CHALLENGE: {error}"));
                NoResponse
            })?;
        let last = self.send_session_setup(connection, &authenticate.message, id, preauth).await?;
        let flags = match decode(connection, LogonStep::SessionSetup, &last)? {
            Response::SessionSetup(response) if last.header.status == NtStatus::SUCCESS => {
                response.session_flags
            }
            other => return Err(refusal_error(connection, LogonStep::SessionSetup, &last, &other)),
        };
        if flags.contains(SessionFlags::IS_GUEST) || flags.contains(SessionFlags::IS_NULL) {
            return Err(LogonError::Guest);
        }
        *created_session = id;
        let schedule = server.key_schedule(preauth);
        let keys = SessionKeys::derive(&authenticate.session_key, schedule, server.cipher);
        let key = SigningKey::new(server.signing, &keys.signing);
        let signed = last.header.flags.contains(HeaderFlags::SIGNED)
            && key.verify_message(crypto::Sender::Server, &last.message);
        if !signed {
            connection.report_violation(
                "the last response to SESSION_SETUP has no valid signature".to_owned(),
            );
        }
        let acknowledgment_envelope = Envelope { session: id, ..Envelope::default() };
        connection.enable_signing(key, acknowledgment_envelope);
        let must_encrypt = flags.contains(SessionFlags::ENCRYPT_DATA);
        Ok(EstablishedSession { id, ciphers: keys.ciphers, must_encrypt })
    }

    async fn send_session_setup(
        &self,
        connection: &impl SmbConnection,
        token: &[u8],
        session: SessionId,
        preauth: &mut PreauthHash,
    ) -> Result<RawResponse, NoResponse> {
        let flags = match self.bind_to_session {
            SessionId(0) => SessionSetupFlags::default(),
            _ => SessionSetupFlags::BINDING,
        };
        let request: Request = SessionSetupRequest {
            flags,
            security_mode: SecurityMode::SIGNING_ENABLED,
            previous_session_id: self.previous_session,
            security_buffer: Bytes::copy_from_slice(token),
            ..SessionSetupRequest::default()
        }
        .into();
        let envelope = Envelope { session, ..Envelope::default() };
        let (raw_response, sent) = connection.exchange(&request, envelope, self.timeouts()).await?;
        preauth.update(&sent);
        Ok(raw_response)
    }
}

/// The error for a refused step. Also reports a violation, unless a missing leader can be the reason.
fn refusal_error(
    connection: &impl SmbConnection,
    step: LogonStep,
    raw_response: &RawResponse,
    response: &Response,
) -> LogonError {
    let step_name = step.name();
    let status = raw_response.header.status;
    let unexpected_statuses = [
        NtStatus::LOGON_FAILURE,
        NtStatus::BAD_NETWORK_NAME,
        NtStatus::ACCESS_DENIED,
        NtStatus::INVALID_PARAMETER,
    ];
    if !matches!(response, Response::Error(_)) {
        connection.report_violation(format!("an unexpected response to {step_name}: {response:?}"));
    } else if unexpected_statuses.contains(&status) {
        connection.report_violation(format!("{step_name} is refused: {status}"));
    }
    LogonError::Refused(step, status)
}

fn decode(
    connection: &impl SmbConnection,
    step: LogonStep,
    raw_response: &RawResponse,
) -> Result<Response, NoResponse> {
    Response::decode(&raw_response.header, &raw_response.message).map_err(|error| {
        connection.report_violation(format!("a malformed response to {}: {error}", step.name()));
        NoResponse
    })
}
