//! Guards: what a storage step keeps commands away from, between the log's decision and the record of its end.
//!
//! One table has the holders of each guard and the requests that wait for it (`docs/design/guards.md`). It is an index:
//! snapshots do not contain it.
//!
//! Invariant: a holder waits for no client and for no other guard, and each request waits only for those before it in one
//! total order. So there is no deadlock.

mod footprint;

use std::collections::BTreeSet;

use holdfast_proto::types::{FileKey, FoldedName, OpenId};
use imbl::OrdSet;

use super::{ClusterState, NameHolder, WaitNumber};
use crate::command::{FileLocation, IntentId};
use crate::legacy::LegacyRule;

pub(crate) use footprint::{
    guards_of_close, guards_of_duty, guards_of_intent, guards_of_open, guards_of_path,
};

/// A hash of a directory and a folded name in it. Names with the same digest wait for each other, which does no harm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NameDigest(pub(crate) u64);

impl NameDigest {
    /// The digest of the last component of `location`.
    pub fn of(location: &FileLocation) -> NameDigest {
        NameDigest::new(location.parent, location.name())
    }

    /// FNV-1a. Snapshots contain digests, so the function must not change.
    fn new(parent: FileKey, name: &str) -> NameDigest {
        const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
        const PRIME: u64 = 0x100_0000_01b3;
        let name = FoldedName::new(name);
        let key = parent.volume.0.to_le_bytes().into_iter().chain(parent.file.to_le_bytes());
        let bytes = key.chain(name.as_str().bytes());
        NameDigest(
            bytes.fold(OFFSET_BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(PRIME)),
        )
    }
}

/// Something that a storage step changes or relies on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Guard {
    /// Which file has a name.
    Name(NameDigest),
    /// A file with its streams.
    File(FileKey),
    /// The addition of names to a directory.
    Entries(FileKey),
    /// The path of everything beneath a directory.
    Tree(FileKey),
}

impl Guard {
    pub(crate) fn shared(self) -> GuardAccess {
        GuardAccess { guard: self, mode: GuardMode::Shared }
    }

    pub(crate) fn exclusive(self) -> GuardAccess {
        GuardAccess { guard: self, mode: GuardMode::Exclusive }
    }
}

/// Two uses of a guard conflict unless both are shared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum GuardMode {
    Shared,
    Exclusive,
}

/// A guard, and the mode in which it is held or needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct GuardAccess {
    pub guard: Guard,
    pub mode: GuardMode,
}

impl GuardAccess {
    fn conflicting(self) -> impl Iterator<Item = GuardAccess> {
        let shared = (self.mode == GuardMode::Exclusive).then(|| self.guard.shared());
        shared.into_iter().chain([self.guard.exclusive()])
    }
}

/// A holder or requester of guards. The variants are in the order of precedence: a user waits for conflicting users before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum GuardUser {
    Step(NameHolder),
    /// A reserved path that its node is looking up.
    Lookup(WaitNumber),
    Closing(OpenId),
    Request(WaitNumber),
}

impl GuardUser {
    const FIRST: GuardUser = GuardUser::Step(NameHolder::Intent(IntentId(0)));
    /// A user that waits only for storage steps.
    const AFTER_STEPS: GuardUser = GuardUser::Lookup(WaitNumber(0));
    /// A request that has not waited yet, and so comes after all others.
    pub const NEW_REQUEST: GuardUser = GuardUser::Request(WaitNumber(u64::MAX));
    /// A request that has had its turn, and so comes before all other requests.
    pub const FIRST_REQUEST: GuardUser = GuardUser::Request(WaitNumber(0));
}

/// The users of all guards.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct GuardTable(OrdSet<(GuardAccess, GuardUser)>);

impl GuardTable {
    pub fn insert(&mut self, user: GuardUser, guards: &[GuardAccess]) {
        self.0.extend(guards.iter().map(|access| (*access, user)));
    }

