//! Verification of passwords, and names of users and groups, by Samba's winbind. Its programs
//! `ntlm_auth` and `wbinfo` are run, which query a domain controller.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_proto::auth::pac::{GroupMembership, LogonInformation};
use holdfast_proto::crypto::Key128;
use holdfast_proto::rpc::lsarpc::SidUse;
use holdfast_proto::types::Sid;
use holdfast_system::input::printable;
use holdfast_system::program::{Finished, Program};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::debug;

use super::domain_names::{DomainAccount, DomainDirectory, DomainPrincipal, DomainQuery};
use super::domain_passwords::{
    DomainPasswordVerifier, DomainServiceError, PasswordRequest, VerifiedPassword,
};

/// The most logons that wait for winbind at the same time.
const LOGONS_MAX: usize = 4;
/// The most name lookups that wait for winbind at the same time.
const LOOKUPS_MAX: usize = 4;
/// How long a program may run. On a busy host, winbind needs several seconds to connect
/// to a controller.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the separator that winbind has reported is used.
const SEPARATOR_TTL: Duration = Duration::from_secs(60);
/// What `wbinfo` prints if it cannot connect to winbind, or to its privileged socket.
const NOT_AVAILABLE: &str = "WBC_ERR_WINBIND_NOT_AVAILABLE";
/// What `ntlm_auth` prints in these cases.
const NO_REPLY: &str = "Reading winbind reply failed";
/// Remedy for a node that may not use winbind's privileged socket.
const PRIVILEGED_GROUP_REMEDY: &str =
    "add the user of the node to the group winbindd_priv (Fedora: wbpriv), and restart the node";

/// The winbind service of this host.
#[derive(Debug)]
pub struct WinbindClient {
    logons: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    separator: Arc<WinbindSeparator>,
}

impl Default for WinbindClient {
    fn default() -> WinbindClient {
        WinbindClient {
            logons: Arc::new(Semaphore::new(LOGONS_MAX)),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            separator: Arc::default(),
        }
    }
}

/// The character that winbind puts between a domain and a name: `winbind separator` in smb.conf.
#[derive(Debug, Default)]
pub(super) struct WinbindSeparator {
    /// The last result, and when it was read.
    cached: Mutex<Option<(char, Instant)>>,
}

impl WinbindSeparator {
    /// Blocks while winbind is queried.
    pub(super) fn get(&self) -> Result<char, DomainServiceError> {
        let cached = *self.cached.lock();
        if let Some((separator, _)) = cached.filter(|(_, at)| at.elapsed() < SEPARATOR_TTL) {
            return Ok(separator);
        }
        let output = run("wbinfo", "--separator", "")?;
        let separator = output
            .chars()
            .next()
            .ok_or_else(|| DomainServiceError::new("wbinfo reports no separator"))?;
        *self.cached.lock() = Some((separator, Instant::now()));
        Ok(separator)
    }
}

/// Spells `DOMAIN\name` as winbind does.
pub(super) fn with_separator(name: &str, separator: char) -> String {
    name.replacen('\\', separator.encode_utf8(&mut [0; 4]), 1)
}

#[async_trait]
impl DomainPasswordVerifier for WinbindClient {
    async fn verify(
        &self,
        request: PasswordRequest,
    ) -> Result<VerifiedPassword, DomainServiceError> {
        let separator = Arc::clone(&self.separator);
        run_blocking(&self.logons, move || {
            let key = password_key(&request)?;
            let separator = separator.get()?;
            let name = match request.domain.is_empty() {
                true => request.user,
                false => format!("{}{separator}{}", request.domain, request.user),
            };
            let sid = first_word(&wbinfo("--name-to-sid", &name)?);
            Ok(VerifiedPassword { key, account: account(&sid, separator)? })
        })
        .await
    }

    async fn domain(&self) -> Result<String, DomainServiceError> {
        run_blocking(&self.lookups, || {
            let name = run("wbinfo", "--own-domain", "")?.trim().to_owned();
            if name.is_empty() {
                return Err(DomainServiceError::new("winbind is in no domain"));
            }
            check_secret()?;
            Ok(name)
        })
        .await
    }
}

