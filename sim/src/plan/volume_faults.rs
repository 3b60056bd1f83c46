//! Enumerates the faults of two servers and an arbiter: each part, each way in which it can fail, and each phase.

use std::time::Duration;

use holdfast_cluster::disk::sim::SimRandom;

use super::{Fault, Plan, SimDeviceKind, TargetNode};
use crate::random_stream::RandomStream;

/// When the cluster has started, and its phase begins.
const PHASE_START: Duration = Duration::from_secs(5);
/// Longer than the time after which a hanging disk is given up.
const LONG: Duration = Duration::from_secs(16);
/// Longer than a failover.
const SHORT: Duration = Duration::from_secs(6);
/// The longest time between the two faults of a pair.
const PAIR_DISTANCE_MILLIS: u64 = 6_000;
/// A prime above the number of cases, by which consecutive seeds are spread over all of them.
const STRIDE: u64 = 1_009;

/// What the cluster does when the fault strikes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Serving,
    Moving,
    Resynchronizing,
    Starting,
    Stopping,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct FaultCase {
    device: SimDeviceKind,
    phase: Phase,
    /// The faults that strike together, such as those of all links of a switch.
    faults: Vec<Fault>,
}

impl Phase {
    fn all_of(device: SimDeviceKind) -> impl Iterator<Item = Phase> {
        use Phase::*;
        let has_copies = device == SimDeviceKind::Replicated;
        [Serving, Moving, Resynchronizing, Starting, Stopping]
            .into_iter()
            .filter(move |phase| has_copies || *phase != Resynchronizing)
    }

    /// The event that brings the phase about, and how many milliseconds the phase lasts.
    fn cause(self, random: &mut SimRandom) -> (Option<(Duration, Fault)>, u64) {
        let lead = Duration::from_secs(1);
        let node = TargetNode::Node(1 + random.below(2));
        match self {
            Phase::Serving => (None, 1),
            Phase::Moving => (Some((PHASE_START, Fault::MoveVolume { volume: 1 })), 600),
            Phase::Resynchronizing => {
                (Some((PHASE_START - lead, Fault::ReplicationLost { lasts: lead })), 400)
            }
            Phase::Starting => (Some((PHASE_START - lead, Fault::PowerCut { down: lead })), 2_000),
            Phase::Stopping => (Some((PHASE_START, Fault::Stop { node, down: SHORT })), 400),
        }
    }
}

/// The host, the node's process, its links and its log disk.
fn faults_of_member(number: u64) -> [Fault; 10] {
    let node = TargetNode::Node(number);
    [
        Fault::Crash { node, power: true, down: SHORT },
        Fault::Crash { node, power: false, down: Duration::from_millis(100) },
        Fault::Stop { node, down: SHORT },
        Fault::Freeze { node, lasts: SHORT },
        Fault::SlowTasks { node, one_in: 4, by: Duration::from_millis(200), lasts: SHORT },
        Fault::Isolate { node, with_clients: true, one_way: false, lasts: SHORT },
        Fault::PartNodes { a: number, b: 1 + number % 3, one_way: false, lasts: SHORT },
        Fault::DiskStalls { node, lasts: SHORT },
        Fault::DiskFills { node, lasts: SHORT },
        Fault::SyncFails { node },
    ]
}

/// The mount helper, the data disk and the file system.
fn faults_of_server(number: u64, device: SimDeviceKind) -> Vec<Fault> {
    let node = TargetNode::Node(number);
    let mut faults = vec![
        Fault::HelperStops { node: number, lasts: SHORT },
        Fault::DataDiskHangs { node: number, lasts: Duration::from_secs(2) },
        Fault::DataDiskHangs { node: number, lasts: LONG },
        storage_lost(Some(node)),
        Fault::MountDies { node, volume: 1, lasts: SHORT },
    ];
    if device == SimDeviceKind::Replicated {
        faults.push(Fault::DataDiskReplaced { node: number, lasts: SHORT });
    }
    faults
}

fn storage_lost(node: Option<TargetNode>) -> Fault {
    let timeout = Duration::from_secs(1);
    Fault::StorageLost { node, volume: 1, carried_out_percent: 50, timeout, lasts: SHORT }
}

fn faults_of(device: SimDeviceKind) -> Vec<Vec<Fault>> {
    let of_device = match device {
        SimDeviceKind::Replicated => vec![Fault::ReplicationLost { lasts: SHORT }],
        SimDeviceKind::Reservation => {
            vec![Fault::StorageStalls { node: None, lasts: LONG }, storage_lost(None)]
        }
    };
    let singles = (1..=3)
        .flat_map(faults_of_member)
        .chain((1..=2).flat_map(|number| faults_of_server(number, device)))
        .chain(of_device.iter().copied())
        .chain([Fault::PowerCut { down: Duration::from_secs(1) }]);
    let switch = vec![Fault::NodesApart { lasts: LONG }, of_device[0]];
    singles.map(|fault| vec![fault]).chain([switch]).collect()
}

fn single_cases() -> Vec<FaultCase> {
    let mut cases = Vec::new();
    for device in [SimDeviceKind::Replicated, SimDeviceKind::Reservation] {
        for phase in Phase::all_of(device) {
            cases.extend(faults_of(device).into_iter().map(|faults| FaultCase {
                device,
                phase,
                faults,
            }));
        }
    }
    cases
}

/// How long the cluster is disturbed by the faults.
fn duration_of(faults: &[Fault]) -> Duration {
    let is_long = |fault: &Fault| {
        matches!(
            fault,
            Fault::DataDiskHangs { lasts: LONG, .. }
                | Fault::StorageStalls { .. }
                | Fault::NodesApart { .. }
        )
    };
    Duration::from_secs(2) + if faults.iter().any(is_long) { LONG } else { SHORT }
}

impl Plan {
    /// The first seeds play each single case once. Later ones add a second fault, at a random time after the first.
    pub(super) fn for_volume_faults(self) -> Plan {
        let cases = single_cases();
        let count = cases.len() as u64;
        let FaultCase { device, phase, faults } =
            &cases[(self.seed % count * STRIDE % count) as usize];
        let mut plan = self.for_moving_volumes(Some(false));
        let random = &mut plan.stream(RandomStream::VolumeFaults);
        let (cause, phase_millis) = phase.cause(random);
        let first_at = PHASE_START + Duration::from_millis(random.below(phase_millis));
        plan.options.device = Some(*device);
        plan.faults =
            cause.into_iter().chain(faults.iter().map(|fault| (first_at, *fault))).collect();
        plan.fault_phase = first_at + duration_of(faults);
        if plan.seed > count {
            let all = faults_of(*device);
            let second = &all[random.below(all.len() as u64) as usize];
            let second_at = first_at + Duration::from_millis(random.below(PAIR_DISTANCE_MILLIS));
            plan.faults.extend(second.iter().map(|fault| (second_at, *fault)));
            plan.fault_phase = plan.fault_phase.max(second_at + duration_of(second));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The number that the manual and `--help` give.
    const SINGLE_CASES: u64 = 401;

    #[test]
    fn the_first_seeds_play_every_single_case() {
        let count = single_cases().len() as u64;
        assert_eq!(count, SINGLE_CASES);
        let played: BTreeSet<u64> = (1..=count).map(|seed| seed % count * STRIDE % count).collect();
        assert_eq!(played.len() as u64, count);
    }
}
