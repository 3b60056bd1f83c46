//! What the activation of a version converts in the state of an older one.

use std::collections::BTreeSet;

use crate::command::ClusterTimers;
use crate::state::{ClusterState, MovingVolume};
use crate::version::{FIRST, RELEASE_0_2, RELEASE_0_3, RELEASE_0_5};

/// `break_ack_persistent_millis` of clusters that were bootstrapped before version 8. A client that wrote its cache back for longer
/// lost the lease while it wrote.
const SHORT_BREAK_ACK_MILLIS: u64 = 60_000;

impl ClusterState {
    /// Called before `next` becomes the active version.
    pub(crate) fn legacy_convert_to(&mut self, next: u32) {
        let previous = self.version();
        let reaches = |version| previous < version && version <= next;
        let share_volumes: Vec<_> = self.shares().map(|share| share.settings.volume).collect();
        let Some(cluster) = self.cluster_mut() else { return };
        let break_ack_millis = &mut cluster.timers.break_ack_persistent_millis;
        if reaches(RELEASE_0_2) && *break_ack_millis == SHORT_BREAK_ACK_MILLIS {
            *break_ack_millis = ClusterTimers::default().break_ack_persistent_millis;
        }
        // Older programs have served their volumes without a coherence test. A new cluster comes straight from the first version.
        if reaches(RELEASE_0_3) && previous > FIRST {
            let with_id_file = cluster.volume_marks.iter().map(|record| record.volume);
            let served: BTreeSet<_> = with_id_file.chain(share_volumes).collect();
            cluster.exempt_volumes = served.into_iter().collect();
        }
        if reaches(RELEASE_0_5) {
            let volumes: Vec<MovingVolume> = self.moving_volumes().cloned().collect();
            for mut volume in volumes {
                volume.convert_to_copy_statuses();
                self.moving_volumes.insert(volume.id, volume);
            }
        }
    }
}
