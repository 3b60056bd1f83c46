//! Tests whether users of the cluster's domain can log on: the clock, the keytab, and the names of
//! the cluster. Kerberos refuses tickets if two clocks differ by more than 5 minutes.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use holdfast_auth::keytab::KeytabEntry;
use holdfast_node::ports::{Clock, RandomSource};
use holdfast_proto::auth::kdc_time::{time_in, time_request};
use holdfast_proto::auth::kerberos_keys::check::{
    AccountKey, KeyVerdict, key_check_request, verdict_in,
};
use holdfast_proto::types::FileTime;
use holdfast_proto::wire::DecodeError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::DoctorFinding;

/// Port of Kerberos servers.
const PORT: u16 = 88;
/// How long a domain controller may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest reply. An error has some hundred bytes.
const REPLY_MAX: u32 = 16 << 10;
/// The most keys that one check tries.
const CHECKED_KEYS_MAX: usize = 8;
/// Difference above which Kerberos refuses tickets.
const SKEW_MAX: Duration = Duration::from_secs(300);
/// Difference above which the clocks should be set.
const SKEW_WARN: Duration = Duration::from_secs(60);

/// Why a domain controller has given no usable reply.
#[derive(Debug, thiserror::Error)]
pub enum ControllerError {
    #[error("{host}: {error}")]
    Network { host: String, error: io::Error },
    #[error("{host}: no answer in {} s", REPLY_TIMEOUT.as_secs())]
    Timeout { host: String },
    #[error("{host}: {error}")]
    Malformed { host: String, error: DecodeError },
}

impl ControllerError {
    fn malformed(realm: &str, error: DecodeError) -> ControllerError {
        ControllerError::Malformed { host: realm.to_lowercase(), error }
    }
}

/// Sends a request to a domain controller, and returns its reply. Controllers of a Windows domain
/// have the name of the domain in DNS.
async fn query_controller(realm: &str, request: &[u8]) -> Result<Vec<u8>, ControllerError> {
    let host = realm.to_lowercase();
    let exchange = async {
        let mut stream = TcpStream::connect((host.as_str(), PORT)).await?;
        stream.write_all(&(request.len() as u32).to_be_bytes()).await?;
        stream.write_all(request).await?;
        let length = stream.read_u32().await?.min(REPLY_MAX);
        let mut reply = vec![0; length as usize];
        stream.read_exact(&mut reply).await.map(|_| reply)
    };
    match timeout(REPLY_TIMEOUT, exchange).await {
        Ok(reply) => reply.map_err(|error| ControllerError::Network { host, error }),
        Err(_) => Err(ControllerError::Timeout { host }),
    }
}

fn wall_time(clock: &dyn Clock) -> FileTime {
    let wall = clock.wall();
    FileTime::from_unix(wall.as_secs() as i64, wall.subsec_nanos())
}

/// The difference between this host's clock and that of a domain controller, or why it is unknown.
pub async fn probe(realm: &str, clock: &dyn Clock) -> Result<Duration, ControllerError> {
    let reply = query_controller(realm, &time_request(realm)).await?;
    let own = wall_time(clock);
    let theirs = time_in(&reply).map_err(|error| ControllerError::malformed(realm, error))?;
    Ok(Duration::from_nanos(own.0.abs_diff(theirs.0).saturating_mul(100)))
}

/// Asks a domain controller whether one of the keys is still that of the cluster's account. Only
/// keys of a computer account are tried: failed attempts could lock the account of a user.
pub async fn check_keys(
    entries: &[KeytabEntry<'_>],
    clock: &dyn Clock,
    random: &dyn RandomSource,
) -> KeyVerdict {
    let mut keys: Vec<_> = entries.iter().filter(|entry| entry.is_computer_account()).collect();
    // The key that is most likely right comes first.
    keys.sort_by_key(|entry| std::cmp::Reverse((entry.version, entry.encryption)));
    let mut distinct = BTreeSet::new();
    keys.retain(|entry| entry.is_aes() && distinct.insert(entry.key));
    let mut verdict = KeyVerdict::Inconclusive;
    for entry in keys.into_iter().take(CHECKED_KEYS_MAX) {
        let KeytabEntry { principal, realm, encryption, key, .. } = entry;
        let key = AccountKey { account: principal, realm, encryption: *encryption, key };
        let mut confounder = [0; 16];
        random.fill(&mut confounder);
        let Some(request) = key_check_request(key, wall_time(clock), confounder) else { continue };
        let reply = query_controller(realm, &request).await;
        let malformed = |error| ControllerError::malformed(realm, error);
        match reply.and_then(|reply| verdict_in(&reply).map_err(malformed)) {
            Ok(KeyVerdict::Outdated) => verdict = KeyVerdict::Outdated,
            // An account that allows only AES-256 has no verdict for its AES-128 key.
            Ok(KeyVerdict::Inconclusive) => {}
            Ok(conclusive) => return conclusive,
            Err(why) => {
                tracing::debug!(%why, "cannot ask a domain controller about the cluster's keys");
                return KeyVerdict::Inconclusive;
            }
        }
    }
    verdict
}

/// Evaluates the difference of the clocks.
pub fn evaluate_clock(skew: &Result<Duration, ControllerError>) -> DoctorFinding {
    const REMEDY: &str = "set the clock by the same time service as the domain controllers";
    let check = "domain: clock";
    let skew = match skew {
        Ok(skew) => *skew,
        // Users who have a ticket can log on all the same.
        Err(why) => {
            return DoctorFinding::ok(check, "unknown").warn(
                format!("no domain controller was asked for its time: {why}"),
                "check DNS and the network; without a domain controller, no user gets new tickets",
            );
        }
    };
    let finding =
        DoctorFinding::ok(check, format!("{} s from a domain controller", skew.as_secs()));
    if skew >= SKEW_MAX {
        return finding.fail("Kerberos refuses tickets if clocks differ by 5 minutes", REMEDY);
    }
    if skew >= SKEW_WARN {
        return finding.warn("Kerberos will refuse tickets if the difference grows", REMEDY);
    }
    finding
}

/// Evaluates the keytab and the names by the problems that the node reports.
pub fn evaluate_account(realm: &str, problems: &[String]) -> Vec<DoctorFinding> {
    let finding = DoctorFinding::ok("domain: account", realm);
    let failure = |why: &String| {
        finding.clone().fail(why.as_str(), "see `holdfast domain status` and docs/domain.md")
    };
    match problems.is_empty() {
        true => vec![finding],
        false => problems.iter().map(failure).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    #[test]
    fn clocks_that_differ_too_much_are_a_failure() {
        let level = |seconds| evaluate_clock(&Ok(Duration::from_secs(seconds))).level;
        assert_eq!([2, 90, 600].map(level), [Severity::Ok, Severity::Warn, Severity::Fail]);
        let timeout = ControllerError::Timeout { host: "example.org".to_owned() };
        assert_eq!(evaluate_clock(&Err(timeout)).level, Severity::Warn);
    }

    #[test]
    fn each_trouble_is_a_finding() {
        let levels = |problems: &[String]| -> Vec<Severity> {
            evaluate_account("EXAMPLE.ORG", problems).iter().map(|finding| finding.level).collect()
        };
        assert_eq!(levels(&[]), [Severity::Ok]);
        assert_eq!(levels(&["a".to_owned(), "b".to_owned()]), [Severity::Fail; 2]);
    }
}
