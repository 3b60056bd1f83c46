//! Message encryption ([MS-SMB2] 3.1.4.3, 3.1.5.1): authenticated and in place. The tag is
//! separate, in the signature field of the transform header.
//!
//! The associated data is the transform header from its nonce to its end, 32 bytes ([MS-SMB2]
//! 2.2.41). The nonce is read from there, so that the two cannot differ. The sender must use a
//! nonce that this key was never used with.

use core::fmt;

use aes::{Aes128, Aes256};
use ccm::aead::array::Array;
use ccm::aead::consts::{U11, U16};
use ccm::aead::{AeadCore, AeadInOut};
use ccm::{Ccm, KeyInit};

#[cfg(not(madsim))]
use super::gcm::GcmKey;
use super::secret::Key256;

type Aes128Ccm = Ccm<Aes128, U16, U11>;
type Aes256Ccm = Ccm<Aes256, U16, U11>;

/// Length of the transform header from Nonce to its end.
pub const ASSOCIATED_DATA: usize = 32;
/// Length of the tag, which is the transform header's Signature.
pub const TAG: usize = 16;

/// The ciphers of SMB2_ENCRYPTION_CAPABILITIES ([MS-SMB2] 2.2.3.1.2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cipher {
    /// AES-128-CCM: the only one of 3.0 and 3.0.2.
    Aes128Ccm,
    /// AES-128-GCM.
    Aes128Gcm,
    /// AES-256-CCM.
    Aes256Ccm,
    /// AES-256-GCM.
    Aes256Gcm,
}

impl Cipher {
    /// The cipher with this number, if there is one.
    pub const fn from_wire(id: u16) -> Option<Cipher> {
        match id {
            1 => Some(Cipher::Aes128Ccm),
            2 => Some(Cipher::Aes128Gcm),
            3 => Some(Cipher::Aes256Ccm),
            4 => Some(Cipher::Aes256Gcm),
            _ => None,
        }
    }

    /// The cipher's number.
    pub const fn to_wire(self) -> u16 {
        match self {
            Cipher::Aes128Ccm => 1,
            Cipher::Aes128Gcm => 2,
            Cipher::Aes256Ccm => 3,
            Cipher::Aes256Gcm => 4,
        }
    }

    /// How many of the 16 bytes of the Nonce field the cipher uses. The others are zero.
    pub const fn nonce_len(self) -> usize {
        match self {
            Cipher::Aes128Ccm | Cipher::Aes256Ccm => 11,
            Cipher::Aes128Gcm | Cipher::Aes256Gcm => 12,
        }
    }

    /// Length of its key in bytes.
    pub const fn key_len(self) -> usize {
        match self {
            Cipher::Aes128Ccm | Cipher::Aes128Gcm => 16,
            Cipher::Aes256Ccm | Cipher::Aes256Gcm => 32,
        }
    }
}

/// The message was not encrypted with this key, or was changed in transit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the encrypted message does not authenticate")]
pub struct OpenError;

/// A cipher with its key. The nonce is at the beginning of the associated data.
pub(super) trait MessageCipher: Send + Sync {
    /// Encrypts `data` in place, and returns the tag.
    fn seal(&self, associated: &[u8; ASSOCIATED_DATA], data: &mut [u8]) -> [u8; TAG];

    /// Decrypts `data` in place if `tag` authenticates `data` and `associated`.
    fn open(
        &self,
        associated: &[u8; ASSOCIATED_DATA],
        data: &mut [u8],
        tag: &[u8; TAG],
    ) -> Result<(), OpenError>;
}

/// An encryption key of one direction, prepared for use. Preparing it takes time, so it should be
/// kept as long as the session exists.
pub struct EncryptionKey {
    cipher: Cipher,
    key: Box<dyn MessageCipher>,
}

impl EncryptionKey {
    /// Prepares `key` for `cipher`, which uses as many bytes of it as it needs.
    pub fn new(cipher: Cipher, key: &Key256) -> EncryptionKey {
        let long = key.expose();
        let (short, _) = long.split_first_chunk::<16>().expect("32 bytes have 16");
        let key: Box<dyn MessageCipher> = match cipher {
            Cipher::Aes128Ccm => Box::new(Aes128Ccm::new(&(*short).into())),
            Cipher::Aes256Ccm => Box::new(Aes256Ccm::new(&(*long).into())),
            #[cfg(not(madsim))]
            Cipher::Aes128Gcm => Box::new(GcmKey::new(short)),
            #[cfg(not(madsim))]
            Cipher::Aes256Gcm => Box::new(GcmKey::new(long)),
            #[cfg(madsim)]
            Cipher::Aes128Gcm => Box::new(aes_gcm::Aes128Gcm::new(&(*short).into())),
            #[cfg(madsim)]
            Cipher::Aes256Gcm => Box::new(aes_gcm::Aes256Gcm::new(&(*long).into())),
        };
        EncryptionKey { cipher, key }
    }

    /// The cipher for which the key was prepared.
    pub fn cipher(&self) -> Cipher {
        self.cipher
    }

