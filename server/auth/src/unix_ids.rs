//! The Unix user and groups that a client's user has on this host. They are used for files without
//! a stored security descriptor, whose mode and POSIX ACL apply.

use std::fmt;

use async_trait::async_trait;
use holdfast_proto::types::Sid;

/// A user of the host.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UnixIds {
    pub user: u32,
    /// All groups, the primary one included.
    pub groups: Vec<u32>,
}

impl UnixIds {
    /// The SIDs of the user and the groups in security descriptors.
    pub fn sids(&self) -> impl Iterator<Item = Sid> + '_ {
        let groups = self.groups.iter().copied().map(Sid::unix_group);
        std::iter::once(Sid::unix_user(self.user)).chain(groups)
    }
}

/// Reason why it is unknown whether the host has a user.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameServiceError {
    #[error("the host's name service does not answer: check it with `getent passwd` and `id`")]
    NoAnswer,
    #[error("the host's name service has failed: {0}")]
    Failed(String),
}

/// Finds users of the host.
#[async_trait]
pub trait HostUsers: Send + Sync + fmt::Debug {
    /// The user with this name. `None` if the host has none.
    ///
    /// # Errors
    /// The name service gives no answer. The user must not act without the ids: they grant rights,
    /// and also deny them.
    async fn find(&self, name: &str) -> Result<Option<UnixIds>, NameServiceError>;
}
