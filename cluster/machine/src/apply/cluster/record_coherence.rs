//! Records that a node has a volume, and whether it sees the volume as the hosts that serve it do.

use holdfast_proto::types::{NodeId, VolumeId};

use crate::apply::*;
use crate::command::CoherenceResult;
use crate::state::{CoherenceRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn record_coherence(
        &mut self,
        volume: VolumeId,
        result: Option<CoherenceResult>,
    ) -> CommandResult {
        let node = self.submitter().node;
        let Some(CoherenceResult { partner, passed, has_other_storage }) = result else {
            return self.add_coherence_record(volume, node);
        };
        // Only a comparison with a node that serves decides anything. If two nodes fail with each other at the same
        // time, the second result is therefore refused, and one of them goes on serving.
        let has_volume = |id| self.state.coherence_record(volume, id).is_some();
        let is_comparable = partner != node && has_volume(node) && has_volume(partner);
        // The partner may have been lost since the test, which is just when a copy would take over.
        let is_authoritative = match has_other_storage {
            true => !self.state.has_other_storage(volume, partner),
            false => self.state.may_serve_volume(volume, partner),
        };
        if !is_comparable || !is_authoritative {
            return Err(CommandRefusal::NotFound);
        }
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        for record in &mut cluster.coherence_records {
            if record.volume == volume && (record.node == node || passed && record.node == partner)
            {
                record.passed = passed;
                record.has_other_storage = has_other_storage;
            }
        }
        Ok(Outcome::Done)
    }

    fn add_coherence_record(&mut self, volume: VolumeId, node: NodeId) -> CommandResult {
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        let records = &mut cluster.coherence_records;
        let at =
            records.binary_search_by_key(&(volume, node), |record| (record.volume, record.node));
        match at {
            Ok(_) => {}
            Err(_) if records.len() >= limits::COHERENCE_RECORDS => {
                return Err(CommandRefusal::InsufficientResources);
            }
            Err(at) => records.insert(
                at,
                CoherenceRecord { volume, node, passed: false, has_other_storage: false },
            ),
        }
        Ok(Outcome::Done)
    }
}
