//! Reads and writes of a DRBD device. A write completes when each disk that is known to work has it.

use std::time::Duration;

use super::{Connection, DiskState, Resource};
use crate::kernel::content::{Content, Write};
use crate::kernel::{Health, IoError, MountId};
use crate::runtime::now;
use crate::runtime::time::sleep;
use crate::world::{self, World};

/// The option `timeout`, which is the unit of `ko-count`.
const NETWORK_TIMEOUT: Duration = Duration::from_millis(900);
const RETRY_INTERVAL: Duration = Duration::from_millis(125);

/// What has become of a write on one disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Pending,
    Written,
    Missed,
}

struct Request {
    mount: MountId,
    write: Write,
    issued_at: Duration,
    /// The connection on which the write was last sent, and when.
    sent: Option<(Connection, Duration)>,
    local: Part,
    remote: Part,
}

impl World {
    /// Tries the write on the disk of `host`.
    fn write_to_disk(&mut self, host: usize, request: &Request) -> Part {
        if !self.resource(host).has_disk() {
            return Part::Missed;
        }
        match self.hosts[host].disk.health {
            Health::Failing => {
                self.lose_disk(host);
                Part::Missed
            }
            health if health == Health::Hanging || now() < request.issued_at + health.latency() => {
                Part::Pending
            }
            _ => {
                self.oracles.store(&mut self.hosts[host].disk, request.mount, request.write);
                Part::Written
            }
        }
    }

    fn write_to_peer(&mut self, host: usize, request: &mut Request) -> Part {
        let Resource { connection, is_suspended, peer_disk, ko_count, .. } = *self.resource(host);
        if !self.resource(host).is_connected() {
            return if is_suspended { Part::Pending } else { Part::Missed };
        }
        if peer_disk == DiskState::Diskless {
            return Part::Missed;
        }
        request.sent.take_if(|(used, _)| *used != connection);
        let (_, sent_at) = *request.sent.get_or_insert((connection, now()));
        let part = match self.are_talking() {
            true => self.write_to_disk(1 - host, request),
            false => Part::Pending,
        };
        if part == Part::Pending && ko_count > 0 && now() - sent_at > NETWORK_TIMEOUT * ko_count {
            self.lose_peer(host, Connection::Connecting);
        }
        part
    }

    /// Returns `None` while the write is incomplete.
    fn advance_write(&mut self, host: usize, request: &mut Request) -> Option<Result<(), IoError>> {
        let block = request.write.block();
        if request.local == Part::Pending {
            if self.resource(host).has_disk() && self.hosts[host].disk.health != Health::Failing {
                self.metadata(host).activity_log.insert(block);
            }
            request.local = self.write_to_disk(host, request);
        }
        if request.remote == Part::Pending {
            request.remote = self.write_to_peer(host, request);
        }
        let Resource { disk, peer_disk, is_suspended, .. } = *self.resource(host);
        match (request.local, request.remote) {
            _ if is_suspended => None,
            (Part::Pending, _) | (_, Part::Pending) => None,
            (Part::Written, Part::Written) => {
                // DRBD does not resynchronize a block while it is written. The model may have, from a slower disk.
                if self.are_talking() && peer_disk != DiskState::Diskless {
                    self.hosts[1 - host].disk.content.apply(request.write);
                    if disk != DiskState::Diskless {
                        self.hosts[host].disk.content.apply(request.write);
                    }
                }
                Some(Ok(()))
            }
            (Part::Written, Part::Missed) if disk == DiskState::UpToDate => {
                self.metadata(host).out_of_sync.insert(block);
                Some(Ok(()))
            }
            (Part::Missed, Part::Written) if peer_disk == DiskState::UpToDate => {
                self.metadata(1 - host).out_of_sync.insert(block);
                Some(Ok(()))
            }
            _ => Some(Err(IoError)),
        }
    }

    fn has_data(&self, host: usize) -> bool {
        let has_data =
            |it: &Resource| it.is_primary && [it.disk, it.peer_disk].contains(&DiskState::UpToDate);
        self.hosts[host].drbd.as_ref().is_some_and(has_data)
    }

    /// Returns `None` while the read has to wait.
    fn try_read(&mut self, host: usize) -> Option<Result<Content, IoError>> {
        if self.hosts[host].drbd.as_ref().is_some_and(|resource| resource.is_suspended) {
            return None;
        }
        if !self.has_data(host) {
            return Some(Err(IoError));
        }
        let source = match self.resource(host).disk {
            DiskState::UpToDate => host,
            _ => self.are_talking().then_some(1 - host)?,
        };
        match self.hosts[source].disk.health {
            Health::Working | Health::Slow => return Some(Ok(self.hosts[source].disk.content)),
            Health::Hanging => {}
            Health::Failing => self.lose_disk(source),
        }
        None
    }
}

pub async fn write(host: usize, mount: MountId, write: Write) -> Result<(), IoError> {
    world::until(|world| world.hosts[host].drbd.as_ref().is_none_or(|it| !it.is_suspended)).await;
    if !world::with(|world| world.has_data(host)) {
        return Err(IoError);
    }
    let local = Part::Pending;
    let remote = Part::Pending;
    let mut request = Request { mount, write, issued_at: now(), sent: None, local, remote };
    sleep(Health::Working.latency()).await;
    loop {
        match world::with(|world| world.advance_write(host, &mut request)) {
            Some(result) => return result,
            None => sleep(RETRY_INTERVAL).await,
        }
    }
}

pub async fn read(host: usize) -> Result<Content, IoError> {
    sleep(world::with(|world| world.hosts[host].disk.health.latency())).await;
    loop {
        match world::with(|world| world.try_read(host)) {
            Some(result) => return result,
            None => sleep(RETRY_INTERVAL).await,
        }
    }
}
