//! What the log knows about free space on its disk.

use parking_lot::Mutex;

/// Whether there is space for the log to grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpaceStatus {
    /// There is enough space.
    Ample,
    /// Indispensable writes succeed, but nothing new should be started. The text is for administrators.
    Low(String),
    /// A write finds no space, and is repeated until it does. The text is for administrators.
    Full(String),
}

impl SpaceStatus {
    /// Why there is too little space, for administrators; `None` while there is enough.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            SpaceStatus::Ample => None,
            SpaceStatus::Low(reason) | SpaceStatus::Full(reason) => Some(reason),
        }
    }
}

/// What is known about free space, by its source.
#[derive(Default)]
struct SpaceState {
    /// Set while a write waits for space.
    write_blocked: Option<String>,
    /// Set while the reserve is missing.
    reserve_missing: Option<String>,
    /// Set while the disk has little space.
    low: Option<String>,
    /// True while the disk has almost no space.
    is_critical: bool,
    /// Free bytes beyond the limit for little space; none before the disk was asked.
    spare_bytes: Option<u64>,
}

/// The log's view of its disk's space, shared by flusher and handles.
#[derive(Default)]
pub(super) struct SpaceTracker(Mutex<SpaceState>);

impl SpaceTracker {
    pub(super) fn get(&self) -> SpaceStatus {
        let state = self.0.lock();
        if let Some(reason) = &state.write_blocked {
            return SpaceStatus::Full(reason.clone());
        }
        match state.reserve_missing.as_ref().or(state.low.as_ref()) {
            Some(reason) => SpaceStatus::Low(reason.clone()),
            None => SpaceStatus::Ample,
        }
    }

    pub(super) fn set_write_blocked(&self, reason: Option<String>) {
        set_and_log(&mut self.0.lock().write_blocked, reason, "the disk of the Raft log is full");
    }

    pub(super) fn set_reserve_missing(&self, reason: Option<String>) {
        set_and_log(
            &mut self.0.lock().reserve_missing,
            reason,
            "the reserved space of the Raft log is missing or in use",
        );
    }

    /// Whether there is space beyond what is kept for indispensable writes.
    pub(super) fn is_above_critical(&self) -> bool {
        let state = self.0.lock();
        state.write_blocked.is_none() && state.reserve_missing.is_none() && !state.is_critical
    }

    /// Whether there is still enough space after that many bytes more.
    pub(super) fn is_ample_for(&self, bytes: u64) -> bool {
        self.get() == SpaceStatus::Ample
            && self.0.lock().spare_bytes.is_none_or(|spare| spare >= bytes)
    }

    /// Records how many bytes the disk has free. Space is scarce below `low`, and ample again from 1.25 times `low` on.
    /// Below a quarter of `low` it is spent.
    pub(super) fn record_free_bytes(&self, free: u64, low: u64) {
        let mut state = self.0.lock();
        state.is_critical = free < low / 4;
        state.spare_bytes = Some(free.saturating_sub(low));
        let limit = if state.low.is_some() { low.saturating_add(low / 4) } else { low };
        let reason = (free < limit).then(|| {
            format!(
                "the log's disk has {} MiB left; at least {} MiB must be free",
                free >> 20,
                limit >> 20
            )
        });
        set_and_log(&mut state.low, reason, "the disk of the Raft log is low on space");
    }
}

/// Changes a state, and logs when it begins and ends.
fn set_and_log(state: &mut Option<String>, reason: Option<String>, what: &str) {
    match (&state, &reason) {
        (None, Some(reason)) => tracing::error!(
            why = reason,
            "{what}: new opens, locks and settings are refused until there is free space"
        ),
        (Some(_), None) => tracing::info!("no longer the case: {what}"),
        _ => {}
    }
    *state = reason;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_space_ends_a_quarter_above_the_limit() {
        let tracker = SpaceTracker::default();
        for (free, ample) in [(100, true), (99, false), (110, false), (125, true), (110, true)] {
            tracker.record_free_bytes(free, 100);
            assert_eq!(tracker.get() == SpaceStatus::Ample, ample, "{free}");
        }
    }

    #[test]
    fn a_large_write_needs_more_free_space() {
        let tracker = SpaceTracker::default();
        assert!(tracker.is_ample_for(u64::MAX));
        tracker.record_free_bytes(130, 100);
        assert!(tracker.is_ample_for(30));
        assert!(!tracker.is_ample_for(31));
        tracker.record_free_bytes(99, 100);
        assert!(!tracker.is_ample_for(0));
    }

    #[test]
    fn the_last_quarter_of_the_limit_is_kept_for_indispensable_writes() {
        let tracker = SpaceTracker::default();
        for (free, some) in [(99, true), (25, true), (24, false), (25, true)] {
            tracker.record_free_bytes(free, 100);
            assert_eq!(tracker.is_above_critical(), some, "{free}");
        }
        tracker.set_reserve_missing(Some("gone".to_owned()));
        assert!(!tracker.is_above_critical());
    }

    #[test]
    fn a_blocked_write_is_reported_before_other_problems() {
        let tracker = SpaceTracker::default();
        tracker.set_reserve_missing(Some("gone".to_owned()));
        assert_eq!(tracker.get(), SpaceStatus::Low("gone".to_owned()));
        tracker.set_write_blocked(Some("full".to_owned()));
        assert_eq!(tracker.get(), SpaceStatus::Full("full".to_owned()));
        tracker.set_write_blocked(None);
        tracker.set_reserve_missing(None);
        assert_eq!(tracker.get().trouble(), None);
    }
}
