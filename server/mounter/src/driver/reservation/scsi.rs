//! SCSI persistent reservations (SPC-4), on a disk with one path or on each path of a dm-multipath device.
//!
//! The kernel's `IOC_PR_*` calls are not used: they cannot read the reservation, and fail on a multipath device as soon
//! as one path is down.

use std::path::{Path, PathBuf};

use super::disk::{CommandError, Disk, DiskState, Reservation, ReservationType};
use super::key::Key;
use crate::host::{Host, OpenDevice, ScsiCompletion, Transfer};

const WRITE_10: u8 = 0x2a;
const MODE_SELECT_10: u8 = 0x55;
const PERSISTENT_RESERVE_IN: u8 = 0x5e;
const PERSISTENT_RESERVE_OUT: u8 = 0x5f;

const READ_KEYS: u8 = 0;
const READ_RESERVATION: u8 = 1;
const REPORT_CAPABILITIES: u8 = 2;
const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const PREEMPT: u8 = 4;
const PREEMPT_AND_ABORT: u8 = 5;
const REGISTER_AND_IGNORE_EXISTING_KEY: u8 = 6;

const WRITE_EXCLUSIVE: u8 = 1;
const WRITE_EXCLUSIVE_REGISTRANTS_ONLY: u8 = 5;
const PAGE_FORMAT: u8 = 0x10;
/// The flag APTPL.
const PERSIST_THROUGH_POWER_LOSS: u8 = 1;

const STATUS_GOOD: u8 = 0;
const STATUS_CHECK_CONDITION: u8 = 2;
const STATUS_BUSY: u8 = 8;
const STATUS_RESERVATION_CONFLICT: u8 = 0x18;
const SENSE_RECOVERED_ERROR: u8 = 1;
const SENSE_NOT_READY: u8 = 2;
const SENSE_ILLEGAL_REQUEST: u8 = 5;
const SENSE_UNIT_ATTENTION: u8 = 6;
/// An additional sense code.
const COMMUNICATION_FAILURE: u8 = 8;
/// `DID_TRANSPORT_DISRUPTED`: the session is being recovered, and the next command waits for that.
const HOST_TRANSPORT_DISRUPTED: u16 = 0x0e;

const RESPONSE_BYTES: u16 = 4096;
/// A disk reports each pending unit attention once, in place of executing a command.
const ATTEMPTS_MAX: usize = 10;

pub struct ScsiDisk {
    host: &'static dyn Host,
    /// The kernel's names of the paths, such as `sda`. Never empty.
    paths: Vec<String>,
    kind: ReservationType,
}

impl ScsiDisk {
    pub fn single_path(host: &'static dyn Host, name: String) -> ScsiDisk {
        ScsiDisk { host, paths: vec![name], kind: ReservationType::WriteExclusive }
    }

    /// Returns `None` without paths. A command to a path that is down could wait for minutes, so such paths are used only
    /// if there are no others.
    pub fn multipath(host: &'static dyn Host, mut paths: Vec<String>) -> Option<ScsiDisk> {
        let is_running = |name: &String| {
            let state = host.read_file(Path::new(&format!("/sys/block/{name}/device/state")));
            state.is_ok_and(|state| state.as_deref() == Some("running\n"))
        };
        if paths.iter().any(is_running) {
            paths.retain(is_running);
        }
        (!paths.is_empty()).then_some(ScsiDisk {
            host,
            paths,
            kind: ReservationType::RegistrantsOnly,
        })
    }

    fn outcomes<T>(
        &self,
        command: impl Fn(&dyn OpenDevice) -> Result<T, CommandError>,
    ) -> impl Iterator<Item = Result<T, CommandError>> {
        self.paths.iter().map(move |name| command(&*self.host.open_device(&device_node(name))?))
    }

    /// Returns the outcome of the first path that reaches the disk.
    fn on_any_path<T>(
        &self,
        command: impl Fn(&dyn OpenDevice) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let mut last = Err(CommandError::Failed("the disk has no path".to_owned()));
        for outcome in self.outcomes(command) {
            last = outcome;
            if !matches!(last, Err(CommandError::Failed(_))) {
                break;
            }
        }
        last
    }

    fn on_all_paths(
        &self,
        command: impl Fn(&dyn OpenDevice) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        combine(self.outcomes(command).collect())
    }

