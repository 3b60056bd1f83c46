//! The section `[quic]`: where this node serves SMB over QUIC, and with which certificate.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use super::quoted;
use super::reader::{ConfigSection, OptionalSection};

/// The UDP port at which clients expect a server ([MS-SMB2] 2.1).
const DEFAULT_PORT: u16 = 443;

/// Settings of SMB over QUIC.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuicSettings {
    /// UDP addresses. Floating addresses are served at the port of the first.
    pub listen: Vec<SocketAddr>,
    /// PEM file with the server's certificate, followed by those of intermediate CAs.
    pub certificate: PathBuf,
    /// PEM file with the certificate's private key.
    pub key: PathBuf,
    /// File with the secret for stateless resets, which is the same on all nodes.
    pub reset_key: PathBuf,
    /// AllowNamedPipeAccessOverQUIC ([MS-SMB2] 3.3.1.5).
    pub named_pipes: bool,
}

impl QuicSettings {
    /// Reads the section from the root of a file. `None` if it is invalid, which is recorded in the document.
    pub(super) fn read(
        root: &ConfigSection<'_>,
        base: &Path,
        is_arbiter: bool,
    ) -> Option<OptionalSection<QuicSettings>> {
        let section = root.section("quic");
        if root.is_absent("quic") {
            return Some(OptionalSection::Absent);
        }
        if is_arbiter {
            root.reject(
                "quic",
                "this node is an arbiter and takes no clients: leave the section out",
            );
            return None;
        }
        let listen = section.optional("listen", |value| value.addresses());
        let certificate = section.required("certificate", |value| value.path(base));
        let key = section.required("key", |value| value.path(base));
        let reset_key = section.required("reset_key", |value| value.path(base));
        let named_pipes = section.optional("named_pipes", |value| value.flag());
        section.reject_unknown_keys();
        Some(OptionalSection::Valid(QuicSettings {
            listen: listen.unwrap_or_else(|| vec![(Ipv4Addr::UNSPECIFIED, DEFAULT_PORT).into()]),
            certificate: certificate?,
            key: key?,
            reset_key: reset_key?,
            named_pipes: named_pipes.unwrap_or(false),
        }))
    }

    pub(super) fn to_toml(&self) -> String {
        let path = |path: &Path| quoted(&path.to_string_lossy());
        let listen: Vec<_> = self.listen.iter().map(|address| format!("\"{address}\"")).collect();
        format!(
            "\n[quic]\nlisten = [{}]\ncertificate = {}\nkey = {}\nreset_key = {}\nnamed_pipes = {}\n",
            listen.join(", "),
            path(&self.certificate),
            path(&self.key),
            path(&self.reset_key),
            self.named_pipes
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;
    use crate::config::tests::{VALID_CONFIG, assert_refused};

    const SECTION: &str = "[quic]\ncertificate = \"c\"\nkey = \"k\"\nreset_key = \"r\"\n";

    fn parse(text: &str) -> NodeConfig {
        NodeConfig::parse(Path::new("/etc/node.toml"), text).unwrap()
    }

    #[test]
    fn quic_is_off_without_its_section_and_has_safe_defaults() {
        assert_eq!(parse(VALID_CONFIG).quic, None);
        let config = parse(&format!("{VALID_CONFIG}{SECTION}"));
        assert_eq!(parse(&config.to_toml()), config);
        let quic = config.quic.unwrap();
        assert_eq!(quic.listen, ["0.0.0.0:443".parse().unwrap()]);
        assert_eq!(quic.key, Path::new("/etc/k"));
        assert!(!quic.named_pipes);
    }

    #[test]
    fn the_files_are_required_and_secrets_stay_out_of_volumes() {
        assert_refused(&format!("{VALID_CONFIG}[quic]\n"), "23: quic.certificate");
        let exposed = format!("{VALID_CONFIG}{}", SECTION.replace("\"k\"", "\"/srv/volume/k\""));
        assert_refused(&exposed, "20: volume: quic.key (/srv/volume/k) lies in volume 1");
    }
}
