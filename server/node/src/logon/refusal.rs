//! The cause of a refused NTLM logon, for the log. The client gets the same status for every cause.

use holdfast_auth::{AuthError, NtlmClaim};
use holdfast_cluster::command::{DomainSettings, NtlmRule};
use holdfast_cluster::state::ClusterState;

use super::find_user;

/// Why no password of the cluster's users matches a claim.
pub(super) fn cause(
    state: &ClusterState,
    claim: &NtlmClaim,
    wrong_password: AuthError,
) -> AuthError {
    let lacks_ntlm = state.domain().is_some_and(|domain| domain.ntlm != NtlmRule::AllUsers);
    let needs_kerberos = lacks_ntlm && names_domain(state, claim);
    match find_user(state, claim.user()) {
        Some(record) if record.settings.disabled => AuthError::DisabledUser,
        Some(_) if needs_kerberos => AuthError::WrongPasswordOrDomainNtlmOff,
        Some(_) => wrong_password,
        None if needs_kerberos => AuthError::DomainNtlmOff,
        None => AuthError::UnknownUser,
    }
}

/// True if the client has named the cluster's domain, as in `EXAMPLE\jane` or `jane@example.org`.
pub(super) fn names_domain(state: &ClusterState, claim: &NtlmClaim) -> bool {
    let named = claim.user().rsplit_once('@').map_or(claim.domain(), |(_, realm)| realm);
    !named.is_empty() && state.domain().is_some_and(|domain| is_name_of(state, domain, named))
}

fn is_name_of(state: &ClusterState, domain: &DomainSettings, name: &str) -> bool {
    // The settings have the NetBIOS name only with winbind. It usually is the first label of the
    // realm, and tickets have it.
    let first_label = domain.realm.split('.').next();
    let of_tickets = state.domain_users().filter_map(|(_, user)| Some(user.split_once('\\')?.0));
    let names = [domain.realm.as_str(), domain.short_name.as_str()].into_iter();
    names.chain(first_label).chain(of_tickets).any(|known| known.eq_ignore_ascii_case(name))
}
