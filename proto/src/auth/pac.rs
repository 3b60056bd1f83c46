//! The authorization data that a domain controller puts into Kerberos tickets: who the user is, and in which groups
//! ([MS-PAC] 2.3, 2.5). Its signatures must have been verified before.

use crate::rpc::ndr::NdrReader;
use crate::types::Sid;
use crate::wire::{DecodeError, Reader};

/// ulType of the buffer with the logon information.
const LOGON_INFORMATION: u32 = 1;
/// The most buffers of a PAC. Controllers send about ten.
const BUFFERS_MAX: u32 = 64;
/// The most groups in each list. A ticket has no room for more.
const GROUPS_MAX: u32 = 4096;
/// SE_GROUP_ENABLED ([MS-PAC] 2.2.1).
const ENABLED: u32 = 0x04;
/// SE_GROUP_USE_FOR_DENY_ONLY.
const DENY_ONLY: u32 = 0x10;

/// A group of the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupMembership {
    pub sid: Sid,
    /// The group grants rights. If it is neither enabled nor for denials, it is ignored.
    pub enabled: bool,
    /// Only entries that deny rights apply to the group.
    pub deny_only: bool,
}

impl GroupMembership {
    fn new(sid: Sid, attributes: u32) -> GroupMembership {
        let deny_only = attributes & DENY_ONLY != 0;
        GroupMembership { sid, enabled: attributes & ENABLED != 0 && !deny_only, deny_only }
    }
}

/// KERB_VALIDATION_INFO, as far as a file server needs it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogonInformation {
    /// Name of the user, without the domain.
    pub user: String,
    /// NetBIOS name of the domain.
    pub domain: String,
    pub sid: Sid,
    pub primary_group: Sid,
    /// All groups: those of the domain, of other domains, and of the server's own domain.
    pub groups: Vec<GroupMembership>,
}

impl LogonInformation {
    /// Finds the logon information in a PAC. None if it has none: other realms than Windows domains send a PAC, too.
    pub fn decode(pac: &[u8]) -> Result<Option<LogonInformation>, DecodeError> {
        let mut r = Reader::new(pac);
        let count = r.u32()?;
        // Version.
        if r.u32()? != 0 {
            return Err(DecodeError::Value);
        }
        if count > BUFFERS_MAX {
            return Err(DecodeError::TooManyEntries);
        }
        for _ in 0..count {
            let kind = r.u32()?;
            let length = r.u32()? as usize;
            let offset = r.u64()?;
            if kind == LOGON_INFORMATION {
                let offset = usize::try_from(offset).map_err(|_| DecodeError::Length)?;
                let end = offset.checked_add(length).ok_or(DecodeError::Length)?;
                let buffer = pac.get(offset..end).ok_or(DecodeError::Truncated)?;
                return validation_info(buffer).map(Some);
            }
        }
        Ok(None)
    }
}

