//! A client for unit tests, which speaks to a node over a pipe in memory.
//!
//! Negotiation and encryption are those of `holdfast_client`. Its connection and logon cannot replace this client, whose
//! tests check what they never send: wrong message ids, credits, signatures and frames, SPNEGO, Kerberos and
//! reauthentication.

mod logon;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use holdfast_client::NegotiatedParameters;
use holdfast_client::connection::SessionEncryption;
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::{PreauthHash, Sender, SigningKey};
use holdfast_proto::frame::{FrameKind, TRANSFORM_HEADER_SIZE, compound, direct_tcp};
use holdfast_proto::header::{Header, HeaderFlags, UNSOLICITED};
use holdfast_proto::msg::session_setup::SessionFlags;
use holdfast_proto::msg::{Envelope, NegotiateResponse, Request, Response, TreeConnectRequest};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, Guid, SessionId};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

pub use self::logon::SESSION_KEY;
use holdfast_node::Node;
use holdfast_node::testing::{PASSWORD, USER};

use crate::transport::serve;

/// Offset of the lowest byte of a header's flags.
const HEADER_FLAGS_OFFSET: usize = 16;
/// Credits that each request asks for.
const CREDITS_REQUESTED: u16 = 32;

/// A connection to a node.
pub struct WireClient {
    stream: DuplexStream,
    received: BytesMut,
    next_id: u64,
    /// Credits that were granted and not used.
    pub credits: u64,
    preauth: PreauthHash,
    /// Preauthentication hash after the negotiation, with which every authentication begins.
    negotiation_hash: PreauthHash,
    pub session: SessionId,
    /// SessionFlags of the last logon.
    pub session_flags: SessionFlags,
    pub tree: u32,
    /// What the last NEGOTIATE agreed on.
    negotiated: NegotiatedParameters,
    keys: Option<Arc<ClientKeys>>,
    /// Keys that apply after the next successful SESSION_SETUP.
    pending_keys: Option<Arc<ClientKeys>>,
    /// Keys of the last session, or of the one that was refused.
    pub derived_keys: Vec<Vec<u8>>,
    /// Encrypt requests instead of signing them.
    pub encrypt: bool,
    /// Sign requests that are not encrypted.
    pub signs: bool,
    /// ClientGuid for the NEGOTIATE.
    pub client_guid: Guid,
    /// Dialects for the NEGOTIATE.
    pub dialects: Vec<Dialect>,
    /// If set, notifications are collected here instead of being received in order.
    pub notifications: Option<Vec<Response>>,
    /// The bytes of the message that was received last, with its header.
    pub last_message: Bytes,
}

struct ClientKeys {
    signing: SigningKey,
    /// None in dialects without encryption.
    ciphers: Option<Arc<SessionEncryption>>,
}

impl WireClient {
    /// Connects to a node, whose side of the connection runs as a task.
    pub fn connect(node: &Arc<Node>) -> WireClient {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        let connection =
            node.add_connection("test".to_owned(), None).expect("room for a connection");
        tokio::spawn(serve(node.clone(), connection, theirs));
        WireClient {
            stream: ours,
            received: BytesMut::new(),
            next_id: 0,
            credits: 1,
            preauth: PreauthHash::ZERO,
            negotiation_hash: PreauthHash::ZERO,
            session: SessionId(0),
            session_flags: SessionFlags::NONE,
            tree: 0,
            negotiated: NegotiatedParameters::from(&NegotiateResponse::default()),
            keys: None,
            pending_keys: None,
            derived_keys: Vec::new(),
            encrypt: false,
            signs: true,
            client_guid: WireClient::negotiate_request().client_guid,
            dialects: WireClient::negotiate_request().dialects,
            notifications: None,
            last_message: Bytes::new(),
        }
    }

    /// Connects and logs on as the test cluster's user.
    pub async fn logged_on(node: &Arc<Node>) -> WireClient {
        let mut client = WireClient::connect(node);
        client.negotiate().await;
        let status = client.log_on(USER, PASSWORD, SessionId(0)).await;
        assert_eq!(status, NtStatus::SUCCESS);
        client
    }

    /// Connects, and negotiates this dialect alone.
    pub async fn negotiated(node: &Arc<Node>, dialect: Dialect) -> WireClient {
        let mut client = WireClient::connect(node);
        client.dialects = vec![dialect];
        // A client never changes its dialect, so each dialect has a ClientGuid of its own.
        client.client_guid = Guid([dialect.0 as u8; 16]);
        assert_eq!(client.negotiate().await.dialect_revision, dialect);
        client
    }

