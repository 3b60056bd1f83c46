//! The IP addresses of a node that is known by its DNS name.
//!
//! A lookup can take longer than an attempt to connect may, and the name servers can fail together with a node. So
//! lookups run in the background, and an attempt uses the last addresses that were found.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::ConnectError;
use crate::peer_address::DnsName;
use crate::task;

/// The pause between two lookups of one name.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);
/// The most addresses of one name that are tried.
const ADDRESSES_MAX: usize = 8;

#[async_trait]
pub trait NameResolver: Send + Sync {
    async fn resolve(&self, name: &DnsName, port: u16) -> io::Result<Vec<SocketAddr>>;
}

/// The resolver of the C library: /etc/hosts and DNS.
pub struct SystemResolver;

#[async_trait]
impl NameResolver for SystemResolver {
    async fn resolve(&self, name: &DnsName, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(tokio::net::lookup_host((name.as_str(), port)).await?.collect())
    }
}

enum LookupResult {
    Pending,
    /// No lookup has succeeded yet.
    Failed(String),
    /// Never empty.
    Found(Vec<SocketAddr>),
}

pub struct NameCache {
    name: DnsName,
    port: u16,
    resolver: Arc<dyn NameResolver>,
    pause: Duration,
    result: watch::Sender<LookupResult>,
    /// The latest lookup, with the pause after it. There is one at a time, because each blocks a thread.
    lookup: Mutex<Option<JoinHandle<()>>>,
}

impl NameCache {
    pub fn new(name: DnsName, port: u16, resolver: Arc<dyn NameResolver>) -> NameCache {
        let result = watch::Sender::new(LookupResult::Pending);
        NameCache { name, port, resolver, pause: LOOKUP_PAUSE, result, lookup: Mutex::default() }
    }

    /// Returns the last known addresses, at least one, and looks the name up again for the next call. Waits only for the
    /// first lookup.
    ///
    /// # Errors
    /// The name has never been resolved.
    pub async fn addresses(&self) -> Result<Vec<SocketAddr>, ConnectError> {
        let mut results = self.result.subscribe();
        self.start_lookup();
        loop {
            match &*results.borrow_and_update() {
                LookupResult::Pending => {}
                LookupResult::Found(addresses) => return Ok(addresses.clone()),
                LookupResult::Failed(reason) => {
                    return Err(ConnectError::new(format!(
                        "cannot resolve {}: {reason}. Check DNS and /etc/hosts on this host",
                        self.name
                    )));
                }
            }
            results.changed().await.map_err(ConnectError::new)?;
        }
    }

    fn start_lookup(&self) {
        let mut lookup = self.lookup.lock();
        if lookup.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let name = self.name.clone();
        let port = self.port;
        let pause = self.pause;
        let resolver = self.resolver.clone();
        let result = self.result.clone();
        *lookup = Some(task::spawn(async move {
            let found = resolver.resolve(&name, port).await;
            result.send_modify(|result| result.update(&name, found));
            sleep(pause).await;
        }));
    }
}

impl LookupResult {
    fn update(&mut self, name: &DnsName, found: io::Result<Vec<SocketAddr>>) {
        let found = found.and_then(|mut addresses| {
            // Name servers rotate their records.
            addresses.sort();
            addresses.dedup();
            addresses.truncate(ADDRESSES_MAX);
            if addresses.is_empty() {
                return Err(io::Error::other("the name has no address"));
            }
            Ok(addresses)
        });
        match (found, &*self) {
            (Ok(addresses), LookupResult::Found(known)) if addresses != *known => {
                tracing::info!(%name, ?addresses, "the address of a node has changed");
                *self = LookupResult::Found(addresses);
            }
            (Ok(addresses), _) => *self = LookupResult::Found(addresses),
            (Err(error), LookupResult::Found(_)) => {
                tracing::debug!(%name, %error, "cannot resolve a name: using its last addresses");
            }
            (Err(error), _) => *self = LookupResult::Failed(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Gives these replies in order, and then hangs. None is a failure.
    struct ScriptedResolver(Mutex<VecDeque<Option<SocketAddr>>>);

    #[async_trait]
    impl NameResolver for ScriptedResolver {
        async fn resolve(&self, _: &DnsName, _: u16) -> io::Result<Vec<SocketAddr>> {
            let Some(reply) = self.0.lock().pop_front() else {
                return std::future::pending().await;
            };
            reply.map(|address| vec![address]).ok_or_else(|| io::Error::other("server failure"))
        }
    }

    fn address(host: u8) -> SocketAddr {
        ([192, 0, 2, host], 7).into()
    }

    fn cache(replies: &[Option<u8>], pause: Duration) -> NameCache {
        let replies = replies.iter().map(|reply| reply.map(address)).collect();
        let resolver = Arc::new(ScriptedResolver(Mutex::new(replies)));
        NameCache { pause, ..NameCache::new("host2".parse().unwrap(), 7, resolver) }
    }

    #[tokio::test]
    async fn a_new_address_is_used_and_outlasts_failing_and_hanging_lookups() {
        let cache = cache(&[None, Some(2), Some(9), None], Duration::ZERO);
        for expected in [None, None, Some(2), Some(9)] {
            assert_eq!(cache.addresses().await.ok(), expected.map(|host| vec![address(host)]));
            let lookup = cache.lookup.lock().take().unwrap();
            lookup.await.unwrap();
        }
        for _ in 0..2 {
            assert_eq!(cache.addresses().await.unwrap(), [address(9)]);
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn an_unknown_name_is_reported_and_not_looked_up_for_each_attempt() {
        let cache = cache(&[None, Some(2)], Duration::MAX);
        for _ in 0..3 {
            let error = cache.addresses().await.unwrap_err();
            assert!(error.message.starts_with("cannot resolve host2: server failure"), "{error}");
            tokio::task::yield_now().await;
        }
    }
}
