//! Reads the fields of X.509 certificates that are shown to administrators. Whether a certificate can be trusted is not
//! checked here.

use std::time::Duration;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject};
use time::OffsetDateTime;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// Why a PEM file of certificates cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum InvalidCertificate {
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error("a certificate that cannot be read")]
    Der,
}

/// Fields of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateInfo {
    /// Serial number in hexadecimal. It distinguishes the CAs of one cluster.
    pub serial: String,
    /// DNS names. A CA has none.
    pub dns_names: Vec<String>,
    /// Beginning of the validity. This and the end are times since 1970.
    pub not_before: Duration,
    pub not_after: Duration,
}

/// Reads every certificate in a PEM file.
///
/// # Errors
/// The file is not PEM, or a certificate in it is damaged.
pub fn parse_pem_certificates(pem: &[u8]) -> Result<Vec<CertificateInfo>, InvalidCertificate> {
    CertificateDer::pem_slice_iter(pem)
        .map(|der| parse_der_certificate(&der?).ok_or(InvalidCertificate::Der))
        .collect()
}

/// A day, as in 2026-11-21.
pub fn format_date(time: Duration) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    match OffsetDateTime::from_unix_timestamp(seconds) {
        Ok(at) => format!("{:04}-{:02}-{:02}", at.year(), u8::from(at.month()), at.day()),
        Err(_) => "a date that cannot be shown".to_owned(),
    }
}

/// Reads a certificate in DER. `None` if it is damaged.
pub fn parse_der_certificate(der: &[u8]) -> Option<CertificateInfo> {
    let certificate = Certificate::from_der(der).ok()?;
    let fields = certificate.tbs_certificate();
    let alternative_names = fields.get_extension::<SubjectAltName>().ok()?;
    let alternative_names =
        alternative_names.map(|(_is_critical, names)| names.0).unwrap_or_default();
    let dns_names = alternative_names.iter().filter_map(|name| match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_owned()),
        _ => None,
    });
    Some(CertificateInfo {
        serial: fields
            .serial_number()
            .as_bytes()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect(),
        dns_names: dns_names.collect(),
        not_before: fields.validity().not_before.to_unix_duration(),
        not_after: fields.validity().not_after.to_unix_duration(),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_certificate_is_described_with_names_and_dates() {
        for (from, to) in [(1999, 2049), (2026, 2060), (1975, 4096)] {
            let mut params =
                CertificateParams::new(vec!["one.example".to_owned(), "two.example".to_owned()])
                    .unwrap();
            params.not_before = date_time_ymd(from, 2, 28);
            params.not_after = date_time_ymd(to, 12, 31);
            let key = KeyPair::generate().unwrap();
            let pem = params.self_signed(&key).unwrap().pem();
            let parsed =
                parse_pem_certificates((key.serialize_pem() + &pem + &pem).as_bytes()).unwrap();
            assert_eq!(parsed.len(), 2);
            assert_eq!(parsed[0], parsed[1]);
            assert_eq!(parsed[0].dns_names, ["one.example", "two.example"]);
            assert_eq!(format_date(parsed[0].not_before), format!("{from}-02-28"));
            assert_eq!(format_date(parsed[0].not_after), format!("{to}-12-31"));
            assert!(parsed[0].serial.len() >= 16, "{}", parsed[0].serial);
        }
    }

    #[test]
    fn damaged_certificates_are_refused() {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["one.example".to_owned()]).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let der = certificate.der();
        assert!(parse_der_certificate(der).is_some());
        for cut in 0..der.len() {
            assert_eq!(parse_der_certificate(&der[..cut]), None, "cut at {cut}");
        }
        for at in 0..der.len() {
            let mut other = der.to_vec();
            other[at] ^= 0xff;
            // Whatever the result is, reading must end.
            let _ = parse_der_certificate(&other);
        }
        assert_eq!(parse_pem_certificates(b"").unwrap(), []);
    }
}
