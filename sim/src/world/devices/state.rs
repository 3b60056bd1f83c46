//! The state of one device: its reservation or its copies, and what each host has mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_cluster::command::NodeIncarnation;
use holdfast_cluster::sometimes;
use holdfast_device::{
    DeviceError, DeviceStatus, GenerationStamp, MountState, OwnershipAnswer, OwnershipQuery,
};

use super::replication::{Replication, peer_of};
use crate::event::SimTime;

/// How long a host's I/O is suspended before it gives its peer up, and asks the log.
const PEER_TIMEOUT: Duration = Duration::from_millis(200);

pub struct DeviceState {
    pub hosts: BTreeMap<u64, HostDevice>,
    /// `None` for a disk with reservations.
    pub replication: Option<Replication>,
    /// The holder of the reservation, and the epoch in its key.
    reservation: Option<(u64, u64)>,
    /// The host that has mounted last, and has not unmounted in order. The volume includes that mount's cache.
    pub cached_by: Option<u64>,
    /// The hosts that have got another disk at some time.
    pub replaced_hosts: BTreeSet<u64>,
    /// The stamp on a disk with reservations.
    shared_stamp: Option<GenerationStamp>,
    shared_progress: u64,
    query_count: u64,
}

#[derive(Default)]
pub struct HostDevice {
    pub mount: Option<SimMount>,
    pub query: Option<PendingQuery>,
    pub suspended_since: Option<SimTime>,
    /// The host does not reach its device before this time.
    pub missing_until: SimTime,
}

#[derive(Clone, Copy)]
pub struct SimMount {
    pub epoch: u64,
    pub phase: MountPhase,
    /// The process that has attached or resumed the mount.
    pub user: NodeIncarnation,
    /// The log has let the mount be used for clients.
    pub was_served: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MountPhase {
    /// The host has taken the device, and has not mounted yet.
    Attaching,
    Usable,
    /// The mount has lost the device, or its file system has shut down.
    Failed,
    /// The mount disappears when its last operation has ended.
    Abandoned,
}

#[derive(Clone, Copy)]
pub struct PendingQuery {
    pub query: OwnershipQuery,
    pub answer: Option<OwnershipAnswer>,
    /// The host that had a mount of a later epoch when the query was raised. The log must then deny the query.
    pub successor: Option<u64>,
}

impl DeviceState {
    pub fn new(hosts: impl Iterator<Item = u64>, is_replicated: bool) -> DeviceState {
        DeviceState {
            hosts: hosts.map(|host| (host, HostDevice::default())).collect(),
            replication: is_replicated.then(Replication::default),
            reservation: None,
            cached_by: None,
            replaced_hosts: BTreeSet::new(),
            shared_stamp: None,
            shared_progress: 0,
            query_count: 0,
        }
    }

    pub fn host_mut(&mut self, host: u64) -> &mut HostDevice {
        self.hosts.get_mut(&host).expect("only hosts with the device use it")
    }

    pub fn mount(&self, host: u64) -> Option<SimMount> {
        self.hosts.get(&host)?.mount
    }

    pub fn phase(&self, host: u64) -> Option<MountPhase> {
        self.mount(host).map(|mount| mount.phase)
    }

    pub fn set_phase(&mut self, host: u64, phase: MountPhase) {
        if let Some(mount) = &mut self.host_mut(host).mount {
            mount.phase = phase;
        }
    }

    pub fn is_suspended(&self, host: u64) -> bool {
        let lacks_peer = self.replication.as_ref().is_some_and(|it| !it.may_write(host));
        lacks_peer && self.phase(host) == Some(MountPhase::Usable)
    }

    /// The hosts whose mounts would complete a write now.
    pub fn writers(&self) -> impl Iterator<Item = u64> {
        let hosts = self.hosts.keys().copied();
        hosts.filter(|host| {
            self.phase(*host) == Some(MountPhase::Usable) && !self.is_suspended(*host)
        })
    }

    /// The other hosts whose mounts conflict with this host's. A copy of its own harms nobody until clients use it.
    pub fn rival_writers(&self, host: u64) -> impl Iterator<Item = u64> {
        let are_apart = self.replication.as_ref().is_some_and(|it| !it.is_connected());
        let counts = move |host| !are_apart || self.mount(host).is_some_and(|it| it.was_served);
        self.writers().filter(move |other| *other != host && counts(host) && counts(*other))
    }

    pub fn stamp(&self, host: u64) -> Option<GenerationStamp> {
        self.replication.as_ref().map_or(self.shared_stamp, |replication| replication.stamp(host))
    }

    pub fn write_stamp(&mut self, host: u64, stamp: GenerationStamp) {
        match &mut self.replication {
            Some(replication) => replication.write_stamp(host, stamp),
            None => self.shared_stamp = Some(stamp),
        }
    }

    pub fn progress(&self, host: u64) -> u64 {
        self.replication.as_ref().map_or(self.shared_progress, |copies| copies.progress(host))
    }

    pub fn advance_progress(&mut self, host: u64) -> u64 {
        let counter = self.progress(host) + 1;
        match &mut self.replication {
            Some(replication) => replication.write_progress(host, counter),
            None => self.shared_progress = counter,
        }
        counter
    }

