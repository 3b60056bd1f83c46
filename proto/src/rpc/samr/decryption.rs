//! Decrypts a new password, and verifies that its sender knows the old one ([MS-SAMR] 3.2.2).

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aes::Aes256;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use des::Des;
use rc4::{Rc4, StreamCipher};
use ring::{hmac, pbkdf2};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::password_change::{EncryptedPassword, PASSWORD_BYTES};
use crate::auth::ntlmv2::NtHash;
use crate::wire::Reader;

/// Valid numbers of iterations of PBKDF2 ([MS-SAMR] 3.2.2.5).
const ITERATIONS: RangeInclusive<u32> = 5_000..=1_000_000;
const ENCRYPTION_LABEL: &[u8] = b"Microsoft SAM encryption key AEAD-AES-256-CBC-HMAC-SHA512 16\0";
const MAC_LABEL: &[u8] = b"Microsoft SAM MAC key AEAD-AES-256-CBC-HMAC-SHA512 16\0";

impl EncryptedPassword {
    /// The new password. None if the sender has used another old one, or the new one is not valid
    /// UTF-16. May take a second of CPU time.
    pub fn decrypt(&self, old: &NtHash) -> Option<Zeroizing<String>> {
        match self {
            EncryptedPassword::Rc4 { ciphertext, proof } => {
                let password = decrypt_rc4(old, ciphertext)?;
                let expected = encrypt_hash(old, &NtHash::of_password(&password));
                bool::from(expected[..].ct_eq(&proof[..])).then_some(password)
            }
            EncryptedPassword::Aes { ciphertext, mac, salt, iterations } => {
                let key = content_key(old, salt, *iterations)?;
                let mac_key = hmac::sign(&key, MAC_LABEL);
                let mac_key = hmac::Key::new(hmac::HMAC_SHA512, mac_key.as_ref());
                // The version comes first, and its length last.
                let signed = [&[1][..], &salt[..], &ciphertext[..], &[1][..]].concat();
                hmac::verify(&mac_key, &signed, mac).ok()?;
                decrypt_aes(&hmac::sign(&key, ENCRYPTION_LABEL).as_ref()[..32], salt, ciphertext)
            }
        }
    }
}

/// The password is at the end of its buffer, and its length follows ([MS-SAMR] 2.2.6.21).
fn decrypt_rc4(old: &NtHash, ciphertext: &[u8]) -> Option<Zeroizing<String>> {
    let mut plaintext = Zeroizing::new(ciphertext.to_vec());
    let mut cipher: Rc4 = Rc4::new_from_slice(old.expose()).ok()?;
    cipher.apply_keystream(&mut plaintext);
    let (buffer, length) = plaintext.split_last_chunk::<4>()?;
    let start = buffer.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
    decode_text(&buffer[start..])
}

/// Encrypts each half of a hash with seven bytes of another one ([MS-SAMR] 2.2.11.1).
fn encrypt_hash(hash: &NtHash, key: &NtHash) -> [u8; 16] {
    let mut encrypted = *hash.expose();
    for (half, key) in encrypted.as_chunks_mut::<8>().0.iter_mut().zip(key.expose().chunks(7)) {
        let bits = key.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        // DES ignores the lowest bit of each byte.
        let key: [u8; 8] = std::array::from_fn(|at| ((bits >> (49 - 7 * at)) << 1) as u8);
        Des::new((&key).into()).encrypt_block(half.into());
    }
    encrypted
}

fn content_key(old: &NtHash, salt: &[u8], iterations: u64) -> Option<hmac::Key> {
    let iterations = u32::try_from(iterations).ok().filter(|count| ITERATIONS.contains(count));
    let iterations = NonZeroU32::new(iterations?)?;
    let mut key = Zeroizing::new([0; 16]);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, iterations, salt, old.expose(), &mut *key);
    Some(hmac::Key::new(hmac::HMAC_SHA512, &*key))
}

/// CBC. The length comes first, and the password is at the start of its buffer ([MS-SAMR] 2.2.6.32).
fn decrypt_aes(key: &[u8], iv: &[u8; 16], ciphertext: &[u8]) -> Option<Zeroizing<String>> {
    let cipher = Aes256::new_from_slice(key).ok()?;
    let mut plaintext = Zeroizing::new(ciphertext.to_vec());
    let (blocks, []) = plaintext.as_chunks_mut::<16>() else { return None };
    for block in blocks {
        cipher.decrypt_block(block.into());
    }
    for (byte, previous) in plaintext.iter_mut().zip(iv.iter().chain(ciphertext)) {
        *byte ^= previous;
    }
    let (length, rest) = plaintext.split_first_chunk::<2>()?;
    decode_text(rest.get(..PASSWORD_BYTES)?.get(..usize::from(u16::from_le_bytes(*length)))?)
}

fn decode_text(utf16: &[u8]) -> Option<Zeroizing<String>> {
    Reader::new(utf16).utf16(utf16.len()).ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// OldNtOwfEncryptedWithNewNt of [MS-SAMR] 4.3.
    const PROOF: [u8; 16] = 0xda39846427f5e6c9482c8fe9b33a1607_u128.to_be_bytes();

    #[test]
    fn rc4_needs_the_old_password_and_an_unchanged_new_one() {
        let old = NtHash::of_password("OLDPASSWORD");
        let new: Vec<u8> = "NEWPASSWORD".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let start = PASSWORD_BYTES - new.len();
        let mut ciphertext = [0; PASSWORD_BYTES + 4];
        ciphertext[start..PASSWORD_BYTES].copy_from_slice(&new);
        ciphertext[PASSWORD_BYTES] = new.len() as u8;
        Rc4::new_from_slice(old.expose()).unwrap().apply_keystream(&mut ciphertext);
        let sent = |ciphertext| EncryptedPassword::Rc4 { ciphertext, proof: PROOF };
        assert_eq!(*sent(ciphertext).decrypt(&old).unwrap(), "NEWPASSWORD");
        assert!(sent(ciphertext).decrypt(&NtHash::of_password("other")).is_none());
        for at in start..ciphertext.len() {
            let mut changed = ciphertext;
            changed[at] ^= 1;
            assert!(sent(changed).decrypt(&old).is_none(), "byte {at}");
        }
    }

    #[test]
    fn the_work_that_a_client_can_demand_is_bounded() {
        let old = NtHash::of_password("old");
        assert!(content_key(&old, &[0; 16], 5_000).is_some());
        for iterations in [0, 4_999, 1_000_001, (1 << 32) + 5_000] {
            assert!(content_key(&old, &[0; 16], iterations).is_none());
        }
    }

    #[test]
    fn aes_needs_whole_blocks_and_a_whole_buffer() {
        for length in 0..528 {
            assert!(decrypt_aes(&[1; 32], &[2; 16], &vec![3; length]).is_none());
        }
    }
}
