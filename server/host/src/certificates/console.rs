//! The self-signed certificate that the consoles of a cluster share.
//!
//! A browser remembers its exception for one certificate at one address. With a certificate for each node, it would stop at
//! every move of a floating address.

use holdfast_cluster::ports::Clock;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};
use ring::digest::{SHA256, digest};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use zeroize::Zeroizing;

use super::CertificateError;
use super::ca::{CA_VALIDITY_DAYS, common_name, set_validity};

/// A new key and its certificate, in PEM. `hosts` are DNS names and IP addresses.
pub fn generate_console_identity(
    cluster_name: &str,
    hosts: Vec<String>,
    clock: &dyn Clock,
) -> Result<Zeroizing<String>, CertificateError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = common_name(format!("Holdfast console of {cluster_name}"));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    set_validity(&mut params, CA_VALIDITY_DAYS, clock);
    let key = KeyPair::generate()?;
    Ok(Zeroizing::new(key.serialize_pem() + &params.self_signed(&key)?.pem()))
}

/// The SHA-256 fingerprint of the first certificate, as browsers show it.
pub fn fingerprint(pem: &str) -> Option<String> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let hash = digest(&SHA256, &certificate);
    Some(hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}
