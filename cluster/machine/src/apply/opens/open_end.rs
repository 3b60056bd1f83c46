//! How an open ends, or stays behind for its client ([MS-SMB2] 3.3.4.17, 3.3.7.1).

use holdfast_proto::types::{LeaseState, OpenId, ShareId};

use crate::apply::*;
use crate::command::{Durability, Place};
use crate::outcome::Duty;
use crate::planted::{self, PlantedBug};
use crate::state::{Binding, FileState, LeaseId, NameKey, Open};
use crate::version::BY_NAME;

/// Which opens survive the end of the session or node that served them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Survivors {
    /// Persistent and resilient ones, and durable ones whose handle lease is held and not breaking.
    Reclaimable,
    /// Like `Reclaimable`, if the memory of their host is lost. A durable or resilient open does not survive if data
    /// that was written through it may have been only there. Otherwise its client would flush through another node and
    /// get a success response, although the data is lost.
    Stable,
    /// Every persistent, resilient or durable one.
    Durable,
    /// No open.
    Nobody,
}

/// What closes an open. Decides which leases on its directory break.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum ClosedBy {
    /// The client. `unchanged`: the directory's listing shows no change that was not reported.
    Client { unchanged: bool },
    /// The end of its session, of its node or of its timeout, or a request that it stood in the way of.
    Others,
}