    fn type_code(&self) -> u8 {
        match self.kind {
            ReservationType::RegistrantsOnly => WRITE_EXCLUSIVE_REGISTRANTS_ONLY,
            ReservationType::WriteExclusive | ReservationType::Other => WRITE_EXCLUSIVE,
        }
    }
}

fn device_node(name: &str) -> PathBuf {
    Path::new("/dev").join(name)
}

/// A conflict on any path counts. Otherwise one path that works is enough.
fn combine(outcomes: Vec<Result<(), CommandError>>) -> Result<(), CommandError> {
    if outcomes.contains(&Err(CommandError::Conflict)) {
        return Err(CommandError::Conflict);
    }
    outcomes.into_iter().reduce(Result::or).unwrap_or(Err(CommandError::Unsupported))
}

impl Disk for ScsiDisk {
    fn reservation_type(&self) -> ReservationType {
        self.kind
    }

    fn read_state(&self) -> Result<DiskState, CommandError> {
        self.on_any_path(|path| {
            let keys = parse_keys(&reserve_in(path, READ_KEYS)?)?;
            let reservation = parse_reservation(&reserve_in(path, READ_RESERVATION)?)?;
            Ok(DiskState { keys, reservation })
        })
    }

    fn register(&self, key: Key) -> Result<(), CommandError> {
        self.on_all_paths(|path| change_key(path, REGISTER_AND_IGNORE_EXISTING_KEY, Key(0), key))
    }

    fn replace_key(&self, old: Key, new: Key) -> Result<(), CommandError> {
        self.on_all_paths(|path| match change_key(path, REGISTER, old, new) {
            Err(CommandError::Conflict) => change_key(path, REGISTER, new, new),
            outcome => outcome,
        })
    }

    fn unregister(&self, key: Key) -> Result<(), CommandError> {
        self.on_all_paths(|path| change_key(path, REGISTER, key, Key(0)))
    }

    fn reserve(&self, key: Key) -> Result<(), CommandError> {
        self.on_any_path(|path| {
            reserve_out(path, RESERVE, self.type_code(), parameters(key, Key(0), 0))
        })
    }

    fn preempt(&self, key: Key, victim: Key) -> Result<(), CommandError> {
        self.on_any_path(|path| {
            let preempt =
                |action| reserve_out(path, action, self.type_code(), parameters(key, victim, 0));
            // The abort also ends the victim's writes that the disk has accepted already.
            match preempt(PREEMPT_AND_ABORT) {
                Err(CommandError::Unsupported) => preempt(PREEMPT),
                outcome => outcome,
            }
        })
    }

    /// Linux's target lets every command without data pass. It does refuse a MODE SELECT, as the standard demands.
    fn probe_write(&self) -> Result<(), CommandError> {
        self.on_all_paths(|path| {
            let written = write_no_blocks(path);
            if written != Err(CommandError::Conflict)
                && select_no_mode_pages(path) == Err(CommandError::Conflict)
            {
                return Err(CommandError::Conflict);
            }
            written
        })
    }

    /// A registration belongs to a path. One that was down during the attach has none, and some targets forget it at a
    /// new login. Registering now could undo a preemption, so the volume has to be mounted again.
    fn check_paths(&self) -> Result<(), CommandError> {
        match self.on_all_paths(write_no_blocks) {
            Err(CommandError::Unsupported) => Ok(()),
            outcome => outcome,
        }
    }

    fn is_persistent(&self) -> Result<bool, CommandError> {
        self.on_any_path(|path| Ok(is_persistence_active(&reserve_in(path, REPORT_CAPABILITIES)?)))
    }

    fn clear_command(&self) -> String {
        let path = device_node(&self.paths[0]);
        // sg_persist fails at a unit attention, which sg_turs takes away.
        format!(
            "sg_turs -n 5 {0}; sg_persist --out --register-ignore --param-sark=1 {0} && sg_persist --out --clear \
             --param-rk=1 {0}",
            path.display()
        )
    }
}

fn write_no_blocks(path: &dyn OpenDevice) -> Result<(), CommandError> {
    execute(path, &[WRITE_10, 0, 0, 0, 0, 0, 0, 0, 0, 0], Transfer::None)
}

