//! Sends SCSI commands to the model of the shared disk.

use std::io;
use std::time::Duration;

use super::block_device::OpenDevice;
use super::{delay_if_slow, system_call};
use crate::kernel::shared_disk::{self, ScsiError};

/// With this delay, an inspection takes longer than a stall of the storage.
const SLOW_COMMAND_DELAY: Duration = Duration::from_millis(1600);
const STATUS_RESERVATION_CONFLICT: u8 = 0x18;
/// `DID_TRANSPORT_FAILFAST`.
const HOST_TRANSPORT_FAILED: u16 = 0x0f;

pub enum Transfer<'a> {
    None,
    ToDevice(&'a [u8]),
    FromDevice(&'a mut [u8]),
}

#[derive(Default)]
pub struct ScsiCompletion {
    pub status: u8,
    pub host_status: u16,
    pub sense: Vec<u8>,
}

pub fn scsi_command(
    _: &OpenDevice,
    command: &[u8; 10],
    transfer: &mut Transfer,
) -> io::Result<ScsiCompletion> {
    delay_if_slow(SLOW_COMMAND_DELAY);
    let command = *command;
    let data = if let Transfer::ToDevice(data) = transfer { data.to_vec() } else { Vec::new() };
    let mut completion = ScsiCompletion::default();
    match (system_call(move |host| shared_disk::execute(host, command, data)), transfer) {
        (Ok(response), Transfer::FromDevice(buffer)) => {
            buffer[..response.len()].copy_from_slice(&response);
        }
        (Ok(_), _) => {}
        (Err(ScsiError::Conflict), _) => completion.status = STATUS_RESERVATION_CONFLICT,
        (Err(ScsiError::Transport), _) => completion.host_status = HOST_TRANSPORT_FAILED,
    }
    Ok(completion)
}

pub fn nvme_command<D>(_: &OpenDevice, _opcode: u8, _dwords: D, _: &mut [u8]) -> io::Result<u32> {
    unreachable!("the shared disk of the model is a SCSI disk")
}
