//! Authentication of clients: SPNEGO, Kerberos and NTLMv2, as exchanges with typed steps.
//!
//! No exchange searches for users or waits. It returns a [`NtlmClaim`] or a ticket. Its caller
//! finds the hash of the password and verifies the claim with it, or has the ticket verified by
//! [`KerberosVerifier`].
//!
//! Guests, LM and NTLMv1 are refused here. Callers refuse anonymous logons, except when a session
//! authenticates again.

mod acceptor;
mod claim;
#[cfg(not(madsim))]
mod directory_session;
mod domain_controller;
mod domain_names;
mod domain_passwords;
mod domain_user;
#[cfg(not(madsim))]
mod host_users;
mod kerberos;
pub mod keytab;
#[cfg(not(madsim))]
mod ldap_connection;
#[cfg(not(madsim))]
mod ldap_directory;
pub mod limits;
#[cfg(not(madsim))]
mod system_controller;
#[cfg(not(madsim))]
mod system_kerberos;
#[cfg(any(test, feature = "testing"))]
pub mod test_keytabs;
mod unix_ids;
mod user_sid;
#[cfg(not(madsim))]
mod winbind;

pub use acceptor::{
    AuthAcceptor, AuthError, AuthStep, DomainLogonError, OfferedMechanisms, ServerNames,
};
pub use claim::{NtlmClaim, VerifiedAuth};
pub use domain_controller::{
    ControllerLocator, DomainController, MachineCredentials, MachinePrincipal,
};
pub use domain_names::{
    CachedLookup, DirectoryChain, DomainAccount, DomainDirectory, DomainNameCache, DomainPrincipal,
    DomainQuery,
};
pub use domain_passwords::{
    DomainPasswordVerifier, DomainServiceError, PasswordRequest, VerifiedPassword,
};
pub use domain_user::DomainUser;
#[cfg(not(madsim))]
pub use host_users::NameService;
pub use kerberos::{
    AuthenticatorId, KerberosTicket, KerberosVerifier, TicketError, TicketSigner, TicketStep,
    UnfinishedTicket,
};
#[cfg(not(madsim))]
pub use ldap_directory::LdapDirectory;
#[cfg(not(madsim))]
pub use system_controller::DnsLocator;
#[cfg(not(madsim))]
pub use system_kerberos::{KerberosUnavailableError, SystemKerberos};
pub use unix_ids::{HostUsers, NameServiceError, UnixIds};
pub use user_sid::{
    GroupIndex, cluster_sid, groups_in_settings, groups_of_user, sid_of_group, sid_of_user,
};
#[cfg(not(madsim))]
pub use winbind::WinbindClient;
