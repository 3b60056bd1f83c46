//! The section `[console]`: where this node serves the web console.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::quoted;
use super::reader::{ConfigSection, OptionalSection};

/// Where the console is served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsoleSettings {
    pub listen: SocketAddr,
    /// None only for a loopback address.
    pub tls: Option<ConsoleCertificate>,
}

/// PEM files for HTTPS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsoleCertificate {
    pub chain: PathBuf,
    pub key: PathBuf,
}

impl ConsoleSettings {
    /// Reads the section. `None` if it is invalid, which is recorded in the document.
    pub(super) fn read(
        section: &ConfigSection<'_>,
        base: &Path,
    ) -> Option<OptionalSection<ConsoleSettings>> {
        let has_tls = !section.is_absent("certificate") || !section.is_absent("key");
        if section.is_absent("listen") && !has_tls {
            section.reject_unknown_keys();
            return Some(OptionalSection::Absent);
        }
        let listen = section.required("listen", |value| value.address());
        let file = |key| has_tls.then(|| section.required(key, |value| value.path(base))).flatten();
        let tls = file("certificate")
            .zip(file("key"))
            .map(|(chain, key)| ConsoleCertificate { chain, key });
        section.reject_unknown_keys();
        if !has_tls && !listen?.ip().is_loopback() {
            section.reject("listen", "tokens would cross the network unencrypted: add certificate and key, or use a loopback address");
            return None;
        }
        (has_tls == tls.is_some())
            .then_some(OptionalSection::Valid(ConsoleSettings { listen: listen?, tls }))
    }

    pub fn to_toml(&self) -> String {
        let path = |path: &Path| quoted(&path.to_string_lossy());
        let tls = self
            .tls
            .as_ref()
            .map(|tls| format!("certificate = {}\nkey = {}\n", path(&tls.chain), path(&tls.key)));
        format!("\n[console]\nlisten = \"{}\"\n{}", self.listen, tls.unwrap_or_default())
    }
}
