//! Logons of domain users with NTLM, where that is allowed: a domain controller verifies the
//! password.

use holdfast_auth::{AuthError, DomainLogonError, DomainPasswordVerifier, DomainUser, NtlmClaim};

use super::{CompletedLogon, domain_user};
use crate::Node;

/// Has a domain controller verify the claim.
pub(super) async fn authenticate(
    node: &Node,
    passwords: &dyn DomainPasswordVerifier,
    claim: &NtlmClaim,
) -> Result<CompletedLogon, AuthError> {
    let accepted = passwords.verify(claim.domain_request()?).await;
    let accepted = accepted.map_err(DomainLogonError::Winbind)?;
    let verified = claim.verify_with_key(&accepted.key)?;
    let state = node.cluster.state();
    let domain = state.domain().ok_or(DomainLogonError::NoDomain)?;
    let user = DomainUser::from_account(accepted.account, domain);
    Ok(CompletedLogon { user: domain_user(user, None), verified })
}
