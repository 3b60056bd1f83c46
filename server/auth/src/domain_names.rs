//! Users and groups of a domain by name or SID. The replicated state has only users who have logged
//! on; a domain controller has all.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use holdfast_proto::auth::pac::LogonInformation;
use holdfast_proto::rpc::lsarpc::SidUse;
use holdfast_proto::types::{FoldedName, Sid};
use parking_lot::Mutex;

/// How long a user or group that was found stays cached.
const POSITIVE_TTL: Duration = Duration::from_secs(600);
/// How long a failed lookup stays cached. Shorter, because the reason may be that no controller
/// replies.
const NEGATIVE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached results.
const CACHE_ENTRIES_MAX: usize = 4096;
/// Maximum number of lookups for one request. Further queries stay unresolved.
const QUERIES_MAX: usize = 64;

/// A user or group to look up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DomainQuery {
    Sid(Sid),
    /// `domain\name`, without regard to case.
    Name(FoldedName),
}

impl DomainQuery {
    /// Asks for a name of a domain.
    pub fn name(domain: &str, name: &str) -> DomainQuery {
        DomainQuery::Name(FoldedName::new(&format!(r"{domain}\{name}")))
    }
}

/// A user or group of a domain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainPrincipal {
    pub sid: Sid,
    pub kind: SidUse,
    /// NetBIOS name of the domain.
    pub domain: String,
    pub name: String,
}

/// Asks domain controllers for users and groups.
#[async_trait]
pub trait DomainDirectory: Send + Sync + fmt::Debug {
    /// Finds a user or group. None if there is none, or if no controller replies.
    async fn find(&self, query: &DomainQuery) -> Option<DomainPrincipal>;

    /// Finds a user with all groups. None if there is none, or if no controller replies.
    async fn account(&self, user: &Sid) -> Option<DomainAccount>;
}

/// Asks directories in turn, until one finds the user or group.
#[derive(Debug)]
pub struct DirectoryChain(pub Vec<Arc<dyn DomainDirectory>>);

#[async_trait]
impl DomainDirectory for DirectoryChain {
    async fn find(&self, query: &DomainQuery) -> Option<DomainPrincipal> {
        for directory in &self.0 {
            if let Some(principal) = directory.find(query).await {
                return Some(principal);
            }
        }
        None
    }

    async fn account(&self, user: &Sid) -> Option<DomainAccount> {
        for directory in &self.0 {
            if let Some(account) = directory.account(user).await {
                return Some(account);
            }
        }
        None
    }
}

/// A user of a domain, with the groups that a domain controller reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainAccount {
    pub user: LogonInformation,
    /// DNS name of the user's domain. Empty if it is unknown.
    pub realm: String,
}

/// The directory of a domain, with a cache of its recent results.
#[derive(Default, Debug)]
pub struct DomainNameCache {
    directory: OnceLock<Arc<dyn DomainDirectory>>,
    entries: Mutex<BTreeMap<DomainQuery, CacheEntry>>,
}

#[derive(Debug)]
struct CacheEntry {
    principal: Option<DomainPrincipal>,
    /// When the entry expires, by the boot clock.
    expires_at: Duration,
}

/// What the cache has for a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CachedLookup {
    /// There is no entry: [`DomainNameCache::look_up`] has to query the directory.
    Miss,
    /// The directory has not found the user or group, or there is no directory.
    NotFound,
    Found(DomainPrincipal),
}

impl CachedLookup {
    /// The user or group, if it was found.
    pub fn found(self) -> Option<DomainPrincipal> {
        match self {
            CachedLookup::Found(principal) => Some(principal),
            CachedLookup::Miss | CachedLookup::NotFound => None,
        }
    }
}

impl DomainNameCache {
    /// Sets the directory to query. May be called once; without it, nothing is found.
    pub fn set_directory(&self, directory: Arc<dyn DomainDirectory>) {
        assert!(self.directory.set(directory).is_ok(), "the domain directory is set once");
    }

    /// The cached result of a query.
    pub fn cached(&self, query: &DomainQuery) -> CachedLookup {
        if self.directory.get().is_none() {
            return CachedLookup::NotFound;
        }
        match self.entries.lock().get(query) {
            Some(entry) => {
                entry.principal.clone().map_or(CachedLookup::NotFound, CachedLookup::Found)
            }
            None => CachedLookup::Miss,
        }
    }

    /// Looks up the queries that are not cached. [`DomainNameCache::cached`] then returns the
    /// results.
    pub async fn look_up(&self, queries: Vec<DomainQuery>, now: Duration) {
        self.evict_expired(now);
        let Some(directory) = self.directory.get() else { return };
        let uncached = queries.into_iter().filter(|query| self.cached(query) == CachedLookup::Miss);
        let lookups = uncached.take(QUERIES_MAX).map(async |query| {
            let principal = directory.find(&query).await;
            let ttl = if principal.is_some() { POSITIVE_TTL } else { NEGATIVE_TTL };
            (query, CacheEntry { principal, expires_at: now + ttl })
        });
        let entries = join_all(lookups).await;
        self.entries.lock().extend(entries);
    }

    /// Removes expired entries, and all of them if there are too many.
    pub fn evict_expired(&self, now: Duration) {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| entry.expires_at > now);
        if entries.len() > CACHE_ENTRIES_MAX {
            entries.clear();
        }
    }

    /// Finds a user with all groups.
    pub async fn account(&self, user: &Sid) -> Option<DomainAccount> {
        self.directory.get()?.account(user).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// A domain with one group.
    #[derive(Default, Debug)]
    struct FakeDomainDirectory(AtomicUsize);

    #[async_trait]
    impl DomainDirectory for FakeDomainDirectory {
        async fn find(&self, query: &DomainQuery) -> Option<DomainPrincipal> {
            self.0.fetch_add(1, Ordering::Relaxed);
            let staff = DomainPrincipal {
                sid: Sid::new(5, &[21, 1, 2, 3, 1200]),
                kind: SidUse::GROUP,
                domain: "HF".to_owned(),
                name: "Staff".to_owned(),
            };
            (*query == DomainQuery::name("hf", "STAFF")).then_some(staff)
        }

        async fn account(&self, _: &Sid) -> Option<DomainAccount> {
            None
        }
    }

    #[tokio::test]
    async fn a_directory_is_asked_once_until_its_answer_is_old() {
        let names = DomainNameCache::default();
        let second = Duration::from_secs(1);
        let staff = DomainQuery::name("HF", "staff");
        let nobody = DomainQuery::name("HF", "x");
        assert_eq!(names.cached(&staff), CachedLookup::NotFound, "there is no directory");
        let directory = Arc::<FakeDomainDirectory>::default();
        names.set_directory(directory.clone());
        assert_eq!(names.cached(&staff), CachedLookup::Miss);
        for (now, lookups) in [(second, 2), (second * 2, 2), (second * 62, 3), (second * 602, 5)] {
            names.look_up(vec![staff.clone(), nobody.clone()], now).await;
            assert_eq!(directory.0.load(Ordering::Relaxed), lookups, "{now:?}");
            assert_eq!(names.cached(&staff).found().map(|found| found.name), Some("Staff".into()));
            assert_eq!(names.cached(&nobody), CachedLookup::NotFound);
        }
    }
}
