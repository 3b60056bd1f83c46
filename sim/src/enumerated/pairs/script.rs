//! The history of one pair.

use std::time::Duration;

use holdfast_model::history::{History, RACE_HEAD_START};

use super::kinds::Observation;
use super::{PairSetup, Placement, RequestPair};

/// The time for each request that overtakes the first one. Waiting for its response would end the race if it waits for that one.
const OVERTAKE_PAUSE: Duration = Duration::from_millis(35);
/// The time in which a node that works alone gets its delegations.
const DELEGATION_PAUSE: Duration = Duration::from_millis(10);

impl RequestPair {
    /// The history of the pair on a server with three nodes.
    pub fn history(&self, setup: PairSetup) -> History {
        let mut lines = self.logons(setup.share());
        lines.extend(self.scene(setup));
        lines.extend(self.observer_steps(|it| it.before).into_iter().map(str::to_owned));
        lines.extend(self.race());
        lines.extend(self.observer_steps(|it| it.after).into_iter().map(str::to_owned));
        let mut dialogue = lines.join("\n");
        if !self.needs_directories() {
            dialogue = dialogue.replace(" d/", " ").replace(" d ", " . ");
        }
        dialogue.parse().expect("the kinds and observers are valid steps")
    }

    /// For how long the first request must stall, from its sending, so that all others can overtake it.
    pub fn race_duration(&self) -> Duration {
        RACE_HEAD_START + OVERTAKE_PAUSE * (self.probes().len() as u32 + 1)
    }

    fn uses(&self, path: &str) -> bool {
        self.first.uses(path) || self.second.uses(path)
    }

    fn uses_second_directory(&self) -> bool {
        ["e", "e/a", "e/d"].into_iter().any(|path| self.uses(path))
    }

    /// False if the directory of the history can stand for `d`. Each directory costs as much as the pair itself.
    fn needs_directories(&self) -> bool {
        self.uses("d") || self.uses_second_directory()
    }

    fn logons(&self, share: u8) -> Vec<String> {
        let second_node = match self.placement {
            Placement::SameOpen => None,
            Placement::SameNode => Some(0),
            Placement::OtherNode => Some(1),
        };
        let nodes = [Some(0), second_node, Some(2)].into_iter().enumerate();
        nodes
            .filter_map(|(client, node)| {
                Some(format!("c{client} logon node={} share={share}", node?))
            })
            .collect()
    }

    /// Creates the files that the pair needs.
    fn scene(&self, setup: PairSetup) -> Vec<String> {
        let has_delegation = setup != PairSetup::WithoutDelegation;
        let files = [
            (self.needs_directories(), "h10", "d directory access=r", None),
            (self.uses_second_directory(), "h11", "e directory access=r", None),
            (true, "h12", "d/a access=w", Some("write 0..2 1")),
            // A node asks for a delegation at the second CREATE in a directory.
            (self.uses("d/b") || has_delegation, "h13", "d/b access=w", None),
        ];
        let mut lines = Vec::new();
        for (_, handle, file, content) in files.into_iter().filter(|(is_needed, ..)| *is_needed) {
            lines.push(format!("c0 {handle} create {file} share=rwd"));
            lines
                .extend(content.into_iter().chain(["close"]).map(|it| format!("c0 {handle} {it}")));
        }
        lines.extend(has_delegation.then(|| pause(DELEGATION_PAUSE)));
        lines
    }

    /// The opens of the two requests, the requests, and the probes. The last step waits for all responses.
    fn race(&self) -> Vec<String> {
        let (second, own_opens) = match self.placement {
            Placement::SameOpen => (("c0", "h1", self.second), 1),
            Placement::SameNode | Placement::OtherNode => (("c1", "h2", self.second), 2),
        };
        let requests = [("c0", "h1", self.first), second];
        let mut lines = Vec::new();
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
        lines.extend([first, pause(RACE_HEAD_START), second]);
        for probe in self.probes() {
            lines.extend([pause(OVERTAKE_PAUSE), format!("{probe} &")]);
        }
        lines.push("c2 echo".to_owned());
        lines
    }

    fn probes(&self) -> Vec<&'static str> {
        let mut probes = self.observer_steps(|it| it.probes);
        probes.retain(|probe| self.uses_second_directory() || !probe.contains(" e/"));
        probes
    }

    /// One part of what the observer does: for itself, and for the two kinds.
    fn observer_steps(
        &self,
        part: impl Fn(&'static Observation) -> &'static [&'static str],
    ) -> Vec<&'static str> {
        let mut observations =
            vec![&self.observer.observation, &self.first.observation, &self.second.observation];
        observations.dedup();
        observations.into_iter().flat_map(part).copied().collect()
    }
}

fn pause(duration: Duration) -> String {
    format!("pause {}us", duration.as_micros())
}
