//! The host's users, as its name service has them: `/etc/passwd`, LDAP, or whatever `nsswitch.conf`
//! names.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::timeout;
use uzers::{Group, User, get_user_by_name};

use super::unix_ids::{HostUsers, NameServiceError, UnixIds};
use super::winbind::{WinbindSeparator, with_separator};
use crate::limits::LOGON_TIME_MAX;

/// How long a logon waits for the name service. The refusal must reach the client before its
/// connection is closed.
const LOOKUP_TIMEOUT: Duration = LOGON_TIME_MAX.saturating_sub(Duration::from_secs(10));
/// The most threads that wait for the name service.
const LOOKUPS_MAX: usize = 16;
/// Errors of `getpwnam_r` that do not mean that there is no such user.
const TRANSIENT_ERRORS: [Errno; 5] =
    [Errno::AGAIN, Errno::IO, Errno::MFILE, Errno::NFILE, Errno::NOMEM];

type LookupResult = Result<Option<UnixIds>, NameServiceError>;
type BlockingLookup = Arc<dyn Fn(&str) -> LookupResult + Send + Sync>;

/// The users of this host.
pub struct NameService {
    lookup: BlockingLookup,
    threads: Arc<Semaphore>,
    lookup_timeout: Duration,
    /// Lookups for which logons wait, by name. Logons of one user share a lookup. No result
    /// outlives its logons, so that changes on the host apply from the next logon.
    in_progress: Mutex<BTreeMap<String, Weak<OnceCell<LookupResult>>>>,
}

impl Default for NameService {
    fn default() -> NameService {
        let separator = WinbindSeparator::default();
        NameService::new(Arc::new(move |name| look_up(name, &separator)))
    }
}

impl fmt::Debug for NameService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NameService").finish_non_exhaustive()
    }
}

impl NameService {
    fn new(lookup: BlockingLookup) -> NameService {
        let threads = Arc::new(Semaphore::new(LOOKUPS_MAX));
        NameService {
            lookup,
            threads,
            lookup_timeout: LOOKUP_TIMEOUT,
            in_progress: Mutex::default(),
        }
    }

    /// The cell for the result of the lookup that is in progress, or of a new one.
    fn shared_result(&self, name: &str) -> Arc<OnceCell<LookupResult>> {
        let mut in_progress = self.in_progress.lock();
        let shared = in_progress.get(name).and_then(Weak::upgrade);
        shared.filter(|result| !result.initialized()).unwrap_or_else(|| {
            in_progress.retain(|_, result| result.strong_count() > 0);
            let result = Arc::default();
            in_progress.insert(name.to_owned(), Arc::downgrade(&result));
            result
        })
    }

    async fn look_up_on_a_thread(&self, name: &str) -> LookupResult {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let lookup = Arc::clone(&self.lookup);
        let name = name.to_owned();
        let finished = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            lookup(&name)
        });
        finished.await.map_err(|error| NameServiceError::Failed(error.to_string()))?
    }
}

#[async_trait]
impl HostUsers for NameService {
    async fn find(&self, name: &str) -> LookupResult {
        let shared = self.shared_result(name);
        let result = shared.get_or_init(|| self.look_up_on_a_thread(name));
        timeout(self.lookup_timeout, result).await.map_err(|_| NameServiceError::NoAnswer)?.clone()
    }
}

/// Finds a user. If winbind provides the users of a domain, the host spells them with its
/// separator.
fn look_up(name: &str, separator: &WinbindSeparator) -> LookupResult {
    let mut user = user_in_either_case(name)?;
    // Without winbind there is no other spelling.
    if user.is_none()
        && name.contains('\\')
        && let Ok(separator) = separator.get()
        && separator != '\\'
    {
        user = user_in_either_case(&with_separator(name, separator))?;
    }
    let Some(user) = user else { return Ok(None) };
    let too_many_groups =
        || NameServiceError::Failed("the user has more than 1,024 groups".to_owned());
    let supplementary = user.groups().ok_or_else(too_many_groups)?;
    let groups =
        std::iter::once(user.primary_group_id()).chain(supplementary.iter().map(Group::gid));
    Ok(Some(UnixIds { user: user.uid(), groups: groups.collect() }))
}

