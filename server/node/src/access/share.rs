//! What a share lets its users do ([MS-SMB2] 3.3.1.6, Share.FileSecurity). These rights limit those
//! to the files.

use holdfast_cluster::command::ShareEntry;
use holdfast_proto::types::AccessMask;

use super::AccessToken;

/// The rights to read files.
pub const SHARE_READ: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_EXECUTE.0);
/// The rights to read, change and delete files, but not to change their access control lists and
/// owners.
pub const SHARE_CHANGE: AccessMask =
    AccessMask(SHARE_READ.0 | AccessMask::FILE_GENERIC_WRITE.0 | AccessMask::DELETE.0);

/// The rights that a share grants a user, whatever the order of its entries. A share without
/// entries grants all.
pub fn granted_by_share(entries: &[ShareEntry], token: AccessToken<'_>) -> AccessMask {
    if entries.is_empty() {
        return AccessMask::FILE_ALL;
    }
    let mut allowed = AccessMask::NONE;
    let mut denied = AccessMask::NONE;
    for entry in entries {
        match entry.denied {
            true if token.matches_deny_entry(&entry.sid) => denied |= entry.access,
            false if token.contains_sid(&entry.sid) => allowed |= entry.access,
            true | false => {}
        }
    }
    allowed.without(denied)
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::Sid;

    use super::*;

    #[test]
    fn denials_count_before_grants_and_no_entry_means_everybody() {
        let jane = Sid::new(5, &[21, 1, 2, 3, 1000]);
        let staff = Sid::new(5, &[21, 1, 2, 3, 1001]);
        let token = AccessToken::new(&jane, std::slice::from_ref(&staff));
        let entry = |sid: &Sid, access, denied| ShareEntry { sid: sid.clone(), access, denied };
        assert_eq!(granted_by_share(&[], token), AccessMask::FILE_ALL);
        let other = [entry(&Sid::administrators(), AccessMask::FILE_ALL, false)];
        assert_eq!(granted_by_share(&other, token), AccessMask::NONE);
        let both = [entry(&jane, SHARE_READ, false), entry(&staff, SHARE_CHANGE, false)];
        assert_eq!(granted_by_share(&both, token), SHARE_CHANGE);
        let refused =
            [entry(&jane, SHARE_CHANGE, false), entry(&staff, AccessMask::FILE_ALL, true)];
        assert_eq!(granted_by_share(&refused, token), AccessMask::NONE);
    }
}