fn select_no_mode_pages(path: &dyn OpenDevice) -> Result<(), CommandError> {
    let header = [0; 8];
    let command = [MODE_SELECT_10, PAGE_FORMAT, 0, 0, 0, 0, 0, 0, header.len() as u8, 0];
    execute(path, &command, Transfer::ToDevice(&header))
}

/// Asks for persistence even when it removes a key, because the flag of the last such command applies to all keys.
fn change_key(path: &dyn OpenDevice, action: u8, old: Key, new: Key) -> Result<(), CommandError> {
    let send = |flags| reserve_out(path, action, 0, parameters(old, new, flags));
    match send(PERSIST_THROUGH_POWER_LOSS) {
        Err(CommandError::Unsupported) => send(0),
        outcome => outcome,
    }
}

fn parameters(key: Key, action_key: Key, flags: u8) -> [u8; 24] {
    let mut parameters = [0; 24];
    parameters[..8].copy_from_slice(&key.0.to_be_bytes());
    parameters[8..16].copy_from_slice(&action_key.0.to_be_bytes());
    parameters[20] = flags;
    parameters
}

fn reserve_out(
    path: &dyn OpenDevice,
    action: u8,
    type_code: u8,
    parameters: [u8; 24],
) -> Result<(), CommandError> {
    let command =
        [PERSISTENT_RESERVE_OUT, action, type_code, 0, 0, 0, 0, 0, parameters.len() as u8, 0];
    execute(path, &command, Transfer::ToDevice(&parameters))
}

fn reserve_in(path: &dyn OpenDevice, action: u8) -> Result<Vec<u8>, CommandError> {
    let [high, low] = RESPONSE_BYTES.to_be_bytes();
    let mut response = vec![0; RESPONSE_BYTES.into()];
    let command = [PERSISTENT_RESERVE_IN, action, 0, 0, 0, 0, 0, high, low, 0];
    execute(path, &command, Transfer::FromDevice(&mut response))?;
    Ok(response)
}

fn execute(
    path: &dyn OpenDevice,
    command: &[u8; 10],
    mut transfer: Transfer,
) -> Result<(), CommandError> {
    for _ in 0..ATTEMPTS_MAX {
        let completion = path
            .scsi_command(command, &mut transfer)
            .map_err(|error| CommandError::Failed(error.to_string()))?;
        if let Some(outcome) = final_outcome(&completion) {
            return outcome;
        }
    }
    Err(CommandError::Failed("the disk stays busy".to_owned()))
}

/// Returns `None` if the command is to be sent again.
fn final_outcome(completion: &ScsiCompletion) -> Option<Result<(), CommandError>> {
    let ScsiCompletion { status, host_status, sense } = completion;
    let (sense_key, code, qualifier) = match sense[..] {
        [format, key, code, qualifier, ..] if format & 0x7e == 0x72 => (key & 0xf, code, qualifier),
        [_, _, key, _, _, _, _, _, _, _, _, _, code, qualifier, ..] => (key & 0xf, code, qualifier),
        _ => (0, 0, 0),
    };
    // Some kernels set a host status beside a conflict or a check condition, so the disk's status comes first.
    Some(match (*status, sense_key, *host_status) {
        (STATUS_RESERVATION_CONFLICT, _, _) => Err(CommandError::Conflict),
        (STATUS_CHECK_CONDITION, SENSE_ILLEGAL_REQUEST, _) => Err(CommandError::Unsupported),
        (STATUS_CHECK_CONDITION, SENSE_UNIT_ATTENTION, _) | (STATUS_BUSY, _, _) => return None,
        (_, _, HOST_TRANSPORT_DISRUPTED) => return None,
        (STATUS_GOOD, _, 0) | (STATUS_CHECK_CONDITION, SENSE_RECOVERED_ERROR, 0) => Ok(()),
        (STATUS_CHECK_CONDITION, SENSE_NOT_READY, _) if code == COMMUNICATION_FAILURE => {
            let problem = "logical unit communication failure. A Linux target reports this if the directory `pr` is \
                           missing below the path in its /sys/kernel/config/target/dbroot";
            Err(CommandError::Failed(problem.to_owned()))
        }
        _ => Err(CommandError::Failed(format!(
            "SCSI status {status:#x}, host status {host_status:#x}, sense {sense_key:x}/{code:02x}/{qualifier:02x}"
        ))),
    })
}

