//! Binding ([MS-SMB2] 3.3.5.5): adds another connection of the client to its session. A session
//! lives on one node, and its keys never leave it. So only connections to that node can join.

use std::sync::Arc;

use holdfast_cluster::command::SessionEndReason;
use holdfast_node::connection::SessionChannel;
use holdfast_node::framing::{ConnectionParameters, SecurityTerms};
use holdfast_node::opens::end::end_session;
use holdfast_node::request::{ConnectionContext, HandlerResult, RequestFailure};
use holdfast_node::session::Session;
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::PreauthHash;
use holdfast_proto::msg::session_setup::SessionFlags;
use holdfast_proto::types::{Dialect, SessionId};
use tracing::info;

use super::{CompletedLogon, success};

/// The session that the request names, if this connection may join it.
pub(super) async fn admit(context: &ConnectionContext) -> Result<Arc<Session>, RequestFailure> {
    let node = &context.node;
    let id = context.session_id;
    if id == SessionId(0) {
        return Err(NtStatus::INVALID_PARAMETER.into());
    }
    let Some(session) = node.sessions.get(id).filter(|session| !session.is_closing()) else {
        node.cluster.read_index().await?;
        // A client that gets USER_SESSION_DELETED starts over, so this is only sent if no node has
        // the session.
        let is_on_other_node = node.cluster.state().session(id).is_some();
        let status = match is_on_other_node {
            true => NtStatus::REQUEST_NOT_ACCEPTED,
            false => NtStatus::USER_SESSION_DELETED,
        };
        return Err(status.into());
    };
    let negotiated = context.connection.negotiated().ok_or(NtStatus::INVALID_PARAMETER)?;
    check(session.security.terms(), &negotiated, context.info.signed)?;
    if session.is_expired(node) {
        return Err(NtStatus::NETWORK_SESSION_EXPIRED.into());
    }
    if session.is_anonymous() {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    if context.session.is_some() {
        return Err(NtStatus::REQUEST_NOT_ACCEPTED.into());
    }
    Ok(session)
}

/// Checks that the parameters of both connections fit together. Their signing algorithms may
/// differ.
fn check(
    session: SecurityTerms,
    ours: &ConnectionParameters,
    signed: bool,
) -> Result<(), NtStatus> {
    if ours.dialect < Dialect::SMB_3_0 {
        return Err(NtStatus::REQUEST_NOT_ACCEPTED);
    }
    if !signed || session.dialect != ours.dialect || session.cipher != ours.cipher {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    Ok(())
}

/// Adds the connection to the session, after the user has authenticated again.
pub(super) async fn complete(
    context: &ConnectionContext,
    session: &Arc<Session>,
    logged_on: CompletedLogon,
    preauth: &PreauthHash,
) -> HandlerResult {
    let node = &context.node;
    let connection = &context.connection;
    if !session.belongs_to(&logged_on.user) {
        info!(peer = %connection.peer, session = %session.id, user = %logged_on.user.name,
            "refused to add a connection to a session: another user has authenticated");
        // Windows sends this status; the specification has NOT_SUPPORTED.
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let negotiated = connection.negotiated().ok_or(NtStatus::INVALID_PARAMETER)?;
    let key = negotiated.key_schedule(preauth).signing_key(&logged_on.verified.session_key.short());
    let security = Arc::new(session.security.for_channel(negotiated.signing, &key));
    session.add_channel(connection).map_err(|_| NtStatus::INSUFFICIENT_RESOURCES)?;
    let is_added = connection.add_session(SessionChannel { session: session.clone(), security });
    node.break_sender.notify_client_change();
    // If the session has begun to end meanwhile, it may have missed this connection.
    if !is_added || session.is_closing() {
        connection.remove_session(session.id);
        if session.remove_channel(connection) {
            end_session(node, session, SessionEndReason::ConnectionLost).await;
        }
        return Err(NtStatus::USER_SESSION_DELETED.into());
    }
    connection.core(|core| core.set_authenticated());
    info!(peer = %connection.peer, session = %session.id, user = %session.user,
        "added a connection to a session");
    Ok(success(session.id, SessionFlags::NONE, logged_on.verified.token))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
    use holdfast_proto::msg::negotiate::GlobalCapabilities;
    use holdfast_proto::types::ClientGuid;

    use super::*;

    /// A dialect with its signing algorithm and cipher.
    type ChannelTerms = (u16, SigningAlgorithm, Option<Cipher>);

    fn check_terms(
        session: ChannelTerms,
        ours: ChannelTerms,
        signed: bool,
    ) -> Result<(), NtStatus> {
        let session = SecurityTerms {
            dialect: Dialect(session.0),
            signing: session.1,
            cipher: session.2,
            encrypt_data: false,
        };
        let ours = ConnectionParameters {
            dialect: Dialect(ours.0),
            client_guid: ClientGuid::default(),
            signing: ours.1,
            cipher: ours.2,
            capabilities: GlobalCapabilities::NONE,
            leasing: true,
            persistent_handles: true,
            offers_posix_extensions: false,
        };
        check(session, &ours, signed)
    }

    /// [MS-SMB2] 3.3.5.5, and what Windows does where that leaves it open.
    #[test]
    fn connections_of_one_session_must_use_matching_algorithms() {
        use SigningAlgorithm::{AesCmac, HmacSha256};
        let ccm = Some(Cipher::Aes128Ccm);
        let gcm = Some(Cipher::Aes128Gcm);
        let old = (0x0210, HmacSha256, None);
        let three = (0x0302, AesCmac, ccm);
        let latest = (0x0311, AesCmac, gcm);
        let invalid = Err(NtStatus::INVALID_PARAMETER);
        for (session, ours, expected) in [
            (latest, latest, Ok(())),
            (three, three, Ok(())),
            // In 3.1.1 each connection chooses its signing algorithm.
            (latest, (0x0311, HmacSha256, gcm), Ok(())),
            ((0x0311, HmacSha256, gcm), latest, Ok(())),
            (latest, old, Err(NtStatus::REQUEST_NOT_ACCEPTED)),
            (old, latest, invalid),
            (old, old, Err(NtStatus::REQUEST_NOT_ACCEPTED)),
            (three, old, Err(NtStatus::REQUEST_NOT_ACCEPTED)),
            (old, three, invalid),
            (three, (0x0300, AesCmac, ccm), invalid),
            (latest, (0x0311, AesCmac, ccm), invalid),
        ] {
            assert_eq!(check_terms(session, ours, true), expected, "{session:?} {ours:?}");
        }
        assert_eq!(check_terms(latest, latest, false), invalid);
    }
}
