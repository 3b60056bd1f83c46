//! Key derivation: SP800-108 in counter mode over HMAC-SHA256, with r = 32 ([MS-SMB2] 3.1.4.2),
//! and the keys of one session in each dialect ([MS-SMB2] 3.3.5.5.3).

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::encryption::Cipher;
use super::preauth_hash::PreauthHash;
use super::secret::{Key128, Key256, Secret};
use super::session_key::{HmacBlock, SessionKey};

/// Labels, each with its terminating null.
pub mod label {
    /// Session.SigningKey and Channel.SigningKey of 3.1.1.
    pub const SIGNING: &[u8] = b"SMBSigningKey\0";
    /// Key with which the client encrypts in 3.1.1.
    pub const CLIENT_TO_SERVER: &[u8] = b"SMBC2SCipherKey\0";
    /// Key with which the server encrypts in 3.1.1.
    pub const SERVER_TO_CLIENT: &[u8] = b"SMBS2CCipherKey\0";
    /// Session.ApplicationKey of 3.1.1.
    pub const APPLICATION: &[u8] = b"SMBAppKey\0";

    /// Session.SigningKey and Channel.SigningKey of 3.0 and 3.0.2.
    pub const SIGNING_3_0: &[u8] = b"SMB2AESCMAC\0";
    /// Keys with which both sides encrypt in 3.0 and 3.0.2.
    pub const CIPHER_3_0: &[u8] = b"SMB2AESCCM\0";
    /// Session.ApplicationKey of 3.0 and 3.0.2.
    pub const APPLICATION_3_0: &[u8] = b"SMB2APP\0";
}

/// Contexts of 3.0 and 3.0.2, which never change, with their terminating nulls.
mod context {
    pub const SIGNING: &[u8] = b"SmbSign\0";
    /// The blank is part of the context.
    pub const CLIENT_TO_SERVER: &[u8] = b"ServerIn \0";
    pub const SERVER_TO_CLIENT: &[u8] = b"ServerOut\0";
    pub const APPLICATION: &[u8] = b"SmbRpc\0";
}

/// How a dialect derives its keys from Session.SessionKey.
#[derive(Clone, Copy, Debug)]
pub enum KeySchedule<'a> {
    /// 2.0.2 and 2.1: the session key itself signs, and there is no encryption.
    Smb2,
    /// 3.0 and 3.0.2.
    Smb30,
    /// 3.1.1: with Session.PreauthIntegrityHashValue, which proves that both sides have seen the same messages.
    Smb311(&'a PreauthHash),
}

impl KeySchedule<'_> {
    /// Session.SigningKey. For a channel that is bound to a session, this is Channel.SigningKey,
    /// derived from the result of the channel's own authentication.
    pub fn signing_key(self, session_key: &Key128) -> Key128 {
        match self {
            KeySchedule::Smb2 => session_key.clone(),
            KeySchedule::Smb30 => derive_key(session_key, label::SIGNING_3_0, context::SIGNING),
            KeySchedule::Smb311(hash) => derive_key(session_key, label::SIGNING, hash.as_bytes()),
        }
    }

    fn application_key(self, session_key: &Key128) -> Key128 {
        match self {
            KeySchedule::Smb2 => session_key.clone(),
            KeySchedule::Smb30 => {
                derive_key(session_key, label::APPLICATION_3_0, context::APPLICATION)
            }
            KeySchedule::Smb311(hash) => {
                derive_key(session_key, label::APPLICATION, hash.as_bytes())
            }
        }
    }

    /// Only the long keys of 3.1.1 are derived from Session.FullSessionKey.
    fn cipher_keys(self, session_key: &SessionKey, cipher: Cipher) -> Option<CipherKeys> {
        let short = session_key.short();
        let derive = |label, context| match (cipher.key_len(), self) {
            (16, _) => lengthen(&derive_key(&short, label, context)),
            (_, KeySchedule::Smb311(_)) => derive_from(session_key.full(), label, context),
            _ => derive_key(&short, label, context),
        };
        let (client_to_server, server_to_client) = match self {
            KeySchedule::Smb2 => return None,
            KeySchedule::Smb30 => (
                derive(label::CIPHER_3_0, context::CLIENT_TO_SERVER),
                derive(label::CIPHER_3_0, context::SERVER_TO_CLIENT),
            ),
            KeySchedule::Smb311(hash) => (
                derive(label::CLIENT_TO_SERVER, hash.as_bytes()),
                derive(label::SERVER_TO_CLIENT, hash.as_bytes()),
            ),
        };
        Some(CipherKeys { cipher, client_to_server, server_to_client })
    }
}