    /// Marks the peer's copy if the host writes alone for clients.
    pub fn record_client_writes(&mut self, host: u64) {
        if self.mount(host).is_some_and(|it| it.was_served && it.phase == MountPhase::Usable) {
            self.replication.iter_mut().for_each(|it| it.record_client_writes(host));
        }
    }

    pub fn status(&self, host: u64, now: SimTime) -> DeviceStatus {
        let mount = match self.mount(host) {
            None => MountState::Detached,
            Some(SimMount { epoch, phase: MountPhase::Usable, .. }) => {
                MountState::Mounted { epoch }
            }
            Some(_) => MountState::Unusable,
        };
        let copies = self.replication.as_ref().map(|replication| replication.copy_state(host));
        DeviceStatus {
            mount,
            obstacle: self.obstacle(host, now).map(str::to_owned),
            copies,
            is_confirmed_by_peer: self
                .replication
                .as_ref()
                .is_some_and(|it| it.is_confirmed_by_peer(host)),
            size_bytes: None,
        }
    }

    pub fn obstacle(&self, host: u64, now: SimTime) -> Option<&'static str> {
        if now < self.hosts[&host].missing_until {
            return Some("the device is missing");
        }
        let is_inconsistent = self.replication.as_ref().is_some_and(|it| it.is_inconsistent(host));
        is_inconsistent.then_some("the copy is being resynchronized")
    }

    /// Takes the reservation, unless its key has a later epoch.
    pub fn reserve(&mut self, host: u64, epoch: u64) -> Result<(), DeviceError> {
        match self.reservation {
            Some((_, held)) if held > epoch => {
                sometimes!("late_grantee_fails_at_the_reservation");
                return Err(DeviceError("another host has a later grant".to_owned()));
            }
            Some((holder, _)) if holder != host => self.fail_mount(holder),
            Some(_) | None => {}
        }
        self.reservation = Some((host, epoch));
        Ok(())
    }

    /// Lets the host's mount continue with the next grant.
    pub fn renew_mount(&mut self, host: u64, epoch: u64) -> Result<(), DeviceError> {
        if self.replication.is_none() {
            self.reserve(host, epoch)?;
        }
        let device = self.host_mut(host);
        device.query = None;
        device.mount = device.mount.map(|mount| SimMount { epoch, was_served: false, ..mount });
        Ok(())
    }

    pub fn fail_mount(&mut self, host: u64) {
        if self.phase(host).is_some_and(|phase| phase != MountPhase::Abandoned) {
            self.set_phase(host, MountPhase::Failed);
        }
    }

    /// Lets no further I/O of the host's mount complete.
    pub fn abandon(&mut self, host: u64) {
        let was_suspended = self.is_suspended(host);
        if let Some(replication) = self.replication.as_mut().filter(|_| was_suspended) {
            replication.disconnect(host);
            replication.record_failed_writes(host);
        }
        self.set_phase(host, MountPhase::Abandoned);
    }

    /// Removes the host's mount, and frees the device.
    pub fn release(&mut self, host: u64) {
        self.reservation.take_if(|(holder, _)| *holder == host);
        self.remove_mount(host);
    }

    /// The reservation of the host outlasts its power.
    pub fn cut_power(&mut self, host: u64) {
        self.remove_mount(host);
        if let Some(replication) = &mut self.replication {
            replication.disconnect(host);
        }
    }

    fn remove_mount(&mut self, host: u64) {
        let device = self.host_mut(host);
        *device = HostDevice { missing_until: device.missing_until, ..HostDevice::default() };
        if let Some(replication) = &mut self.replication {
            replication.record_unmount(host);
        }
    }

    pub fn raise_query(&mut self, host: u64, epoch: u64) {
        self.query_count += 1;
        let query = OwnershipQuery { id: self.query_count, epoch };
        let is_later = |other: &u64| self.mount(*other).is_some_and(|mount| mount.epoch > epoch);
        let successor = self.hosts.keys().copied().find(is_later);
        self.host_mut(host).query = Some(PendingQuery { query, answer: None, successor });
    }

    pub fn peer_has_mount(&self, host: u64) -> bool {
        self.mount(peer_of(host)).is_some()
    }

    /// Asks the log about a suspended mount, and acts on the answer. True if the host writes alone from now on.
    pub fn review_suspension(&mut self, host: u64, now: SimTime) -> bool {
        let Some(mount) = self.mount(host).filter(|it| it.phase == MountPhase::Usable) else {
            return false;
        };
        // A write that waits for the disk of a connected peer raises no query.
        let is_suspended = self.is_suspended(host)
            && self.replication.as_ref().is_some_and(|it| !it.is_connected());
        let device = self.host_mut(host);
        if !is_suspended {
            device.suspended_since = None;
            device.query = None;
            return false;
        }
        let since = *device.suspended_since.get_or_insert(now);
        match device.query.map(|pending| pending.answer) {
            None if since + PEER_TIMEOUT <= now => self.raise_query(host, mount.epoch),
            Some(Some(OwnershipAnswer::Confirmed)) => {
                self.replication.iter_mut().for_each(|it| it.begin_writing_alone(host));
                self.record_client_writes(host);
                return true;
            }
            None | Some(None | Some(OwnershipAnswer::Denied)) => {}
        }
        false
    }
}
