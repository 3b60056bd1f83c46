//! The port by which domain controllers verify the passwords of domain users who log on with NTLM.

use std::fmt;

use async_trait::async_trait;
use holdfast_proto::crypto::Key128;

use super::domain_names::DomainAccount;

/// Has a domain controller verify passwords.
#[async_trait]
pub trait DomainPasswordVerifier: Send + Sync + fmt::Debug {
    /// Verifies the response of a client. The error explains a refusal to administrators.
    async fn verify(
        &self,
        request: PasswordRequest,
    ) -> Result<VerifiedPassword, DomainServiceError>;

    /// NetBIOS name of the domain whose controllers are queried.
    async fn domain(&self) -> Result<String, DomainServiceError>;
}

/// Why a domain controller has refused a password, or could not be queried. The message is for
/// administrators, and names the remedy where there is one.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct DomainServiceError {
    message: String,
}

impl DomainServiceError {
    pub fn new(message: impl Into<String>) -> DomainServiceError {
        DomainServiceError { message: message.into() }
    }
}

/// What a client has sent to prove that it knows the password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PasswordRequest {
    pub user: String,
    /// Domain of the user, as the client spelt it. May be empty.
    pub domain: String,
    pub challenge: [u8; 8],
    /// NtChallengeResponse ([MS-NLMP] 2.2.1.3).
    pub response: Vec<u8>,
}

/// A user whose password is right.
#[derive(Clone, Debug)]
pub struct VerifiedPassword {
    /// SessionBaseKey ([MS-NLMP] 3.3.2).
    pub key: Key128,
    pub account: DomainAccount,
}