/// Decodes the buffer: NDR type serialization version 1 ([MS-RPCE] 2.2.6), and then a pointer to the structure.
fn validation_info(buffer: &[u8]) -> Result<LogonInformation, DecodeError> {
    // Version 1, little-endian, and 8 bytes of header.
    if buffer.get(..4).ok_or(DecodeError::Truncated)? != [1, 0x10, 8, 0] {
        return Err(DecodeError::Value);
    }
    // The header has 16 bytes, so that alignment can be counted from its end.
    let mut r = NdrReader::new(buffer.get(16..).ok_or(DecodeError::Truncated)?);
    must(r.pointer()?)?;
    // Times of logon, logoff and password changes.
    r.bytes::<48>()?;
    let texts =
        [r.unicode()?, r.unicode()?, r.unicode()?, r.unicode()?, r.unicode()?, r.unicode()?];
    // Counts of logons and wrong passwords.
    r.bytes::<4>()?;
    let user = r.u32()?;
    let primary_group = r.u32()?;
    let group_count = r.u32()?;
    let has_groups = r.pointer()?;
    // Flags, and a session key, which is not used with Kerberos.
    r.bytes::<20>()?;
    let has_server = r.unicode()?;
    let has_domain = r.unicode()?;
    let has_domain_sid = r.pointer()?;
    // Reserved fields, account flags, and the last logons.
    r.bytes::<40>()?;
    let extra_count = r.u32()?;
    let has_extra = r.pointer()?;
    let has_resource_domain = r.pointer()?;
    let resource_count = r.u32()?;
    let has_resource = r.pointer()?;

    // The targets of the pointers follow in the same order.
    let name = text(&mut r, texts[0])?;
    for present in &texts[1..] {
        text(&mut r, *present)?;
    }
    let own = relative_groups(&mut r, has_groups, group_count)?;
    text(&mut r, has_server)?;
    let domain = text(&mut r, has_domain)?;
    must(has_domain_sid)?;
    let domain_sid = r.sid()?;
    let extra = groups_with_sids(&mut r, has_extra, extra_count)?;
    let resource_domain = if has_resource_domain { Some(r.sid()?) } else { None };
    let resource = relative_groups(&mut r, has_resource, resource_count)?;

    let below = |domain: &Sid, relative| domain.child(relative).ok_or(DecodeError::Length);
    let mut groups = Vec::with_capacity(own.len() + extra.len() + resource.len());
    for (relative, attributes) in own {
        groups.push(GroupMembership::new(below(&domain_sid, relative)?, attributes));
    }
    groups.extend(extra);
    for (relative, attributes) in resource {
        let domain = resource_domain.as_ref().ok_or(DecodeError::Value)?;
        groups.push(GroupMembership::new(below(domain, relative)?, attributes));
    }
    let sid = below(&domain_sid, user)?;
    let primary_group = below(&domain_sid, primary_group)?;
    Ok(LogonInformation { user: name, domain, sid, primary_group, groups })
}

fn must(present: bool) -> Result<(), DecodeError> {
    if present { Ok(()) } else { Err(DecodeError::Value) }
}

fn text(r: &mut NdrReader<'_>, present: bool) -> Result<String, DecodeError> {
    if present { r.characters() } else { Ok(String::new()) }
}

/// Reads the length of an array, which must be the one in the structure.
fn array(r: &mut NdrReader<'_>, present: bool, count: u32) -> Result<u32, DecodeError> {
    if !present {
        return if count == 0 { Ok(0) } else { Err(DecodeError::Length) };
    }
    if r.u32()? != count {
        return Err(DecodeError::Length);
    }
    if count > GROUPS_MAX { Err(DecodeError::TooManyEntries) } else { Ok(count) }
}

/// Reads an array of GROUP_MEMBERSHIP: last parts of SIDs, and attributes.
fn relative_groups(
    r: &mut NdrReader<'_>,
    present: bool,
    count: u32,
) -> Result<Vec<(u32, u32)>, DecodeError> {
    (0..array(r, present, count)?).map(|_| Ok((r.u32()?, r.u32()?))).collect()
}

/// Reads an array of KERB_SID_AND_ATTRIBUTES. The SIDs follow behind all elements.
fn groups_with_sids(
    r: &mut NdrReader<'_>,
    present: bool,
    count: u32,
) -> Result<Vec<GroupMembership>, DecodeError> {
    let mut attributes = Vec::new();
    for _ in 0..array(r, present, count)? {
        must(r.pointer()?)?;
        attributes.push(r.u32()?);
    }
    attributes.into_iter().map(|it| Ok(GroupMembership::new(r.sid()?, it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pac_without_logon_information_is_no_error() {
        let mut pac = vec![1, 0, 0, 0, 0, 0, 0, 0];
        pac.extend([6, 0, 0, 0, 4, 0, 0, 0, 24, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4]);
        assert_eq!(LogonInformation::decode(&pac), Ok(None));
        pac[8] = 1;
        assert_eq!(LogonInformation::decode(&pac), Err(DecodeError::Value));
        pac[12] = 5;
        assert_eq!(LogonInformation::decode(&pac), Err(DecodeError::Truncated));
        pac[0] = 65;
        assert_eq!(LogonInformation::decode(&pac), Err(DecodeError::TooManyEntries));
    }

    #[test]
    fn groups_are_enabled_or_only_for_denials() {
        let kind = |attributes| {
            let group = GroupMembership::new(Sid::everyone(), attributes);
            (group.enabled, group.deny_only)
        };
        assert_eq!(
            [7, 0x2000_0007, 0x10, 0x17, 0].map(kind),
            [(true, false), (true, false), (false, true), (false, true), (false, false)]
        );
    }
}
