//! The AES keys that Kerberos derives from a password, and encryption with such a key (RFC 3962).

pub mod check;

use std::num::NonZeroU32;

use aes::cipher::consts::U16;
use aes::cipher::{BlockCipherEncrypt, BlockSizeUser, KeyInit};
use aes::{Aes128, Aes256};
use ring::{hmac, pbkdf2};
use zeroize::Zeroizing;

/// Number of iterations, unless a Kerberos server tells its clients another one.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();
/// The word "kerberos", folded to the length of a block (RFC 3961 5.1).
const FOLDED: [u8; 16] = *b"kerberos\x7b\x9b\x5b\x2b\x93\x13\x2b\x93";
/// The constants for Ke and Ki of key usage 1, the timestamp of an AS-REQ, folded to the length of a block (RFC 3961 5.3).
const TIMESTAMP_ENCRYPTION: [u8; 16] = 0xae2c160b04ad5006ab55aad56a80355a_u128.to_be_bytes();
const TIMESTAMP_INTEGRITY: [u8; 16] = 0x5b582c160a5aa80556ab55aad5402ab5_u128.to_be_bytes();
const BLOCK_BYTES: usize = 16;
/// Length of HMAC-SHA1-96.
const CHECKSUM_BYTES: usize = 12;

/// Returns a salt, which should be random, followed by the AES-128 key and the AES-256 key of a password. The salt of
/// Kerberos is the text of its hexadecimal digits.
pub fn kerberos_keys(password: &str, salt: u128) -> Zeroizing<Vec<u8>> {
    let text = format!("{salt:032x}");
    let mut keys = Zeroizing::new(salt.to_be_bytes().to_vec());
    keys.extend_from_slice(&*aes128_key(password, &text, ITERATIONS));
    keys.extend_from_slice(&*aes256_key(password, &text, ITERATIONS));
    keys
}

fn aes128_key(password: &str, salt: &str, iterations: NonZeroU32) -> Zeroizing<[u8; 16]> {
    let mut key = Zeroizing::new([0; 16]);
    stretch(password, salt, iterations, &mut *key);
    let cipher = Aes128::new((&*key).into());
    derive_key(&cipher, FOLDED, &mut *key);
    key
}

fn aes256_key(password: &str, salt: &str, iterations: NonZeroU32) -> Zeroizing<[u8; 32]> {
    let mut key = Zeroizing::new([0; 32]);
    stretch(password, salt, iterations, &mut *key);
    let cipher = Aes256::new((&*key).into());
    derive_key(&cipher, FOLDED, &mut *key);
    key
}

fn stretch(password: &str, salt: &str, iterations: NonZeroU32, key: &mut [u8]) {
    let salt = salt.as_bytes();
    let password = password.as_bytes();
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, iterations, salt, password, key);
}

/// DK (RFC 3961 5.1): the folded constant encrypted, then the result encrypted again, until the key is full.
fn derive_key<C>(cipher: &C, constant: [u8; 16], key: &mut [u8])
where
    C: BlockCipherEncrypt + BlockSizeUser<BlockSize = U16>,
{
    let mut block = constant.into();
    for part in key.chunks_mut(BLOCK_BYTES) {
        cipher.encrypt_block(&mut block);
        part.copy_from_slice(&block);
    }
}

/// Encrypts the timestamp of an AS-REQ (RFC 3961 5.3). `confounder` must be random. None unless `encryption` is
/// aes128-cts-hmac-sha1-96 or aes256-cts-hmac-sha1-96, and the key has its length.
fn encrypt_timestamp(
    encryption: u16,
    key: &[u8],
    confounder: [u8; 16],
    timestamp: &[u8],
) -> Option<Vec<u8>> {
    let plaintext = [&confounder, timestamp].concat();
    match encryption {
        17 => encrypt::<Aes128>(key, &plaintext),
        18 => encrypt::<Aes256>(key, &plaintext),
        _ => None,
    }
}

/// CBC with ciphertext stealing (RFC 3962 5), followed by the checksum. The plaintext is longer than a block.
fn encrypt<C>(key: &[u8], plaintext: &[u8]) -> Option<Vec<u8>>
where
    C: KeyInit + BlockCipherEncrypt + BlockSizeUser<BlockSize = U16>,
{
    let base = C::new_from_slice(key).ok()?;
    let mut derived = Zeroizing::new(vec![0; key.len()]);
    derive_key(&base, TIMESTAMP_ENCRYPTION, &mut derived);
    let cipher = C::new_from_slice(&derived).ok()?;
    let mut blocks: Vec<[u8; BLOCK_BYTES]> = Vec::new();
    for part in plaintext.chunks(BLOCK_BYTES) {
        let mut chained = blocks.last().copied().unwrap_or_default();
        chained.iter_mut().zip(part).for_each(|(byte, plain)| *byte ^= plain);
        let mut block = chained.into();
        cipher.encrypt_block(&mut block);
        blocks.push(block.into());
    }
    let count = blocks.len();
    blocks.swap(count.checked_sub(2)?, count - 1);
    let mut ciphertext = blocks.concat();
    ciphertext.truncate(plaintext.len());

    derive_key(&base, TIMESTAMP_INTEGRITY, &mut derived);
    let integrity_key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &derived);
    ciphertext.extend(&hmac::sign(&integrity_key, plaintext).as_ref()[..CHECKSUM_BYTES]);
    Some(ciphertext)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::vectors::hex;

    /// RFC 3962, appendix B.
    #[test]
    fn published_values() {
        let iterations = NonZeroU32::new(1_200).unwrap();
        let salt = "ATHENA.MIT.EDUraeburn";
        let short: [u8; 16] = hex("4c01cd46d632d01e6dbe230a01ed642a");
        assert_eq!(*aes128_key("password", salt, iterations), short);
        let long: [u8; 32] =
            hex("55a6ac740ad17b4846941051e1e8b0a7548d93b0ab30a8bc3ff16280382b8c2a");
        assert_eq!(*aes256_key("password", salt, iterations), long);
    }

    /// The expected values were computed with impacket.
    #[test]
    fn timestamps_are_encrypted_as_by_another_implementation() {
        let key: Vec<u8> = (0..32).collect();
        let timestamp = b"\x30\x13\xa0\x11\x18\x0f19700102000001Z";
        let short: [u8; 49] = hex(
            "22a7857298e7a68bb7dc85b211ff7a1f9807d53a4f3854c8aa09bd9df911fe89d6bdb4bab646fb0272eab5f1c41917e4c2",
        );
        assert_eq!(encrypt_timestamp(17, &key[..16], [7; 16], timestamp).unwrap(), short);
        let long: [u8; 49] = hex(
            "c0de0fc72a3979d6b1e6b1442f9d6a35527b0e1bebac0075c7552391041833c9f670393aa6dc30bf2c5f9d134fe0ea0361",
        );
        assert_eq!(encrypt_timestamp(18, &key, [7; 16], timestamp).unwrap(), long);
        assert_eq!(encrypt_timestamp(18, &key[..16], [7; 16], timestamp), None);
        assert_eq!(encrypt_timestamp(23, &key[..16], [7; 16], timestamp), None);
    }

    #[test]
    fn the_keys_follow_their_salt() {
        let keys = kerberos_keys("password", 7);
        assert_eq!((keys.len(), &keys[..16]), (64, &7u128.to_be_bytes()[..]));
        assert_ne!(keys[16..], kerberos_keys("password", 8)[16..]);
    }
}
