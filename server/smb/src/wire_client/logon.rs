//! From a connection to a session: negotiation in every dialect, NTLMv2, and keys.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_client::ClientOffer;
use holdfast_client::connection::SessionEncryption;
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmssp::{Authenticate, Negotiate, NegotiateFlags};
use holdfast_proto::auth::ntlmv2::{ClientLogon, ClientRandom, NtHash};
use holdfast_proto::auth::spnego::{self, Mechanism, NegTokenInit, NegTokenResp, Token};
use holdfast_proto::crypto::{Cipher, Key128, SessionKeys, SigningKey};
use holdfast_proto::header::HeaderFlags;
use holdfast_proto::msg::negotiate::{GlobalCapabilities, SecurityMode};
use holdfast_proto::msg::session_setup::SessionSetupFlags;
use holdfast_proto::msg::{
    NegotiateRequest, NegotiateResponse, Request, Response, SessionSetupRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, FileTime, Guid, SessionId};

use super::{ClientKeys, WireClient};

/// Flags that the client sends in NTLM: UNICODE, NTLM, SIGN, KEY_EXCH, KEY_128 and
/// EXTENDED_SESSION_SECURITY.
const NTLM_FLAGS: NegotiateFlags = NegotiateFlags(0x6008_0211);

/// The key that every client chooses. The keys of its session are derived from it.
pub const SESSION_KEY: [u8; 16] =
    *b"\xA7\x3C\x91\x5E\xD8\x24\xB6\x4F\xE1\x9A\x73\x0D\xC5\x68\xF2\x1B";

/// As whom a client logs on.
enum Credentials<'a> {
    /// A user with a password.
    User(&'a str, &'a str),
    Anonymous,
}

impl Credentials<'_> {
    /// The last message of NTLM, and the session key that results from it.
    fn authenticate_message(&self, negotiate: &[u8], challenge: &[u8]) -> (Vec<u8>, Key128) {
        let Credentials::User(user, password) = self else {
            let nobody = Authenticate {
                flags: NTLM_FLAGS,
                lm_response: &[0],
                nt_response: &[],
                domain: String::new(),
                user: String::new(),
                workstation: String::new(),
                encrypted_session_key: &[],
                version: None,
                mic: None,
            };
            return (nobody.encode(), Key128::new([0; 16]));
        };
        let logon = ClientLogon {
            user,
            domain: "",
            workstation: "CLIENT",
            target_name: "cifs/holdfast",
            hash: NtHash::of_password(password),
        };
        let random = ClientRandom { challenge: [3; 8], session_key: Key128::new(SESSION_KEY) };
        let answer = logon.answer(NTLM_FLAGS, negotiate, challenge, FileTime(1), &random);
        let answer = answer.expect("a response");
        (answer.message, answer.session_key)
    }
}

impl WireClient {
    /// The NEGOTIATE of a modern client.
    pub fn negotiate_request() -> NegotiateRequest {
        let offer = ClientOffer {
            dialects: &[Dialect::SMB_2_1, Dialect::SMB_3_1_1],
            ciphers: &[Cipher::Aes128Gcm],
            ..ClientOffer::FOR_CLUSTER
        };
        let prefers_gmac = true;
        NegotiateRequest {
            security_mode: SecurityMode::default(),
            capabilities: GlobalCapabilities(0x7F),
            ..offer.negotiate_request(Guid([0xC1; 16]), [1; 32], prefers_gmac)
        }
    }

    /// Negotiates with [`WireClient::negotiate_request`].
    pub async fn negotiate(&mut self) -> NegotiateResponse {
        let offer = NegotiateRequest {
            client_guid: self.client_guid,
            dialects: self.dialects.clone(),
            ..WireClient::negotiate_request()
        };
        let (header, response) = self.call(offer).await;
        assert_eq!(header.status, NtStatus::SUCCESS);
        match response {
            Response::Negotiate(response) => response,
            other => panic!("{other:?}"),
        }
    }

    /// Logs on with SPNEGO and NTLMv2. Returns the final status.
    pub async fn log_on(&mut self, user: &str, password: &str, previous: SessionId) -> NtStatus {
        self.try_log_on(user, password, previous).await.expect("a response")
    }

    /// Like [`WireClient::log_on`]. None if the connection is closed without a response.
    pub async fn try_log_on(
        &mut self,
        user: &str,
        password: &str,
        previous: SessionId,
    ) -> Option<NtStatus> {
        self.session = SessionId(0);
        self.keys = None;
        let request = SessionSetupRequest { previous_session_id: previous, ..Default::default() };
        self.authenticate(Credentials::User(user, password), request, WireClient::derive_keys).await
    }

    /// Logs on with a Kerberos token, or reauthenticates if there is a session. The session key
    /// must begin with [`SESSION_KEY`].
    pub async fn log_on_with_ticket(&mut self, ticket: &[u8], previous: SessionId) -> NtStatus {
        self.preauth = self.negotiation_hash.clone();
        let init = NegTokenInit {
            mech_types: vec![Mechanism::MS_KERBEROS, Mechanism::KERBEROS, Mechanism::NTLMSSP],
            mech_types_der: &[],
            mech_token: Some(ticket),
            mech_list_mic: None,
        };
        let request = SessionSetupRequest {
            previous_session_id: previous,
            security_buffer: Bytes::from(init.encode()),
            ..Default::default()
        };
        let header = self.header(Opcode::SESSION_SETUP);
        self.send(vec![(header, request.into())]).await;
        let keys = self.keys.clone();
        self.pending_keys = Some(match keys {
            Some(keys) => keys,
            None => self.derive_keys(&Key128::new(SESSION_KEY)),
        });
        let (header, _) = self.receive().await.expect("a response");
        self.session = header.session_id;
        header.status
    }

