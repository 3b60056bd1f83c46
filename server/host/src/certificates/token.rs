//! Tokens, with which new nodes fetch their certificates.
//!
//! A token contains the address of the node that stores the parcel, and a secret. The parcel's id and the
//! key that opens it are derived from the secret. Anyone who has the token can become that node, until
//! the token is used or has expired. The stored or intercepted parcel is useless without the token.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use holdfast_cluster::ports::RandomSource;
use holdfast_cluster::raft::ParcelId;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

/// First word of every token.
const PREFIX: &str = "holdfast1";
const SECRET_SIZE: usize = 32;

/// Why a join token cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JoinTokenError {
    #[error(
        "this is not a token, or only a part of one. `holdfast setup` and `holdfast cluster certificates token` print \
         tokens, such as holdfast1,192.0.2.1:14451,0123…"
    )]
    Malformed,
    #[error("the data that the node sent does not belong to this token")]
    ForeignParcel,
}

/// The token of a new node.
pub struct JoinToken {
    /// Address of the node that stores the parcel.
    pub address: SocketAddr,
    /// The host for which `holdfast setup` has made the token. None: the parcel is only a [`CertificateParcel`].
    pub invited_host: Option<IpAddr>,
    secret: Zeroizing<[u8; SECRET_SIZE]>,
}

/// Content of a parcel, in PEM.
#[derive(PartialEq, Eq)]
pub struct CertificateParcel {
    /// The node's key and certificate.
    pub identity: Zeroizing<String>,
    /// The CAs that the node must trust.
    pub trust_bundle: Vec<u8>,
}

impl CertificateParcel {
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let identity = self.identity.as_bytes();
        let length = (identity.len() as u64).to_be_bytes();
        Zeroizing::new([&length[..], identity, &self.trust_bundle].concat())
    }

    /// # Errors
    /// The bytes are not those of [`CertificateParcel::to_bytes`].
    pub fn from_bytes(content: &[u8]) -> Result<CertificateParcel, JoinTokenError> {
        let (length, rest) = content.split_first_chunk().ok_or(JoinTokenError::ForeignParcel)?;
        let length = usize::try_from(u64::from_be_bytes(*length))
            .map_err(|_| JoinTokenError::ForeignParcel)?;
        let (identity, trust_bundle) =
            rest.split_at_checked(length).ok_or(JoinTokenError::ForeignParcel)?;
        let identity = std::str::from_utf8(identity).map_err(|_| JoinTokenError::ForeignParcel)?;
        Ok(CertificateParcel {
            identity: Zeroizing::new(identity.to_owned()),
            trust_bundle: trust_bundle.to_vec(),
        })
    }
}

impl JoinToken {
    /// Creates a token for a parcel that will be stored at the node with this address.
    pub fn new(address: SocketAddr, random: &dyn RandomSource) -> JoinToken {
        let mut secret = Zeroizing::new([0; SECRET_SIZE]);
        random.fill(&mut *secret);
        JoinToken { address, invited_host: None, secret }
    }

    /// The id of the parcel, derived from the secret.
    pub fn parcel_id(&self) -> ParcelId {
        let mut id = ParcelId::default();
        id.copy_from_slice(&self.derive(b"parcel id")[..size_of::<ParcelId>()]);
        id
    }

    /// Encrypts a parcel, in the form in which it is stored and sent.
    pub fn seal(&self, parcel: &[u8]) -> Vec<u8> {
        let mut content = parcel.to_vec();
        // Sealing fails only for lengths that exceed any memory.
        self.key()
            .seal_in_place_append_tag(nonce(), Aad::from(self.parcel_id()), &mut content)
            .expect("a parcel is short enough to be sealed");
        content
    }

    /// Decrypts a parcel.
    ///
    /// # Errors
    /// The parcel was not sealed with this token.
    pub fn open(&self, sealed: Vec<u8>) -> Result<Zeroizing<Vec<u8>>, JoinTokenError> {
        let mut buffer = Zeroizing::new(sealed);
        let content = self
            .key()
            .open_in_place(nonce(), Aad::from(self.parcel_id()), &mut buffer)
            .map_err(|_| JoinTokenError::ForeignParcel)?;
        Ok(Zeroizing::new(content.to_vec()))
    }

