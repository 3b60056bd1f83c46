//! HTTPS with the site's certificate. The files are read for each connection, so a renewal needs no restart.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use holdfast_host::config::ConsoleCertificate;
use rustls::ServerConfig;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

pub(super) async fn accept(
    certificate: ConsoleCertificate,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    tokio::task::spawn_blocking(move || acceptor(&certificate)).await??.accept(stream).await
}

pub(super) fn acceptor(certificate: &ConsoleCertificate) -> io::Result<TlsAcceptor> {
    let chain = read(&certificate.chain, |pem| CertificateDer::pem_slice_iter(pem).collect())?;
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
