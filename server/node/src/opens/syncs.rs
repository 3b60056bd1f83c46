//! Makes data stable that was written through an open.
//!
//! A sync can comprise gigabytes, which take a slow disk minutes. Other nodes may wait for the end
//! of the open, or of its session. They get the answer "not now" meanwhile, because only a node
//! that does not answer at all is reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_proto::types::SessionId;
use holdfast_vfs::VfsResult;
use parking_lot::Mutex;

use crate::Node;
use crate::opens::descriptors;
use crate::opens::gate::Io;
use crate::request::Failure;
use crate::session::LocalOpen;

/// A sync that takes longer counts as hung. Even writing back all of a machine's cached data takes
/// less.
const BELIEVED: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Tables {
    next: u64,
    /// The session of each sync in progress, and its start on the boot clock.
    under_way: BTreeMap<u64, (SessionId, Duration)>,
}

/// The syncs of one node.
#[derive(Default)]
pub struct Syncs(Mutex<Tables>);

/// A sync in progress, until this is dropped.
#[must_use = "it is over at once"]
pub struct Syncing {
    all: Arc<Syncs>,
    number: u64,
}

impl Syncs {
    /// Records that an open of the session is being synced.
    pub fn begin(self: &Arc<Self>, session: SessionId, now: Duration) -> Syncing {
        let mut tables = self.0.lock();
        tables.next += 1;
        let number = tables.next;
        tables.under_way.insert(number, (session, now));
        Syncing { all: Arc::clone(self), number }
    }

    /// True if the end of the session may be waiting for a sync.
    pub fn hold_up(&self, session: SessionId, now: Duration) -> bool {
        let tables = self.0.lock();
        let mut under_way = tables.under_way.values();
        under_way.any(|(of, since)| *of == session && now.saturating_sub(*since) < BELIEVED)
    }
}

/// Syncs the data of an open. The caller must have passed the gate.
pub async fn make_stable(node: &Node, open: &LocalOpen) -> VfsResult<()> {
    let _syncing = node.syncs.begin(open.session, node.clock.boot());
    open.descriptor.sync().await
}

/// Passes the gate and syncs the data of an open, for a request of its client.
pub async fn flush(node: &Node, open: &LocalOpen) -> Result<(), Failure> {
    let file = descriptors::enter(node, open, &Io::Other).await?;
    let synced = make_stable(node, open).await;
    file.leave().await?;
    Ok(synced?)
}

impl Drop for Syncing {
    fn drop(&mut self) {
        self.all.0.lock().under_way.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_delays_the_end_of_its_session_for_a_limited_time() {
        let all = Arc::<Syncs>::default();
        let session = SessionId(7);
        let begun = Duration::from_secs(100);
        let syncing = all.begin(session, begun);
        let shorter = all.begin(session, begun);
        drop(shorter);
        assert!(all.hold_up(session, begun + BELIEVED - Duration::from_secs(1)));
        assert!(!all.hold_up(SessionId(8), begun));
        assert!(!all.hold_up(session, begun + BELIEVED));
        drop(syncing);
        assert!(!all.hold_up(session, begun));
    }
}
