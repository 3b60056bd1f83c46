//! The policy handle, and information about the machine ([MS-LSAD] 3.1.4.4).

use super::Domain;
use crate::rpc::ndr::NdrWriter;
use crate::status::NtStatus;
use crate::types::{Guid, Sid};

/// LSAPR_HANDLE: a number of four bytes, and a GUID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PolicyHandle(pub [u8; 20]);

impl PolicyHandle {
    /// Value of a closed handle.
    pub const NONE: PolicyHandle = PolicyHandle([0; 20]);
}

/// Results of calls that open or close a handle.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HandleResponse {
    /// The new value of the handle.
    pub policy: PolicyHandle,
    /// Status of the call.
    pub status: NtStatus,
}

impl HandleResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.bytes(&self.policy.0);
        w.u32(self.status.0);
        w.finish()
    }
}

/// The domain or workgroup of a machine: LSAPR_POLICY_DNS_DOMAIN_INFO ([MS-LSAD] 2.2.4.14). A
/// workgroup has only a name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PrimaryDomain {
    /// NetBIOS name.
    pub name: String,
    pub dns_name: String,
    /// DNS name of the forest.
    pub forest: String,
    /// Zero if it is unknown.
    pub guid: Guid,
    pub sid: Option<Sid>,
}

impl PrimaryDomain {
    /// True if the machine is in no domain.
    pub fn is_workgroup(&self) -> bool {
        self.sid.is_none()
    }
}

/// Information about the machine ([MS-LSAD] 2.2.4.2).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PolicyInformation {
    /// Name and SID of the machine's domain.
    PrimaryDomain(PrimaryDomain),
    /// The domain of the machine's own users.
    AccountDomain(Domain),
    /// PolicyServerRolePrimary, the role of every machine but a backup domain controller.
    PrimaryRole,
    /// All names and ids of the machine's domain.
    DnsDomain(PrimaryDomain),
}

/// Values of POLICY_INFORMATION_CLASS ([MS-LSAD] 2.2.4.1).
impl PolicyInformation {
    pub const PRIMARY_DOMAIN: u16 = 3;
    pub const ACCOUNT_DOMAIN: u16 = 5;
    pub const SERVER_ROLE: u16 = 6;
    pub const DNS_DOMAIN: u16 = 12;
}

const SERVER_ROLE_PRIMARY: u16 = 3;

/// Results of LsarQueryInformationPolicy and LsarQueryInformationPolicy2.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueryPolicyResponse(pub Result<PolicyInformation, NtStatus>);

impl QueryPolicyResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.pointer(self.0.is_ok());
        let status = match &self.0 {
            Ok(PolicyInformation::PrimaryDomain(domain)) => {
                w.u16(PolicyInformation::PRIMARY_DOMAIN);
                w.unicode(&domain.name);
                w.pointer(domain.sid.is_some());
                w.characters(&domain.name);
                domain.sid.iter().for_each(|sid| w.sid(sid));
                NtStatus::SUCCESS
            }
            Ok(PolicyInformation::DnsDomain(domain)) => {
                w.u16(PolicyInformation::DNS_DOMAIN);
                let names = [&domain.name, &domain.dns_name, &domain.forest];
                names.iter().for_each(|name| w.unicode(name));
                w.bytes(&domain.guid.0);
                w.pointer(domain.sid.is_some());
                names.iter().for_each(|name| w.characters(name));
                domain.sid.iter().for_each(|sid| w.sid(sid));
                NtStatus::SUCCESS
            }
            Ok(PolicyInformation::PrimaryRole) => {
                w.u16(PolicyInformation::SERVER_ROLE);
                w.structure();
                w.u16(SERVER_ROLE_PRIMARY);
                NtStatus::SUCCESS
            }
            Ok(PolicyInformation::AccountDomain(domain)) => {
                w.u16(PolicyInformation::ACCOUNT_DOMAIN);
                domain.encode_fixed(&mut w);
                domain.encode_deferred(&mut w);
                NtStatus::SUCCESS
            }
            Err(status) => *status,
        };
        w.u32(status.0);
        w.finish()
    }
}

/// Encodes the results of LsarGetUserName ([MS-LSAT] 3.1.4.4), with the domain if it was requested.
pub fn user_name(user: &str, domain: Option<&str>) -> Vec<u8> {
    let encode = |text: &str, w: &mut NdrWriter| {
        w.pointer(true);
        w.unicode(text);
        w.characters(text);
    };
    let mut w = NdrWriter::new();
    encode(user, &mut w);
    w.pointer(domain.is_some());
    domain.iter().for_each(|domain| encode(domain, &mut w));
    w.u32(NtStatus::SUCCESS.0);
    w.finish()
}

/// Encodes the results of LsarEnumerateTrustedDomains. Only domain controllers have trusts.
pub fn no_trusted_domains() -> Vec<u8> {
    let mut w = NdrWriter::new();
    // The enumeration context, and an empty buffer.
    w.u32(0);
    w.u32(0);
    w.pointer(false);
    w.u32(NtStatus::NO_MORE_ENTRIES.0);
    w.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ndr::NdrReader;

    #[test]
    fn the_account_domain() {
        let domain = Domain { name: "FILES".to_owned(), sid: Sid::new(5, &[21, 1, 2, 3]) };
        let stub = QueryPolicyResponse(Ok(PolicyInformation::AccountDomain(domain))).encode();
        let mut r = NdrReader::new(&stub);
        assert_eq!((r.pointer(), r.u16(), r.unicode()), (Ok(true), Ok(5), Ok(true)));
        assert_eq!((r.pointer(), r.characters().as_deref()), (Ok(true), Ok("FILES")));
        assert_eq!((r.sid(), r.u32()), (Ok(Sid::new(5, &[21, 1, 2, 3])), Ok(0)));
        let refused = QueryPolicyResponse(Err(NtStatus::INVALID_PARAMETER)).encode();
        assert_eq!(refused, [0, 0, 0, 0, 0x0D, 0, 0, 0xC0]);
    }
}
