//! Logons of domain users with NTLM, where that is allowed: a domain controller verifies the password.

use super::{LoggedOn, domain_user};
use crate::Node;
use crate::auth::{AuthError, Claim, DomainPasswords, DomainRefusal, DomainUser};

/// Has a domain controller verify the claim.
pub(super) async fn judge(
    node: &Node,
    passwords: &dyn DomainPasswords,
    claim: &Claim,
) -> Result<LoggedOn, AuthError> {
    let accepted = passwords.verify(claim.domain_request()?).await;
    let accepted = accepted.map_err(DomainRefusal::Winbind)?;
    let verified = claim.judge_with_key(&accepted.key)?;
    let state = node.cluster.state();
    let domain = state.domain().ok_or(DomainRefusal::NoDomain)?;
    let user = DomainUser::of_account(accepted.account, domain);
    Ok(LoggedOn { user: domain_user(user, None), verified })
}
