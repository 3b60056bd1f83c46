//! Arguments and results of the calls that change a password ([MS-SAMR] 3.1.5.10).

use core::fmt;

use super::Opnum;
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::status::NtStatus;
use crate::wire::DecodeError;

/// Room for a password, in bytes of UTF-16.
pub(super) const PASSWORD_BYTES: usize = 512;
/// The longest ciphertext of AES. Clients need 528 bytes.
const CIPHERTEXT_MAX: u32 = 2048;
/// SAM_PWD_CHANGE_PASSWORD_TOO_SHORT.
const REASON_TOO_SHORT: u32 = 1;

/// A new password, encrypted with the old one. `Debug` shows no bytes, because guesses of the old
/// password can be checked against them.
#[derive(Clone, PartialEq, Eq)]
pub enum EncryptedPassword {
    /// SAMPR_ENCRYPTED_USER_PASSWORD, and the old hash encrypted with the new one.
    Rc4 { ciphertext: [u8; PASSWORD_BYTES + 4], proof: [u8; 16] },
    /// SAMPR_ENCRYPTED_PASSWORD_AES.
    Aes { ciphertext: Vec<u8>, mac: [u8; 64], salt: [u8; 16], iterations: u64 },
}

impl fmt::Debug for EncryptedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            EncryptedPassword::Rc4 { .. } => "Rc4",
            EncryptedPassword::Aes { .. } => "Aes",
        })
    }
}

/// Arguments of SamrUnicodeChangePasswordUser2, 3 and 4. LAN Manager hashes are ignored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PasswordChange {
    opnum: Opnum,
    pub user: String,
    pub password: EncryptedPassword,
}

impl PasswordChange {
    pub(super) fn decode(r: &mut NdrReader<'_>, opnum: Opnum) -> Result<Self, DecodeError> {
        if r.pointer()? {
            let _server_name = r.unicode_string()?;
        }
        let user = r.unicode_string()?.trim_end_matches('\0').to_owned();
        let password = match opnum {
            Opnum::UNICODE_CHANGE_PASSWORD_USER4 => decode_aes(r)?,
            _ => EncryptedPassword::Rc4 { ciphertext: required(r)?, proof: required(r)? },
        };
        Ok(PasswordChange { opnum, user, password })
    }

    /// Encodes the results. PASSWORD_RESTRICTION means a password shorter than `length_min`.
    pub fn results(&self, status: NtStatus, length_min: u16) -> Vec<u8> {
        let mut w = NdrWriter::new();
        if self.opnum == Opnum::UNICODE_CHANGE_PASSWORD_USER3 {
            let is_too_short = status == NtStatus::PASSWORD_RESTRICTION;
            w.pointer(is_too_short);
            if is_too_short {
                // DOMAIN_PASSWORD_INFORMATION: no history, properties, maximum or minimum age.
                w.u16(length_min);
                w.u16(0);
                w.u32(0);
                w.bytes(&i64::MIN.to_le_bytes());
                w.bytes(&[0; 8]);
            }
            w.pointer(is_too_short);
            if is_too_short {
                w.u32(REASON_TOO_SHORT);
                // The name of the filter that has refused the password.
                w.unicode("");
                w.characters("");
            }
        }
        w.u32(status.0);
        w.finish()
    }
}

/// Reads a pointer that must not be null, and its bytes.
fn required<const N: usize>(r: &mut NdrReader<'_>) -> Result<[u8; N], DecodeError> {
    if r.pointer()? { r.bytes() } else { Err(DecodeError::Value) }
}

fn decode_aes(r: &mut NdrReader<'_>) -> Result<EncryptedPassword, DecodeError> {
    r.align(8);
    let mac = r.bytes()?;
    let salt = r.bytes()?;
    let length = r.u32()?;
    if !r.pointer()? || length > CIPHERTEXT_MAX {
        return Err(DecodeError::Length);
    }
    let iterations = u64::from_le_bytes(r.bytes()?);
    let ciphertext = r.sized_octets(length)?.to_vec();
    Ok(EncryptedPassword::Aes { ciphertext, mac, salt, iterations })
}
