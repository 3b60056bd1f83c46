//! Errors, in the words of the library.

use std::ptr::null_mut;
use std::sync::Arc;

use crate::functions::{GssBuffer, GssFunctions, KERBEROS, MECHANISM_STATUS};
use crate::owned::OwnedBuffer;

/// Reason why the library cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
#[error("MIT krb5 is not available: {0}")]
pub struct GssLoadError(pub(crate) String);

/// Reason why a call failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct GssError {
    /// Error code of Kerberos; 0 if the reason is another one.
    pub code: u32,
    message: String,
    /// The KRB-ERROR for a client that expects a response. Empty if there is none.
    pub token: Vec<u8>,
}

/// KRB5KRB_AP_ERR_SKEW: the clocks of client and server differ too much.
pub const CLOCK_SKEW: u32 = 0x96C7_3A25;

/// KRB5KRB_AP_ERR_BADKEYVER: the keytab has other versions of the key.
pub const UNKNOWN_VERSION: u32 = 0x96C7_3A2C;

/// KRB5KRB_AP_ERR_NOT_US: no key fits, and the keytab does not have the ticket's name for the service.
const UNKNOWN_SERVICE: u32 = 0x96C7_3A23;

/// KRB5KRB_AP_ERR_TKT_EXPIRED and KRB5KRB_AP_ERR_TKT_NYV.
const OUTSIDE_LIFETIME: [u32; 2] = [0x96C7_3A20, 0x96C7_3A21];

/// KRB5KDC_ERR_PREAUTH_FAILED, and KRB5KRB_AP_ERR_BAD_INTEGRITY for an account without preauthentication.
const WRONG_KEY: [u32; 2] = [0x96C7_3A18, 0x96C7_3A1F];

impl GssError {
    pub(crate) fn without_status(message: &str) -> GssError {
        GssError { code: 0, message: message.to_owned(), token: Vec::new() }
    }

    /// Describes a status. The text of the mechanism is more precise than that of GSSAPI, but may be missing.
    pub(crate) fn from_status(functions: &Arc<GssFunctions>, major: u32, minor: u32) -> GssError {
        let kerberos = Some(minor).filter(|minor| *minor != 0);
        let message = kerberos.and_then(|minor| display_status(functions, minor, MECHANISM_STATUS));
        let message =
            message.or_else(|| display_status(functions, major, crate::functions::GSS_STATUS));
        let message = message.unwrap_or_else(|| format!("error {major:#x}, {minor:#x}"));
        GssError { code: minor, message, token: Vec::new() }
    }

    pub(crate) fn with_token(self, token: Vec<u8>) -> GssError {
        GssError { token, ..self }
    }

    /// True if the clocks of client and server differ too much.
    pub fn is_clock_skew(&self) -> bool {
        self.code == CLOCK_SKEW
    }

    /// True if the ticket is genuine, but has expired or is not valid yet.
    pub fn is_outside_lifetime(&self) -> bool {
        OUTSIDE_LIFETIME.contains(&self.code)
    }

    /// True if a client has tried to log on with a key that its account does not have.
    pub fn is_wrong_key(&self) -> bool {
        WRONG_KEY.contains(&self.code)
    }

    /// True if a newer keytab may have the key of the ticket. The library reports a missing version only for names that
    /// are spelt as in the keytab.
    pub fn is_key_missing(&self) -> bool {
        [UNKNOWN_VERSION, UNKNOWN_SERVICE].contains(&self.code)
    }
}

fn display_status(functions: &Arc<GssFunctions>, status: u32, kind: i32) -> Option<String> {
    let mut message = OwnedBuffer::new(functions);
    let mut minor = 0;
    let mut more = 0;
    // SAFETY: all pointers are valid for the call, and the OID is static.
    let result = unsafe {
        (functions.display_status)(&mut minor, status, kind, &KERBEROS, &mut more, message.slot())
    };
    let display_status = String::from_utf8_lossy(&message.to_vec()).into_owned();
    (!crate::is_error(result) && !display_status.is_empty()).then_some(display_status)
}

impl GssBuffer {
    /// An empty buffer, which the library fills.
    pub(crate) const EMPTY: GssBuffer = GssBuffer { length: 0, value: null_mut() };
}
