//! Message ids and credits ([MS-SMB2] 3.3.1.1, 3.3.1.2, 3.3.5.2.3).
//!
//! Invariant: an id is accepted once, and only after it was granted. The window is bounded,
//! whichever ids a client leaves out.

use std::collections::VecDeque;

use holdfast_proto::pb::handover as pb;

use crate::limits;

/// The longest distance from the oldest unused id to the newest granted one.
const SPAN_MAX: usize = 4 * limits::CREDITS_MAX as usize;

/// The ids that a client may use: CommandSequenceWindow.
#[derive(Debug)]
pub struct MessageWindow {
    /// The oldest id that was granted and not used.
    lowest_unused: u64,
    /// Whether each id was used, from `lowest_unused` on.
    used: VecDeque<bool>,
    /// Number of ids that are granted and unused.
    available: usize,
    /// An unused id is withdrawn when it keeps the window from advancing.
    expects_skipped_ids: bool,
}

impl Default for MessageWindow {
    fn default() -> MessageWindow {
        MessageWindow::new()
    }
}

impl MessageWindow {
    /// The window of a new connection: id 0, for the NEGOTIATE.
    pub fn new() -> MessageWindow {
        let used = VecDeque::from([false]);
        MessageWindow { lowest_unused: 0, used, available: 1, expects_skipped_ids: false }
    }

    /// The window that another node had. None if it is larger than any that is granted.
    pub(super) fn restore(protocol: &pb::Protocol) -> Option<MessageWindow> {
        let used = VecDeque::from(protocol.used_ids.clone());
        protocol.lowest_unused_id.checked_add(used.len() as u64)?;
        (used.len() <= SPAN_MAX + 1).then(|| MessageWindow {
            lowest_unused: protocol.lowest_unused_id,
            available: used.iter().filter(|is_used| !**is_used).count(),
            used,
            expects_skipped_ids: protocol.expects_skipped_ids,
        })
    }

    /// A message that has only the fields of the window.
    pub(super) fn to_pb(&self) -> pb::Protocol {
        pb::Protocol {
            lowest_unused_id: self.lowest_unused,
            used_ids: self.used.iter().copied().collect(),
            expects_skipped_ids: self.expects_skipped_ids,
            ..pb::Protocol::default()
        }
    }

    /// For a client that never uses an id that it has skipped, and would get no credits any more after `SPAN_MAX` further ids.
    pub fn expect_skipped_ids(&mut self) {
        self.expects_skipped_ids = true;
    }

    /// Uses `charge` consecutive ids from `id` on; 0 counts as 1. Uses all of them or none. Returns
    /// false if any of them was not granted, or was used before.
    #[must_use]
    pub fn consume(&mut self, id: u64, charge: u16) -> bool {
        let charge = usize::from(charge.max(1));
        let Some(first) = id.checked_sub(self.lowest_unused).and_then(|n| usize::try_from(n).ok())
        else {
            return false;
        };
        let Some(end) = first.checked_add(charge).filter(|end| *end <= self.used.len()) else {
            return false;
        };
        if self.used.range(first..end).any(|used| *used) {
            return false;
        }
        self.used.range_mut(first..end).for_each(|used| *used = true);
        self.available -= charge;
        while let Some(&is_used) = self.used.front()
            && (is_used || self.expects_skipped_ids && self.used.len() >= SPAN_MAX)
        {
            self.used.pop_front();
            self.lowest_unused += 1;
            self.available -= usize::from(!is_used);
        }
        true
    }

    /// Grants the requested number of ids, but leaves at most `limit` unused. A client that has
    /// none left always gets one, so that it can send another request. Returns the number of
    /// granted ids.
    pub fn grant(&mut self, requested: u16, limit: u16) -> u16 {
        let room = usize::from(limit).saturating_sub(self.available);
        let span = SPAN_MAX.saturating_sub(self.used.len());
        let at_least_one = usize::from(requested.max(1));
        let mut granted = at_least_one.min(room).min(span);
        if self.available == 0 {
            granted = granted.max(1);
        }
        self.used.extend(std::iter::repeat_n(false, granted));
        self.available += granted;
        // `at_least_one` came from 16 bits, and at least one fits.
        u16::try_from(granted).unwrap_or(u16::MAX)
    }

    /// Number of ids that are granted and unused.
    pub fn available(&self) -> usize {
        self.available
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_taken_once_and_in_any_order() {
        let mut window = MessageWindow::new();
        assert!(!window.consume(1, 1), "not granted");
        assert!(window.consume(0, 0));
        assert!(!window.consume(0, 1), "used");
        assert_eq!(window.grant(10, 16), 10);
        assert!(window.consume(5, 3));
        assert!(!window.consume(4, 2), "overlaps");
        assert!(!window.consume(9, 3), "runs out of the window");
        assert!(window.consume(1, 4));
        assert!(window.consume(8, 3));
        assert_eq!(window.available(), 0);
        assert!(!window.consume(u64::MAX, 1));
        assert!(!window.consume(u64::MAX, u16::MAX));
    }

    #[test]
    fn credit_grants_are_limited_but_never_zero_at_the_end() {
        let mut window = MessageWindow::new();
        assert!(window.consume(0, 1));
        assert_eq!(window.grant(u16::MAX, 16), 16);
        assert_eq!(window.grant(100, 16), 0, "there is enough");
        for id in 1..=16 {
            assert!(window.consume(id, 1));
        }
        assert_eq!(window.grant(0, 0), 1, "the last one is always given");
    }

    #[test]
    fn an_id_that_is_expected_to_be_skipped_does_not_end_the_credits() {
        let mut window = MessageWindow::new();
        window.expect_skipped_ids();
        for id in 1..3 * SPAN_MAX as u64 {
            assert_eq!(window.grant(1, 16), 1);
            assert!(window.consume(id, 1) && window.used.len() <= SPAN_MAX);
        }
        assert_eq!(window.available(), 0);
        assert!(!window.consume(0, 1), "withdrawn");
    }

    #[test]
    fn an_unused_message_id_limits_the_window() {
        let mut window = MessageWindow::new();
        let mut next = 1;
        loop {
            let granted = window.grant(512, limits::CREDITS_MAX);
            if granted == 0 {
                break;
            }
            for _ in 0..granted {
                assert!(window.consume(next, 1));
                next += 1;
            }
            assert!(window.used.len() <= SPAN_MAX);
        }
        assert!(window.consume(0, 1), "the one left out still counts");
        assert!(window.grant(1, 16) > 0);
    }
}
