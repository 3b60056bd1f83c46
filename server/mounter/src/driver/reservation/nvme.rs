//! NVMe reservations. A registration belongs to the host, so it covers all paths of the kernel's native multipathing.

use std::path::{Path, PathBuf};

use super::disk::{CommandError, Disk, DiskState, Reservation, ReservationType};
use super::key::Key;
use crate::host::Host;

const FLUSH: u8 = 0x00;
const RESERVATION_REGISTER: u8 = 0x0d;
const RESERVATION_REPORT: u8 = 0x0e;
const RESERVATION_ACQUIRE: u8 = 0x11;

const REGISTER: u32 = 0;
const UNREGISTER: u32 = 1;
const REPLACE: u32 = 2;
const IGNORE_EXISTING_KEY: u32 = 1 << 3;
const PERSIST_THROUGH_POWER_LOSS: u32 = 0b11 << 30;
const ACQUIRE: u32 = 0;
const PREEMPT: u32 = 1;
const PREEMPT_AND_ABORT: u32 = 2;
const WRITE_EXCLUSIVE: u8 = 1;
const WRITE_EXCLUSIVE_REGISTRANTS_ONLY: u8 = 3;

/// The status code and its type, without the hints about retries.
const STATUS_MASK: u32 = 0x7ff;
const INVALID_OPCODE: u32 = 0x01;
const INVALID_FIELD: u32 = 0x02;
const HOST_IDENTIFIER_INCONSISTENT_FORMAT: u32 = 0x18;
const RESERVATION_CONFLICT: u32 = 0x83;

const REPORT_BYTES: usize = 4096;
/// The field PTPLS in the header of a report.
const PERSISTENCE_OFFSET: usize = 9;

/// The layout of a report, which depends on the length of the host identifiers.
struct ReportFormat {
    /// The bit EDS of the command.
    selector: u32,
    /// The size of the header, and of each registrant's entry.
    entry_bytes: usize,
    key_offset: usize,
}

const EXTENDED_REPORT: ReportFormat = ReportFormat { selector: 1, entry_bytes: 64, key_offset: 8 };
const SHORT_REPORT: ReportFormat = ReportFormat { selector: 0, entry_bytes: 24, key_offset: 16 };

pub struct NvmeDisk {
    host: &'static dyn Host,
    path: PathBuf,
}

impl NvmeDisk {
    pub fn new(host: &'static dyn Host, path: &Path) -> NvmeDisk {
        NvmeDisk { host, path: path.to_owned() }
    }

    fn execute(&self, opcode: u8, dwords: [u32; 2], data: &mut [u8]) -> Result<(), CommandError> {
        let status = self
            .host
            .open_device(&self.path)?
            .nvme_command(opcode, dwords, data)
            .map_err(|error| CommandError::Failed(error.to_string()))?;
        outcome_of(status)
    }

    fn send_keys(&self, opcode: u8, action: u32, keys: [Key; 2]) -> Result<(), CommandError> {
        let mut data = keys.map(|key| key.0.to_le_bytes());
        self.execute(opcode, [action, 0], data.as_flattened_mut())
    }

    fn acquire(&self, action: u32, keys: [Key; 2]) -> Result<(), CommandError> {
        self.send_keys(RESERVATION_ACQUIRE, action | u32::from(WRITE_EXCLUSIVE) << 8, keys)
    }

    fn report(&self) -> Result<(Vec<u8>, ReportFormat), CommandError> {
        let request = |format: ReportFormat| {
            let mut report = vec![0; REPORT_BYTES];
            let last_dword = (REPORT_BYTES / 4 - 1) as u32;
            self.execute(RESERVATION_REPORT, [last_dword, format.selector], &mut report)?;
            Ok((report, format))
        };
        match request(EXTENDED_REPORT) {
            Err(CommandError::Unsupported) => request(SHORT_REPORT),
            outcome => outcome,
        }
    }
}

impl Disk for NvmeDisk {
    fn reservation_type(&self) -> ReservationType {
        ReservationType::WriteExclusive
    }

    fn read_state(&self) -> Result<DiskState, CommandError> {
        let (report, format) = self.report()?;
        parse_report(&report, &format)
            .ok_or_else(|| CommandError::Failed("the reservation report is incomplete".to_owned()))
    }

    fn is_persistent(&self) -> Result<bool, CommandError> {
        Ok(self.report()?.0[PERSISTENCE_OFFSET] & 1 != 0)
    }

