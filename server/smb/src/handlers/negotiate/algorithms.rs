//! The algorithms of a connection. In 3.1.1 both sides list them in contexts ([MS-SMB2] 3.3.5.4);
//! in earlier dialects they follow from the dialect.

use holdfast_proto::NtStatus;
use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
use holdfast_proto::msg::negotiate::{
    EncryptionCapabilities, GlobalCapabilities, HashAlgorithm, NegotiateContexts,
    SigningAlgorithm as WireSigning,
};
use holdfast_proto::types::Dialect;

/// Supported signing algorithms, in order of preference. AES-GMAC is left out: its nonce is the
/// message id, which repeats on the connections of a session, and a repeated nonce lets a man in
/// the middle forge signatures (CVE-2026-126983). The signature of an interim response would repeat it, too.
const SIGNING_ALGORITHMS: [SigningAlgorithm; 2] =
    [SigningAlgorithm::AesCmac, SigningAlgorithm::HmacSha256];

/// Algorithms for signing and encryption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ConnectionAlgorithms {
    pub signing: SigningAlgorithm,
    pub cipher: Option<Cipher>,
}

impl ConnectionAlgorithms {
    /// The algorithms of a dialect that does not negotiate them.
    pub(super) fn for_dialect(
        dialect: Dialect,
        offered: GlobalCapabilities,
    ) -> ConnectionAlgorithms {
        if dialect < Dialect::SMB_3_0 {
            return ConnectionAlgorithms { signing: SigningAlgorithm::HmacSha256, cipher: None };
        }
        let encrypts = offered.contains(GlobalCapabilities::ENCRYPTION);
        ConnectionAlgorithms {
            signing: SigningAlgorithm::AesCmac,
            cipher: encrypts.then_some(Cipher::Aes128Ccm),
        }
    }

    /// Chooses the algorithms from the contexts of 3.1.1.
    pub(super) fn choose(contexts: &NegotiateContexts) -> Result<ConnectionAlgorithms, NtStatus> {
        if !contexts.duplicates.is_empty() {
            return Err(NtStatus::INVALID_PARAMETER);
        }
        let preauth = contexts.preauth.as_ref().ok_or(NtStatus::INVALID_PARAMETER)?;
        if preauth.hash_algorithms.is_empty() {
            return Err(NtStatus::INVALID_PARAMETER);
        }
        if !preauth.hash_algorithms.contains(&HashAlgorithm::SHA_512) {
            return Err(NtStatus::SMB_NO_PREAUTH_INTEGRITY_HASH_OVERLAP);
        }
        let cipher = match &contexts.encryption {
            Some(list) if list.ciphers.is_empty() => return Err(NtStatus::INVALID_PARAMETER),
            Some(list) => choose_cipher(list),
            None => None,
        };
        let signing = match &contexts.signing {
            Some(list) if list.signing_algorithms.is_empty() => {
                return Err(NtStatus::INVALID_PARAMETER);
            }
            Some(list) => SIGNING_ALGORITHMS
                .into_iter()
                .find(|ours| list.signing_algorithms.contains(&WireSigning(ours.to_wire()))),
            None => None,
        };
        // Every client with 3.1.1 supports this algorithm.
        Ok(ConnectionAlgorithms { signing: signing.unwrap_or(SigningAlgorithm::AesCmac), cipher })
    }
}

/// Chooses the client's preferred cipher, but GCM before CCM, which takes several times as long.
fn choose_cipher(list: &EncryptionCapabilities) -> Option<Cipher> {
    let offered = || list.ciphers.iter().filter_map(|cipher| Cipher::from_wire(cipher.0));
    let fast = |cipher: &Cipher| matches!(cipher, Cipher::Aes128Gcm | Cipher::Aes256Gcm);
    offered().find(fast).or_else(|| offered().next())
}

#[cfg(test)]
mod tests {
    use holdfast_proto::msg::negotiate::Cipher as WireCipher;

    use super::*;

    #[test]
    fn the_clients_favourite_is_chosen_and_gcm_before_ccm() {
        let choose = |ciphers: &[u16]| {
            let ciphers = ciphers.iter().map(|id| WireCipher(*id)).collect();
            choose_cipher(&EncryptionCapabilities { ciphers })
        };
        assert_eq!(choose(&[1, 4, 2]), Some(Cipher::Aes256Gcm));
        assert_eq!(choose(&[3, 1]), Some(Cipher::Aes256Ccm));
        assert_eq!(choose(&[9]), None);
    }

    /// [MS-SMB2] 3.1.4.1, 3.3.5.2.1.1: algorithms that follow from the dialect.
    #[test]
    fn older_dialects_have_algorithms_of_their_own() {
        let all = GlobalCapabilities(u32::MAX);
        for dialect in [Dialect::SMB_2_0_2, Dialect::SMB_2_1] {
            let expected =
                ConnectionAlgorithms { signing: SigningAlgorithm::HmacSha256, cipher: None };
            assert_eq!(ConnectionAlgorithms::for_dialect(dialect, all), expected);
        }
        for dialect in [Dialect::SMB_3_0, Dialect::SMB_3_0_2] {
            let cipher = Some(Cipher::Aes128Ccm);
            let expected = ConnectionAlgorithms { signing: SigningAlgorithm::AesCmac, cipher };
            assert_eq!(ConnectionAlgorithms::for_dialect(dialect, all), expected);
            assert_eq!(
                ConnectionAlgorithms::for_dialect(dialect, GlobalCapabilities::NONE).cipher,
                None
            );
        }
    }
}