    /// Like [`WireClient::logged_on`], with this dialect.
    pub async fn logged_on_with_dialect(node: &Arc<Node>, dialect: Dialect) -> WireClient {
        let mut client = WireClient::negotiated(node, dialect).await;
        let status = client.log_on(USER, PASSWORD, SessionId(0)).await;
        assert_eq!(status, NtStatus::SUCCESS);
        client
    }

    /// Like [`WireClient::logged_on`], with a tree connect to a share.
    pub async fn on_share(node: &Arc<Node>, share: &str) -> WireClient {
        let mut client = WireClient::logged_on(node).await;
        assert_eq!(client.tree_connect(share).await, NtStatus::SUCCESS);
        client
    }

    /// A header with the next message id.
    pub fn header(&mut self, opcode: Opcode) -> Header {
        let envelope = Envelope { session: self.session, tree: self.tree, ..Envelope::default() };
        let header = envelope.header(opcode, self.next_id, CREDITS_REQUESTED);
        self.next_id += 1;
        header
    }

    /// Skips message ids that belong to the last request, because its CreditCharge is more than 1.
    pub fn skip_ids(&mut self, ids: u16) {
        self.next_id += u64::from(ids);
    }

    /// The message id of the next request.
    pub fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Sends one request and waits for its final response.
    pub async fn call(&mut self, request: impl Into<Request>) -> (Header, Response) {
        self.try_call(request).await.expect("a response")
    }

    /// Like [`WireClient::call`]. None if the connection is closed without a response.
    pub async fn try_call(&mut self, request: impl Into<Request>) -> Option<(Header, Response)> {
        let request = request.into();
        let header = self.header(request.opcode());
        self.send(vec![(header, request)]).await;
        loop {
            let (header, response) = self.receive().await?;
            if header.status != NtStatus::PENDING {
                return Some((header, response));
            }
        }
    }

    /// Sends requests as one frame, signed or encrypted as the client is set.
    pub async fn send(&mut self, requests: Vec<(Header, Request)>) {
        let signed = self.keys.is_some() && !self.encrypt && self.signs;
        let mut messages: Vec<_> = requests
            .into_iter()
            .map(|(mut header, request)| {
                if signed {
                    header.flags |= HeaderFlags::SIGNED;
                }
                request.to_message(&header)
            })
            .collect();
        compound::join(&mut messages);
        let mut frame = BytesMut::new();
        for message in messages {
            let mut bytes = BytesMut::from(&message.to_bytes()[..]);
            if let (true, Some(keys)) = (signed, &self.keys) {
                assert!(keys.signing.sign_message(Sender::Client, &mut bytes));
            }
            frame.extend_from_slice(&bytes);
        }
        let opcode = Opcode(u16::from_le_bytes([frame[12], frame[13]]));
        if matches!(opcode, Opcode::NEGOTIATE | Opcode::SESSION_SETUP) {
            self.preauth.update(&frame);
        }
        if self.encrypt {
            frame = self.seal(frame);
        }
        self.send_raw(&frame).await;
    }

    /// Signs a message, which may be invalid.
    pub fn sign(&self, message: &mut [u8]) {
        let keys = self.keys.as_ref().expect("a session to sign for");
        message[HEADER_FLAGS_OFFSET] |= HeaderFlags::SIGNED.0 as u8;
        assert!(keys.signing.sign_message(Sender::Client, message));
    }

    /// Sends a message, which may be invalid, signed or encrypted as the client is set.
    pub async fn send_protected(&mut self, mut message: Vec<u8>) {
        if self.encrypt {
            let frame = self.seal(BytesMut::from(&message[..]));
            return self.send_raw(&frame).await;
        }
        self.sign(&mut message);
        self.send_raw(&message).await;
    }

    /// Encrypts messages into a frame.
    pub fn seal(&self, messages: BytesMut) -> BytesMut {
        let mut frame = BytesMut::zeroed(TRANSFORM_HEADER_SIZE);
        frame.unsplit(messages);
        self.encryption().encrypt(self.session, &mut frame);
        frame
    }

    fn encryption(&self) -> &SessionEncryption {
        let keys = self.keys.as_ref().expect("a session");
        keys.ciphers.as_ref().expect("a dialect that encrypts")
    }

