//! Logons: who the user of a verified token is, and whether the cluster accepts the user. SMB
//! sessions and remote procedure calls over TCP use the same rules.

mod domain_password;
mod refusal;
mod replay;
mod ticket;

use std::time::Duration;

use holdfast_auth::{
    AuthAcceptor, AuthError, AuthStep, DomainUser, NtlmClaim, VerifiedAuth, groups_of_user,
    sid_of_user,
};
use holdfast_cluster::state::{ClusterState, UserRecord};
use holdfast_proto::auth::ntlmv2::{LogonRefusal, NtHash};
use holdfast_proto::types::FileTime;
pub use ticket::authenticate_ticket;

use crate::Node;
use crate::request::RequestFailure;
use crate::server_identity::ServerIdentity;
use crate::session::{AccountKind, LoggedOnUser};

/// A user who has proven to know the password, or to own the ticket.
#[derive(Debug)]
pub struct CompletedLogon {
    pub user: LoggedOnUser,
    pub verified: VerifiedAuth,
}

/// Processes the next token of an authentication. A Kerberos ticket is verified at once.
pub async fn step(
    node: &Node,
    identity: &ServerIdentity,
    acceptor: &mut AuthAcceptor,
    token: &[u8],
) -> Result<Result<AuthStep, AuthError>, RequestFailure> {
    let mut challenge = [0; 8];
    node.random.fill(&mut challenge);
    let wall = node.clock.wall();
    let now = FileTime::from_unix(wall.as_secs() as i64, wall.subsec_nanos());
    match acceptor.step(token, node.offered_mechanisms(), &identity.names, challenge, now) {
        Ok(AuthStep::Ticket(token)) => ticket::verify(node, acceptor, token).await,
        step => Ok(step),
    }
}

/// Checks a password with this node's replica. Before it is refused, the replica has to catch up
/// with the leader: the user may just have been added, or given another password. Users of the
/// domain come last, so that a domain controller that is away delays no user of the cluster.
pub async fn authenticate_ntlm(
    node: &Node,
    identity: &ServerIdentity,
    claim: &NtlmClaim,
) -> Result<Result<CompletedLogon, AuthError>, RequestFailure> {
    if let Ok(logon) = authenticate_cluster_user(node, identity, claim) {
        return Ok(Ok(logon));
    }
    node.cluster.read_index().await?;
    let cluster_error = match authenticate_cluster_user(node, identity, claim) {
        Ok(logon) => return Ok(Ok(logon)),
        Err(wrong @ AuthError::Refused(LogonRefusal::WrongPassword)) => {
            refusal::cause(&node.cluster.state(), claim, wrong)
        }
        Err(error) => error,
    };
    let Some(passwords) = node.domain_passwords() else { return Ok(Err(cluster_error)) };
    let domain_result = domain_password::authenticate(node, &**passwords, claim).await;
    let state = node.cluster.state();
    let means_cluster_user =
        find_user(&state, claim.user()).is_some() && !refusal::names_domain(&state, claim);
    Ok(match domain_result {
        Err(AuthError::Domain(_)) if means_cluster_user => Err(cluster_error),
        domain_result => domain_result,
    })
}

fn authenticate_cluster_user(
    node: &Node,
    identity: &ServerIdentity,
    claim: &NtlmClaim,
) -> Result<CompletedLogon, AuthError> {
    let state = node.cluster.state();
    let Some(record) = find_user(&state, claim.user()).filter(|r| !r.settings.disabled) else {
        // Takes as long as for an existing user, and never succeeds.
        let mut random_hash = [0; 16];
        node.random.fill(&mut random_hash);
        let refused = claim.verify(&NtHash::from_bytes(random_hash)).map(|_| ());
        let wrong = AuthError::Refused(LogonRefusal::WrongPassword);
        return Err(refused.err().unwrap_or(wrong));
    };
    let verified = claim.verify(&NtHash::from_bytes(record.settings.nt_hash))?;
    Ok(CompletedLogon { user: cluster_user(&state, identity, record), verified })
}

/// A user of the cluster, whose logon does not expire.
fn cluster_user(
    state: &ClusterState,
    identity: &ServerIdentity,
    record: &UserRecord,
) -> LoggedOnUser {
    LoggedOnUser {
        name: record.settings.name.clone(),
        account: AccountKind::Cluster { rid: record.rid },
        sid: sid_of_user(identity.cluster_id, record),
        groups: groups_of_user(state, identity.cluster_id, record),
        deny_only: Vec::new(),
        primary_group: None,
        expires: None,
    }
}

/// A user of the domain, whose logon may expire.
fn domain_user(user: DomainUser, expires: Option<Duration>) -> LoggedOnUser {
    let DomainUser { name, sid, primary_group, groups, deny_only } = user;
    let account = AccountKind::Domain;
    let primary_group = Some(primary_group);
    LoggedOnUser { name, account, sid, groups, deny_only, primary_group, expires }
}

/// The user that a client names. A domain before the name, or a host behind it (`jane@files`), has
/// no meaning here: all users belong to the cluster.
fn find_user<'a>(state: &'a ClusterState, name: &str) -> Option<&'a UserRecord> {
    let local = || state.user_by_name(name.rsplit_once('@')?.0);
    state.user_by_name(name).or_else(local)
}
