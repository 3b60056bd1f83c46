//! Fencing is effective. Once the log has ended an incarnation, or has fenced it on a volume, the storage applies
//! none of its operations there, and an ended incarnation sends no responses from memory. An incarnation also gets
//! no node lease once the storage refuses it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::VolumeId;

use super::moving_volumes::LateWriters;
use super::{CheckResult, Checker, PropertyViolation};
use crate::event::{RecordedStorageOp, SimEvent, SimTime, StorageIssuer};

#[derive(Default)]
pub struct FencedNodeChecker {
    /// Ended incarnations, with the volumes for which no proof was needed.
    ended: BTreeMap<NodeIncarnation, BTreeSet<VolumeId>>,
    /// Volumes on which an incarnation is fenced although it has not ended yet.
    fenced_volumes: BTreeSet<(NodeIncarnation, VolumeId)>,
    late_writers: LateWriters,
}

impl FencedNodeChecker {
    fn is_fenced(&self, issuer: &StorageIssuer) -> bool {
        self.ended.contains_key(&issuer.incarnation)
            || self.fenced_volumes.contains(&(issuer.incarnation, issuer.volume))
    }

    /// An incarnation is not cut off from volumes on which it had no opens. Operations that only read may still
    /// end there: they change nothing, and no client gets their result.
    fn may_still_read(&self, issuer: &StorageIssuer) -> bool {
        issuer.open.is_none()
            && self
                .ended
                .get(&issuer.incarnation)
                .is_some_and(|unproven| unproven.contains(&issuer.volume))
    }
}

impl Checker for FencedNodeChecker {
    fn name(&self) -> &'static str {
        "fenced silence"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> CheckResult {
        self.late_writers.observe(event);
        match event {
            SimEvent::StorageApplied { issuer, .. } if self.late_writers.contains(issuer) => Ok(()),
            SimEvent::IncarnationEnded { incarnation, may_respond, unproven, .. } => {
                self.ended.insert(*incarnation, unproven.clone());
                match may_respond {
                    true => Err(PropertyViolation(format!(
                        "{incarnation:?} has ended, and its node lease lets it respond"
                    ))),
                    false => Ok(()),
                }
            }
            SimEvent::LeaseRenewedAfterFence { incarnation } => Err(PropertyViolation(format!(
                "{incarnation:?} got a node lease when its storage refused it"
            ))),
            SimEvent::VolumeFenced { incarnation, volume, may_respond, .. } => {
                self.fenced_volumes.insert((*incarnation, *volume));
                match may_respond {
                    true => Err(PropertyViolation(format!(
                        "{incarnation:?} is fenced on a volume, and its node lease lets it respond"
                    ))),
                    false => Ok(()),
                }
            }
            SimEvent::ResponseSent { incarnation, was_frozen: false, .. }
                if self.ended.contains_key(incarnation) =>
            {
                Err(PropertyViolation(format!(
                    "{incarnation:?} responded with success after its end"
                )))
            }
            SimEvent::StorageApplied { issuer, op: RecordedStorageOp::Lookup, .. }
                if self.may_still_read(issuer) =>
            {
                Ok(())
            }
            SimEvent::StorageApplied { number, issuer, op, .. } if self.is_fenced(issuer) => {
                Err(PropertyViolation(format!(
                    "operation {number} of {issuer:?} ({op:?}) came after its end"
                )))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    fn ended(may_respond: bool) -> SimEvent {
        let unproven = BTreeSet::from([VolumeId(2)]);
        SimEvent::IncarnationEnded {
            incarnation: node_incarnation(1, 4),
            index: 9,
            may_respond,
            unproven,
        }
    }

    #[test]
    fn storage_calls_of_a_fenced_node_are_detected() {
        let mut checker = FencedNodeChecker::default();
        let ended = ended(false);
        let applied = |incarnation| SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(1, incarnation, 5, 1),
            op: write_op(0),
            ok: true,
        };
        assert!(check_events(&mut checker, &[(1, ended), (2, applied(8))]).is_ok());
        assert!(check_events(&mut checker, &[(3, applied(4))]).is_err());
    }

    #[test]
    fn a_late_read_is_allowed_only_on_volumes_that_needed_no_fence() {
        let late = |volume, op| {
            let issuer =
                StorageIssuer { volume: VolumeId(volume), open: None, ..issued_by(1, 4, 5, 1) };
            let applied = SimEvent::StorageApplied { number: 1, issuer, op, ok: true };
            check_events(&mut FencedNodeChecker::default(), &[(1, ended(false)), (2, applied)])
        };
        assert!(late(2, RecordedStorageOp::Lookup).is_ok());
        assert!(late(1, RecordedStorageOp::Lookup).is_err());
        assert!(late(2, write_op(0)).is_err());
    }

    #[test]
    fn a_node_can_be_fenced_from_one_volume_before_the_others() {
        let volume_fenced = |volume| SimEvent::VolumeFenced {
            incarnation: node_incarnation(1, 4),
            volume: VolumeId(volume),
            index: 9,
            may_respond: false,
        };
        let applied = SimEvent::StorageApplied {
            number: 1,
            issuer: issued_by(1, 4, 5, 1),
            op: write_op(0),
            ok: true,
        };
        let mut checker = FencedNodeChecker::default();
        assert!(check_events(&mut checker, &[(1, volume_fenced(2)), (2, applied.clone())]).is_ok());
        assert!(check_events(&mut checker, &[(3, volume_fenced(1)), (4, applied)]).is_err());
    }

    #[test]
    fn fenced_nodes_that_may_still_answer_are_detected() {
        for event in
            [ended(true), SimEvent::LeaseRenewedAfterFence { incarnation: node_incarnation(1, 4) }]
        {
            assert!(check_events(&mut FencedNodeChecker::default(), &[(1, event)]).is_err());
        }
    }
}
