//! Enumerates pairs of requests: the first one stalls, the second one overtakes it, and a third client looks at the files.

mod kinds;
mod observers;
mod script;

use std::fmt;

use kinds::{KINDS, RequestKind, SLOW_WRITE, STAT, STREAM_CLOSE};
use observers::{DELETER, OBSERVERS, Observer, REFUSED_OBSERVERS};

/// The cluster and the share on which a pair is played.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PairSetup {
    WithoutDelegation,
    /// On the continuously available share, where deletions are promised in the log.
    Delegation,
    /// On the other share, where the holder of an exclusive delegation needs no entry for them.
    DelegatedNames,
}

impl PairSetup {
    pub const ALL: [PairSetup; 3] =
        [PairSetup::WithoutDelegation, PairSetup::Delegation, PairSetup::DelegatedNames];

    /// The number of the share. The first one is continuously available.
    pub(super) fn share(self) -> u8 {
        u8::from(self == PairSetup::DelegatedNames)
    }
}

/// Where the second request is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Placement {
    SameOpen,
    SameNode,
    OtherNode,
}

impl Placement {
    const ALL: [Placement; 3] = [Placement::SameOpen, Placement::SameNode, Placement::OtherNode];

    fn name(self) -> &'static str {
        match self {
            Placement::SameOpen => "same-open",
            Placement::SameNode => "same-node",
            Placement::OtherNode => "other-node",
        }
    }
}

/// One case of the enumeration. It is played once for each step at which the server can stall its first request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestPair {
    first: &'static RequestKind,
    second: &'static RequestKind,
    placement: Placement,
    observer: &'static Observer,
}

impl RequestPair {
    /// Every case of a setup, always in the same order.
    pub fn all(setup: PairSetup) -> Vec<RequestPair> {
        let mut pairs = Vec::new();
        let mut add = |first, second, observers: &'static [Observer]| {
            for placement in Placement::ALL {
                let pair = |observer| RequestPair { first, second, placement, observer };
                pairs.extend(observers.iter().map(pair));
            }
        };
        for first in KINDS {
            KINDS.iter().for_each(|second| add(first, second, &OBSERVERS));
        }
        for (grant, observer) in &REFUSED_OBSERVERS {
            add(&SLOW_WRITE, grant, std::slice::from_ref(observer));
        }
        add(&STREAM_CLOSE, &STAT, std::slice::from_ref(&DELETER));
        pairs.retain(|pair| {
            pair.is_possible() && (setup != PairSetup::DelegatedNames || pair.has_sole_user())
        });
        pairs
    }

    /// True if `filter` is the beginning of the pair's name, in whole parts. The part `*` stands for any.
    pub fn matches(&self, filter: &str) -> bool {
        let mut names = self.names().into_iter();
        filter.split('|').all(|part| names.next().is_some_and(|name| part == "*" || part == name))
    }

    fn names(&self) -> [&'static str; 4] {
        [self.first.name, self.second.name, self.placement.name(), self.observer.name]
    }

    /// Two requests can share an open if they need the same kind of open, and the first one does not end it. Any request can be
    /// followed by the departure of its client, which then has the opens of that request and no others.
    fn is_possible(&self) -> bool {
        let ends_open = self.first.is_departure() || self.first.request.starts_with("close");
        let needs_same_open = self.first.open.is_some() && self.first.open == self.second.open;
        let is_plain_departure = self.second.is_departure() && self.second.uses("d/a");
        self.placement != Placement::SameOpen
            || !self.first.is_departure() && is_plain_departure
            || !ends_open && needs_same_open
    }

    /// True if no other node has anything open in `d` when the first request is sent. Only then is its delegation exclusive.
    fn has_sole_user(&self) -> bool {
        let has_remote_open = self.placement == Placement::OtherNode
            && self.second.open.is_some_and(|open| open.starts_with("open d"));
        self.observer.observation.before.is_empty() && !has_remote_open
    }
}

/// The name of the case: its two kinds, its placement and its observer.
impl fmt::Display for RequestPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names().join("|"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_model::history::{ClientCommand, HistoryStep};
    use holdfast_model::operation::HandleOperation;

    use super::*;

    /// A new operation does not compile here until it has the next number. The test then demands a kind for it.
    fn number_of(operation: &HandleOperation) -> Option<usize> {
        Some(match operation {
            HandleOperation::Close => 0,
            HandleOperation::CloseWithSize => 1,
            HandleOperation::Read(_) => 2,
            HandleOperation::Write(..) => 3,
            HandleOperation::Append(_) => 4,
            HandleOperation::Zero(_) => 5,
            HandleOperation::Resize(_) => 6,
            HandleOperation::Flush => 7,
            HandleOperation::Lock(_) => 8,
            HandleOperation::Unlock(..) => 9,
            HandleOperation::MakeResilient => 10,
            HandleOperation::Rename { .. } => 11,
            HandleOperation::Link(_) => 12,
            HandleOperation::SetDeletePending(_) => 13,
            HandleOperation::Touch(_) => 14,
            HandleOperation::SetAttributes(_) => 15,
            HandleOperation::Deny(_) => 16,
            HandleOperation::Query => 17,
            HandleOperation::Watch { .. } => OPERATIONS - 1,
            HandleOperation::List | HandleOperation::ListStreams => return None,
        })
    }

    const PLAIN: PairSetup = PairSetup::WithoutDelegation;
    const OPERATIONS: usize = 19;

    #[test]
    fn every_operation_but_the_listings_is_a_request_of_some_pair() {
        let steps = RequestPair::all(PLAIN).into_iter().flat_map(|pair| pair.history(PLAIN).steps);
        let numbers = steps.filter_map(|step| match step {
            HistoryStep::Act(client, ClientCommand::Pipelined(_, operation), _)
                if client.0 == 1 =>
            {
                number_of(&operation)
            }
            _ => None,
        });
        assert_eq!(numbers.collect::<BTreeSet<_>>(), (0..OPERATIONS).collect());
    }

    #[test]
    fn each_case_has_a_name_of_its_own() {
        let pairs = RequestPair::all(PLAIN);
        assert_eq!(
            pairs.iter().map(ToString::to_string).collect::<BTreeSet<_>>().len(),
            pairs.len()
        );
    }

    #[test]
    fn a_filter_selects_by_the_parts_of_a_name() {
        let selected = |filter| {
            let pairs = RequestPair::all(PLAIN).into_iter().filter(|pair| pair.matches(filter));
            pairs.map(|pair| pair.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(selected("rename|close").len(), 9);
        assert_eq!(
            selected("*|*|other-node|refused-open"),
            ["write|open-read-lease|other-node|refused-open"]
        );
        assert!(selected("rename|close|same-open|names|more").is_empty());
        assert!(selected("renam|close").is_empty());
    }
}
