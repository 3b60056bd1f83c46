//! Resolves the ids of a request, and makes the checks that come before any handler ([MS-SMB2]
//! 3.3.5.2.4, 3.3.5.2.9, 3.3.5.2.11).

use std::sync::Arc;

use holdfast_node::Node;
use holdfast_node::connection::{Connection, PendingRequest, SigningQueue};
use holdfast_node::framing::{ClientMisuse, InboundProtection, InboundRequest, SessionSecurity};
use holdfast_node::request::{CompoundOpenUse, RequestFailure, RequestInfo};
use holdfast_node::session::{Session, TreeConnect};
use holdfast_proto::NtStatus;
#[cfg(feature = "smbtorture")]
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::{HeaderFlags, HeaderForm};
#[cfg(feature = "smbtorture")]
use holdfast_proto::msg::{IoctlRequest, Message};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, SessionId};

use super::AdmittedRequest;
use super::table::{self, OpcodeEntry, Prerequisite};

/// The ids that apply to a request: its own, or those of the request before it in a compound.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestIds {
    pub session: SessionId,
    pub tree: u32,
}

impl RequestIds {
    /// Reads the ids from the header. An asynchronous header has no TreeId.
    pub fn from_header(request: &InboundRequest) -> RequestIds {
        let tree = match request.header.form {
            HeaderForm::Sync { tree_id, .. } => tree_id,
            HeaderForm::Async { .. } => 0,
        };
        RequestIds { session: request.header.session_id, tree }
    }
}

/// The session of a request, and how the request was protected. Determined before any other check,
/// because the response needs the same protection.
#[derive(Debug)]
pub struct RequestSender {
    /// The session, if this connection serves it.
    pub session: Option<Arc<Session>>,
    /// The keys that protect the response.
    pub security: Option<Arc<SessionSecurity>>,
    pub signature: SignatureCheck,
}

/// Result of checking a request's signature.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignatureCheck {
    /// The request is not signed, there is no key to check it with, or it was encrypted.
    NotChecked,
    Valid,
    Invalid,
}

impl RequestSender {
    /// Finds the session and checks the signature (3.3.5.2.4). A request that binds this connection
    /// names a session of another one, and is signed with that one's key.
    pub async fn identify(
        node: &Node,
        connection: &Connection,
        request: &InboundRequest,
        ids: RequestIds,
    ) -> RequestSender {
        let (session, security) = match connection.channel(ids.session) {
            Some(channel) => (Some(channel.session), Some(channel.security)),
            None if request.header.command == Opcode::SESSION_SETUP => {
                (None, node.sessions.get(ids.session).map(|session| session.security.clone()))
            }
            None => (None, None),
        };
        // A request that could be decrypted is authentic already.
        let encrypted = matches!(request.protection, InboundProtection::Encrypted(_));
        let signature = match &security {
            Some(security) if request.is_signed() && !encrypted => {
                let is_valid = match SigningQueue::is_worthwhile(security, request.message.len())
                    && request.header.command == Opcode::WRITE
                {
                    true => Box::pin(node.signing_queue.verify(security, &request.message)).await,
                    false => request.verify(security),
                };
                if is_valid { SignatureCheck::Valid } else { SignatureCheck::Invalid }
            }
            _ => SignatureCheck::NotChecked,
        };
        RequestSender { session, security, signature }
    }

    fn is_signed(&self) -> bool {
        self.signature == SignatureCheck::Valid
    }
}

