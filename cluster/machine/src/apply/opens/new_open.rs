//! What OpenFile, BeginCreate and GrantCreate share: the checks of [MS-SMB2] 3.3.5.9 in their
//! order, and the making of the open.

use holdfast_proto::types::{CreateAction, LeaseState, OpenId};

use super::replay::is_replay_eligible;
use crate::apply::*;
use crate::command::{Durability, LeaseName, LeaseRequest, OpenTerms, Place};
use crate::log_time::LogTime;
use crate::outcome::{LeaseGrant, OpenGrant};
use crate::state::{
    Binding, Contender, Contention, LeaseId, Open, ShareMode, ShareRecord, level_of_state, limits,
    state_of_level, surplus,
};

/// What a new open is made of.
pub(in crate::apply) struct NewOpen<'t> {
    pub terms: &'t OpenTerms,
    pub file: FileKey,
    pub place: Place,
    pub directory: bool,
    pub action: CreateAction,
}

impl Transition<'_> {
    /// The checks that come before those of the file itself. `Some` ends the command or makes it wait.
    pub(in crate::apply) fn before_open(
        &mut self,
        who: SubmitId,
        terms: &OpenTerms,
        place: &Place,
        target: Option<FileKey>,
    ) -> Option<Decided> {
        if let Err(refusal) = self.check_terms(who, terms, place) {
            return Some(refusal.into());
        }
        if let Some(decided) = self.earlier_sending(who, terms) {
            return Some(decided);
        }
        if self.lease_is_elsewhere(terms, target) {
            return Some(Refusal::InvalidParameter.into());
        }
        if let Some(on) = self.state.name_in_use(place) {
            return Some(Decided::Wait(on));
        }
        // Overwriting a file removes its streams.
        let file = place.is_stream().then_some(place.parent);
        let overwriting = [target, file]
            .into_iter()
            .find_map(|file| self.state.file(file?)?.overwriting)
            .and_then(|intent| self.state.intent(intent))
            .map(|intent| NameKey::of(&intent.place));
        overwriting.map(|name| Decided::Wait(WaitOn::Name(name)))
    }

    fn check_terms(&self, who: SubmitId, terms: &OpenTerms, place: &Place) -> Result<(), Refusal> {
        let session = self.state.session(terms.session).ok_or(Refusal::NoSession)?;
        if session.life != life_of(who) {
            return Err(Refusal::NoSession);
        }
        if session.client_guid != terms.client_guid {
            return Err(Refusal::InvalidParameter);
        }
        self.state.share(terms.share).ok_or(Refusal::NotFound)?;
        Self::check_place(place)?;
        let opens = self.state.open_count();
        // Counted only if the session can have that many.
        let session_is_full = opens >= limits::SESSION_OPENS
            && self.state.session_opens(terms.session).count() >= limits::SESSION_OPENS;
        let has_room = self.state.indexes.surplus.has_room(terms.session, surplus(place.bytes()));
        if opens >= limits::OPENS || session_is_full || !has_room {
            return Err(Refusal::InsufficientResources);
        }
        Ok(())
    }

    /// True if the lease key belongs to another file (3.3.5.9.8, 3.3.5.9.11), unless that file is to be deleted.
    fn lease_is_elsewhere(&self, terms: &OpenTerms, target: Option<FileKey>) -> bool {
        let Some(request) = &terms.lease else { return false };
        let id = LeaseId { client_guid: terms.client_guid, key: request.key.into() };
        self.state
            .lease(id)
            .is_some_and(|(file, lease)| Some(file) != target && !lease.file_delete_on_close)
    }

    /// Checks a requested open against an existing file. Unless the open is refused, breaks are begun and disconnected
    /// opens that give way are closed. Such a close may be the file's last, so everything is checked again after one.
    /// `None`: nothing prevents the open.
    pub(in crate::apply) fn contend(
        &mut self,
        terms: &OpenTerms,
        place: &Place,
        file: FileKey,
        overwrites: bool,
    ) -> Option<Decided> {
        if let Some(decided) = self.follow_application(terms, place, file) {
            return Some(decided);
        }
        let contender = Contender {
            lease: terms
                .lease
                .map(|lease| LeaseId { client_guid: terms.client_guid, key: lease.key.into() }),
            mode: ShareMode::of_contender(terms.access, terms.share_access, overwrites),
            overwrites,
        };
        loop {
            if self.state.is_deleted_at(file, place) {
                return Some(Refusal::DeletePending.into());
            }
            let reachable = |lease| self.state.is_reachable(lease);
            let doomed = |life| self.state.is_doomed(life);
            let met = self
                .state
                .file(file)
                .map(|state| state.contend(&contender, &reachable, &doomed))
                .unwrap_or_default();
            if let Some(refusal) = met.refusal {
                return Some(refusal.into());
            }
            let changes = !met.purges.is_empty() || !met.lapses.is_empty();
            let waits = self.meet(file, met).waits;
            if !changes {
                return waits.then_some(Decided::Wait(WaitOn::File(file)));
            }
            if let Some(on) = self.state.name_in_use(place) {
                sometimes!("what_gave_way_was_the_last_open");
                return Some(Decided::Wait(on));
            }
        }
    }

    /// Begins the breaks and closes the opens that a contention asks for.
    pub(in crate::apply) fn meet(&mut self, file: FileKey, met: Contention) -> Contended {
        sometimes!("absent_opens_give_way", !met.purges.is_empty());
        for duty in self.close_all(met.purges) {
            self.hand_over(duty);
        }
        self.lapse(file, met.lapses);
        for (lease, to) in met.breaks {
            // A break that runs already is not begun again: a file may have thousands of leases, and each break that
            // ends causes another check of all.
            let needed = lease.breakable(to);
            let runs = self.state.lease(lease).and_then(|(_, lease)| lease.breaking);
            let runs = runs.is_some_and(|it| needed.contains(it.left()));
            if !runs {
                self.begin_break(file, lease, to);
            }
        }
        Contended { waits: met.waits }
    }

    /// Creates the open, bound to its session if that still exists. Otherwise the open waits for its client. The caller
    /// closes it if it is not durable.
    pub(in crate::apply) fn make_open(&mut self, new: NewOpen<'_>) -> OpenId {
        let terms = new.terms;
        self.state.counters.open += 1;
        let id = OpenId(self.state.counters.open);
        self.file_mut(new.file).directory = new.directory;
        let lease = self.take_lease(&new);
        let oplock = if lease.is_none() { self.take_oplock(&new, id) } else { LeaseState::NONE };
        let caches = lease.map_or(oplock, |lease| lease.state);
        let life = self.state.served(terms.session);
        let durability = self.durability(&new, caches);
        let binding = match life {
            Some(life) => Binding::Bound { life, session: terms.session },
            None => Binding::Disconnected { deadline: self.deadline(durability) },
        };
        let open = Open {
            id,
            generation: 1,
            binding,
            client_guid: terms.client_guid,
            owner: terms.owner.clone(),
            share: terms.share,
            place: new.place,
            desired_access_raw: terms.desired_access_raw,
            access: terms.access,
            share_access: terms.share_access,
            disposition: terms.disposition,
            create_options_raw: terms.create_options_raw,
            create_options: terms.create_options,
            file_attributes: terms.file_attributes,
            durability,
            create_guid: terms.create_guid,
            used: !is_replay_eligible(terms, new.directory, durability),
            lease_key: lease.map(|lease| lease.key),
            oplock: level_of_state(oplock).0,
            channel_sequence: terms.channel_sequence,
            action: new.action,
            lock_sequences: Default::default(),
            search: None,
            effective: false,
            former_path: None,
            app_instance: terms.app_instance,
            position: 0,
            watches_tree: false,
            mode: 0,
        };
        self.add_open(new.file, open);
        self.note_application(id);
        id
    }

    /// Grants the lease that the CREATE asks for. None if the key belongs to another file, or for a directory unless
    /// the lease is of version 2.
    fn take_lease(&mut self, new: &NewOpen<'_>) -> Option<LeaseGrant> {
        let fits = |request: &LeaseRequest| !new.directory || request.version == 2;
        let request: LeaseRequest = new.terms.lease.filter(fits)?;
        let id = LeaseId { client_guid: new.terms.client_guid, key: request.key.into() };
        if self.state.lease(id).is_some_and(|(file, _)| file != new.file) {
            return None;
        }
        let deletes = new
            .terms
            .create_options
            .contains(holdfast_proto::types::CreateOptions::DELETE_ON_CLOSE);
        let client = new.terms.client_guid;
        self.change_lease(new.file, id, |file| file.grant_lease(client, &request, deletes));
        let (_, lease) = self.state.lease(id)?;
        Some(lease.grant(request.key))
    }

    /// Grants the oplock that the CREATE asks for ([MS-FSA] 2.1.5.18). Directories have none.
    fn take_oplock(&mut self, new: &NewOpen<'_>, open: OpenId) -> LeaseState {
        let asked = state_of_level(new.terms.oplock);
        let mut granted = LeaseState::NONE;
        if !asked.is_empty() && !new.directory {
            let id = LeaseId { client_guid: new.terms.client_guid, key: LeaseName::Oplock(open) };
            self.change_lease(new.file, id, |file| granted = file.grant_oplock(id, asked));
        }
        granted
    }

    /// The granted durability (3.3.5.9.6, 3.3.5.9.10) of an open whose client may cache `caches`.
    fn durability(&self, new: &NewOpen<'_>, caches: LeaseState) -> Durability {
        let timers = self.state.timers();
        let share: Option<&ShareRecord> = self.state.share(new.terms.share);
        let available = new.terms.continuously_available
            && share.is_some_and(|share| self.state.is_available(&share.settings));
        let limited = |asked: u64, default: u64| match asked {
            0 => default,
            _ => asked.min(timers.durable_max_millis),
        };
        match new.terms.durability {
            // An open with an oplock does not become persistent. How it should behave is not specified: Windows drops
            // the oplock silently when the client returns, and Samba does not grant such opens either.
            Durability::Persistent { timeout_millis } if available && new.terms.oplock == 0 => {
                let default = share
                    .map(|share| share.settings.ca_timeout_millis)
                    .filter(|millis| *millis != 0)
                    .unwrap_or(timers.persistent_millis);
                Durability::Persistent { timeout_millis: limited(timeout_millis, default) }
            }
            Durability::Durable { timeout_millis } | Durability::Persistent { timeout_millis }
                if !new.directory && caches.contains(LeaseState::HANDLE) =>
            {
                let timeout_millis = limited(timeout_millis, timers.durable_millis);
                Durability::Durable { timeout_millis }
            }
            _ => Durability::None,
        }
    }

    /// When an open is closed that loses its client now.
    pub(in crate::apply) fn deadline(&self, durability: Durability) -> LogTime {
        match durability {
            Durability::None => self.state.time,
            Durability::Durable { timeout_millis }
            | Durability::Persistent { timeout_millis }
            | Durability::Resilient { timeout_millis } => {
                self.state.time.plus_millis(timeout_millis)
            }
        }
    }

    /// The open as the response describes it, with the barrier that its grant needs. A lease with READ limits the plain
    /// I/O of other opens, and so do locks whose barrier may not have been passed.
    pub(in crate::apply) fn grant(&mut self, id: OpenId, attached: bool) -> OpenGrant {
        let file = self.state.file_of(id).expect("an open that is granted is in the index");
        let index = self.index;
        let state = self.file_mut(file);
        let barrier = state.grant_barrier(file, id, index);
        if barrier.nodes.is_empty()
            && let Some(open) = state.open_mut(id)
        {
            open.effective = true;
        }
        let directory = state.is_directory();
        let open = state.open(id).expect("an open that is granted is in its file");
        let held = open.lease_id().and_then(|id| state.lease(id));
        let lease = held.zip(open.lease_key).map(|(lease, key)| lease.grant(key));
        let oplock = held.filter(|_| open.lease_key.is_none());
        OpenGrant {
            open: open.open_ref(),
            file,
            place: open.place.clone(),
            directory,
            share: open.share,
            action: open.action,
            access: open.access,
            share_access: open.share_access,
            create_options: open.create_options,
            durability: open.durability,
            create_guid: open.create_guid,
            lease,
            oplock: oplock.map_or(0, |oplock| level_of_state(oplock.state).0),
            channel_sequence: open.channel_sequence,
            attached,
            barrier,
            search: open.search.clone(),
            position: open.position,
            mode: open.mode,
        }
    }
}

/// The result of a contention that was not refused.
pub(in crate::apply) struct Contended {
    pub waits: bool,
}
