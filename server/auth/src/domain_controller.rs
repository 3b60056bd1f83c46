//! The port by which the cluster changes the password of its account at a domain controller.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_cluster::command::MachinePassword;

use super::domain_passwords::DomainServiceError;
use super::keytab::{self, AES_256, KeytabEntry, PasswordKey};

/// The name of the cluster's computer account.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MachinePrincipal {
    /// The name of the account, such as `FILES$`.
    pub name: String,
    pub realm: String,
}

/// What the cluster needs to log on as its account.
#[derive(Clone)]
pub struct MachineCredentials {
    pub principal: MachinePrincipal,
    /// The AES-256 key of every password that the account may have, the most likely one first.
    pub keys: Vec<PasswordKey>,
}

impl MachineCredentials {
    /// None unless the keytab has a current AES-256 key of a computer account. Keys of users are
    /// not tried, because failed attempts could lock their accounts.
    pub fn from_keytab(stored: &[u8]) -> Option<MachineCredentials> {
        let mut entries = keytab::entries(stored).ok()?;
        entries.retain(|entry| entry.is_computer_account() && entry.encryption == AES_256);
        entries.sort_by_key(|entry| Reverse((entry.is_current(), entry.expires, entry.version)));
        let first = entries.first().filter(|entry| entry.is_current())?;
        let principal =
            MachinePrincipal { name: first.principal.clone(), realm: first.realm.clone() };
        let mut distinct = BTreeSet::new();
        entries.retain(|entry| {
            entry.principal.eq_ignore_ascii_case(&principal.name) && distinct.insert(entry.key)
        });
        let keys = entries.iter().map(KeytabEntry::password_key).collect();
        Some(MachineCredentials { principal, keys })
    }
}

/// Finds domain controllers.
#[async_trait]
pub trait ControllerLocator: Send + Sync {
    /// Some controllers of the account's domain, the nearest first.
    async fn locate(
        &self,
        account: &MachinePrincipal,
    ) -> Result<Vec<Arc<dyn DomainController>>, DomainServiceError>;
}

/// One domain controller, as one account uses it. It may lag behind the others.
#[async_trait]
pub trait DomainController: Send + Sync {
    /// The keys that the controller would derive from a password, one for each encryption type.
    async fn derive_keys(
        &self,
        password: &MachinePassword,
        encryptions: &BTreeSet<u16>,
    ) -> Result<Vec<PasswordKey>, DomainServiceError>;

    /// The version of the key, if the controller proves that it is that of the account. None if it
    /// refuses the key.
    async fn key_version(&self, key: &PasswordKey) -> Result<Option<u32>, DomainServiceError>;

    /// Changes the password. After an error the request may have taken effect, or may do so later.
    async fn change_password(
        &self,
        present_key: &PasswordKey,
        password: &MachinePassword,
    ) -> Result<(), DomainServiceError>;
}