#[async_trait]
impl DomainDirectory for WinbindClient {
    async fn find(&self, query: &DomainQuery) -> Option<DomainPrincipal> {
        let query = query.clone();
        let separator = Arc::clone(&self.separator);
        let found = run_blocking(&self.lookups, move || {
            let separator = separator.get()?;
            let sid = match &query {
                DomainQuery::Sid(sid) => sid.to_string(),
                DomainQuery::Name(name) => {
                    first_word(&wbinfo("--name-to-sid", &with_separator(name.as_str(), separator))?)
                }
            };
            principal(&sid, &wbinfo("--sid-to-name", &sid)?, separator)
        });
        found.await.inspect_err(|why| debug!(%why, "a name of a domain is unknown")).ok()
    }

    async fn account(&self, user: &Sid) -> Option<DomainAccount> {
        let sid = user.to_string();
        let separator = Arc::clone(&self.separator);
        run_blocking(&self.lookups, move || account(&sid, separator.get()?)).await.ok()
    }
}

/// Checks what the verification of a password needs from a running winbind: access to its
/// privileged socket, and an account that a domain controller accepts.
fn check_secret() -> Result<(), DomainServiceError> {
    let output = finish("wbinfo", "--check-secret", "")?;
    if output.status.success() {
        Ok(())
    } else if output.stderr.contains(NOT_AVAILABLE) {
        Err(DomainServiceError::new(format!(
            "this node may not use winbind's privileged socket: {PRIVILEGED_GROUP_REMEDY}"
        )))
    } else {
        let why = describe_failure("wbinfo", &output);
        Err(DomainServiceError::new(format!(
            "winbind cannot log on at a domain controller (see `wbinfo -t`): {why}"
        )))
    }
}

/// Runs `work` on a blocking thread, once one of the `permits` is free.
async fn run_blocking<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, DomainServiceError> + Send + 'static,
) -> Result<T, DomainServiceError> {
    let permit = Arc::clone(permits).acquire_owned().await;
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(|error| DomainServiceError::new(error.to_string()))?
}

/// Runs `wbinfo` with one option, and returns its output.
fn wbinfo(option: &str, argument: &str) -> Result<String, DomainServiceError> {
    run("wbinfo", &format!("{option}={argument}"), "")
}

fn first_word(output: &str) -> String {
    output.split_whitespace().next().unwrap_or_default().to_owned()
}

/// The SIDs in the lines of a program's output.
fn sids(output: &str) -> impl Iterator<Item = Sid> + '_ {
    output.lines().filter_map(|line| line.trim().parse().ok())
}

/// Runs a program that must succeed, and returns its output.
fn run(program: &str, argument: &str, input: &str) -> Result<String, DomainServiceError> {
    let finished = finish(program, argument, input)?;
    if !finished.status.success() {
        return Err(DomainServiceError::new(describe_failure(program, &finished)));
    }
    // Different names must not become one.
    if finished.stdout.contains(char::REPLACEMENT_CHARACTER) {
        return Err(DomainServiceError::new(format!("{program}: not UTF-8")));
    }
    Ok(finished.stdout)
}

fn finish(program: &str, argument: &str, input: &str) -> Result<Finished, DomainServiceError> {
    let program =
        Program::of_user(program, "winbind", &[argument]).time_limit(Some(PROGRAM_TIMEOUT));
    let finished = program.input(input.as_bytes()).and_then(|mut program| program.finish());
    finished.map_err(|error| DomainServiceError::new(printable(&error.0)))
}

