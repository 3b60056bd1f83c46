//! The parts of librados and libcephfs that fencing needs.
//!
//! The libraries are loaded at run time, so that the program also runs on hosts without Ceph. Every call blocks, some of
//! them for as long as a Ceph daemon does not reply. This crate decides nothing.

mod functions;
mod metadata_client;
mod rados_client;

use std::ffi::{CStr, CString, c_char, c_int};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub use metadata_client::{MetadataClient, TrialFile};
pub use rados_client::RadosClient;

/// How a client connects to a Ceph cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CephClientSettings {
    /// Path of `ceph.conf`.
    pub config: PathBuf,
    /// The Ceph user, without `client.`.
    pub user: String,
    pub keyring: PathBuf,
    /// Limit for connecting, and for each request to a monitor or an OSD. Requests to a metadata server have none.
    pub timeout: Duration,
}

impl CephClientSettings {
    /// Overrides options of `ceph.conf` and of the monitors. `set` is the library's function for that.
    fn override_options(
        &self,
        mut set: impl FnMut(&CStr, &CStr) -> c_int,
    ) -> Result<(), CephError> {
        let seconds = self.timeout.as_secs().max(1).to_string();
        let keyring = self.keyring.to_string_lossy();
        let options = [
            (c"keyring", &*keyring),
            (c"client_mount_timeout", &seconds),
            (c"rados_mon_op_timeout", &seconds),
            (c"rados_osd_op_timeout", &seconds),
            // A monitor may have been on the host that was lost. By default, the client turns to another one after 30 s.
            (c"mon_client_ping_interval", "1"),
            (c"mon_client_ping_timeout", "3"),
            // The libraries' message about a malformed keyring quotes the key.
            (c"log_file", ""),
            (c"log_to_stderr", "false"),
            (c"err_to_stderr", "false"),
        ];
        for (name, value) in options {
            check_errno(set(name, &c_string(value)?))?;
        }
        // Only the primary OSD accepts writes, so the reply of a replica says nothing about the blocklist. A library
        // that does not know this option always asks the primary.
        match check_errno(set(c"rados_replica_read_policy", c"default")) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CephError {
    /// A library, or one of its functions, is missing.
    #[error("{0}")]
    Library(String),
    /// `detail` is the message of the Ceph daemon, and may be empty.
    #[error("{}{}{detail}", io::Error::from_raw_os_error(*errno), if detail.is_empty() { "" } else { ": " })]
    Call { errno: i32, detail: String },
}

impl CephError {
    /// The kind of the error number. A missing library is `Unsupported`.
    pub fn kind(&self) -> io::ErrorKind {
        match self {
            CephError::Library(_) => io::ErrorKind::Unsupported,
            CephError::Call { errno, .. } => io::Error::from_raw_os_error(*errno).kind(),
        }
    }
}

/// Converts the result of a function that returns a negative error number.
fn check_errno(result: c_int) -> Result<c_int, CephError> {
    match result {
        0.. => Ok(result),
        _ => Err(CephError::Call { errno: result.saturating_neg(), detail: String::new() }),
    }
}

fn c_string(text: &str) -> Result<CString, CephError> {
    const EINVAL: i32 = 22;
    CString::new(text).map_err(|error| CephError::Call { errno: EINVAL, detail: error.to_string() })
}

/// A buffer that a library allocates for the reply to a command.
struct ReplyBuffer {
    start: *mut c_char,
    length: usize,
    free: unsafe extern "C" fn(*mut c_char),
}

impl ReplyBuffer {
    fn new(free: unsafe extern "C" fn(*mut c_char)) -> ReplyBuffer {
        ReplyBuffer { start: std::ptr::null_mut(), length: 0, free }
    }

    fn to_text(&self) -> String {
        if self.start.is_null() {
            return String::new();
        }
        // SAFETY: the library has set both fields, and the bytes live until `self` is dropped.
        let bytes = unsafe { std::slice::from_raw_parts(self.start.cast(), self.length) };
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// The output of a command that returned `result`, or its error with the daemon's `message`.
    fn into_output(self, result: c_int, message: &ReplyBuffer) -> Result<String, CephError> {
        match result {
            0.. => Ok(self.to_text()),
            _ => Err(CephError::Call { errno: result.saturating_neg(), detail: message.to_text() }),
        }
    }
}

impl Drop for ReplyBuffer {
    fn drop(&mut self) {
        if !self.start.is_null() {
            // SAFETY: the library to which `free` belongs has allocated the buffer, and nothing refers to it any more.
            unsafe { (self.free)(self.start) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The read policy after the overrides, in a library that answers an attempt to set it with `result`.
    fn read_policy(result: c_int) -> Result<CString, CephError> {
        let settings = CephClientSettings {
            config: "/etc/ceph/ceph.conf".into(),
            user: "fence".to_owned(),
            keyring: "/etc/ceph/keyring".into(),
            timeout: Duration::from_secs(30),
        };
        let mut policy = c"balance".to_owned();
        settings.override_options(|name, value| {
            if name != c"rados_replica_read_policy" {
                return 0;
            }
            policy = value.to_owned();
            result
        })?;
        Ok(policy)
    }

    #[test]
    fn reads_go_to_the_primary_osd_or_the_client_does_not_connect() {
        let unknown_option = -2;
        let invalid_value = -22;
        assert_eq!(read_policy(0).as_deref(), Ok(c"default"));
        assert!(read_policy(unknown_option).is_ok());
        assert!(read_policy(invalid_value).is_err());
    }
}
