//! Enumerates short sequences of requests for failures: `c0` works through the first node, which is lost at some step. Clients
//! then go on through the second node, until that is lost, too, or the power.
//!
//! All sequences concern one scene: the directory `d` has the files `a` and `b`, and the directory `e` is empty.

use std::fmt;

use holdfast_model::history::History;

use super::PairSetup;

/// The name of a sequence, and its steps. `{}` stands for the durability of an open.
const SEQUENCES: &[(&str, &[&str])] = &[
    ("create", &["c0 h1 create d/c access=w share=rwd {}", "c0 h1 write 0..2 2", "c0 h1 close"]),
    (
        "create-tree",
        &[
            "c0 h1 create e/d directory access=r share=rwd",
            "c0 h2 create e/d/c access=w share=rwd {}",
            "c0 h2 write 0..1 2",
        ],
    ),
    (
        "overwrite",
        &["c0 h1 overwrite-if d/a access=w share=rwd {}", "c0 h1 write 0..1 2", "c0 h1 close"],
    ),
    ("grow", &["c0 h1 open d/a access=w share=rwd {}", "c0 h1 write 2..4 2"]),
    ("resize", &["c0 h1 open d/a access=w share=rwd {}", "c0 h1 resize 1", "c0 h1 close"]),
    (
        "set-attributes",
        &["c0 h1 open d/a access=w share=rwd {}", "c0 h1 set attributes=r", "c0 h1 close"],
    ),
    ("rename", &["c0 h1 open d/a access=rd share=rwd {}", "c0 h1 rename d/c", "c0 h1 close"]),
    ("move", &["c0 h1 open d/a access=rd share=rwd {}", "c0 h1 rename e/a"]),
    (
        "save",
        &[
            "c0 h1 create d/c access=wd share=rwd {}",
            "c0 h1 write 0..1 2",
            "c0 h1 rename d/a replace",
        ],
    ),
    ("link", &["c0 h1 open d/a access=rd share=rwd {}", "c0 h1 link d/c"]),
    ("delete", &["c0 h1 open d/a access=rd share=rwd {}", "c0 h1 delete", "c0 h1 close"]),
    ("undelete", &["c0 h1 open d/a access=rd share=rwd {}", "c0 h1 delete", "c0 h1 undelete"]),
    (
        "recreate",
        &[
            "c0 h1 open d/a access=d share=rwd delete-on-close {}",
            "c0 h1 close",
            "c0 h2 create d/a access=w share=rwd {}",
        ],
    ),
    (
        "temporary",
        &["c0 h1 create d/c access=wd share=rwd delete-on-close {}", "c0 h1 write 0..1 2"],
    ),
    (
        "logoff",
        &[
            "c0 h1 open d/a access=d share=rwd delete-on-close {}",
            "c0 logoff",
            "c0 logon node=0 share=SHARE",
        ],
    ),
    ("rename-directory", &["c0 h1 open e directory access=rd share=rwd {}", "c0 h1 rename d/c"]),
    (
        "delete-directory",
        &["c0 h1 open e directory access=rd share=rwd {}", "c0 h1 delete", "c0 h1 close"],
    ),
    ("stream", &["c0 h1 create d/a:s access=w share=rwd {}", "c0 h1 write 0..1 2", "c0 h1 close"]),
    (
        "lock",
        &[
            "c0 h1 open d/a access=rw share=rwd {}",
            "c0 h1 lock 0..1",
            "c0 h1 lock 1..2",
            "c0 h1 unlock 0..1",
        ],
    ),
    (
        "break",
        &[
            "c0 h1 open d/a access=rw share=rwd lease=RWH key=1 {}",
            "c0 h2 open d/a access=r share=rwd",
            "c0 h1 acknowledge",
        ],
    ),
    (
        "before-reclaim",
        &[
            "c0 h1 open d/a access=rwd share=- delete-on-close {}",
            "c0 drop",
            "c0 logon node=0 share=SHARE",
            "c0 h1 query unreclaimed",
            "c0 h1 close unreclaimed",
        ],
    ),
];

