//! Divides the size limit of a share among the quotas of its home directories.
//!
//! A file of btrfs or XFS counts for one quota only. The quota of each home is therefore lowered to what it has, plus what is left
//! of the share's limit. The root service sets the quotas by these rules, and the node checks them by the same.

use holdfast_vfs::DirectoryQuota;

/// A quota follows the share's free space only when it is off by more than this part of it, so that it is not set after each write.
const TOLERANCE_DIVISOR: u64 = 64;
const TOLERANCE_BYTES_MIN: u64 = 128 << 10;
/// To the storage, a quota of 0 is none.
const QUOTA_BYTES_MIN: u64 = 4096;

/// The quota that a directory should have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuotaTarget {
    pub bytes: u64,
    /// The limit that the administrator has set for the directory.
    ceiling: u64,
    tolerance: u64,
}

impl QuotaTarget {
    pub fn is_met_by(&self, quota: &DirectoryQuota) -> bool {
        let is_near = |limit: u64| limit.abs_diff(self.bytes) <= self.tolerance;
        quota.has_limit(self.bytes)
            || self.bytes < self.ceiling
                && quota.is_within(self.ceiling)
                && quota.limit.is_some_and(is_near)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct HomeBudget {
    home_limit: Option<u64>,
    /// The bytes in home directories that the quota of the share's own directory does not count.
    pub uncounted: u64,
    /// What is left of the share's limit. None if the share has no quota, or one that covers its homes by itself.
    free: Option<u64>,
}

impl HomeBudget {
    /// `share` has the limit and the quota of the share's own directory. `homes` are the quotas of the homes that have their own.
    pub fn new(
        home_limit: Option<u64>,
        share: Option<(u64, DirectoryQuota)>,
        homes: impl Iterator<Item = DirectoryQuota>,
    ) -> HomeBudget {
        let Some((limit, own)) = share.filter(|(_, own)| !own.covers_nested) else {
            return HomeBudget { home_limit, ..HomeBudget::default() };
        };
        let uncounted = homes.map(|home| home.used).fold(0, u64::saturating_add);
        HomeBudget {
            home_limit,
            uncounted,
            free: Some(limit.saturating_sub(own.used).saturating_sub(uncounted)),
        }
    }

    /// For the own directory of a share with this limit.
    pub fn share_target(&self, limit: u64) -> QuotaTarget {
        self.target(limit.saturating_sub(self.uncounted), limit)
    }

    /// For a home directory that holds `used` bytes. None if no limit applies to it.
    pub fn home_target(&self, used: u64) -> Option<QuotaTarget> {
        let by_share = self.free.map(|free| used.saturating_add(free));
        let bytes = by_share.into_iter().chain(self.home_limit).min()?;
        Some(self.target(bytes, self.home_limit.unwrap_or(u64::MAX)))
    }

    fn target(&self, bytes: u64, ceiling: u64) -> QuotaTarget {
        let tolerance = (self.free.unwrap_or(0) / TOLERANCE_DIVISOR).max(TOLERANCE_BYTES_MIN);
        QuotaTarget { bytes: bytes.max(QUOTA_BYTES_MIN), ceiling, tolerance }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn quota(limit: u64, used: u64) -> DirectoryQuota {
        DirectoryQuota {
            limit: Some(limit * MIB),
            used: used * MIB,
            is_counted: true,
            covers_nested: false,
        }
    }

    fn budget(share: DirectoryQuota, homes: &[u64]) -> HomeBudget {
        HomeBudget::new(
            Some(40 * MIB),
            Some((100 * MIB, share)),
            homes.iter().map(|used| quota(40, *used)),
        )
    }

    #[test]
    fn a_home_gets_its_limit_or_what_the_share_has_left() {
        let targets = |budget: HomeBudget| {
            [0, 35].map(|used| budget.home_target(used * MIB).unwrap().bytes / MIB)
        };
        assert_eq!(targets(budget(quota(100, 5), &[0, 35])), [40, 40]);
        let tight = budget(quota(100, 5), &[0, 35, 30, 20]);
        assert_eq!(targets(tight), [10, 40]);
        assert_eq!(tight.share_target(100 * MIB).bytes, 15 * MIB);
        let exceeded = budget(quota(100, 5), &[0, 35, 40, 40]);
        assert_eq!(exceeded.home_target(0).unwrap().bytes, QUOTA_BYTES_MIN);
        assert_eq!(targets(exceeded)[1], 35);
    }

    #[test]
    fn quotas_that_nest_are_the_limits_themselves() {
        let budget =
            budget(DirectoryQuota { covers_nested: true, ..quota(100, 99) }, &[35, 40, 24]);
        assert_eq!(budget.home_target(0).unwrap().bytes, 40 * MIB);
        assert_eq!(budget.share_target(100 * MIB).bytes, 100 * MIB);
        assert_eq!(HomeBudget::default().home_target(0), None);
    }

    #[test]
    fn only_a_lowered_quota_may_be_a_little_off() {
        let off = |limit| DirectoryQuota { limit: Some(limit * MIB - 4096), ..quota(0, 0) };
        let budget = budget(quota(100, 0), &[40, 40, 10]);
        let lowered = budget.home_target(0).unwrap();
        assert!(lowered.is_met_by(&off(10)) && !lowered.is_met_by(&quota(11, 0)));
        let whole = budget.home_target(40 * MIB).unwrap();
        assert!(whole.is_met_by(&quota(40, 0)) && !whole.is_met_by(&off(40)));
    }
}
