//! HTTPS with the site's certificate. The files are read for each connection, so a renewal needs no restart.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_cluster::shared_ticks;
use holdfast_host::certificates::{format_date, parse_der_certificate};
use holdfast_host::config::ConsoleCertificate;
use rustls::ServerConfig;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::{AdminService, HttpTroubles};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn accept(
    certificate: ConsoleCertificate,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    tokio::task::spawn_blocking(move || acceptor(&certificate)).await??.accept(stream).await
}

/// Reports in the node's status while browsers cannot connect. Runs until the process exits.
pub(super) async fn observe(certificate: ConsoleCertificate, service: Arc<AdminService>) {
    let mut logged = None;
    loop {
        let files = certificate.clone();
        let checked = tokio::task::spawn_blocking(move || check_certificate(&files)).await;
        let trouble =
            checked.unwrap_or_else(|error| Err(error.into())).err().map(|error| error.to_string());
        if let Some(trouble) = trouble.as_ref().filter(|_| trouble != logged) {
            tracing::error!(trouble, "browsers cannot connect to the console");
        }
        logged.clone_from(&trouble);
        HttpTroubles::report(&service, "console.certificate", trouble);
        shared_ticks::sleep(CHECK_INTERVAL).await;
    }
}

/// Fails with cause and remedy if the calling thread cannot serve HTTPS with these files, or if the certificate has expired.
pub fn check_certificate(certificate: &ConsoleCertificate) -> io::Result<()> {
    let chain = acceptor(certificate).and_then(|_| read_chain(certificate)).map_err(|error| {
        io::Error::other(format!(
            "{error}. The node's user must be able to read the certificate and its key"
        ))
    })?;
    match chain.first().and_then(|own| parse_der_certificate(own)) {
        Some(own) if own.not_after < HostClock.wall() => Err(io::Error::other(format!(
            "{} has expired on {}. Renew it",
            certificate.chain.display(),
            format_date(own.not_after)
        ))),
        _ => Ok(()),
    }
}

fn read_chain(certificate: &ConsoleCertificate) -> io::Result<Vec<CertificateDer<'static>>> {
    read(&certificate.chain, |pem| CertificateDer::pem_slice_iter(pem).collect())
}

fn acceptor(certificate: &ConsoleCertificate) -> io::Result<TlsAcceptor> {
    let chain = read_chain(certificate)?;
    let key = read(&certificate.key, PrivateKeyDer::from_pem_slice)?;
    let config = ServerConfig::builder_with_provider(holdfast_cluster::tls::crypto_provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key));
    Ok(TlsAcceptor::from(Arc::new(config.map_err(io::Error::other)?)))
}

fn read<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, pem::Error>) -> io::Result<T> {
    let text = File::open(path).and_then(|file| Ok(holdfast_system::input::read_pem(file)?));
    // The parser's errors can quote a line of the key.
    let parsed = text.and_then(|text| {
        parse(text.as_bytes()).map_err(|_| io::Error::other("not the expected PEM file"))
    });
    parsed.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}
