//! The interface lsarpc ([MS-LSAT], [MS-LSAD]), which translates between SIDs and names. Clients
//! use it to show names in access control lists.

mod lookup;
mod policy;

use super::SyntaxId;
use super::ndr::NdrReader;
use crate::types::{Guid, Sid};
use crate::wire::{DecodeError, open_enum};

pub use lookup::{
    Domain, LookupNamesResponse, LookupSidsResponse, SidForm, SidUse, TranslatedName, TranslatedSid,
};
pub use policy::{
    HandleResponse, PolicyHandle, PolicyInformation, PrimaryDomain, QueryPolicyResponse,
    no_trusted_domains, user_name,
};

/// 12345778-1234-abcd-ef00-0123456789ab version 0.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x78, 0x57, 0x34, 0x12, 0x34, 0x12, 0xCD, 0xAB, 0xEF, 0x00, 0x01, 0x23, 0x45, 0x67, 0x89,
        0xAB,
    ]),
    major: 0,
    minor: 0,
};

/// The most entries that one call translates ([MS-LSAT] 2.2.15 for names).
const LOOKUPS_MAX: u32 = 1000;

open_enum! {
    /// The supported methods, by number.
    Opnum: u16 {
        LSAR_CLOSE = 0;
        LSAR_OPEN_POLICY = 6;
        LSAR_QUERY_INFORMATION_POLICY = 7;
        LSAR_ENUMERATE_TRUSTED_DOMAINS = 13;
        LSAR_LOOKUP_NAMES = 14;
        LSAR_LOOKUP_SIDS = 15;
        LSAR_OPEN_POLICY2 = 44;
        LSAR_GET_USER_NAME = 45;
        LSAR_QUERY_INFORMATION_POLICY2 = 46;
        LSAR_LOOKUP_SIDS2 = 57;
        LSAR_LOOKUP_NAMES2 = 58;
        LSAR_LOOKUP_NAMES3 = 68;
    }
}

/// The arguments of a call, as far as they are needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Opens a policy handle, which all other calls need.
    OpenPolicy,
    /// Closes a handle.
    Close(PolicyHandle),
    /// Requests information about the machine: a POLICY_INFORMATION_CLASS.
    QueryPolicy { policy: PolicyHandle, class: u16 },
    /// Translates SIDs to names. With `flags`, the response contains flags.
    LookupSids { policy: PolicyHandle, sids: Vec<Sid>, flags: bool },
    /// Translates names to SIDs.
    LookupNames { policy: PolicyHandle, names: Vec<String>, form: SidForm },
    /// Lists the domains that the machine trusts.
    EnumerateTrustedDomains(PolicyHandle),
    /// Requests the name of the caller.
    GetUserName { with_domain: bool },
    /// An unsupported method, which is answered with OP_RANGE_ERROR.
    Unknown(Opnum),
}

impl Request {
    /// Decodes the arguments of a call. Errors are answered with BAD_STUB_DATA.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Request, DecodeError> {
        let mut r = NdrReader::new(stub);
        let opnum = Opnum(opnum);
        if matches!(opnum, Opnum::LSAR_OPEN_POLICY | Opnum::LSAR_OPEN_POLICY2) {
            // The arguments are the server's name, and attributes without a meaning ([MS-LSAD] 3.1.4.4.1).
            return Ok(Request::OpenPolicy);
        }
        if !Opnum::ALL.contains(&opnum) {
            return Ok(Request::Unknown(opnum));
        }
        if opnum == Opnum::LSAR_GET_USER_NAME {
            // The name of the server, and a value that the user's name replaces.
            r.unique_string()?;
            if r.pointer()? {
                r.unicode_string()?;
            }
            return Ok(Request::GetUserName { with_domain: r.pointer()? });
        }
        let policy = PolicyHandle(r.bytes()?);
        Ok(match opnum {
            Opnum::LSAR_CLOSE => Request::Close(policy),
            Opnum::LSAR_ENUMERATE_TRUSTED_DOMAINS => Request::EnumerateTrustedDomains(policy),
            Opnum::LSAR_LOOKUP_SIDS => {
                Request::LookupSids { policy, sids: sids(&mut r)?, flags: false }
            }
            Opnum::LSAR_LOOKUP_SIDS2 => {
                Request::LookupSids { policy, sids: sids(&mut r)?, flags: true }
            }
            Opnum::LSAR_LOOKUP_NAMES => {
                Request::LookupNames { policy, names: names(&mut r)?, form: SidForm::Relative }
            }
            Opnum::LSAR_LOOKUP_NAMES2 => {
                let form = SidForm::RelativeWithFlags;
                Request::LookupNames { policy, names: names(&mut r)?, form }
            }
            Opnum::LSAR_LOOKUP_NAMES3 => {
                Request::LookupNames { policy, names: names(&mut r)?, form: SidForm::Whole }
            }
            _ => Request::QueryPolicy { policy, class: r.u16()? },
        })
    }
}