/// Derives `N` bytes from `key`, at most 32, which one round of the counter yields. The length is part of the input.
pub fn derive_key<const N: usize>(key: &Key128, label: &[u8], context: &[u8]) -> Secret<N> {
    derive_from(SessionKey::from(key).full(), label, context)
}

fn derive_from<const N: usize>(key: &HmacBlock, label: &[u8], context: &[u8]) -> Secret<N> {
    const COUNTER: u32 = 1;
    const { assert!(N <= 32, "one round yields 32 bytes") };

    let mut mac = Hmac::<Sha256>::new(key.expose().into());
    mac.update(&COUNTER.to_be_bytes());
    mac.update(label);
    mac.update(&[0]);
    mac.update(context);
    mac.update(&(N as u32 * 8).to_be_bytes());
    let digest = mac.finalize().into_bytes();
    let mut output = [0; N];
    output.copy_from_slice(&digest[..N]);
    Secret::new(output)
}

fn lengthen(key: &Key128) -> Key256 {
    let mut long = [0; 32];
    long[..16].copy_from_slice(key.expose());
    Key256::new(long)
}

/// HMAC-SHA256 with a session's key.
pub(super) fn keyed(key: &Key128) -> Hmac<Sha256> {
    Hmac::<Sha256>::new(SessionKey::from(key).full().expose().into())
}

/// The keys of a session. A channel that is bound to it has a signing key of its own
/// ([`KeySchedule::signing_key`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionKeys {
    /// The key that signs in both directions.
    pub signing: Key128,
    /// The key for applications that ask for one.
    pub application: Key128,
    /// `None`: the session cannot encrypt.
    pub ciphers: Option<CipherKeys>,
}

/// Encryption keys of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CipherKeys {
    pub cipher: Cipher,
    /// Encrypts from client to server.
    pub client_to_server: Key256,
    /// Encrypts from server to client.
    pub server_to_client: Key256,
}

