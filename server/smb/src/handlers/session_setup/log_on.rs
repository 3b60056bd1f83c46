//! The last step of a logon: derives the keys, records the session in the log, and adds it to the
//! tables.

use std::sync::Arc;

use holdfast_auth::UnixIds;
use holdfast_cluster::command::{Command, SessionEndReason};
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::state::EncryptionRule;
use holdfast_node::access::privilege_grants;
use holdfast_node::active_work::WorkItem;
use holdfast_node::connection::SessionChannel;
use holdfast_node::framing::{SecurityTerms, SessionSecurity};
use holdfast_node::opens::end::{end_session, end_unserved_session};
use holdfast_node::request::{ConnectionContext, RequestFailure};
use holdfast_node::session::{MissedBreaks, Session};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::{PreauthHash, SessionKeys};
use holdfast_proto::types::{SessionId, Sid};
use tracing::{info, warn};

use super::CompletedLogon;
use crate::handlers::audit;

/// Records the session in the log, and then adds it to this node's tables.
pub(super) async fn log_on(
    context: &ConnectionContext,
    id: SessionId,
    logged_on: CompletedLogon,
    preauth: &PreauthHash,
) -> Result<SecurityTerms, RequestFailure> {
    let node = &context.node;
    let connection = &context.connection;
    let negotiated = connection.negotiated().ok_or(NtStatus::INVALID_PARAMETER)?;
    let rule = node.cluster.state().encryption_rule();
    let terms = SecurityTerms {
        dialect: negotiated.dialect,
        signing: negotiated.signing,
        cipher: negotiated.cipher,
        // The specification would not report this if clients without encryption are accepted
        // (3.3.5.5.3).
        encrypt_data: rule != EncryptionRule::MarkedShares && negotiated.cipher.is_some(),
    };
    if rule == EncryptionRule::Required
        && !terms.encrypt_data
        && node.cluster.state().rejects_unencrypted()
    {
        // 3.3.5.5: clients without encryption are refused.
        info!(peer = %connection.peer, client = %connection.client_guid(), user = %logged_on.user.name,
            dialect = %negotiated.dialect,
            "logon refused: the cluster demands encryption, and the client offers no cipher");
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    let schedule = negotiated.key_schedule(preauth);
    let keys = SessionKeys::derive(logged_on.verified.session_key, schedule, terms.cipher);
    let security = Arc::new(SessionSecurity::new(id, terms, &keys));
    let unix_sids = unix_sids(context, &logged_on.user.name).await?;
    // Recorded, so that a node that takes over a floating address can notify the clients that were
    // connected through it.
    let incarnation = node.cluster.incarnation();
    let path = connection
        .path
        .filter(|path| node.cluster.state().address_holder(path.address) == Some(incarnation));
    let command = Command::LogOn {
        incarnation,
        session: id,
        user: logged_on.user.name.clone(),
        client_guid: negotiated.client_guid,
        dialect: negotiated.dialect.0,
        path,
        domain_sid: logged_on.user.domain_sid().cloned(),
    };
    let _claim = node.active_work.claim(WorkItem::Session(id)).await;
    match node.cluster.submit(command).await {
        Ok(Outcome::Refused(refusal)) => return Err(refusal.into()),
        Ok(_) => {}
        Err(error) => {
            // The session may be in the log all the same. It must not stay there, because no node
            // serves it.
            tokio::spawn(end_unserved_session(node.clone(), id));
            return Err(error.into());
        }
    }
    let mut user = logged_on.user;
    user.groups.extend(unix_sids);
    let state = node.cluster.state();
    let grants = privilege_grants(&state);
    let session = Session::new(id, user, grants, node.clock.boot(), security.clone(), connection);
    session.missed_breaks.get_or_init(|| MissedBreaks::at_logon(&state, session.client_guid));
    let session = Arc::new(session);
    let channel = SessionChannel { session: session.clone(), security };
    let is_added = node.sessions.insert(session.clone()) && connection.add_session(channel);
    node.break_sender.notify_client_change();
    if !is_added {
        end_session(node, &session, SessionEndReason::ConnectionLost).await;
        return Err(NtStatus::INSUFFICIENT_RESOURCES.into());
    }
    connection.record_recovery_step();
    connection.core(|core| core.set_authenticated());
    info!(peer = %connection.peer, client = %connection.client_guid(), session = %id,
        user = %session.user, dialect = %negotiated.dialect, "logged on");
    audit::record_logon(node, &session.user, &connection.peer, None);
    Ok(terms)
}

/// The SIDs of the user's Unix ids. The logon is refused if the host cannot determine whether the
/// user has any.
pub(super) async fn unix_sids(
    context: &ConnectionContext,
    user: &str,
) -> Result<Vec<Sid>, RequestFailure> {
    let peer = &context.connection.peer;
    match context.node.unix_ids(user).await {
        Ok(ids) => Ok(ids.iter().flat_map(UnixIds::sids).collect()),
        Err(error) => {
            warn!(%peer, user, %error, "logon refused");
            audit::record_logon(&context.node, user, peer, Some(error.to_string()));
            Err(NtStatus::NO_LOGON_SERVERS.into())
        }
    }
}
