//! Rounds, durations and limits of each fault.

use std::time::Duration;

use super::Fault;

impl Fault {
    /// Rounds of a full run, which measures the published figures.
    pub fn full_rounds(self) -> u64 {
        match self {
            Fault::KillFollower | Fault::KillLeader | Fault::KillTwo | Fault::KillAll => 100,
            Fault::PowerCut => 100,
            Fault::Stop | Fault::StopCut => 50,
            Fault::Rolling => 5,
            Fault::ManyOpens => 3,
            _ => 20,
        }
    }

    /// Rounds of a short run, which finds gross errors.
    pub fn short_rounds(self) -> u64 {
        match self {
            Fault::KillFollower | Fault::KillLeader | Fault::Stop | Fault::StopCut => 2,
            Fault::PowerCut => 3,
            _ => 1,
        }
    }

    /// Approximate duration of a round.
    pub fn typical_duration(self) -> Duration {
        Duration::from_secs(match self {
            Fault::Stop | Fault::StopCut | Fault::Rolling => 8,
            Fault::PartitionNode | Fault::PartitionOneWay => 8,
            Fault::PartitionClients | Fault::PartitionLeader | Fault::SilentLoss => 10,
            Fault::Reboot | Fault::Mounted => 20,
            Fault::ManyOpens => 180,
            _ => 4,
        })
    }

    /// The percentile of the blackouts that must keep to the limit. An orderly restart allows no exception.
    pub fn judged_percentile(self) -> usize {
        if self == Fault::Rolling { 100 } else { 99 }
    }

    /// Limit of a client's blackout.
    pub fn blackout_limit(self) -> Duration {
        Duration::from_millis(match self {
            Fault::KillFollower => 500,
            Fault::KillLeader | Fault::Mounted => 1_500,
            Fault::KillTwo | Fault::KillAll | Fault::Reboot | Fault::PowerCut => 5_000,
            Fault::Stop
            | Fault::StopCut
            | Fault::PartitionNode
            | Fault::PartitionOneWay
            | Fault::PartitionLeader => 2_500,
            Fault::Path | Fault::PartitionClients => 200,
            Fault::Rolling => 300,
            Fault::SilentLoss => 3_000,
            Fault::ManyOpens => 20_000,
        })
    }
}
