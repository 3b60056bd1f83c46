//! Authentication of clients: SPNEGO, Kerberos and NTLMv2, as exchanges with typed steps.
//!
//! No exchange searches for users or waits. It returns a [`Claim`] or a ticket. Its caller finds the hash of the password
//! and verifies the claim with it, or has the ticket verified by [`Kerberos`].
//!
//! Guests, LM and NTLMv1 are refused here. Callers refuse anonymous logons, except when a session
//! authenticates again.

mod acceptor;
mod claim;
mod domain_names;
mod domain_passwords;
mod domain_user;
#[cfg(not(madsim))]
mod host_users;
mod kerberos;
pub mod keytab;
#[cfg(not(madsim))]
mod system_kerberos;
mod unix_ids;
mod user_sid;
#[cfg(not(madsim))]
mod winbind;

pub use acceptor::{Acceptor, AuthError, DomainRefusal, Offer, ServerNames, Step};
pub use claim::{Claim, Verified};
pub use domain_names::{
    DomainAccount, DomainDirectory, DomainNames, DomainPrincipal, DomainQuestion,
};
pub use domain_passwords::{DomainPasswords, PasswordRequest, VerifiedPassword};
pub use domain_user::DomainUser;
#[cfg(not(madsim))]
pub use host_users::NameService;
pub use kerberos::{
    Authenticator, Kerberos, Signatures, Ticket, TicketError, TicketStep, UnfinishedTicket,
};
#[cfg(not(madsim))]
pub use system_kerberos::SystemKerberos;
pub use unix_ids::{HostUsers, NameServiceError, UnixIds};
pub use user_sid::{groups_in_settings, groups_of, sid_of, sid_of_group, user_sid};
#[cfg(not(madsim))]
pub use winbind::Winbind;
