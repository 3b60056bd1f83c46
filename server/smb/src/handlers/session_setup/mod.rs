//! SESSION_SETUP ([MS-SMB2] 3.3.5.5): exchanges tokens until the user is known. Then it creates a
//! session, or continues an existing one.
//!
//! LOGON_FAILURE is the status for a wrong password, and to nothing else. If there is no leader,
//! the connection is closed, so that the client tries another node.

mod bind;
mod log_on;
mod previous;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_auth::{AuthAcceptor, AuthError, AuthStep};
use holdfast_cluster::command::SessionEndReason;
use holdfast_node::access::privilege_grants;
use holdfast_node::connection::PendingAuth;
use holdfast_node::framing::{ClientMisuse, SecurityTerms};
use holdfast_node::limits;
use holdfast_node::logon::{self, CompletedLogon};
use holdfast_node::opens::end::end_session;
use holdfast_node::request::{
    AssignedId, ConnectionContext, HandlerResponse, HandlerResult, RequestFailure,
};
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::session::Session;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::negotiate::SecurityMode;
use holdfast_proto::msg::session_setup::{SessionFlags, SessionSetupFlags};
use holdfast_proto::msg::{SessionSetupRequest, SessionSetupResponse};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::SessionId;
use tracing::{info, warn};

use crate::handlers::audit;

/// Maximum length of a user name in the log, if its logon has failed.
const LOGGED_USER_NAME_MAX: usize = 64;

/// Purpose of an authentication.
enum SetupPurpose {
    /// Create a new session.
    LogOn,
    /// Reauthenticate the user of a session on this connection (3.3.5.5.2).
    Reauthenticate(Arc<Session>),
    /// Join the session of another connection.
    Bind(Arc<Session>),
}

/// Processes one token of a logon, a reauthentication or a binding.
pub async fn handle(context: ConnectionContext, request: SessionSetupRequest) -> HandlerResult {
    let purpose = purpose(&context, &request).await?;
    let identity = ServerIdentity::from_state(&context.node.cluster.state())
        .ok_or(RequestFailure::NotReady)?;
    let (id, mut acceptor) = find_or_start_exchange(&context, &purpose)?;
    let node = &context.node;
    match logon::step(node, &identity, &mut acceptor, &request.security_buffer).await? {
        Ok(AuthStep::Continue(token)) => {
            Ok(continue_exchange(&context, &purpose, id, acceptor, token))
        }
        Ok(AuthStep::Retry(error, token)) => {
            log_refusal_and_delay(&context, "", &error).await?;
            Ok(continue_exchange(&context, &purpose, id, acceptor, token))
        }
        Ok(AuthStep::Claim(claim)) => {
            match logon::authenticate_ntlm(node, &identity, &claim).await? {
                Ok(logged_on) => complete(&context, purpose, id, logged_on, &request).await,
                Err(error) => fail(&context, &purpose, id, claim.user(), &error).await,
            }
        }
        Ok(AuthStep::Authenticated(ticket, token)) => {
            match logon::authenticate_ticket(node, &identity, &ticket, &token).await? {
                Ok(logged_on) => complete(&context, purpose, id, logged_on, &request).await,
                Err(error) => fail(&context, &purpose, id, &ticket.client, &error).await,
            }
        }
        Ok(AuthStep::Ticket(_)) => fail(&context, &purpose, id, "", &AuthError::OutOfOrder).await,
        Ok(AuthStep::Anonymous(token)) => match &purpose {
            SetupPurpose::Reauthenticate(session) => {
                session.set_anonymous(true);
                Ok(success(id, flags_of(session.security.terms()), token))
            }
            SetupPurpose::LogOn | SetupPurpose::Bind(_) => {
                fail(&context, &purpose, id, "", &AuthError::Anonymous).await
            }
        },
        Err(error) => fail(&context, &purpose, id, "", &error).await,
    }
}

