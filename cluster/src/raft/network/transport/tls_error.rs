//! Explains failed TLS handshakes, and what to do about them. In these texts, "it" is the other end.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError, Error as Tls, InvalidMessage};

/// Explains a failed handshake.
pub fn explain_handshake_error(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
        Some(error) => explain_tls_error(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it ended the connection during the TLS handshake; its configuration file may name no \
             certificates"
                .to_owned()
        }
        None => format!("the TLS handshake failed: {error}"),
    }
}

/// Explains an error of the TLS library.
pub fn explain_tls_error(error: &Tls) -> String {
    match error {
        Tls::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not speak TLS; its configuration file may name no certificates".to_owned()
        }
        Tls::NoCertificatesPresented => "it shows no certificate".to_owned(),
        Tls::InvalidCertificate(cause) => explain_certificate_error(cause),
        Tls::AlertReceived(alert) => explain_alert(*alert),
        other => format!("the TLS handshake failed: {other}"),
    }
}

fn explain_certificate_error(cause: &CertificateError) -> String {
    match cause {
        // All CAs of a cluster have one name, so that a foreign key shows only in the signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not from a trusted authority; issue it with this cluster's CA, or, if \
             the CA is new, trust it here first"
                .to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            format!("{cause}; issue a new certificate, or correct the clock of this host")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            format!("{cause}; correct the clocks of both hosts")
        }
        other => format!("its certificate is refused: {other}"),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let reason = match alert {
        AlertDescription::CertificateRequired => "it demands a certificate".to_owned(),
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it does not trust the authority of this node's certificate".to_owned()
        }
        AlertDescription::CertificateExpired => {
            "it says that this node's certificate has expired".to_owned()
        }
        other => format!("it says {other:?}"),
    };
    format!("it refuses this node's certificate: {reason}")
}

/// Explains the TLS error within an error of a higher layer, if there is one. Some layers keep only its text.
pub fn find_and_explain(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(found) = error.downcast_ref::<Tls>() {
            return Some(explain_tls_error(found));
        }
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        next = match wrapped {
            Some(inner) => Some(inner),
            None => error.source(),
        };
        let text = error.to_string();
        if let Some(at) = text.find("received fatal alert") {
            return Some(format!("it refuses this node's certificate: {}", &text[at..]));
        }
    }
    None
}
