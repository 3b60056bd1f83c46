//! What DRBD keeps on a disk beside the data, and how two hosts decide from it which copy is newer.

use crate::kernel::content::Blocks;

/// DRBD's data generation identifiers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Uuids {
    /// `None` after `drbdadm create-md`.
    pub current: Option<u64>,
    /// The generation from which the bitmap counts changes.
    pub bitmap: Option<u64>,
    pub history: [Option<u64>; 2],
}

#[derive(Clone, Debug, Default)]
pub struct Metadata {
    pub uuids: Uuids,
    pub is_consistent: bool,
    pub is_outdated: bool,
    pub is_peer_outdated: bool,
    pub is_primary: bool,
    /// The disk was attached with `is_primary` set, and has not been in sync since.
    pub is_crashed_primary: bool,
    pub out_of_sync: Blocks,
    /// What was written since the promotion. It counts as out of sync after a crash.
    pub activity_log: Blocks,
}

/// The relation of two copies, by their identifiers alone. A side is 0 or 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    Equal,
    /// The bitmaps have all differences.
    NewerByBitmap(usize),
    /// All blocks must be copied.
    NewerByHistory(usize),
    SplitBrain {
        has_common_bitmap: bool,
    },
    Unrelated,
}

impl Uuids {
    /// Begins a generation that the peer lacks, unless the bitmap counts from an earlier one already.
    pub fn diverge(&mut self, new: u64) {
        if self.bitmap.is_none() {
            self.bitmap = self.current.replace(new);
        }
    }

    /// Moves the identifier of the bitmap to the history.
    pub fn replace_bitmap(&mut self, new: Option<u64>) {
        if let Some(old) = std::mem::replace(&mut self.bitmap, new) {
            self.history = [Some(old), self.history[0]];
        }
    }

    fn remembers(&self, uuid: Option<u64>) -> bool {
        uuid.is_some() && self.history.contains(&uuid)
    }
}

/// `primary` is the side that has that role now.
pub fn compare(copies: [&Metadata; 2], primary: Option<usize>) -> Relation {
    let uuids = copies.map(|copy| copy.uuids);
    let side_that = |test: &dyn Fn(&Uuids, &Uuids) -> bool| {
        (0..2).find(|side| test(&uuids[*side], &uuids[1 - side]))
    };
    if let Some(side) = side_that(&|own, peer| own.current.is_some() && peer.current.is_none()) {
        return Relation::NewerByHistory(side);
    }
    if uuids[0].current == uuids[1].current {
        let unfinished = side_that(&|own, peer| own.bitmap.is_some() && peer.bitmap.is_none());
        let crashed = (0..2).find(|side| copies[*side].is_crashed_primary);
        let source = unfinished.or(crashed.map(|crashed| primary.unwrap_or(crashed)));
        return source.map_or(Relation::Equal, Relation::NewerByBitmap);
    }
    if let Some(side) = side_that(&|own, peer| own.bitmap == peer.current) {
        return Relation::NewerByBitmap(side);
    }
    if let Some(side) = side_that(&|own, peer| own.remembers(peer.current)) {
        return Relation::NewerByHistory(side);
    }
    let has_common_bitmap = uuids[0].bitmap.is_some() && uuids[0].bitmap == uuids[1].bitmap;
    if has_common_bitmap || uuids[0].history.into_iter().any(|uuid| uuids[1].remembers(uuid)) {
        return Relation::SplitBrain { has_common_bitmap };
    }
    Relation::Unrelated
}
