//! The password hashes from which the proxy derives the keys of sessions. Without its keys, it could not even count the
//! requests of a session, because they are encrypted.

use std::time::Duration;

use anyhow::Context;
use holdfast_proto::auth::ntlmv2::NtHash;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::fault_injector::FaultInjector;

/// A logon waits for the cluster's hashes at most this long.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

pub struct KnownPasswords(Mutex<Vec<NtHash>>);

impl KnownPasswords {
    pub fn new(password: &str) -> KnownPasswords {
        KnownPasswords(Mutex::new(vec![NtHash::of_password(password)]))
    }

    pub fn hashes(&self) -> Vec<NtHash> {
        self.0.lock().clone()
    }

    /// Learns the passwords of all users, unless the cluster has other clients than those under test.
    pub async fn read_from(&self, cluster: &FaultInjector) {
        if !cluster.is_dedicated() {
            return;
        }
        let exported =
            timeout(READ_TIMEOUT, async { cluster.admin().await.export_settings().await }).await;
        let exported = exported.context("no node answers").and_then(|text| Ok(text?));
        match exported.and_then(|text| hashes_in(&text)) {
            Ok(hashes) => *self.0.lock() = hashes,
            Err(error) => eprintln!(
                "warning: faults cannot be aimed at the requests of a new session: {error}"
            ),
        }
    }
}

fn hashes_in(settings: &str) -> anyhow::Result<Vec<NtHash>> {
    // The parser's message would quote the secrets.
    let settings: toml::Table =
        toml::from_str(settings).ok().context("the cluster's settings cannot be read")?;
    let users = settings.get("user").and_then(toml::Value::as_array).into_iter().flatten();
    let hashes = users.filter_map(|user| user.get("password_hash")?.as_str());
    hashes.map(|hex| Ok(NtHash::from_bytes(u128::from_str_radix(hex, 16)?.to_be_bytes()))).collect()
}
