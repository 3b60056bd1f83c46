//! The interface samr ([MS-SAMR]), as far as users need it to change their passwords.

#[cfg(not(madsim))]
mod decryption;
mod password_change;

use super::SyntaxId;
use super::lsarpc::PolicyHandle;
use super::ndr::{NdrReader, NdrWriter};
use crate::status::NtStatus;
use crate::types::{Guid, Sid};
use crate::wire::{DecodeError, open_enum};

pub use password_change::{EncryptedPassword, PasswordChange};

/// 12345778-1234-abcd-ef00-0123456789ac version 1.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x78, 0x57, 0x34, 0x12, 0x34, 0x12, 0xCD, 0xAB, 0xEF, 0x00, 0x01, 0x23, 0x45, 0x67, 0x89,
        0xAC,
    ]),
    major: 1,
    minor: 0,
};

/// The bit of SupportedFeatures that has clients encrypt passwords with AES ([MS-SAMR] 2.2.7.15).
const FEATURE_AES: u32 = 0x10;

open_enum! {
    /// The known methods, by number.
    Opnum: u16 {
        CONNECT = 0;
        CLOSE_HANDLE = 1;
        LOOKUP_DOMAIN = 5;
        ENUMERATE_DOMAINS = 6;
        OPEN_DOMAIN = 7;
        ENUMERATE_GROUPS = 11;
        ENUMERATE_USERS = 13;
        ENUMERATE_ALIASES = 15;
        LOOKUP_NAMES = 17;
        LOOKUP_IDS = 18;
        OPEN_USER = 34;
        QUERY_DISPLAY_INFORMATION = 40;
        QUERY_DISPLAY_INFORMATION2 = 48;
        QUERY_DISPLAY_INFORMATION3 = 51;
        UNICODE_CHANGE_PASSWORD_USER2 = 55;
        GET_DOMAIN_PASSWORD_INFORMATION = 56;
        CONNECT2 = 57;
        CONNECT4 = 62;
        UNICODE_CHANGE_PASSWORD_USER3 = 63;
        CONNECT5 = 64;
        UNICODE_CHANGE_PASSWORD_USER4 = 73;
    }
}

/// The arguments of a call, as far as they are needed. Handles have the format of those of lsarpc.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Opens a handle for the server.
    Connect,
    /// Opens a handle for the server, and requests its features.
    Connect5,
    Close(PolicyHandle),
    /// Lists the server's own domains, from a position on.
    EnumerateDomains {
        server: PolicyHandle,
        start: u32,
    },
    /// Requests the SID of one of the server's own domains.
    LookupDomain {
        server: PolicyHandle,
        name: String,
    },
    OpenDomain {
        server: PolicyHandle,
        sid: Sid,
    },
    /// Requests the rules for new passwords.
    GetPasswordInformation,
    ChangePassword(PasswordChange),
    /// A method that lists, finds or opens accounts.
    ReadAccounts,
    /// An unsupported method, which is answered with OP_RANGE_ERROR.
    Unknown(Opnum),
}

impl Request {
    /// Decodes the arguments of a call. Errors are answered with BAD_STUB_DATA.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Request, DecodeError> {
        let mut r = NdrReader::new(stub);
        let opnum = Opnum(opnum);
        Ok(match opnum {
            Opnum::CONNECT | Opnum::CONNECT2 | Opnum::CONNECT4 => Request::Connect,
            Opnum::CONNECT5 => Request::Connect5,
            Opnum::CLOSE_HANDLE => Request::Close(PolicyHandle(r.bytes()?)),
            Opnum::ENUMERATE_DOMAINS => {
                Request::EnumerateDomains { server: PolicyHandle(r.bytes()?), start: r.u32()? }
            }
            Opnum::LOOKUP_DOMAIN => Request::LookupDomain {
                server: PolicyHandle(r.bytes()?),
                name: r.unicode_string()?,
            },
            Opnum::OPEN_DOMAIN => {
                let server = PolicyHandle(r.bytes()?);
                let _desired_access = r.u32()?;
                Request::OpenDomain { server, sid: r.sid()? }
            }
            Opnum::GET_DOMAIN_PASSWORD_INFORMATION => Request::GetPasswordInformation,
            Opnum::UNICODE_CHANGE_PASSWORD_USER2
            | Opnum::UNICODE_CHANGE_PASSWORD_USER3
            | Opnum::UNICODE_CHANGE_PASSWORD_USER4 => {
                Request::ChangePassword(PasswordChange::decode(&mut r, opnum)?)
            }
            _ if Opnum::ALL.contains(&opnum) => Request::ReadAccounts,
            _ => Request::Unknown(opnum),
        })
    }
}

/// Encodes the results of SamrConnect5 ([MS-SAMR] 3.1.5.1.1).
pub fn server_features(server: PolicyHandle) -> Vec<u8> {
    let mut w = NdrWriter::new();
    // OutVersion, the arm of the union, and the only revision.
    w.u32(1);
    w.u32(1);
    w.u32(3);
    w.u32(FEATURE_AES);
    w.bytes(&server.0);
    w.u32(NtStatus::SUCCESS.0);
    w.finish()
}

/// Encodes the results of SamrEnumerateDomainsInSamServer: all names from `start` on.
pub fn domain_names(names: &[String], start: u32) -> Vec<u8> {
    let rest = names.get(start as usize..).unwrap_or_default();
    let count = rest.len() as u32;
    let mut w = NdrWriter::new();
    w.u32(names.len() as u32);
    w.pointer(true);
    w.u32(count);
    w.pointer(true);
    w.u32(count);
    for name in rest {
        // Domains have no relative id.
        w.u32(0);
        w.unicode(name);
    }
    rest.iter().for_each(|name| w.characters(name));
    w.u32(count);
    w.u32(NtStatus::SUCCESS.0);
    w.finish()
}

/// Encodes the results of SamrLookupDomainInSamServer.
pub fn domain_sid(sid: Option<&Sid>) -> Vec<u8> {
    let mut w = NdrWriter::new();
    w.pointer(sid.is_some());
    sid.iter().for_each(|sid| w.sid(sid));
    let status = if sid.is_some() { NtStatus::SUCCESS } else { NtStatus::NO_SUCH_DOMAIN };
    w.u32(status.0);
    w.finish()
}

/// Encodes the results of SamrGetDomainPasswordInformation, if the length is the only rule.
pub fn password_information(length_min: u16) -> Vec<u8> {
    let mut w = NdrWriter::new();
    w.u16(length_min);
    w.u32(0);
    w.u32(NtStatus::SUCCESS.0);
    w.finish()
}
