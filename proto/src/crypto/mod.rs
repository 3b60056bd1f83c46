//! The cryptography of all dialects: key derivation, pre-authentication integrity, signatures and
//! encryption, as functions over bytes.
//!
//! Nothing here draws random numbers, reads a clock or decides whether a message must be protected.
//! The caller provides nonces and message ids, and must make sure that they are unique.

mod batch_signing;
#[cfg(not(madsim))]
mod gcm;
mod gmac;
#[cfg(test)]
pub(crate) mod vectors;
#[cfg_attr(not(target_arch = "x86_64"), path = "no_wide_cbc.rs")]
mod wide_cbc;

pub mod encryption;
pub mod kdf;
pub mod preauth_hash;
pub mod secret;
pub mod session_key;
pub mod signing;

pub use batch_signing::{SIGNING_BATCH_MAX, SigningInput, sign_batch};
pub use encryption::{Cipher, EncryptionKey, OpenError};
pub use kdf::{CipherKeys, KeySchedule, SessionKeys, derive_key};
pub use preauth_hash::PreauthHash;
pub use secret::{Key128, Key256, Secret};
pub use session_key::SessionKey;
pub use signing::{Sender, SigningAlgorithm, SigningKey};
