//! Logons with Kerberos tickets: who the user of a valid ticket is in this cluster.

use std::time::Duration;

use holdfast_auth::{
    AuthAcceptor, AuthError, AuthStep, DomainLogonError, DomainUser, KerberosTicket, TicketStep,
    VerifiedAuth,
};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::auth::pac::LogonInformation;

use super::{CompletedLogon, cluster_user, domain_user, replay};
use crate::Node;
use crate::request::RequestFailure;
use crate::server_identity::ServerIdentity;
use crate::session::LoggedOnUser;

/// The longest time until a client has to authenticate again, so that changes of groups take
/// effect.
const LOGON_VALIDITY_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long after its end a ticket is accepted, unless `krb5.conf` says otherwise.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// Has a ticket verified, and continues the authentication. Its authenticator is recorded first, so
/// that a replay has no effect, whatever the purpose of the authentication.
pub(super) async fn verify(
    node: &Node,
    acceptor: &mut AuthAcceptor,
    token: Vec<u8>,
) -> Result<Result<AuthStep, AuthError>, RequestFailure> {
    let Some(kerberos) = node.kerberos() else { return Ok(Err(DomainLogonError::NoDomain.into())) };
    Ok(match kerberos.verify(token).await {
        Ok(TicketStep::Verified(authenticator, ticket)) => replay::record(node, authenticator)
            .await?
            .and_then(|()| acceptor.continue_with_ticket(ticket)),
        Ok(TicketStep::Unfinished(authenticator, reply, rest)) => {
            replay::record(node, authenticator)
                .await?
                .map(|()| acceptor.continue_with_reply(&reply, rest))
        }
        Ok(TicketStep::Recoverable(error, token)) => {
            Ok(acceptor.continue_with_error(error, &token))
        }
        Err(error) => Err(error.into()),
    })
}

/// Finds the user of a valid ticket with this node's replica. Before the user is refused, the
/// replica has to catch up with the leader.
pub async fn authenticate_ticket(
    node: &Node,
    identity: &ServerIdentity,
    ticket: &KerberosTicket,
    token: &[u8],
) -> Result<Result<CompletedLogon, AuthError>, RequestFailure> {
    let expires = node.clock.boot() + remaining_validity(ticket, node.clock.wall());
    let mut found = user_of(&node.cluster.state(), identity, ticket, expires);
    if found.is_err() {
        node.cluster.read_index().await?;
        found = user_of(&node.cluster.state(), identity, ticket, expires);
    }
    let verified = VerifiedAuth { session_key: ticket.session_key.clone(), token: token.to_vec() };
    Ok(found.map(|user| CompletedLogon { user, verified }))
}

/// Time until the client has to authenticate again. A client whose clock is behind may still use an
/// expired ticket.
fn remaining_validity(ticket: &KerberosTicket, wall: Duration) -> Duration {
    let remaining = ticket.expires_at.saturating_sub(wall);
    if remaining.is_zero() { CLOCK_SKEW_MAX } else { remaining.min(LOGON_VALIDITY_MAX) }
}

fn user_of(
    state: &ClusterState,
    identity: &ServerIdentity,
    ticket: &KerberosTicket,
    expires: Duration,
) -> Result<LoggedOnUser, AuthError> {
    let expires = Some(expires);
    let domain = state.domain().ok_or(DomainLogonError::NoDomain)?;
    let (name, realm) = ticket.client.rsplit_once('@').unwrap_or((&ticket.client, ""));
    let is_own_domain = realm.eq_ignore_ascii_case(&domain.realm);
    let info = ticket.pac.as_deref().map(LogonInformation::decode).transpose()?.flatten();
    if let Some(info) = info {
        let user = DomainUser::new(info, is_own_domain, &domain.administrators);
        return Ok(domain_user(user, expires));
    }
    let client = ticket.client.clone();
    if !domain.maps_names {
        return Err(DomainLogonError::NoSid(client).into());
    }
    if !is_own_domain {
        return Err(DomainLogonError::OtherRealm(client, domain.realm.clone()).into());
    }
    let record = state.user_by_name(name).filter(|record| !record.settings.disabled);
    let record = record.ok_or(DomainLogonError::NoUser(client))?;
    Ok(LoggedOnUser { expires, ..cluster_user(state, identity, record) })
}
