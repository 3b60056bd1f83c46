//! Begins a version of the state machine, once every node supports it.

use std::collections::BTreeSet;

use crate::apply::*;
use crate::version::{COHERENCE, FIRST};

impl Transition<'_> {
    pub(in crate::apply) fn begin_version(&mut self, version: u32) -> Verdict {
        let all_know =
            self.state.nodes().all(|(_, record)| record.identity.known_version() >= version);
        let shared: Vec<_> = self.state.shares().map(|share| share.settings.volume).collect();
        let Some(cluster) = &mut self.state.cluster else { return Err(Refusal::NotFound) };
        if !all_know {
            return Err(Refusal::OldVersion);
        }
        if cluster.version < 4 && version >= 4 {
            cluster.timers = cluster.timers.since_version_4();
        }
        // A new cluster goes from the first version straight to the newest. Any other has run an older program.
        if cluster.version > FIRST && cluster.version < COHERENCE && version >= COHERENCE {
            let marked = cluster.volume_marks.iter().map(|mark| mark.volume);
            let served: BTreeSet<_> = marked.chain(shared).collect();
            cluster.exempt_volumes = served.into_iter().collect();
        }
        cluster.version = cluster.version.max(version);
        Ok(Outcome::Done)
    }
}
