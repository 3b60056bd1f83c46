//! What must hold in every case. The oracles look at the disks and at what the client was told, not at the log's opinion of them.

use std::time::Duration;

use holdfast_machine::command::NodeIncarnation;
use holdfast_machine::state::OwnerPhase;

use crate::faults::{Condition, Part};
use crate::kernel::content::{Blocks, Write};
use crate::kernel::drbd::DiskState;
use crate::kernel::{Disk, Health, MountId};
use crate::runtime::now;
use crate::server::Server;
use crate::world::{self, DeviceType, SERVER_NAMES, World};

/// How long the effects of a fault may outlast it on its own server.
const AFTERMATH: Duration = Duration::from_secs(20);
/// How long healthy servers may take to record that their copies are equal.
const RECORDING_TIME: Duration = Duration::from_secs(3);
/// The longest outage while the service is possible. It covers the longest pause after a failed attach, and a stall.
pub const OUTAGE_LIMIT: Duration = Duration::from_secs(50);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Oracle {
    /// A response comes from a copy that lacks an acknowledged write.
    StaleData,
    /// The last complete copy was overwritten or invalidated.
    DestroyedData,
    /// A mount has written to a disk, or has answered the client, after a newer one.
    TwoWriters,
    /// An owner without a fault of its own has lost its grant, its process or its mount.
    HealthyOwnerDown,
    /// The client gets no response, although a quorum and a healthy server with the newest data exist.
    Outage,
    /// After all repairs, there is no standby.
    NoStandby,
    /// After all repairs, the standby's copy lacks an acknowledged write.
    IncompleteStandby,
    StateMachineInvariant,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub oracle: Oracle,
    pub description: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ServingOwner {
    host: usize,
    incarnation: NodeIncarnation,
    mount: MountId,
}

#[derive(Default)]
pub struct Oracles {
    /// The first one ends the case.
    pub violation: Option<Violation>,
    pub acknowledged: Blocks,
    /// A fault has destroyed the last complete copy, so the service must not return.
    pub is_data_lost: bool,
    /// A fault has destroyed the last copy that was known to be complete, so the service need not return.
    pub may_need_force: bool,
    /// A disk was restored from a snapshot of its last seconds, and no generation can show that.
    pub is_restore_undetectable: bool,
    /// A tighter limit than [`OUTAGE_LIMIT`].
    pub pause_limit: Option<Duration>,
    pub last_response_at: Duration,
    last_responder: MountId,
    write_count: usize,
    /// Since when the service has been possible without interruption.
    possible_since: Option<Duration>,
    serving_owner: Option<ServingOwner>,
    troubled_until: [Duration; 2],
    /// The peer has served without this copy. Nobody can know that it missed nothing until they have been compared.
    may_lag: [bool; 2],
    in_sync_since: Option<Duration>,
}

impl Oracles {
    pub fn report(&mut self, oracle: Oracle, description: String) {
        let concerns_data = !matches!(oracle, Oracle::TwoWriters | Oracle::StateMachineInvariant);
        if self.violation.is_none() && !(concerns_data && self.is_restore_undetectable) {
            self.violation = Some(Violation { oracle, description });
            world::announce_change();
        }
    }

    pub fn next_write(&mut self) -> usize {
        self.write_count += 1;
        self.write_count - 1
    }

    /// Carries out a write of `mount` on a disk.
    pub fn store(&mut self, disk: &mut Disk, mount: MountId, write: Write) {
        if mount < disk.last_writer {
            self.report(
                Oracle::TwoWriters,
                format!("{write:?} lands after those of a newer mount"),
            );
        }
        disk.last_writer = mount;
        disk.content.apply(write);
    }
}

impl World {
    /// The client has got a response. The copy lacked `missing` of the writes that were acknowledged before the request.
    pub fn record_response(
        &mut self,
        host: usize,
        mount: MountId,
        write: Option<Write>,
        missing: u32,
    ) {
        let name = SERVER_NAMES[host];
        if now() - self.oracles.last_response_at > Duration::from_secs(1) {
            self.step(host, format_args!("responds to the client again"));
        }
        let oracles = &mut self.oracles;
        if mount < oracles.last_responder {
            oracles.report(Oracle::TwoWriters, format!("the {name} responds after a newer mount"));
        }
        if missing > 0 {
            oracles
                .report(Oracle::StaleData, format!("the {name} serves without {missing} writes"));
        }
        write.into_iter().for_each(|write| oracles.acknowledged.insert(write.block()));
        (oracles.last_responder, oracles.last_response_at) = (mount, now());
    }

    /// The disk that a server reads.
    fn disk_of(&self, host: usize) -> &Disk {
        match self.device_type {
            DeviceType::Drbd => &self.hosts[host].disk,
            DeviceType::SharedDisk => &self.shared.disk,
        }
    }

    pub fn has_complete_copy(&self, host: usize) -> bool {
        let Disk { content, metadata, .. } = self.disk_of(host);
        content.count_missing(self.oracles.acknowledged) == 0
            && metadata.as_ref().is_none_or(|metadata| metadata.is_consistent)
    }

    pub fn note_replaced_disk(&mut self) {
        // A replacement says nothing about the other copy.
        let is_recognizable =
            |host: usize| self.has_complete_copy(host) && !self.oracles.may_lag[host];
        self.oracles.may_need_force |= !(0..2).any(is_recognizable);
        self.oracles.is_data_lost |= !(0..2).any(|host| self.has_complete_copy(host));
    }

    /// True if a part of the server has a fault now. Storage that fails ends the mounts of all servers.
    fn is_troubled(&self, host: usize) -> bool {
        self.conditions.iter().any(|(part, _)| part.host() == Some(host))
            || self.is_down(Part::SharedStorage)
            || self.hosts[host].is_shutting_down
    }

    pub fn note_trouble(&mut self) {
        for host in 0..2 {
            // Without a quorum, the log cannot draw its conclusions from a fault yet.
            let is_unrecorded = !self.has_quorum() && self.oracles.troubled_until[host] > now();
            if self.is_troubled(host) || is_unrecorded {
                self.oracles.troubled_until[host] = now() + AFTERMATH;
            }
        }
    }

    /// Ends the aftermath of what has prepared a phase.
    pub fn forget_trouble(&mut self) {
        self.oracles.troubled_until = Default::default();
    }

    /// The service is not expected before the copies have been compared.
    pub fn forget_which_copy_is_newer(&mut self) {
        self.oracles.may_lag = [true; 2];
    }

    pub fn is_service_possible(&self) -> bool {
        let can_serve = |host: usize| {
            !self.is_troubled(host) && self.has_complete_copy(host) && !self.oracles.may_lag[host]
        };
        self.has_quorum()
            && !self.has(Part::SharedStorage, Condition::Hanging)
            && (0..2).any(can_serve)
    }

    /// True if the log has a server and a standby, and the device agrees.
    pub fn has_standby(&self) -> bool {
        let has_both = self.log.volume().is_some_and(|volume| {
            volume.owner.is_some_and(|owner| owner.phase == OwnerPhase::Serving)
                && self.log.state.standbys(volume).next().is_some()
        });
        has_both && (self.device_type == DeviceType::SharedDisk || self.are_copies_in_sync())
    }

    /// Evaluates the oracles that watch the state. To be called at each tick, and after each entry of the log.
    pub fn review(&mut self) {
        self.note_trouble();
        if !self.oracles.is_data_lost && !(0..2).any(|host| self.has_complete_copy(host)) {
            self.oracles.report(Oracle::DestroyedData, "no copy has all writes".to_owned());
        }
        self.review_owner();
        if self.device_type == DeviceType::Drbd {
            self.review_lag();
        }
        self.review_outage();
    }

    fn find_serving_owner(&mut self) -> Option<ServingOwner> {
        let owner = self.log.volume()?.owner.filter(|owner| owner.phase == OwnerPhase::Serving)?;
        let incarnation = owner.incarnation;
        let host = self.log.member(incarnation).host;
        let file_system = self.hosts[host].file_system.as_ref().filter(|it| !it.is_shut_down)?;
        Some(ServingOwner { host, incarnation, mount: file_system.id })
    }

    fn review_owner(&mut self) {
        let current = self.find_serving_owner();
        let Some(earlier) = std::mem::replace(&mut self.oracles.serving_owner, current) else {
            return;
        };
        let is_planned = self.log.volume().is_some_and(|volume| volume.destination.is_some());
        let is_healthy = self.oracles.troubled_until[earlier.host] < now();
        if current != Some(earlier) && is_healthy && !is_planned {
            let name = SERVER_NAMES[earlier.host];
            self.oracles.report(Oracle::HealthyOwnerDown, format!("the {name} no longer serves"));
        }
    }

    fn review_lag(&mut self) {
        let is_known = self.are_copies_in_sync()
            && (0..2).all(|host| self.is_in_contact(host) && !self.is_troubled(host));
        let since = &mut self.oracles.in_sync_since;
        *since = is_known.then(|| since.unwrap_or_else(now));
        if since.is_some_and(|since| since + RECORDING_TIME <= now()) {
            self.oracles.may_lag = [false; 2];
        }
        let owner = self.log.volume().and_then(|volume| volume.owner);
        let Some(server) = owner.filter(|owner| owner.phase != OwnerPhase::Attaching) else {
            return;
        };
        let host = self.log.member(server.incarnation).host;
        // DRBD goes on without a disk that has failed, and asks nobody.
        for (may_lag, Server { drbd, disk, .. }) in self.oracles.may_lag.iter_mut().zip(&self.hosts)
        {
            *may_lag |=
                disk.health == Health::Failing && drbd.as_ref().is_some_and(|it| !it.has_disk());
        }
        let Some(resource) = self.hosts[host].drbd.as_ref().filter(|it| it.is_primary) else {
            return;
        };
        if self.is_in_contact(host) && resource.disk == DiskState::UpToDate {
            self.oracles.may_lag[host] = false;
            self.oracles.may_lag[1 - host] |= resource.peer_disk != DiskState::UpToDate;
        }
    }

    fn review_outage(&mut self) {
        let is_possible = self.is_service_possible();
        let oracles = &mut self.oracles;
        oracles.possible_since = is_possible.then(|| oracles.possible_since.unwrap_or_else(now));
        let Some(since) = oracles.possible_since else { return };
        let pause = now() - since.max(oracles.last_response_at);
        let limit = oracles.pause_limit.unwrap_or(OUTAGE_LIMIT);
        if pause > limit {
            oracles.report(Oracle::Outage, format!("no response for {limit:?}"));
        }
    }
}