/// What follows the header of a response, which gives its length.
fn payload(response: &[u8]) -> Result<&[u8], CommandError> {
    let payload = response.split_first_chunk::<8>().and_then(|([.., a, b, c, d], rest)| {
        rest.get(..u32::from_be_bytes([*a, *b, *c, *d]) as usize)
    });
    payload.ok_or_else(|| CommandError::Failed("the list of keys is too long".to_owned()))
}

/// The flag PTPL_A. The flag PTPL_C, in the byte before it, says only that the disk could persist.
fn is_persistence_active(capabilities: &[u8]) -> bool {
    capabilities.get(3).is_some_and(|flags| flags & 1 != 0)
}

fn parse_keys(response: &[u8]) -> Result<Vec<Key>, CommandError> {
    let (keys, _) = payload(response)?.as_chunks();
    Ok(keys.iter().map(|key| Key(u64::from_be_bytes(*key))).collect())
}

fn parse_reservation(response: &[u8]) -> Result<Option<Reservation>, CommandError> {
    let payload = payload(response)?;
    if payload.is_empty() {
        return Ok(None);
    }
    let (Some(key), Some(scope_and_type)) = (payload.first_chunk(), payload.get(13)) else {
        return Err(CommandError::Failed(
            "the description of the reservation is cut off".to_owned(),
        ));
    };
    let kind = match scope_and_type & 0xf {
        WRITE_EXCLUSIVE => ReservationType::WriteExclusive,
        WRITE_EXCLUSIVE_REGISTRANTS_ONLY => ReservationType::RegistrantsOnly,
        _ => ReservationType::Other,
    };
    Ok(Some(Reservation { key: Key(u64::from_be_bytes(*key)), kind }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_read_up_to_their_length() {
        let mut response =
            vec![0, 0, 0, 9, 0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 5, 0, 0];
        response.extend([0xff; 8]);
        assert_eq!(parse_keys(&response), Ok(vec![Key(0x102), Key(0x5_0000)]));
        let expected = Reservation { key: Key(0x102), kind: ReservationType::RegistrantsOnly };
        assert_eq!(parse_reservation(&response), Ok(Some(expected)));
        response[7] = 0;
        assert_eq!(parse_reservation(&response), Ok(None));
        response[7] = 8;
        parse_reservation(&response).unwrap_err();
        response[7] = 200;
        parse_keys(&response).unwrap_err();
    }

    #[test]
    fn unit_attentions_are_retried_in_both_sense_formats() {
        let checked = |sense: &[u8]| {
            final_outcome(&ScsiCompletion { status: 2, host_status: 0, sense: sense.to_vec() })
        };
        assert_eq!(checked(&[0x72, 6, 0x2a, 5]), None);
        assert_eq!(checked(&[0xf0, 0, 6, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0x29, 0]), None);
        assert_eq!(checked(&[0x72, 5, 0x20, 0]), Some(Err(CommandError::Unsupported)));
        assert!(matches!(checked(&[]), Some(Err(CommandError::Failed(_)))));
    }

    #[test]
    fn a_failed_transport_is_no_success_and_no_conflict() {
        let outcome = |status, host_status| {
            final_outcome(&ScsiCompletion { status, host_status, sense: Vec::new() })
        };
        assert_eq!(outcome(0, 0), Some(Ok(())));
        assert_eq!(outcome(0x18, 0x11), Some(Err(CommandError::Conflict)));
        assert!(matches!(outcome(0, 0x0f), Some(Err(CommandError::Failed(_)))));
    }

    #[test]
    fn one_working_path_is_enough_unless_another_is_refused() {
        let down = || Err(CommandError::Failed("down".to_owned()));
        assert_eq!(combine(vec![down(), Ok(()), down()]), Ok(()));
        assert_eq!(combine(vec![Ok(()), Err(CommandError::Conflict)]), Err(CommandError::Conflict));
        assert_eq!(combine(vec![down()]), down());
    }

    #[test]
    fn a_disk_that_only_could_persist_its_keys_is_not_persistent() {
        assert!(is_persistence_active(&[0, 8, 1, 0x81]));
        assert!(!is_persistence_active(&[0, 8, 1, 0x80]));
    }
}
