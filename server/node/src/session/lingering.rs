//! Earlier sessions of a client that its logon has replaced, although their nodes were not yet fenced on all volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_proto::types::{SessionId, VolumeId};
use parking_lot::Mutex;

/// The sessions that one logon has left behind.
#[derive(Debug)]
pub struct LingeringSessions {
    pub owners: BTreeMap<SessionId, NodeIncarnation>,
    /// The time of the logon, by the boot clock.
    pub replaced_at: Duration,
    left_volumes: Mutex<BTreeSet<VolumeId>>,
}

impl LingeringSessions {
    pub fn new(
        owners: BTreeMap<SessionId, NodeIncarnation>,
        replaced_at: Duration,
    ) -> LingeringSessions {
        LingeringSessions { owners, replaced_at, left_volumes: Mutex::default() }
    }

    /// Records that the sessions have neither opens nor storage steps on the volume any more. They cannot get new ones.
    pub fn record_departure(&self, volume: VolumeId) {
        self.left_volumes.lock().insert(volume);
    }

    /// True after [`Self::record_departure`].
    pub fn has_left(&self, volume: VolumeId) -> bool {
        self.left_volumes.lock().contains(&volume)
    }
}
