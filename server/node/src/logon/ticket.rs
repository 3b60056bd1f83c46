//! Logons with Kerberos tickets: who the user of a valid ticket is in this cluster.

use std::time::Duration;

use holdfast_cluster::state::State;
use holdfast_proto::auth::pac::LogonInformation;

use super::{LoggedOn, cluster_user, domain_user, replay};
use crate::Node;
use crate::auth::{
    Acceptor, AuthError, DomainRefusal, DomainUser, Step, Ticket, TicketStep, Verified,
};
use crate::request::Failure;
use crate::server_identity::ServerIdentity;
use crate::session::LoggedOnUser;

/// The longest time until a client has to authenticate again, so that changes of groups take effect.
const SESSION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How long after its end a ticket is accepted, unless `krb5.conf` says otherwise.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(300);

/// Has a ticket verified, and continues the authentication. Its authenticator is recorded first, so that a replay has no
/// effect, whatever the purpose of the authentication.
pub(super) async fn verify(
    node: &Node,
    acceptor: &mut Acceptor,
    token: Vec<u8>,
) -> Result<Result<Step, AuthError>, Failure> {
    let Some(kerberos) = node.kerberos() else { return Ok(Err(DomainRefusal::NoDomain.into())) };
    Ok(match kerberos.verify(token).await {
        Ok(TicketStep::Verified(authenticator, ticket)) => {
            replay::record(node, authenticator).await?.and_then(|()| acceptor.take_ticket(ticket))
        }
        Ok(TicketStep::Unfinished(authenticator, reply, rest)) => {
            replay::record(node, authenticator).await?.map(|()| acceptor.take_reply(&reply, rest))
        }
        Ok(TicketStep::Recoverable(error, token)) => Ok(acceptor.take_error(error, &token)),
        Err(error) => Err(error.into()),
    })
}

/// Finds the user of a valid ticket with this node's replica. Before the user is refused, the replica has to catch up with
/// the leader.
pub async fn judge(
    node: &Node,
    identity: &ServerIdentity,
    ticket: &Ticket,
    token: &[u8],
) -> Result<Result<LoggedOn, AuthError>, Failure> {
    let expires = node.clock.boot() + time_left(ticket, node.clock.wall());
    let mut found = user_of(&node.cluster.state(), identity, ticket, expires);
    if found.is_err() {
        node.cluster.read_index().await?;
        found = user_of(&node.cluster.state(), identity, ticket, expires);
    }
    let verified = Verified { session_key: ticket.session_key.clone(), token: token.to_vec() };
    Ok(found.map(|user| LoggedOn { user, verified }))
}

/// Time until the client has to authenticate again. A client whose clock is behind may still use an expired ticket.
fn time_left(ticket: &Ticket, wall: Duration) -> Duration {
    let left = ticket.ends.saturating_sub(wall);
    if left.is_zero() { CLOCK_SKEW_MAX } else { left.min(SESSION_MAX) }
}

fn user_of(
    state: &State,
    identity: &ServerIdentity,
    ticket: &Ticket,
    expires: Duration,
) -> Result<LoggedOnUser, AuthError> {
    let expires = Some(expires);
    let domain = state.domain().ok_or(DomainRefusal::NoDomain)?;
    let (name, realm) = ticket.client.rsplit_once('@').unwrap_or((&ticket.client, ""));
    let is_own = realm.eq_ignore_ascii_case(&domain.realm);
    let info = ticket.pac.as_deref().map(LogonInformation::decode).transpose()?.flatten();
    if let Some(info) = info {
        let user = DomainUser::new(info, is_own, &domain.administrators);
        return Ok(domain_user(user, expires));
    }
    let client = ticket.client.clone();
    if !domain.maps_names {
        return Err(DomainRefusal::NoSid(client).into());
    }
    if !is_own {
        return Err(DomainRefusal::OtherRealm(client, domain.realm.clone()).into());
    }
    let record = state.user_by_name(name).filter(|record| !record.settings.disabled);
    let record = record.ok_or(DomainRefusal::NoUser(client))?;
    Ok(LoggedOnUser { expires, ..cluster_user(state, identity, record) })
}