    fn key(&self) -> LessSafeKey {
        let bytes = Zeroizing::new(self.derive(b"parcel key"));
        let key = UnboundKey::new(&AES_256_GCM, &*bytes);
        LessSafeKey::new(key.expect("SHA-256 gives as many bytes as AES-256 takes"))
    }

    fn derive(&self, label: &[u8]) -> [u8; 32] {
        let mut text = Zeroizing::new(b"holdfast token, ".to_vec());
        text.extend_from_slice(label);
        text.extend_from_slice(&*self.secret);
        let mut derived = [0; 32];
        derived.copy_from_slice(digest(&SHA256, &text).as_ref());
        derived
    }
}

/// A constant nonce is safe, because each key seals only one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

impl fmt::Display for JoinToken {
    /// The text contains the secret, and is meant for the new node alone.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX},{},", self.address)?;
        self.secret.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        self.invited_host.map_or(Ok(()), |host| write!(f, ",{host}"))
    }
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<JoinToken, JoinTokenError> {
        let mut parts = text.trim().split(',');
        if parts.next() != Some(PREFIX) {
            return Err(JoinTokenError::Malformed);
        }
        let address =
            parts.next().and_then(|part| part.parse().ok()).ok_or(JoinTokenError::Malformed)?;
        let digits = parts
            .next()
            .filter(|digits| digits.len() == 2 * SECRET_SIZE)
            .ok_or(JoinTokenError::Malformed)?;
        let mut secret = Zeroizing::new([0; SECRET_SIZE]);
        for (byte, digits) in secret.iter_mut().zip(digits.as_bytes().chunks(2)) {
            let digits = std::str::from_utf8(digits).map_err(|_| JoinTokenError::Malformed)?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| JoinTokenError::Malformed)?;
        }
        let invited_host = parts.next().map(str::parse).transpose();
        let invited_host = invited_host.map_err(|_| JoinTokenError::Malformed)?;
        match parts.next() {
            None => Ok(JoinToken { address, invited_host, secret }),
            Some(_) => Err(JoinTokenError::Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::HostRandom;

    fn parcel() -> CertificateParcel {
        CertificateParcel {
            identity: Zeroizing::new("key and certificate".to_owned()),
            trust_bundle: b"authorities".to_vec(),
        }
    }

    #[test]
    fn a_token_opens_its_parcel_and_no_other() {
        let address = "192.0.2.1:14451".parse().unwrap();
        let token = JoinToken::new(address, &HostRandom);
        let read: JoinToken = format!("{token}\n").parse().unwrap();
        assert_eq!(read.address, address);
        assert_eq!(read.parcel_id(), token.parcel_id());
        let sealed = token.seal(&parcel().to_bytes());
        let opened = CertificateParcel::from_bytes(&read.open(sealed.clone()).unwrap());
        assert!(opened.is_ok_and(|opened| opened == parcel()));

        let other = JoinToken::new(address, &HostRandom);
        assert_ne!(other.parcel_id(), token.parcel_id());
        assert!(other.open(sealed.clone()).is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(token.open(changed).is_err(), "changed at {at}");
        }
        assert!(token.open(Vec::new()).is_err());
    }

    #[test]
    fn a_token_keeps_its_invited_host() {
        let mut token = JoinToken::new("[2001:db8::1]:9".parse().unwrap(), &HostRandom);
        for host in [None, "2001:db8::2".parse().ok()] {
            token.invited_host = host;
            assert_eq!(token.to_string().parse::<JoinToken>().unwrap().invited_host, host);
        }
    }

    #[test]
    fn malformed_tokens_are_refused() {
        let good = JoinToken::new("[::1]:9".parse().unwrap(), &HostRandom).to_string();
        assert!(good.parse::<JoinToken>().is_ok());
        for wrong in [
            String::new(),
            good.replace(PREFIX, "holdfast2"),
            good.replace("[::1]:9", "nowhere"),
            good[..good.len() - 2].to_owned(),
            good.clone() + "00",
            good.clone() + ",",
            good[..good.len() - 1].to_owned() + "g",
        ] {
            assert!(wrong.parse::<JoinToken>().is_err(), "{wrong}");
        }
    }
}