/// Admits a request, or returns why it is refused.
pub fn admit(
    node: &Arc<Node>,
    connection: &Arc<Connection>,
    request: &InboundRequest,
    ids: RequestIds,
    sender: &RequestSender,
    pending: &Arc<PendingRequest>,
) -> Result<(&'static OpcodeEntry, AdmittedRequest), RequestFailure> {
    let opcode = request.header.command;
    if !Opcode::ALL.contains(&opcode) {
        // 3.3.5.2.6: an unknown command closes the connection. A related request is only refused,
        // because the responses to those before it would be lost.
        if request.is_related() {
            return Err(NtStatus::INVALID_PARAMETER.into());
        }
        return Err(RequestFailure::Disconnect("the client sent an unknown command"));
    }
    let entry = table::entry(opcode).ok_or(NtStatus::NOT_SUPPORTED)?;
    let prerequisite = prerequisite_of(entry, request);
    let refuse = |refusal: AdmissionRefusal| {
        if let Some(misuse) = refusal.misuse {
            connection.log_misuse(opcode, misuse);
        }
        refusal.failure
    };
    let encrypted = matches!(request.protection, InboundProtection::Encrypted(_));
    check_signature(request, ids, sender, encrypted).map_err(refuse)?;
    let negotiated = connection.negotiated();
    let names_session = request.is_signed() || (!encrypted && ids.session != SessionId(0));
    if prerequisite >= Prerequisite::Session
        || (prerequisite == Prerequisite::SessionIfNamed && names_session)
    {
        if sender.session.is_none() && !connection.core(|core| core.is_authenticated()) {
            // 3.3.5.2.9: there is no anonymous access.
            return Err(RequestFailure::Disconnect("the client sent a request before any logon"));
        }
        let dialect = negotiated.map(|negotiated| negotiated.dialect);
        check_protection(node, sender, opcode, encrypted, dialect).map_err(refuse)?;
    }
    if let Some(session) = &sender.session
        && prerequisite >= Prerequisite::Session
    {
        check_session_state(node, session, opcode)?;
    }
    let mut tree = None;
    if prerequisite >= Prerequisite::Tree {
        let session = sender.session.as_ref().ok_or(NtStatus::USER_SESSION_DELETED)?;
        let found = find_tree(node, session, ids.tree, encrypted, sender.is_signed());
        let found = found.map_err(refuse)?;
        // A further channel of the session may come from another network than its TREE_CONNECT.
        if !found.admits(connection.client_address()) {
            return Err(NtStatus::ACCESS_DENIED.into());
        }
        tree = Some(found);
    }
    let smb3 = negotiated.is_some_and(|negotiated| negotiated.is_smb3());
    let info = request_info(request, sender, smb3);
    let mut header = request.header;
    header.session_id = ids.session;
    let admitted = AdmittedRequest {
        node: node.clone(),
        connection: connection.clone(),
        info,
        pending: pending.clone(),
        session: sender.session.clone(),
        tree,
        header,
        message: request.message.clone(),
        inherited_file_id: None,
    };
    Ok((entry, admitted))
}

/// The properties of a request that its handler gets. `smb3`: the dialect is 3.0 or later.
fn request_info(request: &InboundRequest, sender: &RequestSender, smb3: bool) -> RequestInfo {
    let header = &request.header;
    RequestInfo {
        message_id: header.message_id,
        // 3.3.5.2.10: before 3.0 there are no channels, and the field has no meaning.
        channel_sequence: if smb3 { header.channel_sequence() } else { 0 },
        replay: smb3 && header.flags.contains(HeaderFlags::REPLAY_OPERATION),
        dfs_operation: header.flags.contains(HeaderFlags::DFS_OPERATIONS),
        related: request.is_related(),
        has_next_in_compound: header.next_command != 0,
        // Set by `CompoundRunner`, which has the following requests.
        open_use: CompoundOpenUse::Other,
        encrypted: matches!(request.protection, InboundProtection::Encrypted(_)),
        signed: sender.is_signed(),
    }
}

/// What the opcode needs. Test builds have one control that needs less.
fn prerequisite_of(entry: &OpcodeEntry, _request: &InboundRequest) -> Prerequisite {
    #[cfg(feature = "smbtorture")]
    if _request.header.command == Opcode::IOCTL
        && IoctlRequest::decode(&_request.message)
            .is_ok_and(|ioctl| ioctl.ctl_code == CtlCode::SMBTORTURE_FORCE_UNACKED_TIMEOUT)
    {
        return Prerequisite::Connection;
    }
    entry.prerequisite
}

/// Why a request is refused, and the misuse that is logged for it.
struct AdmissionRefusal {
    failure: RequestFailure,
    misuse: Option<ClientMisuse>,
}

impl AdmissionRefusal {
    fn new(status: NtStatus, misuse: ClientMisuse) -> AdmissionRefusal {
        AdmissionRefusal { failure: status.into(), misuse: Some(misuse) }
    }
}

/// Refuses a signature that is wrong, or that no key can have made (3.3.5.2.4).
fn check_signature(
    request: &InboundRequest,
    ids: RequestIds,
    sender: &RequestSender,
    encrypted: bool,
) -> Result<(), AdmissionRefusal> {
    let (status, misuse) = match request.header.command {
        // The request may be forged. This status reveals nothing to its sender, and the real client keeps its connection.
        _ if sender.signature == SignatureCheck::Invalid => {
            (NtStatus::ACCESS_DENIED, ClientMisuse::BadSignature)
        }
        _ if !request.is_signed() || encrypted => return Ok(()),
        Opcode::NEGOTIATE => (NtStatus::INVALID_PARAMETER, ClientMisuse::SignedNegotiate),
        Opcode::SESSION_SETUP if ids.session == SessionId(0) => {
            (NtStatus::USER_SESSION_DELETED, ClientMisuse::UnknownSession)
        }
        _ => return Ok(()),
    };
    Err(AdmissionRefusal::new(status, misuse))
}

