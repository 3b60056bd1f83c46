//! A moving volume never has two mounts that complete writes, and neither a mount nor the log trusts a copy that lacks some.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::VolumeId;

use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{SimEvent, SimTime, StorageIssuer};

pub struct MovingVolumeChecker;

impl Checker for MovingVolumeChecker {
    fn name(&self) -> &'static str {
        "moving volumes"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        if let SimEvent::StaleCopyTrusted { volume, node } = event {
            return Err(PropertyViolation(format!(
                "the log trusts the copy of {volume} on {node}, which lacks completed writes"
            )));
        }
        let SimEvent::VolumeWritable { volume, incarnation, other_writers, lacks_writes } = event
        else {
            return Ok(());
        };
        let problem = match (other_writers.first(), lacks_writes) {
            (Some(other), _) => format!("which {other} can write to as well"),
            (None, true) => "whose copy there lacks completed writes".to_owned(),
            (None, false) => return Ok(()),
        };
        Err(PropertyViolation(format!("{incarnation:?} can write to {volume}, {problem}")))
    }
}

/// Tracks the ended incarnations whose operations may still reach a moving volume. Its device stops them only at the next
/// mount, before which no other node uses the volume.
#[derive(Default)]
pub(super) struct LateWriters {
    last_mounted_by: BTreeMap<VolumeId, NodeIncarnation>,
    ended: BTreeSet<NodeIncarnation>,
}

impl LateWriters {
    pub fn observe(&mut self, event: &SimEvent) {
        match event {
            SimEvent::VolumeWritable { volume, incarnation, .. } => {
                self.last_mounted_by.insert(*volume, *incarnation);
            }
            SimEvent::IncarnationEnded { incarnation, .. }
            | SimEvent::VolumeFenced { incarnation, .. } => _ = self.ended.insert(*incarnation),
            _ => {}
        }
    }

    pub fn contains(&self, issuer: &StorageIssuer) -> bool {
        self.ended.contains(&issuer.incarnation)
            && self.last_mounted_by.get(&issuer.volume) == Some(&issuer.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::NodeId;

    use super::super::testing::*;
    use super::*;

    fn writable(node: u64, other_writers: Vec<NodeId>, lacks_writes: bool) -> SimEvent {
        let incarnation = node_incarnation(node, 1);
        SimEvent::VolumeWritable { volume: VolumeId(1), incarnation, other_writers, lacks_writes }
    }

    #[test]
    fn a_second_writer_and_a_stale_copy_are_detected() {
        let check = |event| check_events(&mut MovingVolumeChecker, &[(1, event)]);
        assert!(check(writable(1, Vec::new(), false)).is_ok());
        assert!(check(writable(1, vec![NodeId(2)], false)).is_err());
        assert!(check(writable(1, Vec::new(), true)).is_err());
        assert!(
            check(SimEvent::StaleCopyTrusted { volume: VolumeId(1), node: NodeId(2) }).is_err()
        );
    }

    #[test]
    fn an_ended_incarnation_is_a_late_writer_only_until_the_next_mount() {
        let issuer = issued_by(1, 1, 1, 1);
        let mut writers = LateWriters::default();
        writers.observe(&writable(1, Vec::new(), false));
        assert!(!writers.contains(&issuer));
        writers.observe(&SimEvent::IncarnationEnded {
            incarnation: issuer.incarnation,
            index: 1,
            may_respond: false,
            unproven: BTreeSet::new(),
        });
        assert!(writers.contains(&issuer));
        writers.observe(&writable(2, Vec::new(), false));
        assert!(!writers.contains(&issuer));
    }
}
