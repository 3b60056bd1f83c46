//! The interface dssetup ([MS-DSSP]), by which clients learn whether a server is in a domain.

use super::lsarpc::PrimaryDomain;
use super::ndr::{NdrReader, NdrWriter};
use super::{NetStatus, SyntaxId};
use crate::types::Guid;
use crate::wire::{DecodeError, open_enum};

/// 3919286a-b10c-11d0-9ba8-00c04fd92ef5 version 0.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x6A, 0x28, 0x19, 0x39, 0x0C, 0xB1, 0xD0, 0x11, 0x9B, 0xA8, 0x00, 0xC0, 0x4F, 0xD9, 0x2E,
        0xF5,
    ]),
    major: 0,
    minor: 0,
};

/// Number of DsRolerGetPrimaryDomainInformation, the only method.
pub const GET_PRIMARY_DOMAIN_INFORMATION: u16 = 0;

const ROLE_STANDALONE_SERVER: u16 = 2;
const ROLE_MEMBER_SERVER: u16 = 3;
const DOMAIN_GUID_PRESENT: u32 = 0x0100_0000;

open_enum! {
    /// DSROLE_PRIMARY_DOMAIN_INFO_LEVEL ([MS-DSSP] 2.2.7).
    RoleInfoLevel: u16 {
        BASIC = 1;
        UPGRADE_STATUS = 2;
        OPERATION_STATE = 3;
    }
}

/// Decodes the arguments.
pub fn decode_level(stub: &[u8]) -> Result<RoleInfoLevel, DecodeError> {
    NdrReader::new(stub).u16().map(RoleInfoLevel)
}

/// Encodes the results for a server that neither is nor becomes a domain controller.
pub fn role_information(level: RoleInfoLevel, domain: &PrimaryDomain) -> Vec<u8> {
    let mut w = NdrWriter::new();
    let is_known = RoleInfoLevel::ALL.contains(&level);
    w.pointer(is_known);
    if !is_known {
        w.u32(NetStatus::INVALID_PARAMETER.0);
        return w.finish();
    }
    w.u16(level.0);
    match level {
        RoleInfoLevel::BASIC => encode_basic(domain, &mut w),
        // No upgrade is in progress, and there is no previous role.
        RoleInfoLevel::UPGRADE_STATUS => {
            w.u32(0);
            w.u16(0);
        }
        // DsRoleOperationIdle.
        _ => w.u16(0),
    }
    w.u32(NetStatus::SUCCESS.0);
    w.finish()
}

/// DSROLER_PRIMARY_DOMAIN_INFO_BASIC ([MS-DSSP] 2.2.1).
fn encode_basic(domain: &PrimaryDomain, w: &mut NdrWriter) {
    w.structure();
    w.u16(if domain.is_workgroup() { ROLE_STANDALONE_SERVER } else { ROLE_MEMBER_SERVER });
    w.u32(if domain.guid == Guid::ZERO { 0 } else { DOMAIN_GUID_PRESENT });
    let names = [&domain.name, &domain.dns_name, &domain.forest];
    names.iter().for_each(|name| w.pointer(!name.is_empty()));
    w.bytes(&domain.guid.0);
    names.iter().filter(|name| !name.is_empty()).for_each(|name| w.string(name));
}
