//! Activates a version of the state machine, once every node supports it.

use std::collections::BTreeSet;

use crate::apply::*;
use crate::version::{COHERENCE, FIRST, RELEASE_0_2, VOLUME_GENERATIONS};

impl StateTransition<'_> {
    pub(in crate::apply) fn activate_version(&mut self, version: u32) -> CommandResult {
        let all_support =
            self.state.nodes().all(|(_, record)| record.identity.supported_version() >= version);
        let share_volumes: Vec<_> =
            self.state.shares().map(|share| share.settings.volume).collect();
        let Some(cluster) = &mut self.state.cluster else { return Err(CommandRefusal::NotFound) };
        if !all_support {
            return Err(CommandRefusal::OldVersion);
        }
        if cluster.version < RELEASE_0_2 && version >= RELEASE_0_2 {
            cluster.timers = cluster.timers.with_longer_break_time();
        }
        // A new cluster goes from the first version straight to the newest. Any other has run an older program.
        if cluster.version > FIRST && cluster.version < COHERENCE && version >= COHERENCE {
            let with_id_file = cluster.volume_marks.iter().map(|record| record.volume);
            let served: BTreeSet<_> = with_id_file.chain(share_volumes).collect();
            cluster.exempt_volumes = served.into_iter().collect();
        }
        let begins_generations =
            cluster.version < VOLUME_GENERATIONS && version >= VOLUME_GENERATIONS;
        cluster.version = cluster.version.max(version);
        if begins_generations {
            self.convert_moving_volumes();
        }
        Ok(Outcome::Done)
    }
}