async fn purpose(
    context: &ConnectionContext,
    request: &SessionSetupRequest,
) -> Result<SetupPurpose, RequestFailure> {
    if request.flags.contains(SessionSetupFlags::BINDING) {
        return Ok(SetupPurpose::Bind(bind::admit(context).await?));
    }
    let Some(session) = &context.session else { return Ok(SetupPurpose::LogOn) };
    if !context.info.signed && !context.info.encrypted {
        // A failed reauthentication ends the session, so an attacker must not be able to cause one.
        context.connection.log_misuse(Opcode::SESSION_SETUP, ClientMisuse::Unsigned);
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    Ok(SetupPurpose::Reauthenticate(session.clone()))
}

/// Finds the authentication that the token belongs to, or begins a new one.
fn find_or_start_exchange(
    context: &ConnectionContext,
    purpose: &SetupPurpose,
) -> Result<(SessionId, AuthAcceptor), RequestFailure> {
    let connection = &context.connection;
    let requested_id = context.session_id;
    if let Some(parked) = connection.take_pending_auth(requested_id) {
        if parked.is_binding != matches!(purpose, SetupPurpose::Bind(_)) {
            connection.core(|core| core.finish_preauth_chain(requested_id));
            return Err(NtStatus::USER_SESSION_DELETED.into());
        }
        connection.core(|core| core.hash_setup_request(requested_id, &context.message));
        return Ok((requested_id, parked.acceptor));
    }
    let (id, starts_hash_chain) = match purpose {
        SetupPurpose::LogOn if requested_id == SessionId(0) => {
            (context.node.next_session_id(), true)
        }
        SetupPurpose::LogOn => return Err(NtStatus::USER_SESSION_DELETED.into()),
        // A reauthenticated session keeps its keys, so no hash chain is needed.
        SetupPurpose::Reauthenticate(_) => (requested_id, false),
        SetupPurpose::Bind(_) => (requested_id, true),
    };
    connection.expire_pending_auths(context.node.clock.boot());
    if connection.has_reached_session_limit() {
        return Err(NtStatus::INSUFFICIENT_RESOURCES.into());
    }
    connection.core(|core| {
        if starts_hash_chain {
            core.start_preauth_chain(id);
        }
        core.hash_setup_request(id, &context.message);
    });
    Ok((id, AuthAcceptor::default()))
}

/// Keeps an authentication until the client has responded to this token.
fn continue_exchange(
    context: &ConnectionContext,
    purpose: &SetupPurpose,
    id: SessionId,
    acceptor: AuthAcceptor,
    token: Vec<u8>,
) -> HandlerResponse {
    let is_binding = matches!(purpose, SetupPurpose::Bind(_));
    let last_token_at = context.node.clock.boot();
    context.connection.store_pending_auth(id, PendingAuth { acceptor, is_binding, last_token_at });
    success(id, SessionFlags::NONE, token).with_status(NtStatus::MORE_PROCESSING_REQUIRED)
}

/// Continues a session with the groups and the lifetime of a new authentication (3.3.5.5.2).
async fn reauthenticate(
    context: &ConnectionContext,
    session: &Arc<Session>,
    CompletedLogon { mut user, verified }: CompletedLogon,
) -> HandlerResult {
    let node = &context.node;
    let peer = &context.connection.peer;
    if !session.belongs_to(&user) {
        warn!(%peer, session = %session.id, user = %user.name,
            "ending a session: another user has authenticated on it");
        end_session(node, session, SessionEndReason::Closed).await;
        return Err(NtStatus::ACCESS_DENIED.into());
    }
    user.groups.extend(log_on::unix_sids(context, &user.name).await?);
    if session.reauthenticate(&user, privilege_grants(&node.cluster.state())).is_err() {
        // Durable opens survive this, and the client reclaims them in a new session.
        warn!(%peer, session = %session.id, user = %session.user,
            "ending a session: the groups of its user have changed too often");
        end_session(node, session, SessionEndReason::ConnectionLost).await;
        return Err(NtStatus::USER_SESSION_DELETED.into());
    }
    Ok(success(session.id, flags_of(session.security.terms()), verified.token))
}

async fn complete(
    context: &ConnectionContext,
    purpose: SetupPurpose,
    id: SessionId,
    logged_on: CompletedLogon,
    request: &SessionSetupRequest,
) -> HandlerResult {
    if let SetupPurpose::Reauthenticate(session) = &purpose {
        return reauthenticate(context, session, logged_on).await;
    }
    let preauth = context.connection.core(|core| core.finish_preauth_chain(id));
    let preauth = preauth.ok_or(NtStatus::USER_SESSION_DELETED)?;
    if let SetupPurpose::Bind(session) = &purpose {
        return bind::complete(context, session, logged_on, &preauth).await;
    }
    let lingering =
        previous::end_previous_session(context, &logged_on.user, id, request.previous_session_id)
            .await?;
    let token = logged_on.verified.token.clone();
    // Every client with Kerberos can sign. Without a signature, a copy of its ticket would suffice.
    let must_sign = logged_on.user.expires.is_some()
        || request.security_mode.contains(SecurityMode::SIGNING_REQUIRED);
    let terms = log_on::log_on(context, id, logged_on, &preauth).await?;
    if let Some(session) = context.connection.session(id) {
        if must_sign {
            session.signing.record_signed();
        }
        if let Some(lingering) = lingering {
            session.lingering_sessions.get_or_init(|| lingering);
        }
    }
    Ok(success(id, flags_of(terms), token))
}

fn flags_of(terms: SecurityTerms) -> SessionFlags {
    if terms.encrypt_data { SessionFlags::ENCRYPT_DATA } else { SessionFlags::NONE }
}

fn success(id: SessionId, flags: SessionFlags, token: Vec<u8>) -> HandlerResponse {
    HandlerResponse::success(response(flags, token)).with_assigned_id(AssignedId::Session(id))
}

fn response(session_flags: SessionFlags, token: Vec<u8>) -> SessionSetupResponse {
    SessionSetupResponse { session_flags, security_buffer: Bytes::from(token) }
}

/// Responds to a failed logon.
async fn fail(
    context: &ConnectionContext,
    purpose: &SetupPurpose,
    id: SessionId,
    user: &str,
    error: &AuthError,
) -> HandlerResult {
    context.connection.core(|core| core.finish_preauth_chain(id));
    // 3.3.5.5.3: a failed reauthentication ends the session and its opens. A replay must not be
    // able to do that.
    if let SetupPurpose::Reauthenticate(session) = purpose
        && !error.is_replay_cache_error()
    {
        end_session(&context.node, session, SessionEndReason::Closed).await;
    }
    log_refusal_and_delay(context, user, error).await?;
    Err(match error {
        AuthError::ReplayCacheFull => NtStatus::INSUFFICIENT_RESOURCES.into(),
        _ if error.is_malformed() => NtStatus::INVALID_PARAMETER.into(),
        _ => NtStatus::LOGON_FAILURE.into(),
    })
}

/// Logs a refused token. Each further one delays the response longer, and finally the connection is
/// closed.
async fn log_refusal_and_delay(
    context: &ConnectionContext,
    user: &str,
    error: &AuthError,
) -> Result<(), RequestFailure> {
    let connection = &context.connection;
    let failures = connection.record_logon_failure();
    // Longer names are cut, so that an unauthenticated client cannot fill the log.
    let user: String = user.chars().take(LOGGED_USER_NAME_MAX).collect();
    info!(peer = %connection.peer, client = %connection.client_guid(), user, %error, failures,
        "logon refused");
    audit::record_logon(&context.node, &user, &connection.peer, Some(error.to_string()));
    // Other users who are logged on here must not suffer from one who mistypes a password.
    if failures >= limits::LOGON_FAILURES_MAX && connection.sessions().is_empty() {
        return Err(RequestFailure::Disconnect("too many failed logons"));
    }
    let doublings = failures.saturating_sub(1).min(8);
    let delay = (limits::LOGON_DELAY * (1 << doublings)).min(limits::LOGON_DELAY_MAX);
    tokio::time::sleep(delay).await;
    Ok(())
}
