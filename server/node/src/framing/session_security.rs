//! The keys of one session on one of its connections, and the rules for their use ([MS-SMB2]
//! 3.3.1.8, 3.3.1.14, 3.3.4.1).
//!
//! Invariant: a nonce is used only once. Nonces come from a counter of the session, which all its
//! channels share, like the encryption keys. The two directions have keys of their own.
//! Reauthentication keeps the keys and the counter. After a handover the counter begins anew, and the nonce contains the
//! number of that handover, which the log gives to one node only.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_proto::crypto::{
    Cipher, CipherKeys, EncryptionKey, Key128, SessionKeys, SigningAlgorithm, SigningKey,
};
use holdfast_proto::types::{Dialect, SessionId};

/// Result of the negotiation for a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SecurityTerms {
    pub dialect: Dialect,
    pub signing: SigningAlgorithm,
    /// `None`: the client cannot encrypt.
    pub cipher: Option<Cipher>,
    /// Session.EncryptData: every request must be encrypted.
    pub encrypt_data: bool,
}

/// Keys of a session, ready for use.
#[derive(Debug)]
pub struct SessionSecurity {
    id: SessionId,
    terms: SecurityTerms,
    /// Signing key of the channel. That of the first channel is the session's own.
    signing: SigningKey,
    signing_secret: Key128,
    /// `None`: the session cannot encrypt.
    ciphers: Option<Arc<SessionCiphers>>,
    application: Key128,
}

/// Encryption keys that all channels of a session share.
#[derive(Debug)]
struct SessionCiphers {
    /// Decrypts what the client sends.
    inbound: EncryptionKey,
    /// Encrypts what the server sends.
    outbound: EncryptionKey,
    /// Nonces used so far.
    nonces: AtomicU64,
    /// The number of handovers before this node got the session.
    moves: u32,
    secrets: CipherKeys,
}

impl SessionSecurity {
    /// Prepares the derived keys for use.
    pub fn new(id: SessionId, terms: SecurityTerms, keys: &SessionKeys) -> SessionSecurity {
        SessionSecurity::after_moves(id, terms, keys, 0)
    }

    pub(super) fn after_moves(
        id: SessionId,
        terms: SecurityTerms,
        keys: &SessionKeys,
        moves: u32,
    ) -> SessionSecurity {
        let ciphers = keys.ciphers.as_ref().map(|keys| {
            Arc::new(SessionCiphers {
                inbound: EncryptionKey::new(keys.cipher, &keys.client_to_server),
                outbound: EncryptionKey::new(keys.cipher, &keys.server_to_client),
                nonces: AtomicU64::new(0),
                moves,
                secrets: keys.clone(),
            })
        });
        SessionSecurity {
            id,
            terms,
            signing: SigningKey::new(terms.signing, &keys.signing),
            signing_secret: keys.signing.clone(),
            ciphers,
            application: keys.application.clone(),
        }
    }

    /// The keys of this session for another connection, which signs with a key of its own.
    pub fn for_channel(&self, signing: SigningAlgorithm, key: &Key128) -> SessionSecurity {
        SessionSecurity {
            id: self.id,
            terms: SecurityTerms { signing, ..self.terms },
            signing: SigningKey::new(signing, key),
            signing_secret: key.clone(),
            ciphers: self.ciphers.clone(),
            application: self.application.clone(),
        }
    }

    /// The keys as they were derived, with the signing key of this channel.
    pub(super) fn secrets(&self) -> SessionKeys {
        SessionKeys {
            signing: self.signing_secret.clone(),
            application: self.application.clone(),
            ciphers: self.ciphers.as_ref().map(|ciphers| ciphers.secrets.clone()),
        }
    }

    /// The session that the keys belong to.
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Result of the negotiation.
    pub fn terms(&self) -> SecurityTerms {
        self.terms
    }

    /// True if the session can encrypt at all.
    pub fn can_encrypt(&self) -> bool {
        self.ciphers.is_some()
    }

    /// The key that signs in both directions.
    pub fn signing(&self) -> &SigningKey {
        &self.signing
    }

    /// The key that decrypts requests.
    pub fn inbound(&self) -> Option<&EncryptionKey> {
        self.ciphers.as_ref().map(|ciphers| &ciphers.inbound)
    }

    /// The key that encrypts responses, with a nonce that was never used before.
    pub fn outbound(&self) -> Option<(&EncryptionKey, [u8; 16])> {
        let ciphers = self.ciphers.as_ref()?;
        // The counter never wraps around, because no session sends 2^64 messages.
        let count = ciphers.nonces.fetch_add(1, Ordering::Relaxed);
        let mut nonce = [0; 16];
        nonce[..8].copy_from_slice(&count.to_le_bytes());
        // A nonce of AES-CCM has 11 bytes.
        nonce[8..11].copy_from_slice(&ciphers.moves.to_le_bytes()[..3]);
        Some((&ciphers.outbound, nonce))
    }

    /// Session.ApplicationKey, from which higher protocols derive keys.
    pub fn application_key(&self) -> &Key128 {
        &self.application
    }
}