const SCENE: &[&str] = &[
    "c0 h10 create d directory access=r share=rwd",
    "c0 h10 close",
    "c0 h11 create e directory access=r share=rwd",
    "c0 h11 close",
    "c0 h12 create d/a access=w share=rwd",
    "c0 h12 write 0..2 1",
    "c0 h12 close",
    "c0 h13 create d/b access=w share=rwd",
    "c0 h13 close",
];
/// Fills the cache of names of the second node. The open of `c0` keeps that node from getting a delegation.
const COLLEAGUE: &[&str] = &[
    "c1 h17 stat d/b",
    "c0 h16 open d/b access=r share=rwd",
    "c1 h18 create d/x access=w share=rwd",
    "c1 h18 close",
    "c1 h19 create d/y access=w share=rwd",
    "c1 h19 close",
    "c0 h16 close",
    // The first node's backoff after its recall.
    "pause 4500000us",
];
const LEASE_HOLDER: &[&str] = &[
    "c2 logon node=0 share=SHARE",
    "c2 h16 open d directory access=r share=rwd lease=R key=16 persistent",
];
/// A node asks for a delegation at the second CREATE in a directory.
const WARM_UP: &[&str] = &[
    "c0 h14 open d/b access=r share=rwd",
    "c0 h14 close",
    "c0 h15 open d/b access=r share=rwd",
    "c0 h15 close",
    "pause 10000us",
];
/// Other spellings find the names only if the node's cache is right. What is written now must survive the second failure.
const CONTINUATION: &[&str] = &[
    "c1 h20 open-if d/C access=w share=rwd",
    "c1 h20 write 0..1 3",
    "c1 h20 close",
    "c1 h21 open-if d/A access=w share=rwd",
    "c1 h21 write 0..1 4",
    "c1 h21 close",
];

/// The points of a history at which the player reports that requests overlap, in their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureMark {
    SequenceBegins,
    SequenceHasEnded,
    ContinuationHasEnded,
}

impl FailureMark {
    pub const ALL: [FailureMark; 3] = [
        FailureMark::SequenceBegins,
        FailureMark::SequenceHasEnded,
        FailureMark::ContinuationHasEnded,
    ];
}

const MARK: &[&str] = &["c0 echo &", "c0 echo"];

/// Who else uses the cluster during the sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Company {
    /// The node can hold the whole volume.
    Nobody,
    /// A client of the second node has just worked in the directory.
    Colleague,
    /// Another client of the first node has a persistent lease on the directory.
    LeaseHolder,
}

/// One case of the enumeration. It is played once for each step of its sequence, and for each second failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FailureCase {
    sequence: usize,
    pub setup: PairSetup,
    is_persistent: bool,
    company: Company,
}

impl FailureCase {
    /// Every case, always in the same order.
    pub fn all() -> Vec<FailureCase> {
        let mut cases = Vec::new();
        for setup in PairSetup::ALL {
            for company in [Company::Nobody, Company::Colleague, Company::LeaseHolder] {
                for is_persistent in [false, true] {
                    cases.extend((0..SEQUENCES.len()).map(|sequence| FailureCase {
                        sequence,
                        setup,
                        is_persistent,
                        company,
                    }));
                }
            }
        }
        cases.retain(|case| {
            let needs_persistence = case.is_persistent || case.company == Company::LeaseHolder;
            (case.is_continuously_available() || !needs_persistence)
                && (case.setup != PairSetup::WithoutDelegation
                    || case.company == Company::Colleague)
        });
        cases
    }

    pub fn is_continuously_available(&self) -> bool {
        self.setup.share() == 0
    }

    pub fn history(&self) -> History {
        let (before_scene, after_scene): (&[_], _) = match self.company {
            Company::Nobody => (&[], &[][..]),
            Company::Colleague => (&["c1 logon node=1 share=SHARE"], COLLEAGUE),
            Company::LeaseHolder => (&[], LEASE_HOLDER),
        };
        let after_loss = ["c2 echo", "c1 logon node=1 share=SHARE"];
        let preparation =
            [&["c0 logon node=0 share=SHARE"], before_scene, SCENE, after_scene, WARM_UP].concat();
        let parts = [
            &preparation,
            MARK,
            SEQUENCES[self.sequence].1,
            MARK,
            &after_loss,
            CONTINUATION,
            MARK,
            &["c1 echo", "c2 echo"],
        ];
        let dialogue = parts.concat().join("\n").replace("SHARE", &self.setup.share().to_string());
        dialogue
            .replace("{}", if self.is_persistent { "persistent" } else { "" })
            .parse()
            .expect("the sequences are valid steps")
    }
}

impl fmt::Display for FailureCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setup = match self.setup {
            PairSetup::WithoutDelegation => "log",
            PairSetup::Delegation => "delegation",
            PairSetup::DelegatedNames => "ordinary-share",
        };
        let durability = if self.is_persistent { "persistent" } else { "volatile" };
        let company = match self.company {
            Company::Nobody => "alone",
            Company::Colleague => "colleague",
            Company::LeaseHolder => "lease-holder",
        };
        write!(f, "{}|{setup}|{durability}|{company}", SEQUENCES[self.sequence].0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_model::history::{HistoryStep, StepPacing};

    use super::*;

    #[test]
    fn each_case_has_a_name_of_its_own_and_overlaps_only_at_its_marks() {
        let cases = FailureCase::all();
        assert_eq!(BTreeSet::from_iter(cases.iter().map(ToString::to_string)).len(), cases.len());
        for case in cases {
            let overlaps = case
                .history()
                .steps
                .into_iter()
                .filter(|step| matches!(step, HistoryStep::Act(_, _, StepPacing::Overlap)));
            assert_eq!(overlaps.count(), FailureMark::ALL.len(), "{case}");
        }
    }
}