    /// Sends the prefix of a frame with `length` bytes.
    pub async fn send_prefix(&mut self, length: usize) {
        let prefix = direct_tcp::encode_prefix(length).expect("a frame");
        // If the node has closed the connection, the next read reports that.
        let _ = self.stream.write_all(&prefix).await;
        let _ = self.stream.flush().await;
    }

    /// Sends bytes as one frame.
    pub async fn send_raw(&mut self, frame: &[u8]) {
        self.send_prefix(frame.len()).await;
        // If the node has closed the connection, the next read reports that.
        let _ = self.stream.write_all(frame).await;
        let _ = self.stream.flush().await;
    }

    /// Receives the next message and checks its protection. None once the connection is closed.
    pub async fn receive(&mut self) -> Option<(Header, Response)> {
        loop {
            let (header, response) = self.next_message().await?;
            match &mut self.notifications {
                Some(notifications) if header.message_id == UNSOLICITED => {
                    notifications.push(response)
                }
                _ => return Some((header, response)),
            }
        }
    }

    async fn next_message(&mut self) -> Option<(Header, Response)> {
        if self.received.is_empty() {
            self.received = self.read_frame().await?;
        }
        let header = Header::decode(&self.received).expect("a header");
        let length = match header.next_command {
            0 => self.received.len(),
            next => next as usize,
        };
        let message = self.received.split_to(length).freeze();
        self.last_message = message.clone();
        assert!(header.message_id != UNSOLICITED || header.credits == 0, "a break grants credits");
        self.credits += u64::from(header.credits);
        if header.command == Opcode::SESSION_SETUP && header.status == NtStatus::SUCCESS {
            self.keys = self.pending_keys.take();
        }
        // Without the session there is no key, and the response only looks signed.
        if header.flags.contains(HeaderFlags::SIGNED)
            && header.session_id == self.session
            && header.session_id != SessionId(0)
            && header.status != NtStatus::USER_SESSION_DELETED
            // The server may have another key than the one that signed the request.
            && (header.command, header.status) != (Opcode::SESSION_SETUP, NtStatus::ACCESS_DENIED)
            && let Some(keys) = &self.keys
        {
            assert!(keys.signing.verify_message(Sender::Server, &message), "signature");
        }
        let response = Response::decode(&header, &message).expect("a response");
        let chained = match &response {
            Response::Negotiate(response) => {
                self.negotiated = NegotiatedParameters::from(response);
                // The response that asks for another NEGOTIATE is not part of the negotiation that
                // follows.
                response.dialect_revision == Dialect::SMB_3_1_1
            }
            Response::SessionSetup(_) => header.status == NtStatus::MORE_PROCESSING_REQUIRED,
            _ => false,
        };
        if chained {
            self.preauth.update(&message);
        }
        if matches!(response, Response::Negotiate(_)) {
            self.negotiation_hash = self.preauth.clone();
        }
        Some((header, response))
    }

    /// Closes the client's side, and waits until the node has closed its own.
    pub async fn disconnect(mut self) {
        // The node may have closed the connection first.
        let _ = self.stream.shutdown().await;
        let mut rest = Vec::new();
        let _ = self.stream.read_to_end(&mut rest).await;
    }

    async fn read_frame(&mut self) -> Option<BytesMut> {
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).await.ok()?;
        let length = direct_tcp::decode_prefix(prefix, 1 << 24).ok()?;
        let mut frame = BytesMut::zeroed(length);
        self.stream.read_exact(&mut frame).await.ok()?;
        if FrameKind::of(&frame) == FrameKind::Encrypted {
            let messages = self.encryption().decrypt(&frame.freeze());
            return Some(messages.expect("a frame that is encrypted for this session").into());
        }
        // Lease breaks are never encrypted.
        let unsolicited = Header::decode(&frame).is_ok_and(|h| h.message_id == UNSOLICITED);
        assert!(!self.encrypt || unsolicited, "a response came in the clear");
        Some(frame)
    }

    /// Connects to a share.
    pub async fn tree_connect(&mut self, share: &str) -> NtStatus {
        let path = format!(r"\\holdfast\{share}");
        let (header, _) = self.call(TreeConnectRequest { path, ..Default::default() }).await;
        if header.status == NtStatus::SUCCESS {
            self.tree = header.tree_id().expect("a tree connect");
        }
        header.status
    }
}
