//! One attempt to change the machine password, from wherever an earlier attempt has stopped.
//!
//! The password and its keys are committed before a controller receives it, and the old keys start
//! to expire only after a controller has proven that it has the new ones. A pending password is
//! never given up, because a request that has failed may still take effect. Several nodes may
//! therefore run this at the same time: they all send the same password.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_auth::keytab::{
    self, AES_256, KeytabEntry, KeytabError, OldKeyPolicy, PasswordKey, RC4,
};
use holdfast_auth::{DomainController, DomainServiceError, MachineCredentials};
use holdfast_cluster::command::{
    ClusterCommand, Command, Keytab, MachineAccountUpdate, MachinePassword,
};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::limits;

use crate::Node;
use crate::ports::SubmitError;

/// Length of a password, as Windows chooses it.
const PASSWORD_CHARACTERS: usize = 120;
const PASSWORD_ALPHABET: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+-";

/// Why the machine password is not changed.
#[derive(Debug, thiserror::Error)]
pub enum PasswordChangeError {
    #[error("the keytab has no AES-256 key of a computer account: run `holdfast domain join`")]
    NoComputerAccount,
    #[error("the keytab has keys of several accounts: hand over a keytab of one account")]
    SeveralAccounts,
    #[error("the keys of the last week fill the keytab: wait until some have expired")]
    KeytabFull,
    #[error(
        "a domain controller refuses every key of the cluster: run `holdfast domain join --take-over-account`"
    )]
    KeysRefused,
    #[error("a domain controller has taken the new password, but does not use it yet")]
    Unconfirmed,
    #[error("another node or an administrator has changed the keys")]
    Superseded,
    #[error("the cluster does not record the step ({0:?}): see `holdfast status --check`")]
    NotRecorded(Box<Outcome>),
    #[error(transparent)]
    Keytab(#[from] KeytabError),
    #[error(transparent)]
    Controller(#[from] DomainServiceError),
    #[error(transparent)]
    Cluster(#[from] SubmitError),
}

/// The account whose password the cluster would change.
///
/// # Errors
/// New keys of one computer account cannot replace all keys of this keytab.
pub fn changeable_account(stored: &Keytab) -> Result<MachineCredentials, PasswordChangeError> {
    let account =
        MachineCredentials::from_keytab(&stored.0).ok_or(PasswordChangeError::NoComputerAccount)?;
    let mut entries = keytab::entries(&stored.0)?;
    entries.retain(KeytabEntry::is_current);
    let has_own_key =
        |entry: &&KeytabEntry<'_>| account.keys.iter().any(|key| key.bytes == entry.key);
    let own_names: BTreeSet<_> =
        entries.iter().filter(has_own_key).map(|entry| &entry.principal).collect();
    match entries.iter().all(|entry| own_names.contains(&entry.principal)) {
        true => Ok(account),
        false => Err(PasswordChangeError::SeveralAccounts),
    }
}

/// The first of the keys that the controller accepts, with its version.
pub(super) async fn accepted_key(
    controller: &dyn DomainController,
    keys: &[PasswordKey],
) -> Result<(PasswordKey, u32), PasswordChangeError> {
    for key in keys {
        if let Some(version) = controller.key_version(key).await? {
            return Ok((key.clone(), version));
        }
    }
    Err(PasswordChangeError::KeysRefused)
}

pub(super) async fn submit(
    node: &Node,
    update: MachineAccountUpdate,
) -> Result<(), PasswordChangeError> {
    match node
        .cluster
        .submit(Command::Cluster(ClusterCommand::UpdateMachineAccount { update }))
        .await?
    {
        Outcome::Done => Ok(()),
        Outcome::Refused(
            CommandRefusal::InUse | CommandRefusal::Exists | CommandRefusal::NotFound,
        ) => Err(PasswordChangeError::Superseded),
        other => Err(PasswordChangeError::NotRecorded(Box::new(other))),
    }
}

/// A change, with the replicated state on which it builds.
pub(super) struct PasswordChange<'a> {
    pub(super) node: &'a Node,
    pub(super) keytab: Keytab,
    pub(super) pending_password: Option<MachinePassword>,
    /// Time for all nodes to load the new keys before clients get tickets for them.
    pub(super) distribution_delay: Duration,
}

impl PasswordChange<'_> {
    /// Takes the remaining steps with this controller. Returns the version of the new keys.
    pub(super) async fn run(
        &mut self,
        controller: &dyn DomainController,
    ) -> Result<u32, PasswordChangeError> {
        let keys = changeable_account(&self.keytab)?.keys;
        if let Some(password) = &self.pending_password
            && let Some(version) = self.finish_if_changed(controller, password).await?
        {
            return Ok(version);
        }
        let (present_key, version) = accepted_key(controller, &keys).await?;
        let password = match self.pending_password.clone() {
            Some(password) => password,
            None => self.begin(controller, version).await?,
        };
        tokio::time::sleep(self.distribution_delay).await;
        self.node.cluster.read_index().await?;
        if self.node.cluster.state().domain().is_none_or(|domain| domain.keytab != self.keytab) {
            return Err(PasswordChangeError::Superseded);
        }
        let sent = controller.change_password(&present_key, &password).await;
        match self.finish_if_changed(controller, &password).await? {
            Some(version) => Ok(version),
            None => Err(sent.err().map_or(PasswordChangeError::Unconfirmed, Into::into)),
        }
    }

    /// Chooses the password, and commits it with its keys. They carry the present `version` until
    /// the change ends. If the next version turns out to have other keys, its tickets then wait
    /// for them, instead of being refused as damaged.
    async fn begin(
        &mut self,
        controller: &dyn DomainController,
        version: u32,
    ) -> Result<MachinePassword, PasswordChangeError> {
        let mut random = [0; PASSWORD_CHARACTERS];
        self.node.random.fill(&mut random);
        let character = |byte: u8| PASSWORD_ALPHABET[usize::from(byte) % PASSWORD_ALPHABET.len()];
        let password = MachinePassword(random.map(character).to_vec());
        let keys = self.derive_keys(controller, &password).await?;
        let now = self.node.clock.wall();
        let new = keytab::with_other_keys(&self.keytab.0, &keys, version, now)?;
        // The last step must fit, too, even if the keys turn out to have another salt.
        let finished = keytab::hand_over(&self.keytab.0, &new, OldKeyPolicy::KeepForAWeek, now)?;
        let keytab = Keytab(keytab::merge(&self.keytab.0, &new)?);
        if keytab.0.len().max(finished.len() + 2 * new.len()) > limits::KEYTAB_BYTES {
            return Err(PasswordChangeError::KeytabFull);
        }
        let update = MachineAccountUpdate::BeginChange {
            previous: self.keytab.clone(),
            keytab: keytab.clone(),
            password: password.clone(),
        };
        submit(self.node, update).await?;
        self.keytab = keytab;
        self.pending_password = Some(password.clone());
        Ok(password)
    }

    /// Ends the change if the controller has the password. The keys are derived again, because a
    /// controller may choose another salt with a new password.
    async fn finish_if_changed(
        &self,
        controller: &dyn DomainController,
        password: &MachinePassword,
    ) -> Result<Option<u32>, PasswordChangeError> {
        let keys = self.derive_keys(controller, password).await?;
        let key = keys.iter().find(|key| key.encryption == AES_256);
        let key = key.ok_or(PasswordChangeError::NoComputerAccount)?;
        let Some(version) = controller.key_version(key).await? else { return Ok(None) };
        let now = self.node.clock.wall();
        let previous = self.keytab.clone();
        let new = keytab::with_other_keys(&previous.0, &keys, version, now)?;
        let keytab = Keytab(keytab::hand_over(&previous.0, &new, OldKeyPolicy::KeepForAWeek, now)?);
        submit(self.node, MachineAccountUpdate::FinishChange { previous, keytab }).await?;
        Ok(Some(version))
    }

    /// The keys of a password, for the encryption types that the account has now, except DES.
    async fn derive_keys(
        &self,
        controller: &dyn DomainController,
        password: &MachinePassword,
    ) -> Result<Vec<PasswordKey>, PasswordChangeError> {
        let mut entries = keytab::entries(&self.keytab.0)?;
        entries.retain(|entry| entry.is_current() && (entry.is_aes() || entry.encryption == RC4));
        let encryptions = entries.iter().map(|entry| entry.encryption).collect();
        Ok(controller.derive_keys(password, &encryptions).await?)
    }
}
