//! Records whether a volume can hold shares that are continuously available. Opens stay as they are, but no new one
//! becomes persistent.

use holdfast_proto::types::VolumeId;

use crate::apply::*;
use crate::state::{UnfitVolume, limits};

impl StateTransition<'_> {
    pub(in crate::apply) fn judge_volume(
        &mut self,
        volume: VolumeId,
        unfit: Option<&str>,
    ) -> CommandResult {
        if unfit.is_some_and(|reason| reason.len() > limits::TEXT_BYTES) {
            return Err(CommandRefusal::InvalidParameter);
        }
        let cluster = self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?;
        let volumes = &mut cluster.unfit_volumes;
        match (volumes.binary_search_by_key(&volume, |record| record.volume), unfit) {
            (Ok(at), Some(reason)) => reason.clone_into(&mut volumes[at].reason),
            (Ok(at), None) => drop(volumes.remove(at)),
            (Err(_), Some(_)) if volumes.len() >= limits::UNFIT_VOLUMES => {
                return Err(CommandRefusal::InsufficientResources);
            }
            (Err(at), Some(reason)) => {
                volumes.insert(at, UnfitVolume { volume, reason: reason.to_owned() })
            }
            (Err(_), None) => {}
        }
        Ok(Outcome::Done)
    }
}
