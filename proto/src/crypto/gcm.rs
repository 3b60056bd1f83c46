//! AES-GCM through `ring`, whose assembly encrypts several blocks at a time while it authenticates others.
//!
//! Simulations use the portable implementation of `aes-gcm` instead. Tests compare the two.

use core::hint::black_box;

use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};

use super::encryption::{ASSOCIATED_DATA, MessageCipher, OpenError, TAG};

/// A key of AES-128-GCM or AES-256-GCM, prepared for use.
pub(super) struct GcmKey(LessSafeKey);

impl GcmKey {
    /// Prepares a key of 16 or 32 bytes.
    pub(super) fn new(key: &[u8]) -> GcmKey {
        GcmKey(prepare(key))
    }

    /// Encrypts `data` in place, and returns the tag.
    pub(super) fn encrypt(
        &self,
        nonce: [u8; NONCE_LEN],
        associated: &[u8],
        data: &mut [u8],
    ) -> [u8; TAG] {
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(associated), data);
        let tag = tag.expect("a frame is shorter than the cipher's limit");
        *tag.as_ref().first_chunk().expect("a tag has 16 bytes")
    }
}

impl MessageCipher for GcmKey {
    fn seal(&self, associated: &[u8; ASSOCIATED_DATA], data: &mut [u8]) -> [u8; TAG] {
        self.encrypt(nonce(associated), associated, data)
    }

    fn open(
        &self,
        associated: &[u8; ASSOCIATED_DATA],
        data: &mut [u8],
        tag: &[u8; TAG],
    ) -> Result<(), OpenError> {
        let nonce = Nonce::assume_unique_for_key(nonce(associated));
        let associated = Aad::from(associated);
        let tag = Tag::from(*tag);
        match self.0.open_in_place_separate_tag(nonce, associated, tag, data, 0..) {
            Ok(_) => Ok(()),
            Err(_) => Err(OpenError),
        }
    }
}

impl Drop for GcmKey {
    /// Overwrites the key with one of zeros, because `ring` does not wipe keys. This does not reach the
    /// copies that `ring` leaves on the stack while it prepares a key.
    fn drop(&mut self) {
        let length = self.0.algorithm().key_len();
        self.0 = prepare(&[0; 32][..length]);
        // Otherwise the compiler could omit the write, because nothing reads the key again.
        black_box(&self.0);
    }
}

fn prepare(key: &[u8]) -> LessSafeKey {
    let algorithm = if key.len() == AES_128_GCM.key_len() { &AES_128_GCM } else { &AES_256_GCM };
    LessSafeKey::new(UnboundKey::new(algorithm, key).expect("a key has 16 or 32 bytes"))
}

/// The first bytes of the transform header's Nonce field.
fn nonce(associated: &[u8; ASSOCIATED_DATA]) -> [u8; NONCE_LEN] {
    *associated.first_chunk().expect("32 bytes have 12")
}
