//! The site's certificate, which a running node reads again when it is renewed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_cluster::tls::crypto_provider;
use holdfast_host::certificates::{
    CertificateInfo, EXPIRY_WARNING_PERIOD, format_date, parse_der_certificate, read_private,
    read_public,
};
use holdfast_host::config::QuicSettings;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, info, warn};
use zeroize::Zeroizing;

use super::QuicError;

/// How often the files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The certificate that new connections get.
#[derive(Debug)]
pub(super) struct SiteCertificate {
    settings: QuicSettings,
    current: Mutex<ServerCredentials>,
    /// Why the content of the files is not in use.
    reload_error: Mutex<Option<QuicError>>,
}

impl SiteCertificate {
    /// Reads the files. An expired certificate is accepted: it must not keep a node from serving TCP.
    pub(super) fn load(settings: &QuicSettings) -> Result<SiteCertificate, QuicError> {
        Ok(SiteCertificate {
            current: Mutex::new(ServerCredentials::read(settings)?),
            settings: settings.clone(),
            reload_error: Mutex::default(),
        })
    }

    /// Follows the files, and logs each new problem.
    pub(super) async fn reload_periodically(self: Arc<Self>, clock: Arc<dyn Clock>) {
        let mut logged = None;
        loop {
            let problem = self.problem(clock.wall());
            if let Some(text) = problem.as_ref().filter(|_| problem != logged) {
                warn!("{text}");
            }
            logged = problem;
            sleep(RELOAD_INTERVAL).await;
            let certificate = self.clone();
            let now = clock.wall();
            if let Err(error) = spawn_blocking(move || certificate.reload(now)).await {
                error!(%error, "cannot read the certificate for QUIC again");
            }
        }
    }

    /// Reads the files again. A certificate that clients would reject at the time `now` replaces nothing.
    pub(super) fn reload(&self, now: Duration) {
        let replaced = ServerCredentials::read(&self.settings).and_then(|renewed| {
            let mut current = self.current.lock();
            if renewed.key.cert == current.key.cert {
                return Ok(());
            }
            if let Some(problem) = renewed.validity_problem(now) {
                return Err(unusable("certificate", &self.settings.certificate, &problem));
            }
            info!(until = format_date(renewed.info.not_after), "loaded a new certificate for QUIC");
            *current = renewed;
            Ok(())
        });
        *self.reload_error.lock() = replaced.err();
    }

    /// What is wrong with the files or the certificate at the time `now`, or soon will be.
    pub(super) fn problem(&self, now: Duration) -> Option<String> {
        let current = self.current.lock().clone();
        let until = format_date(current.info.not_after);
        if let Some(error) = &*self.reload_error.lock() {
            return Some(format!(
                "{error}. The previous certificate, valid until {until}, stays in use"
            ));
        }
        // Certificates with short lives are renewed automatically when a third is left.
        let lifetime = current.info.not_after.saturating_sub(current.info.not_before);
        let expires_soon = current.info.not_after < now + EXPIRY_WARNING_PERIOD.min(lifetime / 4);
        let warning = expires_soon.then(|| format!("it expires on {until}: renew it"));
        let problem = current.validity_problem(now).or(warning)?;
        Some(unusable("certificate", &self.settings.certificate, &problem).to_string())
    }
}

impl ResolvesServerCert for SiteCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current.lock().key.clone())
    }
}

/// A chain of certificates with the private key of the first.
#[derive(Clone, Debug)]
struct ServerCredentials {
    key: Arc<CertifiedKey>,
    info: CertificateInfo,
}

impl ServerCredentials {
    /// The errors of the PEM parser are left out of messages, because they can quote a line of a key.
    fn read(settings: &QuicSettings) -> Result<ServerCredentials, QuicError> {
        let unusable_key = |problem| unusable("key", &settings.key, problem);
        let no_certificate = || {
            let problem = "this is no X.509 certificate in PEM format (\"BEGIN CERTIFICATE\"); \
                           `openssl x509` and `openssl pkcs12` convert other formats";
            unusable("certificate", &settings.certificate, problem)
        };
        let pem = read_public(&settings.certificate)
            .map_err(|error| QuicError::Unreadable { setting: "certificate", error })?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let chain = chain.map_err(|_| no_certificate())?;
        let info = chain.first().and_then(|first| parse_der_certificate(first));
        let info = info.ok_or_else(no_certificate)?;

        let pem = read_private(&settings.key)
            .map(Zeroizing::new)
            .map_err(|error| QuicError::Unreadable { setting: "key", error })?;
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| {
            unusable_key(
                "this is no unencrypted private key in PEM format; `openssl pkey` writes one",
            )
        })?;
        match CertifiedKey::from_der(chain, key, &crypto_provider()) {
            Ok(key) => Ok(ServerCredentials { key: Arc::new(key), info }),
            Err(rustls::Error::InconsistentKeys(_)) => Err(unusable_key(
                "this key does not belong to the first certificate of quic.certificate; put the \
                 server's certificate before those of its CAs",
            )),
            Err(error @ rustls::Error::InvalidCertificate(_)) => {
                let problem = format!("{error}; use a server certificate of X.509 version 3");
                Err(unusable("certificate", &settings.certificate, &problem))
            }
            Err(_) => Err(unusable_key(
                "this kind of key is not supported; use ECDSA with P-256 or P-384, or RSA with \
                 2048 to 4096 bits",
            )),
        }
    }

    /// Why clients reject the certificate at the time `now`.
    fn validity_problem(&self, now: Duration) -> Option<String> {
        if now < self.info.not_before {
            let from = format_date(self.info.not_before);
            return Some(format!("it is valid only from {from}: check this host's clock"));
        }
        let until = self.info.not_after;
        (until < now).then(|| format!("it expired on {}: renew it", format_date(until)))
    }
}

fn unusable(setting: &'static str, path: &Path, problem: &str) -> QuicError {
    QuicError::Unusable { setting, path: path.to_owned(), problem: problem.to_owned() }
}
