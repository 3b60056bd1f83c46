//! Users and groups of the cluster's own domain, read by LDAP with the cluster's account.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use holdfast_cluster::command::{DomainInfo, Keytab};
use holdfast_cluster::handle::Cluster;
use holdfast_proto::types::Sid;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::directory_session::DirectorySession;
use super::domain_controller::MachineCredentials;
use super::domain_names::{DomainAccount, DomainDirectory, DomainPrincipal, DomainQuery};
use super::domain_passwords::DomainServiceError;
use super::ldap_connection::{LDAP_PORT, LdapConnection};
use super::system_controller::{DnsLocator, try_log_on};

/// How long a lookup may take, including the wait for other lookups.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection is used. Controllers and firewalls drop idle ones, and tickets end.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(300);
/// How long lookups fail at once after no controller could be used.
const FAILURE_HOLDOFF: Duration = Duration::from_secs(10);

/// The directory of the domain. Lookups share one connection, which is made on demand.
pub struct LdapDirectory {
    cluster: Arc<dyn Cluster>,
    connection: Arc<Mutex<Option<CachedConnection>>>,
}

/// The result of the last attempt to connect.
struct CachedConnection {
    /// Another keytab may be of another domain, or may succeed where this one has failed.
    keytab: Keytab,
    expires_at: Instant,
    /// None if the attempt has failed.
    session: Option<DirectorySession>,
}

impl fmt::Debug for LdapDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LdapDirectory")
    }
}

impl LdapDirectory {
    /// A directory that follows the cluster's membership.
    pub fn new(cluster: Arc<dyn Cluster>) -> LdapDirectory {
        LdapDirectory { cluster, connection: Arc::default() }
    }

    /// The identity of the domain. None if no controller reports it.
    pub async fn domain_info(&self) -> Option<DomainInfo> {
        self.query(Arc::new(|session| Ok(Some(session.domain.clone())))).await
    }

    async fn query<T: Send + 'static>(&self, search: DirectorySearch<T>) -> Option<T> {
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let mut slot =
            timeout_at(deadline, Arc::clone(&self.connection).lock_owned()).await.ok()?;
        let keytab = self.cluster.state().domain()?.keytab.clone();
        // The task keeps the lock if the caller gives up, so that blocked threads do not pile up.
        let task =
            tokio::spawn(async move { search_or_reconnect(&mut slot, keytab, search).await });
        timeout_at(deadline, task).await.ok()?.ok()?
    }
}

type DirectorySearch<T> =
    Arc<dyn Fn(&mut DirectorySession) -> Result<Option<T>, DomainServiceError> + Send + Sync>;

/// Searches on the cached connection. If that fails, searches on a new one.
async fn search_or_reconnect<T: Send + 'static>(
    slot: &mut Option<CachedConnection>,
    keytab: Keytab,
    search: DirectorySearch<T>,
) -> Option<T> {
    slot.take_if(|cached| cached.keytab != keytab || cached.expires_at <= Instant::now());
    if let Some(cached) = slot
        && let Ok((session, found)) = run_search(cached.session.take()?, Arc::clone(&search)).await
    {
        cached.session = Some(session);
        return found;
    }
    let credentials = MachineCredentials::from_keytab(&keytab.0)?;
    let result = async { run_search(connect(credentials).await?, search).await }.await;
    let (session, found, lifetime) = match result {
        Ok((session, found)) => (Some(session), found, CONNECTION_LIFETIME),
        Err(why) => {
            warn!(%why, "cannot read the directory of the domain");
            (None, None, FAILURE_HOLDOFF)
        }
    };
    *slot = Some(CachedConnection { keytab, expires_at: Instant::now() + lifetime, session });
    found
}

async fn run_search<T: Send + 'static>(
    mut session: DirectorySession,
    search: DirectorySearch<T>,
) -> Result<(DirectorySession, Option<T>), DomainServiceError> {
    let done =
        tokio::task::spawn_blocking(move || search(&mut session).map(|found| (session, found)));
    done.await.map_err(io::Error::other)?
}

/// Connects to the nearest controller that works.
async fn connect(credentials: MachineCredentials) -> Result<DirectorySession, DomainServiceError> {
    let mut failures = Vec::new();
    for controller in DnsLocator::nearest(&credentials.principal, LDAP_PORT).await? {
        let address = controller.address;
        let MachineCredentials { principal, keys } = credentials.clone();
        let attempt = controller.with_client(move |client| {
            for key in &keys {
                if try_log_on(client, key)? {
                    return DirectorySession::new(LdapConnection::open(
                        address,
                        &principal.realm,
                        client,
                    )?);
                }
            }
            Err(DomainServiceError::new("it refuses every key; see `holdfast domain status`"))
        });
        match attempt.await {
            Ok(session) => return Ok(session),
            Err(error) => failures.push(error.to_string()),
        }
    }
    Err(DomainServiceError::new(failures.join("; ")))
}

#[async_trait]
impl DomainDirectory for LdapDirectory {
    async fn find(&self, query: &DomainQuery) -> Option<DomainPrincipal> {
        let query = query.clone();
        self.query(Arc::new(move |session| session.find(&query))).await
    }

    async fn account(&self, user: &Sid) -> Option<DomainAccount> {
        let user = user.clone();
        self.query(Arc::new(move |session| session.account(&user))).await
    }
}
