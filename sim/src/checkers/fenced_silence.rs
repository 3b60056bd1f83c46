//! A fence is a proof. After the log says that an incarnation has ended, or has given up a volume, the storage
//! applies none of its operations there, and the incarnation sends no answers from memory. It also gets no node
//! lease once the storage refuses it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::VolumeId;

use super::Checker;
use crate::event::{RecordedStorageOp, SimEvent, SimTime, StorageIssuer};

#[derive(Default)]
pub struct FencedNodeChecker {
    /// Ended incarnations, with the volumes for which no proof was needed.
    ended: BTreeMap<NodeIncarnation, BTreeSet<VolumeId>>,
    fenced_volumes: BTreeSet<(NodeIncarnation, VolumeId)>,
}

impl FencedNodeChecker {
    fn is_fenced(&self, by: &StorageIssuer) -> bool {
        self.ended.contains_key(&by.life) || self.fenced_volumes.contains(&(by.life, by.volume))
    }

    /// An incarnation is not cut off from volumes on which it had no opens. Operations that only read may still
    /// end there: they change nothing, and no client gets their result.
    fn may_still_read(&self, by: &StorageIssuer) -> bool {
        by.open.is_none()
            && self.ended.get(&by.life).is_some_and(|unproven| unproven.contains(&by.volume))
    }
}

impl Checker for FencedNodeChecker {
    fn name(&self) -> &'static str {
        "fenced silence"
    }

    fn observe(&mut self, _at: SimTime, event: &SimEvent) -> Result<(), String> {
        match event {
            SimEvent::LifeEnded { life, may_answer, unproven, .. } => {
                self.ended.insert(*life, unproven.clone());
                match may_answer {
                    true => Err(format!("{life:?} has ended, and its node lease lets it answer")),
                    false => Ok(()),
                }
            }
            SimEvent::HeardWhileCutOff { life } => {
                Err(format!("{life:?} got a node lease when its storage refused it"))
            }
            SimEvent::VolumeGivenUp { life, volume, may_answer, .. } => {
                self.fenced_volumes.insert((*life, *volume));
                match may_answer {
                    true => Err(format!("{life:?} is doomed, and its node lease lets it answer")),
                    false => Ok(()),
                }
            }
            SimEvent::Replied { life, excused: false, .. } if self.ended.contains_key(life) => {
                Err(format!("{life:?} answered with success after its end"))
            }
            SimEvent::Applied { by, op: RecordedStorageOp::Look, .. }
                if self.may_still_read(by) =>
            {
                Ok(())
            }
            SimEvent::Applied { number, by, op, .. } if self.is_fenced(by) => {
                Err(format!("operation {number} of {by:?} ({op:?}) came after its end"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;

    fn ended(may_answer: bool) -> SimEvent {
        let unproven = BTreeSet::from([VolumeId(2)]);
        SimEvent::LifeEnded { life: life(1, 4), index: 9, may_answer, unproven }
    }

    #[test]
    fn storage_calls_of_a_fenced_node_are_detected() {
        let mut checker = FencedNodeChecker::default();
        let ended = ended(false);
        let applied = |life| SimEvent::Applied {
            number: 1,
            by: by(1, life, 5, 1),
            op: write_op(0),
            ok: true,
        };
        assert!(check_events(&mut checker, &[(1, ended), (2, applied(8))]).is_ok());
        assert!(check_events(&mut checker, &[(3, applied(4))]).is_err());
    }

    #[test]
    fn a_late_read_is_allowed_only_on_volumes_that_needed_no_fence() {
        let late = |volume, op| {
            let by = StorageIssuer { volume: VolumeId(volume), open: None, ..by(1, 4, 5, 1) };
            let applied = SimEvent::Applied { number: 1, by, op, ok: true };
            check_events(&mut FencedNodeChecker::default(), &[(1, ended(false)), (2, applied)])
        };
        assert!(late(2, RecordedStorageOp::Look).is_ok());
        assert!(late(1, RecordedStorageOp::Look).is_err());
        assert!(late(2, write_op(0)).is_err());
    }

    #[test]
    fn a_node_can_be_fenced_from_one_volume_before_the_others() {
        let given_up = |volume| SimEvent::VolumeGivenUp {
            life: life(1, 4),
            volume: VolumeId(volume),
            index: 9,
            may_answer: false,
        };
        let applied =
            SimEvent::Applied { number: 1, by: by(1, 4, 5, 1), op: write_op(0), ok: true };
        let mut checker = FencedNodeChecker::default();
        assert!(check_events(&mut checker, &[(1, given_up(2)), (2, applied.clone())]).is_ok());
        assert!(check_events(&mut checker, &[(3, given_up(1)), (4, applied)]).is_err());
    }

    #[test]
    fn fenced_nodes_that_may_still_answer_are_detected() {
        for event in [ended(true), SimEvent::HeardWhileCutOff { life: life(1, 4) }] {
            assert!(check_events(&mut FencedNodeChecker::default(), &[(1, event)]).is_err());
        }
    }
}