/// Checks how a request of a session is protected. It has to be signed or encrypted, except for
/// clients that cannot sign and shares that accept them. If the session demands encryption, it has
/// to be encrypted.
fn check_protection(
    node: &Node,
    sender: &RequestSender,
    opcode: Opcode,
    encrypted: bool,
    dialect: Option<Dialect>,
) -> Result<(), AdmissionRefusal> {
    let Some(session) = &sender.session else {
        return Err(AdmissionRefusal::new(
            NtStatus::USER_SESSION_DELETED,
            ClientMisuse::UnknownSession,
        ));
    };
    if encrypted || sender.is_signed() {
        session.signing.record_signed();
    }
    if encrypted {
        return Ok(());
    }
    let has_preauth_integrity = dialect == Some(Dialect::SMB_3_1_1);
    if opcode == Opcode::TREE_CONNECT && has_preauth_integrity && !sender.is_signed() {
        // 3.3.5.7, for 3.1.1. The closed connection is logged, so nothing else has to be.
        let failure = RequestFailure::Disconnect("TREE_CONNECT is neither signed nor encrypted");
        return Err(AdmissionRefusal { failure, misuse: None });
    }
    if !sender.is_signed() && !may_be_unsigned(node, session, opcode) {
        return Err(AdmissionRefusal::new(NtStatus::ACCESS_DENIED, ClientMisuse::Unsigned));
    }
    if session.security.terms().encrypt_data && !may_be_unencrypted(node, session) {
        return Err(AdmissionRefusal::new(
            NtStatus::ACCESS_DENIED,
            ClientMisuse::UnencryptedForSession,
        ));
    }
    Ok(())
}

/// True if a request need not be signed. For a TREE_CONNECT its handler checks whether this very
/// share accepts that.
fn may_be_unsigned(node: &Node, session: &Session, opcode: Opcode) -> bool {
    session.signing.is_unsigned()
        || opcode == Opcode::TREE_CONNECT
            && node.cluster.state().shares().any(|share| share.settings.accept_unsigned)
}

/// True if a request need not be encrypted although its session or its share demands that
/// (3.3.5.2.9, 3.3.5.2.11): RejectUnencryptedAccess is off, and the client cannot encrypt. A server
/// with 3.1.1 demands encryption of every client that can, whatever the client's own dialect is.
fn may_be_unencrypted(node: &Node, session: &Session) -> bool {
    !session.security.can_encrypt() && !node.cluster.state().rejects_unencrypted()
}

/// Checks Session.State ([MS-SMB2] 3.3.5.2.9). After the session has expired, its client may only
/// release what it has. After an anonymous reauthentication, it may not begin anything new.
fn check_session_state(
    node: &Arc<Node>,
    session: &Session,
    opcode: Opcode,
) -> Result<(), RequestFailure> {
    if matches!(opcode, Opcode::LOGOFF | Opcode::CLOSE | Opcode::LOCK) {
        return Ok(());
    }
    super::expiry::check(node, session)?;
    if session.is_anonymous() && matches!(opcode, Opcode::TREE_CONNECT | Opcode::CREATE) {
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    Ok(())
}

/// Finds the tree connect, and checks the protection that it demands. A missing tree connect is not
/// reported as misuse: the server may have ended it.
fn find_tree(
    node: &Node,
    session: &Session,
    id: u32,
    encrypted: bool,
    signed: bool,
) -> Result<TreeConnect, AdmissionRefusal> {
    let tree_deleted =
        || AdmissionRefusal { failure: NtStatus::NETWORK_NAME_DELETED.into(), misuse: None };
    let tree = session.tree(id).ok_or_else(tree_deleted)?;
    if !signed && !encrypted && !tree.accepts_unsigned() {
        return Err(AdmissionRefusal::new(NtStatus::ACCESS_DENIED, ClientMisuse::Unsigned));
    }
    if tree.encrypt() && !encrypted && !may_be_unencrypted(node, session) {
        return Err(AdmissionRefusal::new(
            NtStatus::ACCESS_DENIED,
            ClientMisuse::UnencryptedForShare,
        ));
    }
    Ok(tree)
}