    fn register(&self, key: Key) -> Result<(), CommandError> {
        let send = |action| self.send_keys(RESERVATION_REGISTER, action, [Key(0), key]);
        let register = |persistence| match send(REGISTER | persistence) {
            // This host is registered with another key.
            Err(CommandError::Conflict) => send(REPLACE | IGNORE_EXISTING_KEY | persistence),
            outcome => outcome,
        };
        match register(PERSIST_THROUGH_POWER_LOSS) {
            Err(CommandError::Unsupported) => register(0),
            outcome => outcome,
        }
    }

    /// Without the bits for persistence, the command leaves that setting as it is.
    fn replace_key(&self, old: Key, new: Key) -> Result<(), CommandError> {
        match self.send_keys(RESERVATION_REGISTER, REPLACE, [old, new]) {
            Err(CommandError::Conflict) => {
                self.send_keys(RESERVATION_REGISTER, REPLACE, [new, new])
            }
            outcome => outcome,
        }
    }

    fn unregister(&self, key: Key) -> Result<(), CommandError> {
        self.send_keys(RESERVATION_REGISTER, UNREGISTER, [key, Key(0)])
    }

    fn reserve(&self, key: Key) -> Result<(), CommandError> {
        self.acquire(ACQUIRE, [key, Key(0)])
    }

    fn preempt(&self, key: Key, victim: Key) -> Result<(), CommandError> {
        match self.acquire(PREEMPT_AND_ABORT, [key, victim]) {
            Err(CommandError::Unsupported) => self.acquire(PREEMPT, [key, victim]),
            outcome => outcome,
        }
    }

    /// NVMe has no write of zero blocks, but a reservation treats a flush as a write.
    fn probe_write(&self) -> Result<(), CommandError> {
        self.execute(FLUSH, [0, 0], &mut [])
    }

    fn clear_command(&self) -> String {
        format!(
            "nvme resv-register {0} --nrkey=1 --rrega=0 || nvme resv-register {0} --nrkey=1 --rrega=2 --iekey; nvme \
             resv-release {0} --crkey=1 --rrela=1",
            self.path.display()
        )
    }
}

fn outcome_of(status: u32) -> Result<(), CommandError> {
    match status & STATUS_MASK {
        0 => Ok(()),
        RESERVATION_CONFLICT => Err(CommandError::Conflict),
        INVALID_OPCODE | INVALID_FIELD | HOST_IDENTIFIER_INCONSISTENT_FORMAT => {
            Err(CommandError::Unsupported)
        }
        code => Err(CommandError::Failed(format!("NVMe status {code:#x}"))),
    }
}

fn parse_report(report: &[u8], format: &ReportFormat) -> Option<DiskState> {
    let mut entries = report.chunks_exact(format.entry_bytes);
    let header = entries.next()?;
    let mut state = DiskState::default();
    // A reservation for all registrants has no holder. The key 0 makes it count as foreign, as it does in SCSI.
    let mut holder = Key(0);
    for _ in 0..u16::from_le_bytes([header[5], header[6]]) {
        let entry = entries.next()?;
        let key = Key(u64::from_le_bytes(*entry[format.key_offset..].first_chunk()?));
        state.keys.push(key);
        if entry[2] & 1 != 0 {
            holder = key;
        }
    }
    let kind = match header[4] {
        0 => return Some(state),
        WRITE_EXCLUSIVE => ReservationType::WriteExclusive,
        WRITE_EXCLUSIVE_REGISTRANTS_ONLY => ReservationType::RegistrantsOnly,
        _ => ReservationType::Other,
    };
    state.reservation = Some(Reservation { key: holder, kind });
    Some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_of_a_report_name_keys_and_holder() {
        for (format, first_key, second_key, second_status) in
            [(SHORT_REPORT, 40, 64, 50), (EXTENDED_REPORT, 72, 136, 130)]
        {
            let mut report = vec![0; 256];
            report[5] = 2;
            report[first_key] = 7;
            report[second_key + 1] = 1;
            let keys = vec![Key(7), Key(0x100)];
            assert_eq!(parse_report(&report, &format), Some(DiskState { keys, reservation: None }));
            report[4] = 1;
            report[second_status] = 1;
            let expected = Reservation { key: Key(0x100), kind: ReservationType::WriteExclusive };
            assert_eq!(parse_report(&report, &format).unwrap().reservation, Some(expected));
            report[5] = 200;
            assert_eq!(parse_report(&report, &format), None);
        }
    }

    #[test]
    fn the_hint_not_to_retry_is_ignored() {
        assert_eq!(outcome_of(0x4083), Err(CommandError::Conflict));
        assert_eq!(outcome_of(0x4001), Err(CommandError::Unsupported));
    }
}
