//! Asks a Kerberos server whether a key is still that of an account, by an AS-REQ with an encrypted timestamp (RFC 4120
//! 5.2.7.2). The ticket in the answer is not used.

use crate::types::{DateTime, FileTime};
use crate::wire::DecodeError;

use super::encrypt_timestamp;
use crate::auth::kdc_time::{
    GENERALIZED_TIME, INTEGER, as_request, error_field, field, principal_name, small_integer,
};
use crate::auth::spnego::der::{self, element};

/// [APPLICATION 11]
const AS_REP: u8 = 0x6B;
/// Tag of the field with the error code in KRB-ERROR.
const ERROR_CODE: u8 = der::CONTEXT_0 + 6;
const NT_PRINCIPAL: u8 = 1;
const PA_ENC_TIMESTAMP: u8 = 2;
/// Error codes of RFC 4120 7.5.9.
const KDC_ERR_C_PRINCIPAL_UNKNOWN: u8 = 6;
const KDC_ERR_CLIENT_REVOKED: u8 = 18;
const KDC_ERR_PREAUTH_FAILED: u8 = 24;

/// A key of an account. The type has no `Debug`, so that the key is never printed.
#[derive(Clone, Copy)]
pub struct AccountKey<'a> {
    /// Name of the account without its realm, such as `FILES$`.
    pub account: &'a str,
    pub realm: &'a str,
    /// Encryption type (RFC 3961 8).
    pub encryption: u16,
    pub key: &'a [u8],
}

/// What a Kerberos server answers about a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyVerdict {
    Accepted,
    /// The account has another key.
    Outdated,
    AccountUnknown,
    AccountDisabled,
    /// The request has failed for a reason that says nothing about the key, such as clock skew.
    Inconclusive,
}

/// Encodes the request. `confounder` must be random. None unless the key is for AES with SHA-1.
pub fn key_check_request(
    key: AccountKey<'_>,
    now: FileTime,
    confounder: [u8; 16],
) -> Option<Vec<u8>> {
    let DateTime { year, month, day, hour, minute, second } = DateTime::of(now);
    let time = format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}Z");
    let time = element(GENERALIZED_TIME, &[time.as_bytes()]);
    let timestamp = element(der::SEQUENCE, &[&field(0, time)]);
    let ciphertext = encrypt_timestamp(key.encryption, key.key, confounder, &timestamp)?;
    let encrypted = element(
        der::SEQUENCE,
        &[
            &field(0, small_integer(key.encryption.try_into().ok()?)),
            &field(2, element(der::OCTET_STRING, &[&ciphertext])),
        ],
    );
    let preauthentication = element(
        der::SEQUENCE,
        &[
            &field(1, small_integer(PA_ENC_TIMESTAMP)),
            &field(2, element(der::OCTET_STRING, &[&encrypted])),
        ],
    );
    let client = principal_name(NT_PRINCIPAL, &[key.account]);
    Some(as_request(key.realm, client, Some(preauthentication)))
}

/// Decodes the answer to [`key_check_request`].
pub fn verdict_in(answer: &[u8]) -> Result<KeyVerdict, DecodeError> {
    if answer.first() == Some(&AS_REP) {
        return Ok(KeyVerdict::Accepted);
    }
    Ok(match der::only(error_field(answer, ERROR_CODE)?, INTEGER)? {
        [KDC_ERR_PREAUTH_FAILED] => KeyVerdict::Outdated,
        [KDC_ERR_C_PRINCIPAL_UNKNOWN] => KeyVerdict::AccountUnknown,
        [KDC_ERR_CLIENT_REVOKED] => KeyVerdict::AccountDisabled,
        _ => KeyVerdict::Inconclusive,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: u8) -> Vec<u8> {
        let fields = [field(0, small_integer(5)), field(6, small_integer(code))].concat();
        element(0x7E, &[&element(der::SEQUENCE, &[&fields])])
    }

    #[test]
    fn only_errors_about_the_account_count_against_a_key() {
        const KRB_AP_ERR_SKEW: u8 = 37;
        assert_eq!(verdict_in(&[AS_REP, 0]), Ok(KeyVerdict::Accepted));
        assert_eq!(verdict_in(&error(24)), Ok(KeyVerdict::Outdated));
        assert_eq!(verdict_in(&error(6)), Ok(KeyVerdict::AccountUnknown));
        assert_eq!(verdict_in(&error(18)), Ok(KeyVerdict::AccountDisabled));
        assert_eq!(verdict_in(&error(KRB_AP_ERR_SKEW)), Ok(KeyVerdict::Inconclusive));
        let answer = error(24);
        for length in 0..answer.len() {
            assert!(verdict_in(&answer[..length]).is_err(), "cut at {length}");
        }
    }
}
