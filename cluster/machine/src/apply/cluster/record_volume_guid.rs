//! Records the GUID in a volume's id file, by which nodes recognize the volume.

use holdfast_proto::types::{Guid, VolumeId};

use crate::apply::*;
use crate::state::{VolumeGuidRecord, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn record_volume_guid(
        &mut self,
        volume: VolumeId,
        guid: Guid,
        replace: bool,
    ) -> CommandResult {
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        let records = &mut cluster.volume_marks;
        match records.binary_search_by_key(&volume, |record| record.volume) {
            Ok(at) if records[at].guid == guid => {}
            Ok(at) if replace => {
                records[at].guid = guid;
                self.prefer_storage_of_submitter(volume);
            }
            Ok(_) => return Err(CommandRefusal::Exists),
            Err(_) if records.len() >= limits::VOLUME_GUIDS => {
                return Err(CommandRefusal::InsufficientResources);
            }
            Err(at) => records.insert(at, VolumeGuidRecord { volume, guid }),
        }
        Ok(Outcome::Done)
    }

    /// An administrator has adopted the submitter's storage. If that is a copy, earlier tests were about the original.
    fn prefer_storage_of_submitter(&mut self, volume: VolumeId) {
        if self.state.has_other_storage(volume, self.submitter().node)
            && let Some(cluster) = self.state.cluster_mut()
        {
            for record in
                cluster.coherence_records.iter_mut().filter(|record| record.volume == volume)
            {
                record.passed = false;
                record.has_other_storage = false;
            }
        }
    }
}
