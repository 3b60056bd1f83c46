//! Takeovers on a model of a SCSI target, with a rival that runs between any two commands.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use holdfast_device::GrantingCluster;

use super::super::{ReservationDriver, hold_of};
use super::*;
use crate::FenceTest;
use crate::driver::Hold;

const TYPES: [ReservationType; 2] =
    [ReservationType::WriteExclusive, ReservationType::RegistrantsOnly];

#[derive(Default)]
struct Target {
    keys: BTreeMap<u8, Key>,
    holder: Option<(u8, ReservationType)>,
}

/// A host's session with the target.
struct Session<'a> {
    target: &'a RefCell<Target>,
    id: u8,
    kind: ReservationType,
    commands_sent: Cell<usize>,
    /// Called before each command, with its number.
    before_command: &'a dyn Fn(usize),
}

impl<'a> Session<'a> {
    fn new(target: &'a RefCell<Target>, id: u8, kind: ReservationType) -> Session<'a> {
        Session { target, id, kind, commands_sent: Cell::new(0), before_command: &|_| {} }
    }

    fn command(&self) -> std::cell::RefMut<'a, Target> {
        (self.before_command)(self.commands_sent.replace(self.commands_sent.get() + 1));
        self.target.borrow_mut()
    }
}

fn require(condition: bool) -> Result<(), CommandError> {
    condition.then_some(()).ok_or(CommandError::Conflict)
}

impl Disk for Session<'_> {
    fn reservation_type(&self) -> ReservationType {
        self.kind
    }

    fn read_state(&self) -> Result<DiskState, CommandError> {
        let target = self.command();
        let reservation =
            target.holder.map(|(id, kind)| Reservation { key: target.keys[&id], kind });
        Ok(DiskState { keys: target.keys.values().copied().collect(), reservation })
    }

    fn register(&self, key: Key) -> Result<(), CommandError> {
        self.command().keys.insert(self.id, key);
        Ok(())
    }

    fn replace_key(&self, old: Key, new: Key) -> Result<(), CommandError> {
        let mut target = self.command();
        require(target.keys.get(&self.id).is_some_and(|key| [old, new].contains(key)))?;
        target.keys.insert(self.id, new);
        Ok(())
    }

    fn unregister(&self, key: Key) -> Result<(), CommandError> {
        let mut target = self.command();
        require(target.keys.get(&self.id) == Some(&key))?;
        target.keys.remove(&self.id);
        target.holder.take_if(|(id, _)| *id == self.id);
        Ok(())
    }

    fn reserve(&self, key: Key) -> Result<(), CommandError> {
        let mut target = self.command();
        require(target.keys.get(&self.id) == Some(&key) && target.holder.is_none())?;
        target.holder = Some((self.id, self.kind));
        Ok(())
    }

    fn preempt(&self, key: Key, victim: Key) -> Result<(), CommandError> {
        let mut target = self.command();
        require(target.keys.get(&self.id) == Some(&key))?;
        require(target.keys.values().any(|key| *key == victim))?;
        if target.holder.is_some_and(|(id, _)| target.keys[&id] == victim) {
            target.holder = Some((self.id, self.kind));
        }
        target.keys.retain(|id, key| *id == self.id || *key != victim);
        Ok(())
    }

    fn probe_write(&self) -> Result<(), CommandError> {
        let target = self.command();
        require(match target.holder {
            None => true,
            Some((_, ReservationType::RegistrantsOnly)) => target.keys.contains_key(&self.id),
            Some((id, _)) => id == self.id,
        })
    }

    fn is_persistent(&self) -> Result<bool, CommandError> {
        Ok(false)
    }

    fn clear_command(&self) -> String {
        "clear".to_owned()
    }
}

/// The cluster gets its tag after epoch 1, so that the races include the change of the keys' form.
fn grant(epoch: u64) -> VolumeGrant {
    let cluster = (epoch > 1).then_some(GrantingCluster { tag: 1, last_untagged_epoch: 1 });
    VolumeGrant { epoch, is_forced: false, cluster }
}

/// Runs the takeover of `rival` before command `position` of `frozen`. Each is a session and an epoch.
fn race(
    kind: ReservationType,
    first_holder: Option<u8>,
    frozen: (u8, u64),
    rival: (u8, u64),
    position: usize,
) {
    let target = RefCell::default();
    if let Some(id) = first_holder {
        take(&Session::new(&target, id, kind), grant(1)).unwrap();
    }
    let run = |session: &Session, epoch| assert!(take(session, grant(epoch)).is_ok() || epoch == 2);
    let run_rival = || run(&Session::new(&target, rival.0, kind), rival.1);
    let before_command = |number| (number == position).then(run_rival).unwrap_or_default();
    let session =
        Session { before_command: &before_command, ..Session::new(&target, frozen.0, kind) };
    run(&session, frozen.1);
    if session.commands_sent.get() <= position {
        run_rival();
    }
    let winner = if frozen.1 > rival.1 { frozen.0 } else { rival.0 };
    for id in 1..=3 {
        let may_write = Session::new(&target, id, kind).probe_write().is_ok();
        assert_eq!(may_write, id == winner, "{kind:?}, {first_holder:?}, {frozen:?}, {position}");
    }
}