/// The user with exactly this name, or else with its lower-case form. Most Unix names are in lower
/// case.
fn user_in_either_case(name: &str) -> Result<Option<User>, NameServiceError> {
    let lower_case = name.to_lowercase();
    match user_by_name(name)? {
        None if lower_case != name => user_by_name(&lower_case),
        user => Ok(user),
    }
}

fn user_by_name(name: &str) -> Result<Option<User>, NameServiceError> {
    if name.contains('\0') {
        return Ok(None);
    }
    let user = get_user_by_name(name);
    // `uzers` drops the result of `getpwnam_r`. glibc also stores it in `errno`, even if it is 0.
    let error = io::Error::last_os_error();
    let is_failure =
        Errno::from_io_error(&error).is_some_and(|errno| TRANSIENT_ERRORS.contains(&errno));
    if user.is_none() && is_failure && cfg!(target_env = "gnu") {
        return Err(NameServiceError::Failed(error.to_string()));
    }
    Ok(user)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::future::join_all;
    use futures::poll;
    use parking_lot::RwLock;

    use super::*;

    /// A name service in which user `N` has the id N. It answers only while nobody has locked
    /// `stall` for writing.
    #[derive(Default)]
    struct SlowHost {
        stall: RwLock<()>,
        lookups: AtomicUsize,
    }

    fn name_service(host: &Arc<SlowHost>) -> NameService {
        let host = Arc::clone(host);
        NameService::new(Arc::new(move |name| {
            host.lookups.fetch_add(1, Ordering::Relaxed);
            drop(host.stall.read());
            Ok(Some(UnixIds { user: name.parse().unwrap(), groups: Vec::new() }))
        }))
    }

    #[tokio::test]
    async fn users_of_the_host_are_found_by_name() {
        let host = NameService::default();
        let root = host.find("Root").await.unwrap().expect("every host has root");
        assert_eq!(root.user, 0);
        assert!(root.groups.contains(&0));
        assert_eq!(host.find("no such user").await, Ok(None));
        assert_eq!(host.find("0").await, Ok(None), "a number is no name");
        assert_eq!(host.find("ro\0ot").await, Ok(None));
    }

    #[tokio::test]
    #[allow(clippy::await_holding_lock, reason = "the lock stalls other threads on purpose")]
    async fn a_thousand_logons_wait_for_a_slow_name_service() {
        let host = Arc::<SlowHost>::default();
        let service = name_service(&host);
        let names: Vec<String> = (0..1_000).map(|logon| (logon % 100).to_string()).collect();
        let stalled = host.stall.write();
        let mut logons: Vec<_> = names.iter().map(|name| service.find(name)).collect();
        for logon in &mut logons {
            assert!(poll!(logon).is_pending());
        }
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        drop(stalled);
        for (name, ids) in names.iter().zip(join_all(logons).await) {
            assert_eq!(&ids.unwrap().unwrap().user.to_string(), name);
        }
        assert_eq!(host.lookups.load(Ordering::Relaxed), 100, "one lookup for each user");
    }

    #[tokio::test]
    #[allow(clippy::await_holding_lock, reason = "the lock stalls other threads on purpose")]
    async fn a_name_service_that_does_not_answer_is_an_error() {
        let host = Arc::<SlowHost>::default();
        let service =
            NameService { lookup_timeout: Duration::from_millis(10), ..name_service(&host) };
        let _stalled = host.stall.write();
        assert_eq!(service.find("7").await, Err(NameServiceError::NoAnswer));
    }

    #[tokio::test]
    async fn each_later_logon_asks_the_name_service_again() {
        let host = Arc::<SlowHost>::default();
        let service = name_service(&host);
        for _ in 0..2 {
            service.find("7").await.unwrap();
        }
        assert_eq!(host.lookups.load(Ordering::Relaxed), 2);
    }
}