    pub fn remove(&mut self, user: GuardUser, guards: &[GuardAccess]) {
        for access in guards {
            self.0.remove(&(*access, user));
        }
    }

    /// The first user in each mode that conflicts with `access`.
    fn first_rivals(&self, access: GuardAccess) -> impl Iterator<Item = GuardUser> {
        access.conflicting().filter_map(|other| {
            let (found, user) = self.0.get_next(&(other, GuardUser::FIRST))?;
            (*found == other).then_some(*user)
        })
    }

    /// The closing opens and the requests that may have waited for `guards`.
    pub fn waiting_for(&self, guards: &[GuardAccess]) -> impl Iterator<Item = GuardUser> {
        guards.iter().flat_map(|access| access.conflicting()).flat_map(|other| {
            let rows = self
                .0
                .range((other, GuardUser::Closing(OpenId(0)))..=(other, GuardUser::NEW_REQUEST));
            rows.map(|(_, user)| *user)
        })
    }
}

impl ClusterState {
    /// False if nothing can have to wait. Most commands then need no footprint.
    pub(crate) fn has_guards(&self) -> bool {
        self.layers().any(|layer| !layer.indexes.guards.0.is_empty())
            && !self.has_legacy_rule(LegacyRule::WaitsWithoutGuards)
    }

    /// The first of `guards` that `user` cannot have now.
    pub(crate) fn blocking_guard(
        &self,
        guards: &[GuardAccess],
        user: GuardUser,
    ) -> Option<GuardAccess> {
        guards.iter().copied().find(|access| {
            let mut rivals =
                self.layers().flat_map(|layer| layer.indexes.guards.first_rivals(*access));
            rivals.any(|rival| rival < user)
        })
    }

    /// True if an open of the file would wait for a storage step, a lookup or a close. Waiting requests do not count.
    pub fn is_guarded(&self, location: &FileLocation, file: FileKey) -> bool {
        self.has_guards()
            && self
                .blocking_guard(&guards_of_open(location, file), GuardUser::FIRST_REQUEST)
                .is_some()
    }

    /// True if a storage step works beneath the file, or moves, deletes or checks a directory above it.
    pub(crate) fn is_tree_guarded_by_step(&self, file: FileKey, location: &FileLocation) -> bool {
        if !self.has_guards() {
            return false;
        }
        let above = location.enclosing_directories().map(|dir| Guard::Tree(dir).shared());
        let guards = Vec::from_iter(above.chain([Guard::Tree(file).exclusive()]));
        self.blocking_guard(&guards, GuardUser::AFTER_STEPS).is_some()
    }

    /// True while a node looks up a reserved path that has this name.
    pub(crate) fn is_reserved_for_lookup(&self, location: &FileLocation) -> bool {
        let is_lookup = |user| matches!(user, GuardUser::Lookup(_));
        let rivals = |layer: &ClusterState| {
            layer
                .indexes
                .guards
                .first_rivals(Guard::Name(NameDigest::of(location)).exclusive())
                .any(is_lookup)
        };
        self.has_guards() && self.layers().any(rivals)
    }

    /// The opens whose close waits for a guard, or for the check that their directory is empty.
    pub fn closing_opens(&self) -> BTreeSet<OpenId> {
        let opens = self.indexes.guards.0.iter().filter_map(|(_, user)| match user {
            GuardUser::Closing(open) => Some(*open),
            GuardUser::Step(_) | GuardUser::Lookup(_) | GuardUser::Request(_) => None,
        });
        opens.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_of_a_name_ignores_case_and_never_changes() {
        let dir = FileKey { file: 7, ..FileKey::default() };
        assert_eq!(NameDigest::new(dir, "straße"), NameDigest::new(dir, "STRAßE"));
        assert_ne!(NameDigest::new(dir, "a"), NameDigest::new(FileKey::default(), "a"));
        assert_eq!(NameDigest::new(dir, "a"), NameDigest(0xe7df_746c_1fa6_7319));
    }
}
