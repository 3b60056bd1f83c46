//! Takes the place of `wide_cbc.rs` on other processors.

use super::batch_signing::{BLOCK, CbcLane};

pub(super) enum WideCbcKey {}

impl WideCbcKey {
    pub(super) fn new(_key: &[u8; BLOCK]) -> Option<WideCbcKey> {
        None
    }

    pub(super) fn advance(lanes: &mut [&mut CbcLane<'_>], _count: usize) {
        lanes.iter().for_each(|lane| match *lane.key {});
    }
}