impl Transition<'_> {
    fn survives(&self, open: &Open, file: &FileState, survivors: Survivors) -> bool {
        match (survivors, open.durability) {
            (Survivors::Nobody, _) | (_, Durability::None) => false,
            (_, Durability::Persistent { .. }) | (Survivors::Durable, _) => true,
            (Survivors::Stable, _) if !open.writes_are_stable() => false,
            (_, Durability::Resilient { .. }) => true,
            (Survivors::Reclaimable | Survivors::Stable, Durability::Durable { .. }) => {
                open.lease_id().and_then(|lease| file.lease(lease)).is_some_and(|lease| {
                    lease.breaking.is_none() && lease.state.contains(LeaseState::HANDLE)
                })
            }
        }
    }

    /// Detaches opens from their session, or closes them if they do not survive. Returns the detached opens, and the
    /// duties that began with the closes. The caller hands the duties over.
    ///
    /// Takes time in proportion to the number of opens: the end of a node is one entry, whatever the node held.
    pub(in crate::apply) fn detach_or_close(
        &mut self,
        opens: Vec<OpenId>,
        survivors: Survivors,
    ) -> (Vec<OpenId>, Vec<Duty>) {
        let mut detached = Vec::new();
        let mut closed = Vec::new();
        for id in opens {
            let Some(file) = self.state.file_of(id) else { continue };
            let Some(open) = self.state.open(id) else { continue };
            let stays =
                self.state.file(file).is_some_and(|state| self.survives(open, state, survivors));
            if stays {
                let deadline = self.deadline(open.durability);
                let oplock = open.lease_id().filter(|lease| lease.key.is_oplock());
                self.bind_open(id, Binding::Disconnected { deadline });
                if let Some(oplock) = oplock {
                    self.oplock_left(file, oplock);
                }
                self.touch(file);
                detached.push(id);
            } else {
                closed.push(id);
            }
        }
        (detached, self.close_all(closed))
    }

    /// Closes opens without a request of their clients. The caller hands over the duties.
    pub(in crate::apply) fn close_all(
        &mut self,
        opens: impl IntoIterator<Item = OpenId>,
    ) -> Vec<Duty> {
        self.close_each(opens, ClosedBy::Others)
    }

    /// Closes opens and removes their locks. A lease ends with its last open, and a pending deletion begins with the
    /// last open of the file. Directory leases break if data may have been written through the opens.
    pub(in crate::apply) fn close_each(
        &mut self,
        opens: impl IntoIterator<Item = OpenId>,
        by: ClosedBy,
    ) -> Vec<Duty> {
        let mut files: BTreeMap<FileKey, Closed> = BTreeMap::new();
        let mut listings = BTreeSet::new();
        for id in opens {
            let Some((file, open)) = self.take_open(id) else { continue };
            let dooms = open.deletes_on_close() && !self.state.is_deleted_at(file, &open.place);
            let known_to = self.file_mut(file).directory_lease(&open);
            if dooms {
                self.mark_deleted(file, &open.place, known_to);
            }
            let known_to = known_to.filter(|_| by != ClosedBy::Others);
            let directory = self.file_mut(file).directory;
            if !directory && open.may_write() && by != (ClosedBy::Client { unchanged: true }) {
                listings.insert((open.place.listed_in(), known_to));
            }
            let closed = files.entry(file).or_default();
            closed.dooms |= dooms;
            closed.opens.insert(id);
            closed.leases.extend(open.lease_id());
            closed.known_to = known_to;
            closed.note_place(open.share, open.place);
        }
        let duties = files.into_iter().filter_map(|(file, closed)| self.close_file(file, closed));
        let duties = duties.collect();
        for (dir, known_to) in listings {
            self.listing_changed(dir, known_to);
        }
        duties
    }

    /// Carries out what follows for a file after some of its opens were removed.
    fn close_file(&mut self, file: FileKey, mut closed: Closed) -> Option<Duty> {
        self.touch(file);
        self.forget(file, &closed.opens, std::mem::take(&mut closed.leases));
        if closed.dooms {
            self.tell_doomed(file);
            self.ask_to_close(file);
        }
        let streams_file = closed.places.last().map(|(_, place)| place);
        let streams_file = streams_file.filter(|place| place.is_stream()).map(|place| place.parent);
        if self.state.delete_pending(file) {
            self.doom_unopened(file, closed);
        }
        // The deletion of a stream's file may have waited for this.
        self.begin_delete(file).or_else(|| self.begin_delete(streams_file?))
    }

    /// Records the deletion of names that are marked as deleted and by which the file is not open any more.
    fn doom_unopened(&mut self, file: FileKey, mut closed: Closed) {
        let state = self.file_mut(file);
        if state.delete_pending {
            // Before version 4, a file is deleted with its last open, by the name of that open.
            let last = closed.places.pop().filter(|_| state.opens.is_empty());
            closed.places = last.into_iter().collect();
        } else {
            closed.places.retain(|(_, place)| {
                state.is_deleted_at(place) && !state.is_open_by(&NameKey::of(place))
            });
        }
        if closed.places.is_empty() {
            return;
        }
        // The client that asked for the deletion does not know when it happens, unless it also closed the last open.
        state.known_to = state.known_to.filter(|_| state.known_to == closed.known_to);
        for (share, place) in closed.places {
            for stream in self.open_streams_by(file, &place) {
                self.ask_to_close(stream);
                self.touch(stream);
            }
            self.doom(file, share, place);
        }
    }

    /// The open streams of a file that were opened by that name of it. Before version 4: all open streams.
    fn open_streams_by(&self, file: FileKey, place: &Place) -> BTreeSet<FileKey> {
        let mut streams = self.state.open_streams(file);
        if self.goes_by_name() && !streams.is_empty() {
            let name = NameKey::of(place);
            let is_by = |open: &Open| NameKey::of(&open.place.of_parent()) == name;
            streams.retain(|stream| {
                self.state.file(*stream).is_some_and(|stream| stream.opens().any(is_by))
            });
        }
        streams
    }

    /// True if each name of a file is deleted and moved by itself. Before version 4, the file was.
    pub(in crate::apply) fn goes_by_name(&self) -> bool {
        self.state.version() >= BY_NAME && !planted::is(PlantedBug::DeletionByFile)
    }

    /// Marks the name at `place` to be deleted with the last open by it. `known_to` is the directory lease of the
    /// client that asks for the deletion.
    pub(in crate::apply) fn mark_deleted(
        &mut self,
        file: FileKey,
        place: &Place,
        known_to: Option<LeaseId>,
    ) {
        let by_name = self.goes_by_name();
        let state = self.file_mut(file);
        // Another client may have asked for the deletion of another name.
        let is_only = state.deleted.is_empty();
        match by_name {
            true => state.set_deleted(NameKey::of(place), true),
            false => state.delete_pending = true,
        }
        state.known_to = known_to.filter(|_| state.duty.is_none() && is_only);
    }

    /// Removes the locks of closed opens, and the leases that no open holds any more.
    fn forget(&mut self, file: FileKey, opens: &BTreeSet<OpenId>, leases: BTreeSet<LeaseId>) {
        let state = self.file_mut(file);
        state.remove_locks_of(opens);
        let ended = match planted::is(PlantedBug::LeaseEndsWithAnyClose) {
            true => leases,
            false => state.unheld(leases),
        };
        for lease in ended {
            self.change_lease(file, lease, |state| {
                state.take_lease(lease);
            });
        }
    }

    /// Breaks handle leases on a file that is deleted with its last open, so that clients close handles that they only
    /// cache.
    fn ask_to_close(&mut self, file: FileKey) {
        let reachable = |lease| self.state.is_reachable(lease);
        let Some(state) = self.state.file(file) else { return };
        // A stream is not marked itself if it goes with its file.
        let goes = |open: &Open| !state.delete_pending() || state.is_deleted_at(&open.place);
        let met = state.contend_name(None, &goes, &reachable);
        let purged: Vec<_> = met.purges.iter().filter_map(|open| self.take_open(*open)).collect();
        let leases = purged.iter().filter_map(|(_, open)| open.lease_id()).collect();
        self.forget(file, &met.purges, leases);
        self.lapse(file, met.lapses);
        for (lease, to) in met.breaks {
            self.begin_break(file, lease, to);
        }
    }
}

/// Opens of one file that are closed by one entry.
#[derive(Default)]
struct Closed {
    opens: BTreeSet<OpenId>,
    leases: BTreeSet<LeaseId>,
    /// One of these opens marked the file as deleted.
    dooms: bool,
    /// Where the opens were, the last one last.
    places: Vec<(ShareId, Place)>,
    /// The directory lease of the client that closed the last open.
    known_to: Option<LeaseId>,
}

impl Closed {
    /// Adds the place of an open. Most files have one name, so that the last place is often the same.
    fn note_place(&mut self, share: ShareId, place: Place) {
        if self.places.last().is_some_and(|(_, last)| *last == place) {
            self.places.pop();
        }
        self.places.push((share, place));
    }
}
