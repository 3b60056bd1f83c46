//! Invariants between the tables that hold after every entry. Tests, the simulator and the decoder of snapshots check
//! them.

use holdfast_proto::types::LeaseState;

use super::*;
use crate::command::LockRange;

/// Describes an invariant of the state that does not hold, and the record that breaks it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{description}")]
pub struct InvariantViolation {
    pub(super) description: String,
}

/// Builds an [`InvariantViolation`] from the arguments of `format!`.
macro_rules! violation {
    ($($argument:tt)*) => { InvariantViolation { description: format!($($argument)*) } };
}
pub(super) use violation;

impl ClusterState {
    /// Reports the first invariant that does not hold.
    pub fn check_invariants(&self) -> Result<(), InvariantViolation> {
        self.check_tables()?;
        for (key, file) in self.files() {
            check_share_modes(file).map_err(|error| violation!("{key}: {error}"))?;
        }
        match self.find_missed_wakeup() {
            Some(wait) => Err(violation!("it waits although it could be decided: {wait}")),
            None => Ok(()),
        }
    }

    /// Checks the invariants between the tables, which a snapshot must satisfy, too.
    pub(crate) fn check_tables(&self) -> Result<(), InvariantViolation> {
        let rebuilt = StateIndexes::rebuild(self);
        if rebuilt != self.indexes {
            return Err(self.first_difference(&rebuilt));
        }
        for (key, file) in self.files() {
            self.check_file(key, file).map_err(|error| violation!("{key}: {error}"))?;
        }
        self.check_names()?;
        self.check_owners()?;
        self.check_waits()?;
        self.check_addresses()?;
        self.check_partial_fences()?;
        self.check_moving_volumes()?;
        self.check_delegations()?;
        self.check_tree_members()?;
        self.check_promised_deletions()?;
        self.check_provisional_opens()?;
        self.check_unsynced_opens()?;
        for (incarnation, _) in &self.submit_histories {
            if !self.is_active(*incarnation) {
                return Err(violation!("{incarnation:?} is not active, and has a submit history"));
            }
        }
        for node in self.removed_nodes() {
            if self.node(node).is_some() {
                return Err(violation!("node {node} was removed and has an incarnation"));
            }
        }
        for (id, session) in self.sessions() {
            if !self.is_current(session.incarnation)
                && !self.lost_incarnations.contains_key(&session.incarnation)
            {
                return Err(violation!("{id} is served by an incarnation that ended"));
            }
        }
        Ok(())
    }

    fn first_difference(&self, rebuilt: &StateIndexes) -> InvariantViolation {
        macro_rules! compare {
            ($($index:ident),*) => {
                $(if self.indexes.$index != rebuilt.$index {
                    return violation!(
                        "index {}: {:?}, and by the tables {:?}",
                        stringify!($index),
                        self.indexes.$index,
                        rebuilt.$index
                    );
                })*
            };
        }
        compare!(
            opens,
            session_opens,
            node_opens,
            disconnected_opens,
            create_guids,
            subtree_opens,
            subtree_steps,
            leases,
            pending_notifications,
            client_sessions,
            node_sessions,
            reservations,
            guards,
            waits,
            deadlines,
            shares,
            user_sids,
            queued_deletions,
            path_quota
        );
        violation!("an index differs from the tables")
    }

    fn check_file(&self, key: FileKey, file: &FileState) -> Result<(), InvariantViolation> {
        if file.is_idle() {
            return Err(violation!("it is idle, but still recorded"));
        }
        for open in file.opens() {
            self.check_open(key, file, open).map_err(|error| violation!("{}: {error}", open.id))?;
        }
        if !file.opens.indexes_are_consistent() {
            return Err(violation!("its opens are not sorted as they are now"));
        }
        for (id, lease) in file.leases() {
            if file.lease_opens(id).next().is_none() {
                return Err(violation!("{id:?} has no open"));
            }
            let others = || file.leases().filter(|(other, _)| *other != id);
            if lease.state.contains(LeaseState::WRITE)
                && others().any(|(_, other)| !other.state.is_empty())
            {
                return Err(violation!("{id:?} caches writes and is not alone"));
            }
            if lease.breaking.is_some_and(|breaking| !lease.state.contains(breaking.target())) {
                return Err(violation!("{id:?} is breaking to more than it is"));
            }
        }
        self.check_locks(file)?;
        let concerns_file =
            |record: &DutyRecord| record.file() == key || record.replaced_open_file() == Some(key);
        if file.duty.is_some_and(|id| !self.duty(id).is_some_and(concerns_file)) {
            return Err(violation!("its duty is not there"));
        }
        let intent = file.overwriting.map(|id| self.intent(id).and_then(|intent| intent.target));
        if intent.is_some_and(|target| target != Some(key)) {
            return Err(violation!("the intent that overwrites it is not there"));
        }
        Ok(())
    }