fn describe_failure(program: &str, finished: &Finished) -> String {
    let reason = finished.stderr.lines().next_back().unwrap_or("it has failed");
    format!("{program}: {}", reason.escape_debug())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Asks a domain controller whether the response is right, and returns the key that follows from
/// the password.
fn password_key(request: &PasswordRequest) -> Result<Key128, DomainServiceError> {
    let PasswordRequest { user, domain, challenge, response } = request;
    // A line break would begin another field.
    if user.is_empty() || user.chars().chain(domain.chars()).any(char::is_control) {
        return Err(DomainServiceError::new("no user has such a name"));
    }
    let input = format!(
        "Username: {user}\nNT-Domain: {domain}\nLANMAN-Challenge: {}\nNT-Response: {}\n\
         Request-User-Session-Key: Yes\n.\n",
        hex(challenge),
        hex(response)
    );
    let output = run("ntlm_auth", "--helper-protocol=ntlm-server-1", &input)?;
    parse_session_key(&output)
}

/// Parses the output of `ntlm_auth`.
fn parse_session_key(output: &str) -> Result<Key128, DomainServiceError> {
    let field = |name: &str| {
        let mut lines = output.lines().filter_map(|line| line.split_once(": "));
        lines.find(|(key_name, _)| *key_name == name).map(|(_, value)| value.trim())
    };
    if field("Authenticated") != Some("Yes") {
        let why = field("Authentication-Error").unwrap_or("no answer");
        if why.starts_with(NO_REPLY) {
            return Err(DomainServiceError::new(format!(
                "ntlm_auth cannot reach winbind: start winbind, or {PRIVILEGED_GROUP_REMEDY}"
            )));
        }
        return Err(DomainServiceError::new(format!(
            "a domain controller refuses the password: {}",
            why.escape_debug()
        )));
    }
    let digits = field("User-Session-Key").unwrap_or_default();
    let byte = |at: usize| u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok();
    let key: Option<Vec<u8>> = (0..16).map(byte).collect();
    let key = key.and_then(|key| key.try_into().ok()).map(Key128::new);
    key.ok_or_else(|| DomainServiceError::new("ntlm_auth returns no session key"))
}

/// Finds a user with all groups.
fn account(sid: &str, separator: char) -> Result<DomainAccount, DomainServiceError> {
    let user = principal(sid, &wbinfo("--sid-to-name", sid)?, separator)?;
    let user = with_groups(user, &wbinfo("--user-sids", sid)?);
    let realm = realm_of(&user, &wbinfo("--domain-info", &user.domain)?);
    Ok(DomainAccount { user, realm })
}

/// Reads a SID and the name that `wbinfo` prints for it: `DOMAIN\name 2`. The number is the type,
/// as in [MS-LSAT] 2.2.13.
fn principal(
    sid: &str,
    full_name: &str,
    separator: char,
) -> Result<DomainPrincipal, DomainServiceError> {
    let unknown = || {
        DomainServiceError::new(format!(
            "winbind does not know {}",
            full_name.trim().escape_debug()
        ))
    };
    let sid: Sid = sid.parse().map_err(|_| unknown())?;
    let (full_name, kind) = full_name.trim_end().rsplit_once(' ').ok_or_else(unknown)?;
    let (domain, name) = full_name.split_once(separator).ok_or_else(unknown)?;
    let kind = SidUse(kind.parse().map_err(|_| unknown())?);
    Ok(DomainPrincipal { sid, kind, domain: domain.to_owned(), name: name.to_owned() })
}

/// The DNS name of the user's domain, if `wbinfo` has described this domain. Others may have the
/// same short name.
fn realm_of(user: &LogonInformation, description: &str) -> String {
    let field = |name: &str| {
        let mut fields = description.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(key_name, _)| key_name.trim() == name).map(|(_, value)| value.trim())
    };
    let domain = user.sid.parent().map(|domain| domain.to_string());
    match field("SID") == domain.as_deref() {
        true => field("Alt_Name").unwrap_or_default().to_owned(),
        false => String::new(),
    }
}

