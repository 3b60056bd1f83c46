//! Enumerates pairs of requests: the first one stalls, the second one overtakes it, and a third client looks at the files.

mod kinds;

use super::{History, RACE_HEAD_START};
use kinds::{KINDS, RequestKind};

/// The time for each request that overtakes the first one. Waiting for its response would end the race if it waits for that one.
const OVERTAKE_PAUSE: &str = "pause 35000us";

/// The files of [`kinds`]. The pause lets a node that works alone get its delegations.
const SCENE: &str = "
    c0 h10 create d directory access=r share=rwd
    c0 h10 close
    c0 h11 create e directory access=r share=rwd
    c0 h11 close
    c0 h12 create d/a access=w share=rwd
    c0 h12 write 0..2 1
    c0 h12 close
    c0 h13 create d/b access=w share=rwd
    c0 h13 close
    pause 10000us";

/// Where the second request is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Placement {
    SameOpen,
    SameNode,
    OtherNode,
}

/// How a client of a third node notices what the two requests have done.
#[derive(PartialEq, Eq, Debug)]
struct Observer {
    /// Steps before the two requests.
    preparation: &'static str,
    /// Steps after the second request.
    probes: &'static [&'static str],
}

/// CREATEs that a server can refuse from its storage alone, until a change has happened.
const OLD_NAME_PROBE: &str = "c2 h21 create d/a access=r share=rwd";
const NEW_NAME_PROBE: &str = "c2 h22 open e/a access=r share=rwd";

static OBSERVERS: [Observer; 3] = [
    Observer {
        preparation: "",
        probes: &[
            OLD_NAME_PROBE,
            // A lease shows whatever disturbs its file afterwards.
            "c2 h22 open e/a access=r share=rwd lease=RH key=22",
            "c2 h23 open d/a:s access=r share=rwd",
        ],
    },
    Observer {
        preparation: "c2 h20 open d/a access=r share=rwd lease=R key=20",
        probes: &["c2 h20 query", "c2 h20 read 0..4 pipelined", NEW_NAME_PROBE],
    },
    Observer {
        preparation: "c2 h20 open . directory access=r share=rwd
                      c2 h20 watch tree
                      c2 h24 open d directory access=r share=rwd lease=R key=24",
        probes: &[OLD_NAME_PROBE, NEW_NAME_PROBE],
    },
];

/// One case of the enumeration. It is played once for each step at which the server can stall its first request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestPair {
    first: &'static RequestKind,
    second: &'static RequestKind,
    placement: Placement,
    observer: &'static Observer,
}

impl RequestPair {
    /// Every case, always in the same order.
    pub fn all() -> Vec<RequestPair> {
        let mut pairs = Vec::new();
        for (first, second) in
            KINDS.iter().flat_map(|first| KINDS.iter().map(move |it| (first, it)))
        {
            for placement in [Placement::SameOpen, Placement::SameNode, Placement::OtherNode] {
                let cases = OBSERVERS.iter().map(|observer| RequestPair {
                    first,
                    second,
                    placement,
                    observer,
                });
                pairs.extend(cases.filter(RequestPair::is_possible));
            }
        }
        pairs
    }

    /// Two requests can share an open if they need the same kind of open, and the first one does not end it. Any request can be
    /// followed by the departure of its client.
    fn is_possible(&self) -> bool {
        let ends_open = self.first.is_departure() || self.first.request.starts_with("close");
        let needs_same_open = self.first.open.is_some() && self.first.open == self.second.open;
        self.placement != Placement::SameOpen
            || !self.first.is_departure() && self.second.is_departure()
            || !ends_open && needs_same_open
    }

    /// The history of the case on one share of a server with three nodes.
    pub fn history(&self, share: u8) -> History {
        self.dialogue(share).parse().expect("the kinds and observers are valid steps")
    }

    fn dialogue(&self, share: u8) -> String {
        let second_node = u8::from(self.placement == Placement::OtherNode);
        let (second_client, second_handle) = match self.placement {
            Placement::SameOpen => ("c0", "h1"),
            Placement::SameNode | Placement::OtherNode => ("c1", "h2"),
        };
        let requests = [("c0", "h1", self.first), (second_client, second_handle, self.second)];
        let mut lines = vec![
            format!("c0 logon node=0 share={share}"),
            format!("c1 logon node={second_node} share={share}"),
            format!("c2 logon node=2 share={share}"),
            SCENE.to_owned(),
            self.observer.preparation.to_owned(),
        ];
        let own_opens = if self.placement == Placement::SameOpen { 1 } else { 2 };
        for (client, handle, kind) in &requests[..own_opens] {
            lines.extend(kind.open.map(|open| format!("{client} {handle} {open}")));
        }
        for (client, handle, kind) in requests {
            lines.extend(kind.preparation.map(|step| format!("{client} {handle} {step}")));
        }
        let [first, second] = requests.map(|(client, handle, kind)| match kind.open {
            _ if kind.is_departure() => format!("{client} {} &", kind.request),
            Some(_) => format!("{client} {handle} {} pipelined &", kind.request),
            None => format!("{client} {handle} {} &", kind.request),
        });
        lines.extend([first, format!("pause {}us", RACE_HEAD_START.as_micros()), second]);
        lines.extend(
            self.observer.probes.iter().map(|probe| format!("{OVERTAKE_PAUSE}\n{probe} &")),
        );
        lines.push("c2 echo".to_owned());
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::history::{ClientCommand, HistoryStep};
    use crate::operation::HandleOperation;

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

    const OPERATIONS: usize = 19;

    #[test]
    fn every_operation_but_the_listings_is_a_request_of_some_pair() {
        let steps = RequestPair::all().into_iter().flat_map(|pair| pair.history(0).steps);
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
}
