//! A SCSI disk with one path from each server, and persistent reservations that outlast its restart (SPC-4).

use super::content::{Content, Write};
use super::{Disk, Health, IoError, MountId, reach_own_disk};
use crate::rules::Rule;
use crate::world::{self, World};

const WRITE_10: u8 = 0x2a;
const MODE_SELECT_10: u8 = 0x55;
const PERSISTENT_RESERVE_IN: u8 = 0x5e;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_AND_IGNORE_EXISTING_KEY: u8 = 6;

const WRITE_EXCLUSIVE: u8 = 1;

#[derive(Default)]
pub struct SharedDisk {
    pub disk: Disk,
    /// The health of each server's path.
    pub paths: [Health; 2],
    /// The registration of each server.
    keys: [Option<u64>; 2],
    /// The only server that may write, if the disk is reserved.
    holder: Option<usize>,
}

pub enum ScsiError {
    Conflict,
    Transport,
}

impl SharedDisk {
    fn check_write(&self, host: usize) -> Result<(), ScsiError> {
        self.holder.is_none_or(|holder| holder == host).then_some(()).ok_or(ScsiError::Conflict)
    }

    fn reserve_in(&self, action: u8) -> Vec<u8> {
        let payload: Vec<u8> = match (action, self.holder.and_then(|holder| self.keys[holder])) {
            (READ_KEYS, _) => {
                self.keys.iter().flatten().flat_map(|key| key.to_be_bytes()).collect()
            }
            (READ_RESERVATION, Some(key)) => {
                [key.to_be_bytes(), [0, 0, 0, 0, 0, WRITE_EXCLUSIVE, 0, 0]].concat()
            }
            (READ_RESERVATION, None) => Vec::new(),
            _ => panic!("the model lacks the action {action} of PERSISTENT RESERVE IN"),
        };
        [&(payload.len() as u64).to_be_bytes()[..], &payload].concat()
    }

    fn reserve_out(&mut self, host: usize, action: u8, keys: [u64; 2]) -> Result<(), ScsiError> {
        let [key, action_key] = keys;
        if action != REGISTER_AND_IGNORE_EXISTING_KEY && self.keys[host] != Some(key) {
            return Err(ScsiError::Conflict);
        }
        match action {
            REGISTER | REGISTER_AND_IGNORE_EXISTING_KEY => {
                self.keys[host] = Some(action_key).filter(|key| *key != 0);
                self.holder.take_if(|holder| self.keys[*holder].is_none());
            }
            RESERVE => {
                self.check_write(host)?;
                self.holder = Some(host);
            }
            PREEMPT_AND_ABORT if !self.keys.contains(&Some(action_key)) => {
                return Err(ScsiError::Conflict);
            }
            PREEMPT_AND_ABORT => {
                if self.holder.is_some_and(|holder| self.keys[holder] == Some(action_key)) {
                    self.holder = Some(host);
                }
                self.keys[1 - host].take_if(|key| *key == action_key);
            }
            _ => panic!("the model lacks the action {action} of PERSISTENT RESERVE OUT"),
        }
        Ok(())
    }
}

impl World {
    /// The worst of the disk, the path and the network between them.
    pub fn shared_disk_health(&self, host: usize) -> Health {
        let network = if self.has_network(host) { Health::Working } else { Health::Hanging };
        let parts = [self.shared.paths[host], network, self.shared.disk.health];
        let blocked = parts.into_iter().find(|it| matches!(it, Health::Failing | Health::Hanging));
        blocked.or(parts.into_iter().find(|it| *it == Health::Slow)).unwrap_or_default()
    }
}

pub async fn read(host: usize) -> Result<Content, IoError> {
    reach_own_disk(host).await?;
    Ok(world::with(|world| world.shared.disk.content))
}

pub async fn write(host: usize, mount: MountId, write: Write) -> Result<(), IoError> {
    reach_own_disk(host).await?;
    world::with(|world| {
        if world.follows(Rule::ReservationsAreEnforced) {
            world.shared.check_write(host).map_err(|_| IoError)?;
        }
        world.oracles.store(&mut world.shared.disk, mount, write);
        Ok(())
    })
}

/// Carries out a command descriptor block with its parameters, and returns the response.
pub async fn execute(host: usize, command: [u8; 10], data: Vec<u8>) -> Result<Vec<u8>, ScsiError> {
    reach_own_disk(host).await.map_err(|IoError| ScsiError::Transport)?;
    let [operation, action, ..] = command;
    world::with(|world| match operation {
        WRITE_10 | MODE_SELECT_10 => world.shared.check_write(host).map(|()| Vec::new()),
        PERSISTENT_RESERVE_IN => Ok(world.shared.reserve_in(action)),
        PERSISTENT_RESERVE_OUT => {
            let keys = [0, 1].map(|at| u64::from_be_bytes(data.as_chunks().0[at]));
            world.shared.reserve_out(host, action, keys)?;
            world.step(host, format_args!("reservation action {action} with the keys {keys:x?}"));
            Ok(Vec::new())
        }
        _ => panic!("the model lacks the SCSI command {operation:#x}"),
    })
}