    /// Encrypts `data` in place, and returns the tag.
    ///
    /// # Panics
    /// If `data` is 4 GiB or longer. No frame can be that long, and the ciphers accept everything shorter.
    #[must_use]
    pub fn seal(&self, associated: &[u8; ASSOCIATED_DATA], data: &mut [u8]) -> [u8; TAG] {
        self.key.seal(associated, data)
    }

    /// Decrypts `data` in place if `tag` authenticates `data` and `associated`. On failure, `data` is useless.
    pub fn open(
        &self,
        associated: &[u8; ASSOCIATED_DATA],
        data: &mut [u8],
        tag: &[u8; TAG],
    ) -> Result<(), OpenError> {
        self.key.open(associated, data, tag)
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKey({:?})", self.cipher)
    }
}

/// The first bytes of the header's Nonce field, as many as the cipher uses.
fn nonce<A: AeadCore>(associated: &[u8; ASSOCIATED_DATA]) -> Array<u8, A::NonceSize> {
    Array::from_fn(|position| associated[position])
}

impl<A> MessageCipher for A
where
    A: AeadInOut<TagSize = U16> + Send + Sync,
{
    fn seal(&self, associated: &[u8; ASSOCIATED_DATA], data: &mut [u8]) -> [u8; TAG] {
        self.encrypt_inout_detached(&nonce::<A>(associated), associated, data.into())
            .expect("a frame is shorter than the cipher's limit")
            .into()
    }

    fn open(
        &self,
        associated: &[u8; ASSOCIATED_DATA],
        data: &mut [u8],
        tag: &[u8; TAG],
    ) -> Result<(), OpenError> {
        let nonce = nonce::<A>(associated);
        let tag = (*tag).into();
        self.decrypt_inout_detached(&nonce, associated, data.into(), &tag).map_err(|_| OpenError)
    }
}

#[cfg(test)]
mod tests {
    use aes_gcm::{Aes128Gcm, Aes256Gcm};
    use proptest::prelude::*;

    use super::*;
    use crate::crypto::vectors::{hex, hex_vec};

    /// Test case 4 of the GCM specification, as NIST adopted it. Shows that the library implements this algorithm.
    #[test]
    fn nist_vector() {
        let key = Aes128Gcm::new(&hex("feffe9928665731c6d6a8f9467308308").into());
        let mut data = hex_vec(
            "d9313225f88406e5a55909c5aff5269a 86a7a9531534f7da2e4c303d8a318a72
             1c3c0c95956809532fcf0e2449a6b525 b16aedf5aa0de657ba637b39",
        );
        let tag = key
            .encrypt_inout_detached(
                &hex("cafebabefacedbaddecaf888").into(),
                &hex::<20>("feedfacedeadbeeffeedfacedeadbeefabaddad2"),
                data.as_mut_slice().into(),
            )
            .unwrap();
        assert_eq!(
            data,
            hex_vec(
                "42831ec2217774244b7221b784d0d49c e3aa212f2c02a4e035c17e2329aca12e
                 21d514b25466931c7d8f6a5aac84aa05 1ba30b396a0aac973d58e091"
            )
        );
        assert_eq!(tag[..], hex::<16>("5bc94fbc3221a5db94fae95ae7121a47")[..]);
    }

