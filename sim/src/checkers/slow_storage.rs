//! Slow storage is not a dead node. While the storage stalls for all nodes, fencing one of them helps nobody, and none may end.

use super::Checker;
use crate::event::{At, Event};

pub struct SlowStorage;

impl Checker for SlowStorage {
    fn name(&self) -> &'static str {
        "slow storage"
    }

    fn observe(&mut self, _at: At, event: &Event) -> Result<(), String> {
        match event {
            Event::LostDuringStall { node, how } => {
                Err(format!("node {} {how}, although only the storage has stalled", node.0))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::NodeId;

    use super::super::testing::*;
    use super::*;

    #[test]
    fn a_fence_during_a_stall_is_detected() {
        let event = Event::LostDuringStall { node: NodeId(2), how: "is fenced" };
        assert!(judge(&mut SlowStorage, &[(1, event)]).is_err());
    }
}
