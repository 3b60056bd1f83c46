//! What a client offers to a server, and what the server has chosen.

use bytes::Bytes;
use holdfast_proto::crypto::{Cipher, KeySchedule, PreauthHash, SigningAlgorithm};
use holdfast_proto::msg::negotiate::{
    Cipher as WireCipher, EncryptionCapabilities, GlobalCapabilities, HashAlgorithm,
    NegotiateContextType, PreauthIntegrityCapabilities, SecurityMode,
    SigningAlgorithm as WireAlgorithm, SigningCapabilities, UnknownNegotiateContext,
};
use holdfast_proto::msg::{NegotiateContexts, NegotiateRequest, NegotiateResponse};
use holdfast_proto::types::{ClientGuid, Dialect, FileTime};

const CAPABILITIES: GlobalCapabilities = GlobalCapabilities(
    GlobalCapabilities::LEASING.0
        | GlobalCapabilities::LARGE_MTU.0
        | GlobalCapabilities::DIRECTORY_LEASING.0
        | GlobalCapabilities::PERSISTENT_HANDLES.0,
);

/// What a client offers, and the names that it uses.
#[derive(Clone, Copy, Debug)]
pub struct ClientOffer<'a> {
    /// Name of the server in the path of the share.
    pub server: &'a str,
    /// The domain of the user. Often empty.
    pub domain: &'a str,
    /// Dialects in ascending order.
    pub dialects: &'a [Dialect],
    /// Ciphers for 3.1.1, the most preferred first. Empty if the client cannot encrypt.
    pub ciphers: &'a [Cipher],
    /// Encrypt even if neither server nor share requires it.
    pub encrypt: bool,
    /// Ask for SMB2_GLOBAL_CAP_MULTI_CHANNEL.
    pub multichannel: bool,
    /// Report a server without 3.1.1 or persistent handles: a node of a cluster has both.
    pub expects_cluster: bool,
    /// Send the context of the POSIX extensions, by which a server recognizes Linux.
    pub offers_posix_extensions: bool,
    /// Offer the capabilities that every Mac has.
    pub has_mac_capabilities: bool,
}

impl ClientOffer<'static> {
    /// The offer of clients that test a cluster.
    pub const FOR_CLUSTER: ClientOffer<'static> = ClientOffer {
        server: "holdfast",
        domain: "",
        dialects: &[Dialect::SMB_3_0_2, Dialect::SMB_3_1_1],
        ciphers: &[],
        encrypt: false,
        multichannel: false,
        expects_cluster: true,
        offers_posix_extensions: false,
        has_mac_capabilities: false,
    };
}

impl ClientOffer<'_> {
    /// This offer as a Mac repeats it after a lost connection: with only the dialect that it had, which is the newest.
    pub fn of_reconnecting_mac(self) -> Self {
        let dialects = &self.dialects[self.dialects.len().saturating_sub(1)..];
        ClientOffer { dialects, has_mac_capabilities: true, ..self }
    }

    /// The NEGOTIATE that makes this offer. With `prefers_gmac`, it offers AES-GMAC before AES-CMAC.
    pub fn negotiate_request(
        &self,
        client_guid: ClientGuid,
        salt: [u8; 32],
        prefers_gmac: bool,
    ) -> NegotiateRequest {
        let signing_algorithms = match prefers_gmac {
            true => vec![WireAlgorithm::AES_GMAC, WireAlgorithm::AES_CMAC],
            false => vec![WireAlgorithm::AES_CMAC],
        };
        let encryption = (!self.ciphers.is_empty()).then(|| EncryptionCapabilities {
            ciphers: self.ciphers.iter().map(|cipher| WireCipher(cipher.to_wire())).collect(),
        });
        let mut capabilities = match encryption {
            Some(_) => CAPABILITIES | GlobalCapabilities::ENCRYPTION,
            None => CAPABILITIES,
        };
        if self.multichannel {
            capabilities |= GlobalCapabilities::MULTI_CHANNEL;
        }
        if self.has_mac_capabilities {
            capabilities |= GlobalCapabilities::DFS | GlobalCapabilities::ENCRYPTION;
        }
        NegotiateRequest {
            security_mode: SecurityMode::SIGNING_ENABLED,
            capabilities,
            client_guid,
            dialects: self.dialects.to_vec(),
            contexts: NegotiateContexts {
                preauth: Some(PreauthIntegrityCapabilities {
                    hash_algorithms: vec![HashAlgorithm::SHA_512],
                    salt: Bytes::copy_from_slice(&salt),
                }),
                signing: Some(SigningCapabilities { signing_algorithms }),
                encryption,
                unknown: Vec::from_iter(self.offers_posix_extensions.then(|| {
                    UnknownNegotiateContext {
                        context_type: NegotiateContextType::RESERVED,
                        data: Bytes::from_static(&[0; 16]),
                    }
                })),
                ..NegotiateContexts::default()
            },
        }
    }
}

/// The outcome of NEGOTIATE.
#[derive(Clone, Copy, Debug)]
pub struct NegotiatedParameters {
    pub dialect: Dialect,
    pub capabilities: GlobalCapabilities,
    pub signing: SigningAlgorithm,
    /// The cipher for sessions and shares that are encrypted.
    pub cipher: Option<Cipher>,
    /// The longest READ and the longest WRITE, in bytes.
    pub max_read: u32,
    pub max_write: u32,
    /// The server's wall clock.
    pub server_time: FileTime,
}

impl From<&NegotiateResponse> for NegotiatedParameters {
    fn from(response: &NegotiateResponse) -> NegotiatedParameters {
        let (signing, cipher) = match response.dialect_revision {
            Dialect::SMB_3_1_1 => {
                let signing = response.contexts.signing.as_ref();
                let signing = signing.and_then(|list| list.signing_algorithms.first());
                let cipher = response.contexts.encryption.as_ref();
                let cipher = cipher.and_then(|list| list.ciphers.first());
                (
                    signing.and_then(|chosen| SigningAlgorithm::from_wire(chosen.0)),
                    cipher.and_then(|chosen| Cipher::from_wire(chosen.0)),
                )
            }
            Dialect::SMB_3_0 | Dialect::SMB_3_0_2 => {
                let encrypts = response.capabilities.contains(GlobalCapabilities::ENCRYPTION);
                (None, encrypts.then_some(Cipher::Aes128Ccm))
            }
            _ => (Some(SigningAlgorithm::HmacSha256), None),
        };
        NegotiatedParameters {
            dialect: response.dialect_revision,
            capabilities: response.capabilities,
            signing: signing.unwrap_or(SigningAlgorithm::AesCmac),
            cipher,
            max_read: response.max_read_size,
            max_write: response.max_write_size,
            server_time: response.system_time,
        }
    }
}

impl NegotiatedParameters {
    /// How the dialect derives the keys of a session whose messages have the hash `preauth`.
    pub fn key_schedule<'a>(&self, preauth: &'a PreauthHash) -> KeySchedule<'a> {
        match self.dialect {
            Dialect::SMB_3_1_1 => KeySchedule::Smb311(preauth),
            Dialect::SMB_3_0 | Dialect::SMB_3_0_2 => KeySchedule::Smb30,
            _ => KeySchedule::Smb2,
        }
    }
}