#[test]
fn the_higher_epoch_wins_wherever_a_host_freezes() {
    for kind in TYPES {
        for first_holder in [None, Some(1), Some(2), Some(3)] {
            for position in 0..10 {
                race(kind, first_holder, (1, 2), (2, 3), position);
                race(kind, first_holder, (1, 3), (2, 2), position);
            }
        }
    }
}

#[test]
fn an_epoch_can_be_attached_again_through_a_new_session_or_with_another_type() {
    for (old, new) in TYPES.into_iter().flat_map(|old| TYPES.map(|new| (old, new))) {
        let target = RefCell::default();
        take(&Session::new(&target, 1, old), grant(5)).unwrap();
        let session = Session::new(&target, 2, new);
        take(&session, grant(5)).unwrap();
        session.probe_write().unwrap();
    }
}

#[test]
fn a_foreign_reservation_is_left_alone() {
    let target = RefCell::default();
    let [foreign, own] =
        [1, 2].map(|id| Session::new(&target, id, ReservationType::WriteExclusive));
    foreign.register(Key(0xabc)).unwrap();
    foreign.reserve(Key(0xabc)).unwrap();
    assert!(take(&own, grant(1)).unwrap_err().0.contains("key 0xabc"));
    assert_eq!(target.borrow().keys.len(), 1);
}

#[test]
fn another_cluster_gets_the_disk_only_by_force() {
    let cluster = Some(GrantingCluster { tag: 2, last_untagged_epoch: 0 });
    for (kind, epoch) in TYPES.into_iter().flat_map(|kind| [(kind, 1), (kind, 5)]) {
        let target = RefCell::default();
        let [owner, stranger] = [1, 2].map(|id| Session::new(&target, id, kind));
        take(&owner, grant(epoch)).unwrap();
        for epoch in [1, 900] {
            let error = take(&stranger, VolumeGrant { cluster, ..grant(epoch) }).unwrap_err();
            assert!(
                error.0.contains("another Holdfast cluster") && error.0.contains("force"),
                "{error}"
            );
        }
        assert_eq!((owner.probe_write(), target.borrow().keys.len()), (Ok(()), 1));
        take(&stranger, VolumeGrant { epoch: 1, is_forced: true, cluster }).unwrap();
        assert_eq!(owner.probe_write(), Err(CommandError::Conflict));
    }
}

#[test]
fn force_does_not_help_a_late_grantee() {
    let target = RefCell::default();
    let [owner, late] = [1, 2].map(|id| Session::new(&target, id, ReservationType::WriteExclusive));
    take(&owner, grant(3)).unwrap();
    for epoch in [1, 2] {
        take(&late, VolumeGrant { is_forced: true, ..grant(epoch) }).unwrap_err();
    }
    owner.probe_write().unwrap();
}

#[test]
fn only_an_answer_of_the_disk_shows_that_the_reservation_is_lost() {
    let target = RefCell::default();
    let [owner, rival] =
        [1, 2].map(|id| Session::new(&target, id, ReservationType::WriteExclusive));
    take(&owner, grant(2)).unwrap();
    let key = Key::of(grant(2).into()).unwrap();
    let hold = |state: Result<DiskState, CommandError>| hold_of(&owner, state.as_ref(), key);
    assert_eq!(hold(owner.read_state()), Hold::Held);
    assert_eq!(hold(Err(CommandError::Failed("a path is down".to_owned()))), Hold::Unknown);
    assert_eq!(hold(Ok(DiskState::default())), Hold::Lost);
    take(&rival, grant(3)).unwrap();
    assert_eq!(hold(owner.read_state()), Hold::Lost);
}

#[test]
fn a_renewal_keeps_access_but_never_regains_it() {
    for (kind, position) in TYPES.into_iter().flat_map(|kind| (0..4).map(move |it| (kind, it))) {
        let target = RefCell::default();
        let [owner, rival] = [1, 2].map(|id| Session::new(&target, id, kind));
        take(&owner, grant(1)).unwrap();
        let before_command = |number| {
            if number == position {
                take(&rival, grant(3)).unwrap();
            }
            assert_eq!(owner.probe_write().is_ok(), number < position);
        };
        let session = Session { before_command: &before_command, ..Session::new(&target, 1, kind) };
        let is_undisturbed = position == 3;
        assert_eq!(renew(&session, grant(1).into(), grant(2).into()).is_ok(), is_undisturbed);
        assert_eq!(owner.probe_write().is_ok(), is_undisturbed);
        assert_eq!(renew(&owner, grant(1).into(), grant(2).into()).is_ok(), is_undisturbed);
    }
}

#[test]
fn a_fence_that_does_not_outlast_the_storage_is_not_proven() {
    let target = RefCell::default();
    let session = Session::new(&target, 1, ReservationType::WriteExclusive);
    let verdict = ReservationDriver::new(&crate::host::LocalHost, "/dev/a".as_ref())
        .verdict(&session, String::new());
    assert!(matches!(verdict, Ok(FenceTest::Volatile(_))), "{verdict:?}");
}
