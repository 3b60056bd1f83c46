//! The limits that the settings of a share name.

use holdfast_admin::pb;

pub fn limit_of(share: &pb::Share) -> Option<u64> {
    share.policy.as_ref()?.size_limit
}

/// True if the share has a size limit, or one for each home directory.
pub fn has_any_limit(share: &pb::Share) -> bool {
    share.policy.as_ref().is_some_and(|policy| policy.size_limit.or(policy.home_limit).is_some())
}