    /// The WRITE of Microsoft's published 3.0 example, with the key that is derived there.
    #[test]
    fn published_ccm_request() {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&hex::<16>("261B72350558F2E9DCF613070383EDBF"));
        let key = EncryptionKey::new(Cipher::Aes128Ccm, &Key256::new(key));
        let associated = hex("66E69A111892584FB5ED524A744DA3EE87000000000001001100001400E40800");
        let plain = hex_vec(
            "FE534D4240000100000000000900400008000000000000000400000000000000
             FFFE0000010000001100001400E4080000000000000000000000000000000000
             3100700017000000000000000000000015010000390000020100000039020000
             00000000000000007000000000000000536D623320656E6372797074696F6E20
             74657374696E67",
        );
        let mut data = plain.clone();
        let tag = key.seal(&associated, &mut data);
        assert_eq!(tag, hex("81A286535415445DAE393921E44FA42E"));
        assert_eq!(data[..16], hex::<16>("25C8FEE16605A437832D1CD52DA9F464"));
        assert_eq!(key.open(&associated, &mut data, &tag), Ok(()));
        assert_eq!(data, plain);
    }

    /// Each cipher over the same bytes, computed by an independent program.
    #[test]
    fn known_answers() {
        let key = Key256::new(core::array::from_fn(|i| i as u8));
        let associated: [u8; 32] = core::array::from_fn(|i| 0x40 + i as u8);
        for (cipher, text, tag) in KNOWN {
            let mut data: [u8; 20] = core::array::from_fn(|i| 0x80 + i as u8);
            let key = EncryptionKey::new(cipher, &key);
            assert_eq!(key.seal(&associated, &mut data), hex(tag), "{cipher:?}");
            assert_eq!(data, hex(text), "{cipher:?}");
        }
    }

    const KNOWN: [(Cipher, &str, &str); 4] = [
        (
            Cipher::Aes128Ccm,
            "79c06ff40dbbb80fa227f5335c9d4f2a5c97e8a9",
            "205cce06ffcbaedd6144f70efcd1db6c",
        ),
        (
            Cipher::Aes128Gcm,
            "b9a8eb49e9ce7f370430c99472aaf377dcec2bf8",
            "9988c87206368f10197081ce091183fc",
        ),
        (
            Cipher::Aes256Ccm,
            "f58cf1298f6f04b3e25142000d29c4bf180a75d9",
            "a71c4cc9d2f0032dfea3d6a04106190f",
        ),
        (
            Cipher::Aes256Gcm,
            "62382ca0a2b90184454d9dbd17e99dd4e957c0cf",
            "001f1a320f49a49a52ac882fe11d3edd",
        ),
    ];

    const ALL: [Cipher; 4] =
        [Cipher::Aes128Ccm, Cipher::Aes128Gcm, Cipher::Aes256Ccm, Cipher::Aes256Gcm];

    #[test]
    fn numbers_and_sizes() {
        for cipher in ALL {
            assert_eq!(Cipher::from_wire(cipher.to_wire()), Some(cipher));
            assert_eq!(EncryptionKey::new(cipher, &Key256::new([1; 32])).cipher(), cipher);
        }
        assert_eq!(ALL.map(Cipher::to_wire), [1, 2, 3, 4]);
        assert_eq!((Cipher::from_wire(0), Cipher::from_wire(5)), (None, None));
        assert_eq!(ALL.map(Cipher::nonce_len), [11, 12, 11, 12]);
    }

    #[test]
    fn round_trip_and_tampering() {
        ALL.into_iter().for_each(round_trip);
    }

    fn round_trip(cipher: Cipher) {
        let key = EncryptionKey::new(cipher, &Key256::new([1; 32]));
        let associated: [u8; 32] = core::array::from_fn(|i| i as u8);
        let plain: Vec<u8> = (0..1000).map(|i| i as u8).collect();
        let mut data = plain.clone();
        let tag = key.seal(&associated, &mut data);
        assert_ne!(data, plain);

        let open = |associated: &[u8; 32], sealed: &[u8], tag: &[u8; 16]| {
            key.open(associated, &mut sealed.to_vec(), tag)
        };
        for bit in [0, 100, 255] {
            let mut other = associated;
            other[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(&other, &data, &tag), Err(OpenError));
        }
        let mut wrong_tag = tag;
        wrong_tag[15] ^= 0x80;
        assert_eq!(open(&associated, &data, &wrong_tag), Err(OpenError));
        assert_eq!(open(&associated, &data[1..], &tag), Err(OpenError));

        assert_eq!(key.open(&associated, &mut data, &tag), Ok(()));
        assert_eq!(data, plain);
    }

    /// Checks that `key` and `reference` encrypt alike, decrypt what the other one encrypted, and refuse it once
    /// bit `changed` of associated data, ciphertext and tag is different.
    fn compare(
        key: &EncryptionKey,
        reference: &dyn MessageCipher,
        associated: [u8; 32],
        plain: &[u8],
        changed: usize,
    ) -> Result<(), TestCaseError> {
        let mut sealed = plain.to_vec();
        let mut expected = plain.to_vec();
        let tag = key.seal(&associated, &mut sealed);
        prop_assert_eq!(tag, reference.seal(&associated, &mut expected));
        prop_assert!(sealed == expected, "{} bytes are encrypted differently", plain.len());

        let mut opened = sealed.clone();
        prop_assert_eq!(key.open(&associated, &mut opened, &tag), Ok(()));
        prop_assert!(opened == plain, "{} bytes are decrypted differently", plain.len());
        prop_assert_eq!(reference.open(&associated, &mut expected, &tag), Ok(()));

        let mut whole = [&associated[..], &sealed, &tag].concat();
        let bit = changed % (8 * whole.len());
        whole[bit / 8] ^= 1 << (bit % 8);
        let (associated, rest) = whole.split_first_chunk_mut().unwrap();
        let (data, tag) = rest.split_last_chunk_mut().unwrap();
        prop_assert_eq!(reference.open(associated, &mut data.to_vec(), tag), Err(OpenError));
        prop_assert_eq!(key.open(associated, data, tag), Err(OpenError));
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn gcm_equals_its_reference(
            key: [u8; 32],
            associated: [u8; 32],
            plain in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..300),
                prop::collection::vec(any::<u8>(), 0..=70_000),
            ],
            changed: usize,
        ) {
            let short: [u8; 16] = *key.first_chunk().unwrap();
            let references: [(Cipher, Box<dyn MessageCipher>); 2] = [
                (Cipher::Aes128Gcm, Box::new(Aes128Gcm::new(&short.into()))),
                (Cipher::Aes256Gcm, Box::new(Aes256Gcm::new(&key.into()))),
            ];
            for (cipher, reference) in references {
                let key = EncryptionKey::new(cipher, &Key256::new(key));
                compare(&key, &*reference, associated, &plain, changed)?;
            }
        }
    }
}