/// LSAPR_SID_ENUM_BUFFER ([MS-LSAT] 2.2.18).
fn sids(r: &mut NdrReader<'_>) -> Result<Vec<Sid>, DecodeError> {
    let count = r.u32()?;
    if !r.pointer()? {
        return if count == 0 { Ok(Vec::new()) } else { Err(DecodeError::Length) };
    }
    check_count(r, count)?;
    for _ in 0..count {
        if !r.pointer()? {
            return Err(DecodeError::Value);
        }
    }
    (0..count).map(|_| r.sid()).collect()
}

/// An array of RPC_UNICODE_STRING.
fn names(r: &mut NdrReader<'_>) -> Result<Vec<String>, DecodeError> {
    let count = r.u32()?;
    check_count(r, count)?;
    let follow: Vec<bool> = (0..count).map(|_| r.unicode()).collect::<Result<_, _>>()?;
    follow
        .into_iter()
        .map(|follows| if follows { r.characters() } else { Ok(String::new()) })
        .collect()
}

/// Checks the size of an array, which is repeated before the array.
fn check_count(r: &mut NdrReader<'_>, count: u32) -> Result<(), DecodeError> {
    if count > LOOKUPS_MAX {
        return Err(DecodeError::TooManyEntries);
    }
    if r.u32()? == count { Ok(()) } else { Err(DecodeError::Length) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::ndr::NdrWriter;

    const POLICY: PolicyHandle = PolicyHandle([7; 20]);

    fn sids_stub(sids: &[Sid]) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.bytes(&POLICY.0);
        w.u32(sids.len() as u32);
        w.pointer(true);
        w.u32(sids.len() as u32);
        sids.iter().for_each(|_| w.pointer(true));
        sids.iter().for_each(|sid| w.sid(sid));
        w.finish()
    }

    fn names_stub(names: &[&str]) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.bytes(&POLICY.0);
        w.u32(names.len() as u32);
        w.u32(names.len() as u32);
        names.iter().for_each(|name| w.unicode(name));
        names.iter().for_each(|name| w.characters(name));
        w.finish()
    }

    #[test]
    fn arguments() {
        let sids = vec![Sid::everyone(), Sid::administrators()];
        let stub = sids_stub(&sids);
        let request = Request::LookupSids { policy: POLICY, sids, flags: true };
        assert_eq!(Request::decode(57, &stub), Ok(request));
        let names = vec!["jane".to_owned(), "FILES\\joe".to_owned()];
        let stub = names_stub(&["jane", "FILES\\joe"]);
        let request = Request::LookupNames { policy: POLICY, names, form: SidForm::Whole };
        assert_eq!(Request::decode(68, &stub), Ok(request));
        assert_eq!(Request::decode(44, &[]), Ok(Request::OpenPolicy));
        assert_eq!(Request::decode(99, &[]), Ok(Request::Unknown(Opnum(99))));
    }

    /// Truncated and changed stubs may only be refused.
    #[test]
    fn truncation_and_mutation() {
        let stubs = [(15, sids_stub(&[Sid::everyone()])), (14, names_stub(&["ab"]))];
        for (opnum, stub) in stubs {
            for length in 0..stub.len() {
                assert!(Request::decode(opnum, &stub[..length]).is_err(), "{opnum} {length}");
            }
            for position in 0..stub.len() {
                for value in [0, 1, 0x7F, 0x80, 0xFF] {
                    let mut changed = stub.clone();
                    changed[position] = value;
                    let _ = Request::decode(opnum, &changed);
                }
            }
        }
    }
}
