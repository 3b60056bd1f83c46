//! The cluster's membership in a Windows domain or another Kerberos realm.

use holdfast_proto::types::Sid;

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