    /// Reauthenticates within the session.
    pub async fn reauthenticate(&mut self, user: &str, password: &str) -> NtStatus {
        self.reauthenticate_with(Credentials::User(user, password)).await
    }

    /// Reauthenticates anonymously within the session.
    pub async fn reauthenticate_anonymously(&mut self) -> NtStatus {
        self.reauthenticate_with(Credentials::Anonymous).await
    }

    async fn reauthenticate_with(&mut self, credentials: Credentials<'_>) -> NtStatus {
        let keys = self.keys.clone();
        let request = SessionSetupRequest::default();
        let status = self.authenticate(credentials, request, |client, key| match keys {
            Some(keys) => keys,
            None => client.derive_keys(key),
        });
        status.await.expect("a response")
    }

    /// Binds this connection to the session of another one.
    pub async fn bind(&mut self, other: &WireClient, user: &str, password: &str) -> NtStatus {
        self.session = other.session;
        self.tree = other.tree;
        // The keys of the first connection are used until this one has its own.
        self.keys = other.keys.clone();
        let flags = SessionSetupFlags::BINDING;
        let request = SessionSetupRequest { flags, ..Default::default() };
        let credentials = Credentials::User(user, password);
        let status = self.authenticate(credentials, request, |client, session_key| {
            let key = client.negotiated.key_schedule(&client.preauth).signing_key(session_key);
            let signing = SigningKey::new(client.negotiated.signing, &key);
            let session = client.keys.as_ref().expect("a session");
            Arc::new(ClientKeys { signing, ciphers: session.ciphers.clone() })
        });
        status.await.expect("a response")
    }

    /// Exchanges the tokens of an authentication. `keys` returns the keys that apply after a
    /// success.
    async fn authenticate(
        &mut self,
        credentials: Credentials<'_>,
        request: SessionSetupRequest,
        keys: impl FnOnce(&mut WireClient, &Key128) -> Arc<ClientKeys>,
    ) -> Option<NtStatus> {
        self.preauth = self.negotiation_hash.clone();
        let negotiate = Negotiate { flags: NTLM_FLAGS, version: None }.encode();
        let init = NegTokenInit {
            mech_types: vec![Mechanism::NTLMSSP],
            mech_types_der: &[],
            mech_token: Some(&negotiate),
            mech_list_mic: None,
        };
        let with = |token| SessionSetupRequest { security_buffer: token, ..request.clone() };
        let (header, response) = self.try_call(with(Bytes::from(init.encode()))).await?;
        let Response::SessionSetup(response) = response else { return Some(header.status) };
        assert_eq!(header.status, NtStatus::MORE_PROCESSING_REQUIRED);
        let binds = request.flags.contains(SessionSetupFlags::BINDING);
        assert!(!binds || header.flags.contains(HeaderFlags::SIGNED), "a binding is signed");
        self.session = header.session_id;
        let Ok(Token::Resp(token)) = spnego::decode(&response.security_buffer) else {
            panic!("no challenge")
        };
        let challenge = token.response_token.expect("a challenge");
        let (message, session_key) = credentials.authenticate_message(&negotiate, challenge);
        let resp = NegTokenResp { response_token: Some(&message), ..Default::default() };
        let last = Request::from(with(Bytes::from(resp.encode())));
        let header = self.header(Opcode::SESSION_SETUP);
        self.send(vec![(header, last)]).await;
        // The response is already signed with the keys that this request leads to.
        self.pending_keys = Some(keys(self, &session_key));
        let (header, response) = self.receive().await?;
        if let Response::SessionSetup(response) = response {
            self.session_flags = response.session_flags;
        }
        if header.status == NtStatus::SUCCESS {
            assert!(header.flags.contains(HeaderFlags::SIGNED));
        }
        Some(header.status)
    }

    /// Derives the keys of a session, and stores them in `derived_keys`.
    fn derive_keys(&mut self, session_key: &Key128) -> Arc<ClientKeys> {
        let schedule = self.negotiated.key_schedule(&self.preauth);
        let keys = SessionKeys::derive(session_key, schedule, self.negotiated.cipher);
        self.derived_keys =
            vec![keys.signing.expose().to_vec(), keys.application.expose().to_vec()];
        let ciphers = keys.ciphers.as_ref().map(|keys| {
            let used = |key: &[u8; 32]| key[..keys.cipher.key_len()].to_vec();
            self.derived_keys.push(used(keys.client_to_server.expose()));
            self.derived_keys.push(used(keys.server_to_client.expose()));
            Arc::new(SessionEncryption::new(keys))
        });
        Arc::new(ClientKeys {
            signing: SigningKey::new(self.negotiated.signing, &keys.signing),
            ciphers,
        })
    }
}
