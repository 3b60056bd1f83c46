//! The cluster's membership in a Windows domain or another Kerberos realm.

use holdfast_proto::types::{Guid, Sid};

/// The cluster's account in a domain, and how users of the domain log on.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct DomainSettings {
    /// Kerberos realm, in upper case.
    pub realm: String,
    /// Keys of the cluster's account, by which each node verifies tickets.
    pub keytab: Keytab,
    /// The realm has no SIDs. Its users log on as the users of the cluster that have the same names.
    pub maps_names: bool,
    pub ntlm: NtlmRule,
    /// Groups of the domain that count as administrators of the cluster, besides Domain Admins.
    pub administrators: Vec<Sid>,
    /// NetBIOS name of the domain. Known if all users may log on with NTLM, because a domain controller compares the
    /// name with the one that clients got.
    pub short_name: String,
    /// Days after which the cluster changes the password of its account; 0: never.
    pub password_days: u32,
    /// How often password changes have altered the keytab. Settings with another count than the stored one were derived
    /// from an outdated keytab, and are refused.
    pub key_generation: u64,
}

/// The identity of an Active Directory domain, as its controllers report it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct DomainInfo {
    pub netbios_name: String,
    pub dns_name: String,
    /// DNS name of the forest's root domain.
    pub forest_name: String,
    pub sid: Sid,
    pub guid: Guid,
}

/// What the nodes record about the cluster's account, as opposed to what administrators set.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct MachineAccount {
    pub domain: Option<DomainInfo>,
    /// How often a new password was requested since the last change.
    pub change_requests: u32,
    /// The password that a domain controller may or may not have. The keytab has its keys already.
    pub pending_password: Option<MachinePassword>,
    /// The cluster has chosen the newest password, so that no other program has it.
    pub owns_password: bool,
    /// Why the last attempt to change the password has failed.
    pub failure: Option<String>,
}

/// A change of the [`MachineAccount`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum MachineAccountUpdate {
    /// Records the identity of the domain.
    RecordDomain { info: DomainInfo },
    /// Asks for a new password, or for another attempt with the pending one.
    RequestChange,
    /// Records the next password, and a keytab with its keys. Refused unless the stored keytab is `previous`.
    BeginChange { previous: Keytab, keytab: Keytab, password: MachinePassword },
    /// Records that a domain controller has the pending password. Refused unless the stored keytab is `previous`.
    FinishChange { previous: Keytab, keytab: Keytab },
    /// Records why an attempt has failed, unless the change has advanced since `key_generation`.
    RecordFailure { key_generation: u64, reason: String },
}

/// A password of the cluster's account, in ASCII. `Debug` never shows it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct MachinePassword(pub Vec<u8>);

impl core::fmt::Debug for MachinePassword {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("MachinePassword")
    }
}

/// Content of a keytab file. `Debug` never shows the keys.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Keytab(pub Vec<u8>);

impl core::fmt::Debug for Keytab {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Keytab({} bytes)", self.0.len())
    }
}

/// Who may log on with NTLM instead of Kerberos.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum NtlmRule {
    /// Users of the cluster. Users of the domain need Kerberos.
    #[default]
    ClusterUsers,
    /// Users of the domain, too. A domain controller verifies their passwords.
    AllUsers,
    Nobody,
}
