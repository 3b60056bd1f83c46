//! A client's own account of its credits, which are the message ids that it may use ([MS-SMB2] 3.2.4.1.3, 3.2.5.1.4).

use std::collections::VecDeque;
use std::ops::Range;

/// Requests before the first one that probes. A logon has fewer.
const FIRST_PROBE: u64 = 8;

/// The message ids of one connection that the server has granted, and the client has not used.
#[derive(Debug)]
pub struct CreditAccount {
    /// In ascending order. No range is empty.
    unused: VecDeque<Range<u64>>,
    /// The first id that was not granted.
    granted_end: u64,
    /// The first id above those that were used before their grant.
    borrowed_end: u64,
    /// Number of ids that were used.
    spent: u64,
    is_probing: bool,
    /// The next request probes.
    is_probe_due: bool,
}

impl CreditAccount {
    /// The account of a new connection that uses its ids in ascending order.
    pub fn ascending() -> CreditAccount {
        CreditAccount {
            unused: VecDeque::from_iter(std::iter::once(0..1)),
            granted_end: 1,
            borrowed_end: 0,
            spent: 0,
            is_probing: false,
            is_probe_due: false,
        }
    }

    /// Like [`Self::ascending`], but a request sometimes probes the account by using the newest ids. A server that has granted a
    /// credit which it does not have then ends the connection. Ascending ids would reach that credit only under a high load.
    ///
    /// A probe follows each break notification, and each doubling of the used ids. It needs no message of its own.
    pub fn probing() -> CreditAccount {
        CreditAccount { is_probing: true, ..CreditAccount::ascending() }
    }

    /// Number of ids that were used.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Adds the credits of a response.
    pub fn grant(&mut self, credits: u16) {
        let start = self.granted_end.max(self.borrowed_end);
        self.granted_end += u64::from(credits);
        match self.unused.back_mut() {
            _ if start >= self.granted_end => {}
            Some(newest) if newest.end == start => newest.end = self.granted_end,
            _ => self.unused.push_back(start..self.granted_end),
        }
    }

    /// Adds the credits of a break notification, as Linux does. It should have none ([MS-SMB2] 3.3.4.1).
    pub fn grant_unsolicited(&mut self, credits: u16) {
        self.grant(credits);
        self.is_probe_due = self.is_probing;
    }

    /// Uses `charge` consecutive ids, and returns the first. None if there are not enough.
    pub fn spend(&mut self, charge: u64) -> Option<u64> {
        let fits = |range: &Range<u64>| range.end - range.start >= charge;
        let is_probe = self.is_probe_due && self.unused.back().is_some_and(fits);
        let index =
            if is_probe { self.unused.len() - 1 } else { self.unused.iter().position(fits)? };
        let range = &mut self.unused[index];
        let first = if is_probe { range.end - charge } else { range.start };
        if is_probe {
            range.end -= charge;
            self.is_probe_due = false;
        } else {
            range.start += charge;
        }
        if range.is_empty() {
            self.unused.remove(index);
        }
        self.count_spent(charge);
        Some(first)
    }

    /// Uses one id for a request that cannot wait. Without a credit, that is an id which a response in flight will grant.
    pub fn spend_or_borrow(&mut self) -> u64 {
        self.spend(1).unwrap_or_else(|| {
            let id = self.granted_end.max(self.borrowed_end);
            self.borrowed_end = id + 1;
            self.count_spent(1);
            id
        })
    }

    /// Uses every id. Returns their ranges, the newest first.
    pub fn spend_all(&mut self) -> Vec<Range<u64>> {
        let ranges = Vec::from_iter(self.unused.drain(..).rev());
        self.count_spent(ranges.iter().map(|range| range.end - range.start).sum());
        ranges
    }

    fn count_spent(&mut self, charge: u64) {
        let next_probe = (self.spent + 1).next_power_of_two().max(FIRST_PROBE);
        self.spent += charge;
        self.is_probe_due |= self.is_probing && self.spent >= next_probe;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_ascend_and_end_with_the_credits() {
        let mut account = CreditAccount::ascending();
        assert_eq!([account.spend(1), account.spend(1)], [Some(0), None]);
        account.grant(20);
        account.grant_unsolicited(1);
        assert_eq!([account.spend(18), account.spend(4)], [Some(1), None]);
        assert_eq!([account.spend(3), account.spend(1)], [Some(19), None]);
    }

    #[test]
    fn a_borrowed_id_is_not_used_again_when_it_is_granted() {
        let mut account = CreditAccount::ascending();
        assert_eq!([(); 3].map(|()| account.spend_or_borrow()), [0, 1, 2]);
        account.grant(1);
        assert_eq!(account.spend(1), None);
        account.grant(2);
        assert_eq!([account.spend(1), account.spend(1)], [Some(3), None]);
    }

    #[test]
    fn a_probe_uses_the_credit_of_a_notification_at_once() {
        let mut account = CreditAccount::probing();
        account.grant(4);
        account.grant_unsolicited(1);
        assert_eq!([account.spend(1), account.spend(1)], [Some(5), Some(0)]);
        account.grant(2);
        assert_eq!(account.spend_all(), [6..8, 1..5]);
        assert_eq!((account.spend(1), account.spent()), (None, 8));
    }

    #[test]
    fn a_probing_account_uses_each_granted_id_once() {
        let mut account = CreditAccount::probing();
        let mut ids = Vec::new();
        for _ in 0..100 {
            ids.extend(account.spend(1));
            account.grant(3);
        }
        assert!(!ids.is_sorted());
        ids.extend(account.spend_all().into_iter().flatten());
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(0..=300));
    }
}
