//! Users and groups of a domain by name or SID. The cluster knows only users who have logged on; a domain controller knows
//! all.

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

/// How long an answer of a domain controller is used.
const FOUND_LIFE: Duration = Duration::from_secs(600);
/// How long it is believed that a domain has no such user or group. The reason may be that no controller answers.
const NOT_FOUND_LIFE: Duration = Duration::from_secs(60);
/// The most answers that are kept.
const ANSWERS_MAX: usize = 4096;
/// The most questions of one request. Those beyond it stay without an answer.
const QUESTIONS_MAX: usize = 64;

/// A user or group that is wanted.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DomainQuestion {
    Sid(Sid),
    /// `domain\name`, without regard to case.
    Name(FoldedName),
}

impl DomainQuestion {
    /// Asks for a name of a domain.
    pub fn name(domain: &str, name: &str) -> DomainQuestion {
        DomainQuestion::Name(FoldedName::new(&format!(r"{domain}\{name}")))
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
    /// Finds a user or group. None if there is none, or if no controller answers.
    async fn find(&self, question: &DomainQuestion) -> Option<DomainPrincipal>;

    /// Finds a user with all groups. None if there is none, or if no controller answers.
    async fn account(&self, user: &Sid) -> Option<DomainAccount>;
}

/// A user of a domain, with the groups that a domain controller tells.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DomainAccount {
    pub user: LogonInformation,
    /// DNS name of the user's domain. Empty if it is unknown.
    pub realm: String,
}

/// The directory of a domain, with the answers that it has given lately.
#[derive(Default, Debug)]
pub struct DomainNames {
    directory: OnceLock<Arc<dyn DomainDirectory>>,
    answers: Mutex<BTreeMap<DomainQuestion, Answer>>,
}

#[derive(Debug)]
struct Answer {
    found: Option<DomainPrincipal>,
    /// When the answer is forgotten, by the boot clock.
    ends: Duration,
}

impl DomainNames {
    /// Sets whom to ask. May be called once; without it, nothing is found.
    pub fn set_directory(&self, directory: Arc<dyn DomainDirectory>) {
        assert!(self.directory.set(directory).is_ok(), "a node asks one directory");
    }

    /// What the directory has answered. The outer value is `None` if it was not asked, and could be.
    pub fn known(&self, question: &DomainQuestion) -> Option<Option<DomainPrincipal>> {
        if self.directory.get().is_none() {
            return Some(None);
        }
        self.answers.lock().get(question).map(|answer| answer.found.clone())
    }

    /// Asks the directory what it was not asked lately. The answers are then [known](DomainNames::known).
    pub async fn look_up(&self, questions: Vec<DomainQuestion>, now: Duration) {
        self.forget(now);
        let Some(directory) = self.directory.get() else { return };
        let unknown = questions.into_iter().filter(|question| self.known(question).is_none());
        let asked = unknown.take(QUESTIONS_MAX).map(async |question| {
            let found = directory.find(&question).await;
            let life = if found.is_some() { FOUND_LIFE } else { NOT_FOUND_LIFE };
            (question, Answer { found, ends: now + life })
        });
        let answers = join_all(asked).await;
        self.answers.lock().extend(answers);
    }

    /// Forgets old answers, and all of them if there are too many.
    pub fn forget(&self, now: Duration) {
        let mut answers = self.answers.lock();
        answers.retain(|_, answer| answer.ends > now);
        if answers.len() > ANSWERS_MAX {
            answers.clear();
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
    struct Directory(AtomicUsize);

    #[async_trait]
    impl DomainDirectory for Directory {
        async fn find(&self, question: &DomainQuestion) -> Option<DomainPrincipal> {
            self.0.fetch_add(1, Ordering::Relaxed);
            let staff = DomainPrincipal {
                sid: Sid::new(5, &[21, 1, 2, 3, 1200]),
                kind: SidUse::GROUP,
                domain: "HF".to_owned(),
                name: "Staff".to_owned(),
            };
            (*question == DomainQuestion::name("hf", "STAFF")).then_some(staff)
        }

        async fn account(&self, _: &Sid) -> Option<DomainAccount> {
            None
        }
    }

    #[tokio::test]
    async fn a_directory_is_asked_once_until_its_answer_is_old() {
        let names = DomainNames::default();
        let second = Duration::from_secs(1);
        let staff = DomainQuestion::name("HF", "staff");
        let nobody = DomainQuestion::name("HF", "x");
        assert_eq!(names.known(&staff), Some(None), "there is no directory");
        let directory = Arc::<Directory>::default();
        names.set_directory(directory.clone());
        assert_eq!(names.known(&staff), None);
        for (now, asked) in [(second, 2), (second * 2, 2), (second * 62, 3), (second * 602, 5)] {
            names.look_up(vec![staff.clone(), nobody.clone()], now).await;
            assert_eq!(directory.0.load(Ordering::Relaxed), asked, "{now:?}");
            assert_eq!(names.known(&staff).flatten().map(|found| found.name), Some("Staff".into()));
            assert_eq!(names.known(&nobody), Some(None));
        }
    }
}
