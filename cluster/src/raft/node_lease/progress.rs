//! How far every node must have applied the log to get a lease.
//!
//! A node can renew and yet not follow the log: its disk accepts nothing, or the leader's stream to it is broken while
//! its own works. Its clients would then be served from an old state, and requests of other nodes would never be
//! carried out. Therefore each renewal reports how far the node has applied the log. The renewal counts as missed if
//! the leader had already applied more a while ago.

use std::collections::VecDeque;
use std::time::Duration;

/// How far a node may lag: it must have applied what the leader had applied this long ago.
pub const LAG_MAX: Duration = Duration::from_secs(3);

/// The leader's own progress over the last [`LAG_MAX`].
#[derive(Default)]
pub struct ApplyRequirement {
    /// Pairs of time and applied index, oldest first. One is added in each iteration of the leader loop.
    history: VecDeque<(Duration, u64)>,
    /// What the leader had applied [`LAG_MAX`] ago.
    required_index: u64,
}

impl ApplyRequirement {
    /// Records that this leader has applied the log up to `applied`.
    pub fn record(&mut self, now: Duration, applied: u64) {
        self.history.push_back((now, applied));
        while let Some((at, applied)) = self.history.front().copied()
            && at + LAG_MAX <= now
        {
            self.required_index = applied;
            self.history.pop_front();
        }
    }

    /// Whether a node that has applied the log up to `applied` lags too far.
    pub fn is_behind(&self, applied: u64) -> bool {
        applied < self.required_index
    }

    /// Excludes `delay` from the allowed lag, because this node itself was stalled for that long.
    pub fn postpone_by(&mut self, delay: Duration) {
        self.history.iter_mut().for_each(|(at, _)| *at += delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_must_have_applied_what_the_leader_applied_earlier() {
        let secs = Duration::from_secs;
        let mut requirement = ApplyRequirement::default();
        for (now, applied) in [(100, 10), (101, 20), (102, 30)] {
            requirement.record(secs(now), applied);
            assert!(!requirement.is_behind(0), "a new leader demands nothing");
        }
        requirement.record(secs(103), 40);
        assert!(requirement.is_behind(9) && !requirement.is_behind(10));
        // The leader stood still for a while, so that the others could not receive anything.
        requirement.postpone_by(secs(60));
        requirement.record(secs(163), 40);
        assert!(!requirement.is_behind(10));
        requirement.record(secs(164), 40);
        assert!(requirement.is_behind(19) && !requirement.is_behind(20));
        requirement.record(secs(170), 40);
        assert!(requirement.is_behind(39) && !requirement.is_behind(40));
    }
}
