//! Domain controllers that are found by DNS, and reached through the system's MIT krb5.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_cluster::command::MachinePassword;
use holdfast_gssapi::{ClientKey, GssError, GssLibrary, KerberosClient};
use holdfast_proto::auth::ntlmv2::NtHash;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::domain_controller::{ControllerLocator, DomainController, MachinePrincipal};
use super::domain_passwords::DomainServiceError;
use super::keytab::{PasswordKey, RC4};

const KERBEROS_PORT: u16 = 88;
const KPASSWD_PORT: u16 = 464;
/// How long a controller may take to accept a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most addresses of a domain that are probed.
const PROBED_ADDRESSES_MAX: usize = 128;
/// The most controllers that one attempt uses.
const CONTROLLERS_MAX: usize = 3;

impl From<GssError> for DomainServiceError {
    fn from(error: GssError) -> DomainServiceError {
        DomainServiceError::new(error.to_string())
    }
}

impl From<io::Error> for DomainServiceError {
    fn from(error: io::Error) -> DomainServiceError {
        DomainServiceError::new(match error.kind() {
            io::ErrorKind::WouldBlock => "no reply in time".to_owned(),
            _ => error.to_string(),
        })
    }
}

/// Finds controllers by the DNS name of the domain, which every writable one registers.
#[derive(Debug)]
pub struct DnsLocator;

impl DnsLocator {
    /// The controllers that first accept a connection to `port`.
    pub(super) async fn nearest(
        account: &MachinePrincipal,
        port: u16,
    ) -> Result<Vec<SystemController>, DomainServiceError> {
        let host = account.realm.to_lowercase();
        // The name goes into a configuration file.
        if !host.chars().all(|c| c.is_alphanumeric() || "-._".contains(c)) {
            return Err(DomainServiceError::new(format!("the realm {host:?} is no DNS name")));
        }
        let addresses = lookup_host((host.as_str(), port)).await.map_err(|error| {
            DomainServiceError::new(format!("{host}: {error}; use a DNS server of the domain"))
        })?;
        let mut probes: FuturesUnordered<_> =
            addresses.take(PROBED_ADDRESSES_MAX).map(probe).collect();
        let mut controllers = Vec::new();
        while controllers.len() < CONTROLLERS_MAX
            && let Some(reached) = probes.next().await
        {
            controllers.extend(
                reached.map(|address| SystemController { address, account: account.clone() }),
            );
        }
        if controllers.is_empty() {
            return Err(DomainServiceError::new(format!(
                "no domain controller accepts connections at {host}, TCP port {port}; check the network"
            )));
        }
        Ok(controllers)
    }
}

async fn probe(address: SocketAddr) -> Option<IpAddr> {
    let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connection, Ok(Ok(_))).then_some(address.ip())
}

#[async_trait]
impl ControllerLocator for DnsLocator {
    async fn locate(
        &self,
        account: &MachinePrincipal,
    ) -> Result<Vec<Arc<dyn DomainController>>, DomainServiceError> {
        let controllers = DnsLocator::nearest(account, KPASSWD_PORT).await?.into_iter();
        Ok(controllers
            .map(|controller| Arc::new(controller) as Arc<dyn DomainController>)
            .collect())
    }
}

/// The domain controller at one address.
#[derive(Clone, Debug)]
pub(super) struct SystemController {
    pub(super) address: IpAddr,
    account: MachinePrincipal,
}

impl SystemController {
    fn principal(&self) -> String {
        format!("{}@{}", self.account.name, self.account.realm)
    }

    /// A krb5.conf that names only this controller. Without `kdc_timesync`, a node whose clock is
    /// wrong fails here, before it gives keys a wrong expiry.
    fn configuration(&self) -> String {
        let realm = &self.account.realm;
        let kdc = SocketAddr::new(self.address, KERBEROS_PORT);
        let kpasswd = SocketAddr::new(self.address, KPASSWD_PORT);
        format!(
            "[libdefaults]\ndefault_realm = {realm}\ndns_lookup_kdc = false\nkdc_timesync = 0\n\
             udp_preference_limit = 1\nrequest_timeout = 20s\n\
             [realms]\n{realm} = {{\nkdc = {kdc}\nkpasswd_server = {kpasswd}\n}}\n"
        )
    }

    /// Runs `work` on a blocking thread, with a client that talks to this controller.
    pub(super) async fn with_client<T: Send + 'static>(
        &self,
        work: impl FnOnce(&KerberosClient) -> Result<T, DomainServiceError> + Send + 'static,
    ) -> Result<T, DomainServiceError> {
        let configuration = self.configuration();
        let principal = self.principal();
        let done = tokio::task::spawn_blocking(move || {
            let library = GssLibrary::load().map_err(io::Error::other)?;
            let file = memfd_create("krb5.conf", MemfdFlags::CLOEXEC).map_err(io::Error::from)?;
            let mut file = File::from(file);
            file.write_all(configuration.as_bytes())?;
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            let client = KerberosClient::new(&library, &path, &principal)?;
            work(&client)
        });
        done.await.map_err(io::Error::other)?.map_err(|error| {
            DomainServiceError::new(format!("domain controller {}: {error}", self.address))
        })
    }
}

fn client_key(key: &PasswordKey) -> ClientKey<'_> {
    ClientKey { encryption: key.encryption, bytes: &key.bytes }
}

/// Logs on with a key. False if the account has another one.
pub(super) fn try_log_on(client: &KerberosClient, key: &PasswordKey) -> Result<bool, GssError> {
    match client.log_on(client_key(key)) {
        Err(error) if error.is_wrong_key() => Ok(false),
        result => result.map(|()| true),
    }
}

#[async_trait]
impl DomainController for SystemController {
    async fn derive_keys(
        &self,
        password: &MachinePassword,
        encryptions: &BTreeSet<u16>,
    ) -> Result<Vec<PasswordKey>, DomainServiceError> {
        let MachinePassword(password) = password.clone();
        let encryptions = encryptions.clone();
        self.with_client(move |client| {
            let salt = client.salt()?;
            let derive = |encryption| {
                let bytes = match encryption {
                    // The library may be built without RC4.
                    RC4 => {
                        NtHash::of_password(&String::from_utf8_lossy(&password)).expose().to_vec()
                    }
                    _ => client.derive_key(encryption, &password, &salt)?,
                };
                Ok(PasswordKey { encryption, bytes })
            };
            encryptions.into_iter().map(derive).collect()
        })
        .await
    }

    async fn key_version(&self, key: &PasswordKey) -> Result<Option<u32>, DomainServiceError> {
        let key = key.clone();
        let principal = self.principal();
        self.with_client(move |client| {
            Ok(try_log_on(client, &key)?.then(|| client.fetch_ticket(&principal)).transpose()?)
        })
        .await
    }

    async fn change_password(
        &self,
        present_key: &PasswordKey,
        password: &MachinePassword,
    ) -> Result<(), DomainServiceError> {
        let key = present_key.clone();
        let password = password.clone();
        self.with_client(move |client| Ok(client.change_password(client_key(&key), &password.0)?))
            .await
    }
}
