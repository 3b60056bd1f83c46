//! Estimates how long a run will still take.

use std::collections::BTreeMap;
use std::time::Duration;

use super::faults::Fault;

/// Number of rounds left, and the time that finished rounds of each fault took.
pub struct RunProgress {
    left: BTreeMap<Fault, u64>,
    durations: BTreeMap<Fault, (u32, Duration)>,
}

impl RunProgress {
    /// Begins with the number of rounds to run of each fault.
    pub fn new(left: impl IntoIterator<Item = (Fault, u64)>) -> RunProgress {
        RunProgress { left: left.into_iter().collect(), durations: BTreeMap::new() }
    }

    /// Records a finished round. `duration` includes the start of its cluster.
    pub fn record_round(&mut self, fault: Fault, duration: Duration) {
        let (rounds, sum) = self.durations.entry(fault).or_default();
        *rounds += 1;
        *sum += duration;
        if let Some(left) = self.left.get_mut(&fault) {
            *left = left.saturating_sub(1);
        }
    }

    /// Estimated time for the remaining rounds, from the mean of the finished ones.
    pub fn left(&self) -> Duration {
        let each = |fault: &Fault| match self.durations.get(fault) {
            Some((rounds, sum)) => *sum / *rounds,
            None => fault.typical_duration(),
        };
        let of_each =
            |(fault, left): (&Fault, &u64)| each(fault) * u32::try_from(*left).unwrap_or(0);
        self.left.iter().map(of_each).sum()
    }

    /// The remaining time in words.
    pub fn remaining_text(&self) -> String {
        match self.left().as_secs() {
            0 => "nothing left".to_owned(),
            seconds @ ..100 => format!("about {seconds} s left"),
            seconds => format!("about {} min left", seconds.div_ceil(60)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_follows_from_finished_rounds() {
        let mut progress = RunProgress::new([(Fault::KillLeader, 3), (Fault::Reboot, 1)]);
        let before = progress.left();
        assert_eq!(
            before,
            Fault::KillLeader.typical_duration() * 3 + Fault::Reboot.typical_duration()
        );
        progress.record_round(Fault::KillLeader, Duration::from_secs(200));
        progress.record_round(Fault::KillLeader, Duration::from_secs(100));
        progress.record_round(Fault::Reboot, Duration::from_secs(1));
        assert_eq!(progress.left(), Duration::from_secs(150));
        assert_eq!(progress.remaining_text(), "about 3 min left");
        progress.record_round(Fault::KillLeader, Duration::from_secs(1));
        assert_eq!(progress.remaining_text(), "nothing left");
    }
}