impl SessionKeys {
    /// Derives the keys of a session from the result of its authentication.
    pub fn derive(
        session_key: impl Into<SessionKey>,
        schedule: KeySchedule<'_>,
        cipher: Option<Cipher>,
    ) -> SessionKeys {
        let session_key = session_key.into();
        let short = session_key.short();
        SessionKeys {
            signing: schedule.signing_key(&short),
            application: schedule.application_key(&short),
            ciphers: cipher.and_then(|cipher| schedule.cipher_keys(&session_key, cipher)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::vectors::hex;

    fn first_half(key: &Key256) -> [u8; 16] {
        assert_eq!(key.expose()[16..], [0; 16], "a key of 128 bits");
        *key.expose().first_chunk().unwrap()
    }

    /// The worked example for dialect 3.1.1 that Microsoft published with the dialect.
    #[test]
    fn published_example() {
        let session_key = Key128::new(hex("270E1BA896585EEB7AF3472D3B4C75A7"));
        let preauth = PreauthHash::from_bytes(hex(concat!(
            "0DD13628CC3ED218EF9DF9772D436D0887AB9814BFAE63A80AA845F36909DB79",
            "28622DDDAD522D9751640A459762C5A9D6BB084CBB3CE6BDADEF5D5BCE3C6C01"
        )));
        let schedule = KeySchedule::Smb311(&preauth);
        let keys = SessionKeys::derive(&session_key, schedule, Some(Cipher::Aes128Gcm));
        assert_eq!(keys.signing.expose(), &hex("73FE7A9A77BEF0BDE49C650D8CCB5F76"));
        assert_eq!(keys.application.expose(), &hex("6D7AD7954E9EC61E907B4D473DC178FF"));
        let ciphers = keys.ciphers.unwrap();
        assert_eq!(first_half(&ciphers.client_to_server), hex("629BCBC54422A0F572B97F45989B6073"));
        assert_eq!(first_half(&ciphers.server_to_client), hex("E2AF0DCEFAC68DA71A0DFBD0D1350D74"));
        // The length is part of the derivation: a longer key does not begin with the shorter one.
        let long = SessionKeys::derive(&session_key, schedule, Some(Cipher::Aes256Gcm));
        let long = long.ciphers.unwrap().client_to_server;
        assert_eq!(long.expose(), &hex(LONG), "computed by an independent program");
    }

    const LONG: &str = "049c27fd8a340262e32c643dea2ba507af7a4c085fd2505aeffcbdeae6d6d8ab";

    /// [MS-SMB2] 3.3.5.5.3: only the keys of AES-256 in 3.1.1 follow from more than 16 bytes.
    #[test]
    fn a_longer_session_key_changes_only_the_keys_of_aes_256() {
        let hash = PreauthHash::default();
        let full = SessionKey::from_bytes(&[7; 32]);
        let cut = SessionKey::from_bytes(&[7; 16]);
        let keys = |key: Option<SessionKey>, schedule, cipher| {
            SessionKeys::derive(key.unwrap(), schedule, Some(cipher))
        };
        let differ = |schedule, cipher| {
            let full = keys(full.clone(), schedule, cipher);
            let cut = keys(cut.clone(), schedule, cipher);
            assert_eq!((&full.signing, &full.application), (&cut.signing, &cut.application));
            full.ciphers != cut.ciphers
        };
        assert!(differ(KeySchedule::Smb311(&hash), Cipher::Aes256Gcm));
        assert!(differ(KeySchedule::Smb311(&hash), Cipher::Aes256Ccm));
        assert!(!differ(KeySchedule::Smb311(&hash), Cipher::Aes128Gcm));
        assert!(!differ(KeySchedule::Smb30, Cipher::Aes128Ccm));
    }

    /// The examples that Microsoft published for 3.0.
    #[test]
    fn published_examples_of_3_0() {
        let session_key = Key128::new(hex("7CD451825D0450D235424E44BA6E78CC"));
        let signing = KeySchedule::Smb30.signing_key(&session_key);
        assert_eq!(signing.expose(), &hex("0B7E9C5CAC36C0F6EA9AB275298CEDCE"));

        let session_key = Key128::new(hex("B4546771B515F766A86735532DD6C4F0"));
        let cipher = Some(Cipher::Aes128Ccm);
        let keys = SessionKeys::derive(&session_key, KeySchedule::Smb30, cipher);
        assert_eq!(keys.signing.expose(), &hex("F773CD23C18FD1E08EE510CADA7CF852"));
        assert_eq!(keys.application.expose(), &hex("77432F808CE99156B5BC6A3676D730D1"));
        let ciphers = keys.ciphers.unwrap();
        assert_eq!(first_half(&ciphers.client_to_server), hex("261B72350558F2E9DCF613070383EDBF"));
        assert_eq!(first_half(&ciphers.server_to_client), hex("8FE2B57EC34D2DB5B1A9727F526BBDB5"));
    }

    #[test]
    fn the_first_dialects_sign_with_the_session_key_and_encrypt_nothing() {
        let session_key = Key128::new([7; 16]);
        let keys = SessionKeys::derive(&session_key, KeySchedule::Smb2, Some(Cipher::Aes128Ccm));
        assert_eq!(
            keys,
            SessionKeys { signing: session_key.clone(), application: session_key, ciphers: None }
        );
    }
}