/// Adds the output of `wbinfo --user-sids`, a SID in each line: the user, the primary group, and
/// the other groups.
fn with_groups(user: DomainPrincipal, listed: &str) -> LogonInformation {
    let DomainPrincipal { sid, domain, name, .. } = user;
    let groups: Vec<Sid> = sids(listed).filter(|group| *group != sid).collect();
    // The primary group grants rights, so it must be a listed one. The user's own SID grants no
    // further right.
    let primary_group = groups.iter().find(|group| group.parent() == sid.parent());
    let primary_group = primary_group.unwrap_or(&sid).clone();
    let membership = |sid| GroupMembership { sid, enabled: true, deny_only: false };
    let groups = groups.into_iter().map(membership).collect();
    LogonInformation { user: name, domain, sid, primary_group, groups }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user_of(
        sid: &str,
        full_name: &str,
        groups: &str,
    ) -> Result<LogonInformation, DomainServiceError> {
        Ok(with_groups(principal(sid, full_name, '\\')?, groups))
    }

    #[test]
    fn an_account_gets_only_the_groups_that_winbind_lists() {
        let computer = "S-1-5-21-1-2-3-1103";
        let primary_group = |listed: &str| {
            let user = user_of(computer, "HF\\pc1$ 1\n", listed).unwrap();
            user.primary_group.to_string()
        };
        let listed = "S-1-5-21-1-2-3-1103\nS-1-5-21-1-2-3-515\nS-1-5-21-1-2-3-1200\n";
        assert_eq!(primary_group(listed), "S-1-5-21-1-2-3-515");
        assert_eq!(primary_group("S-1-5-21-1-2-3-1103\nS-1-5-32-544\n"), computer);
    }

    #[test]
    fn names_are_spelt_with_the_separator_of_winbind() {
        assert_eq!(with_separator(r"HF\c++ team", '+'), "HF+c++ team");
        let group = principal("S-1-5-21-1-2-3-1200", "HF+c++ team 2\n", '+').unwrap();
        assert_eq!((&*group.domain, &*group.name), ("HF", "c++ team"));
    }

    #[test]
    fn an_unreachable_winbind_is_not_reported_as_a_wrong_password() {
        let answer = "Authenticated: No\nAuthentication-Error: Reading winbind reply failed!\n.\n";
        assert!(parse_session_key(answer).unwrap_err().to_string().contains("winbindd_priv"));
    }

    #[test]
    fn answers_are_read() {
        let key = parse_session_key(
            "Authenticated: Yes\nUser-Session-Key: 000102030405060708090A0B0C0D0E0F\n.\n",
        );
        assert_eq!(key.unwrap().expose(), &std::array::from_fn(|at| at as u8));
        let refused = "Authenticated: No\nAuthentication-Error: Wrong Password\n.\n";
        assert!(parse_session_key(refused).unwrap_err().to_string().ends_with("Wrong Password"));
        assert!(
            parse_session_key("Authenticated: Yes\n.\n").is_err() && parse_session_key("").is_err()
        );

        let sids = "S-1-5-21-1-2-3-1103\nS-1-5-21-1-2-3-513\nS-1-5-32-545\n";
        let user = user_of("S-1-5-21-1-2-3-1103", "HF\\john doe 1\n", sids).unwrap();
        assert_eq!((&*user.domain, &*user.user, user.groups.len()), ("HF", "john doe", 2));
        assert!(user_of("", "failed", "").is_err());
        let described = "Name              : HF\nAlt_Name          : hf.test\n\
                         SID               : S-1-5-21-1-2-3\nPrimary           : Yes\n";
        assert_eq!(realm_of(&user, described), "hf.test");
        let other = user_of("S-1-5-21-9-2-3-1103", "HF\\john 1\n", sids).unwrap();
        assert_eq!(realm_of(&other, described), "", "another domain with the same short name");
        let group = principal("S-1-5-21-1-2-3-513", "HF\\Domain Users 2\n", '\\').unwrap();
        assert_eq!(
            (&*group.domain, &*group.name, group.kind),
            ("HF", "Domain Users", SidUse::GROUP)
        );
    }

    #[test]
    fn names_cannot_add_fields_to_the_request() {
        let user = "jane\nRequest-User-Session-Key: No".to_owned();
        let request =
            PasswordRequest { user, domain: String::new(), challenge: [0; 8], response: vec![] };
        assert_eq!(password_key(&request).unwrap_err().to_string(), "no user has such a name");
    }
}