    fn check_open(
        &self,
        key: FileKey,
        file: &FileState,
        open: &Open,
    ) -> Result<(), InvariantViolation> {
        if open.id.0 >= limits::OPEN_ID_END || open.id.0 > self.counters.open {
            return Err(violation!("its id was never given out"));
        }
        if let Some((incarnation, session)) = open.bound_to() {
            let serves = self.session(session).is_some_and(|session| {
                session.incarnation == incarnation && session.client_guid == open.client_guid
            });
            let has_access =
                self.is_current(incarnation) && !self.is_fenced_on(incarnation, key.volume);
            if !serves || !(has_access || self.lost_incarnations.contains_key(&incarnation)) {
                return Err(violation!(
                    "it is bound to {session} on {incarnation:?}, which does not serve it"
                ));
            }
        } else if open.is_closing() {
            if self
                .blocking_guard(&guards_of_close(key, open), GuardUser::Closing(open.id))
                .is_none()
            {
                return Err(violation!("its close waits for nothing"));
            }
        } else if open.timeout_millis().is_none() {
            return Err(violation!("it waits for a client to which nothing was promised"));
        }
        if open.lease_id().is_some_and(|id| file.lease(id).is_none()) {
            return Err(violation!("its lease is not there"));
        }
        Ok(())
    }

    fn check_locks(&self, file: &FileState) -> Result<(), InvariantViolation> {
        // If two locks exclude each other, one of them is exclusive. Each lock is therefore tested against exclusive
        // locks only.
        let sorted = SortedLocks::new(file.locks());
        let overlaps_exclusive = |lock: &ByteLock| {
            sorted.is_locked_against(lock.open, &LockRange { exclusive: false, ..lock.range })
        };
        for lock in file.locks() {
            if file.open(lock.open).is_none() {
                return Err(violation!("{lock:?} belongs to no open"));
            }
            if overlaps_exclusive(lock)
                && let Some(other) = file.locks().iter().find(|other| other.conflicts_with(lock))
            {
                return Err(violation!("{lock:?} and {other:?} exclude each other"));
            }
        }
        Ok(())
    }

    fn check_names(&self) -> Result<(), InvariantViolation> {
        let mut holders = std::collections::BTreeMap::new();
        let intents = self
            .intents()
            .map(|(id, intent)| (NameHolder::Intent(id), vec![NameKey::of(&intent.location)]));
        let duties = self.duties().map(|record| {
            let names = record.locations().into_iter().map(NameKey::of).collect();
            (NameHolder::Duty(record.duty.id), names)
        });
        for (holder, names) in intents.chain(duties) {
            for name in names {
                if let Some(other) = holders.insert(name.clone(), holder)
                    && other != holder
                {
                    return Err(violation!("{name:?} is held by {holder:?} and {other:?}"));
                }
            }
        }
        Ok(())
    }

    fn check_owners(&self) -> Result<(), InvariantViolation> {
        let intents = self.intents().map(|(_, intent)| (intent.owner, intent.volume()));
        let duties = self.duties().map(|record| (record.owner, record.file().volume));
        let mut steps = intents.chain(duties);
        match steps.find(|(owner, volume)| self.next_step_owner(*owner, *volume).is_some()) {
            Some((owner, _)) => Err(violation!("{owner:?} is fenced and owns a storage step")),
            None => Ok(()),
        }
    }

    fn check_waits(&self) -> Result<(), InvariantViolation> {
        for (number, wait) in self.waits() {
            let linked = match &wait.target {
                WaitTarget::File(file) => {
                    self.file(*file).is_some_and(|file| file.waiters.contains(&number))
                }
                WaitTarget::Name(name) => {
                    self.reservation(name).is_some_and(|name| name.waiters.contains(&number))
                }
                WaitTarget::Intent(intent) => {
                    self.intent(*intent).is_some_and(|intent| intent.waiters.contains(&number))
                }
                WaitTarget::Guards(guards) => {
                    self.blocking_guard(guards, GuardUser::Request(number)).is_some()
                }
                WaitTarget::Lookup(_) => true,
            };
            if !linked {
                return Err(violation!(
                    "{number:?} waits for {:?}, which does not list it",
                    wait.target
                ));
            }
            let incarnation =
                NodeIncarnation { node: wait.submit.node, number: wait.submit.incarnation };
            if !self.is_active(incarnation) {
                return Err(violation!(
                    "{number:?} was submitted by an incarnation that is not active"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that each open shares what all others may do ([MS-FSA] 2.1.5.1.2.2), also while its client is disconnected.
fn check_share_modes(file: &FileState) -> Result<(), InvariantViolation> {
    let mode = Open::share_mode;
    for open in file.opens() {
        let mut before = file.opens().take_while(|other| other.id != open.id);
        if let Some(other) = before.find(|other| mode(open).conflicts_with(mode(other))) {
            return Err(violation!("{} and {} do not share it", other.id, open.id));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_proto::types::OpenId;

    use super::*;

    #[test]
    fn the_check_names_an_index_that_differs_from_its_tables() {
        let mut state = ClusterState::default();
        assert_eq!(state.check_invariants(), Ok(()));
        state.indexes.opens.insert(OpenId(7), FileKey::default());
        let message = state.check_invariants().unwrap_err().to_string();
        assert!(
            message.starts_with("index opens: ") && message.contains("and by the tables {}"),
            "{message}"
        );
    }
}
