//! Decides when a notification is due, and which host sends it. Times are since the Unix epoch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_admin::pb;
use holdfast_system::schedule::is_due;
use serde::{Deserialize, Serialize};

const REMINDER_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// A finding without its details, which change while the problem stays the same.
pub fn topic_of(finding: &str) -> String {
    let head = finding.split(" (").next().unwrap_or_default();
    let mut parts = head.split(": ");
    let first = parts.next().unwrap_or_default();
    let is_only_node = first.strip_prefix("node ").is_some_and(|id| id.parse::<u64>().is_ok());
    match parts.next().filter(|_| is_only_node) {
        Some(second) => format!("{first}: {second}"),
        None => first.to_owned(),
    }
}

/// The problems that this host's latest message has named.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Incident {
    pub topics: BTreeSet<String>,
    pub notified_at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Occasion {
    Change,
    Reminder,
}

struct Sighting {
    first: Duration,
    last: Duration,
}

/// The problems of the recent past. One that returns within `patience` counts as having lasted, so that a node in a loop of
/// crashes is reported, and only once.
#[derive(Default)]
pub struct TopicHistory {
    sightings: BTreeMap<String, Sighting>,
    current: BTreeSet<String>,
}

impl TopicHistory {
    /// After a restart, the problems of an open incident are not over until they have been absent for a while.
    pub fn resume(incident: Option<&Incident>, now: Duration) -> TopicHistory {
        let topics = incident.into_iter().flat_map(|incident| incident.topics.iter().cloned());
        let sightings = topics.map(|topic| (topic, Sighting { first: now, last: now })).collect();
        TopicHistory { sightings, current: BTreeSet::new() }
    }

    pub fn observe(&mut self, topics: BTreeSet<String>, patience: Duration, now: Duration) {
        for topic in &topics {
            let sighting = self.sightings.entry(topic.clone());
            sighting.or_insert(Sighting { first: now, last: now }).last = now;
        }
        self.sightings.retain(|_, sighting| now.abs_diff(sighting.last) < patience);
        self.current = topics;
    }

    pub fn current(&self) -> &BTreeSet<String> {
        &self.current
    }

    /// Why a message is due now, if one is.
    pub fn occasion(
        &self,
        incident: Option<&Incident>,
        patience: Duration,
        now: Duration,
    ) -> Option<Occasion> {
        let is_announced = |topic| incident.is_some_and(|it| it.topics.contains(topic));
        let has_lasted = |topic| now.abs_diff(self.sightings[topic].first) >= patience;
        if self.current.iter().any(|topic| !is_announced(topic) && has_lasted(topic)) {
            return Some(Occasion::Change);
        }
        let incident = incident?;
        if incident.topics.iter().any(|topic| !self.sightings.contains_key(topic)) {
            return Some(Occasion::Change);
        }
        let is_overdue = is_due(incident.notified_at, REMINDER_INTERVAL, now);
        (is_overdue && !self.current.is_empty()).then_some(Occasion::Reminder)
    }
}

/// The one of the candidates that sends: a host whose deliveries work, of those the one that has sent the latest message about
/// the problems, then one that sees the whole cluster, and then the first.
pub fn elect<'n>(candidates: impl Iterator<Item = (u64, &'n pb::Notifier)>) -> Option<u64> {
    let rank = |(node, notifier): &(u64, &pb::Notifier)| {
        (!notifier.failure.is_empty(), Reverse(notifier.notified_micros), notifier.is_down, *node)
    };
    candidates.min_by_key(rank).map(|(node, _)| node)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    /// The seconds at which messages are sent, with their topics, if `topics_at` is polled every 5 s.
    fn messages(seconds: u64, topics_at: fn(u64) -> &'static str) -> Vec<(u64, String)> {
        let mut history = TopicHistory::default();
        let mut incident = None;
        let mut sent = Vec::new();
        for second in (0..seconds).step_by(5) {
            let now = Duration::from_secs(second);
            history.observe(topics_at(second).chars().map(String::from).collect(), PATIENCE, now);
            if history.occasion(incident.as_ref(), PATIENCE, now).is_some() {
                let topics = history.current().clone();
                sent.push((second, topics.iter().cloned().collect()));
                incident = (!topics.is_empty()).then_some(Incident { topics, notified_at: now });
            }
        }
        sent
    }

    #[test]
    fn a_short_problem_is_not_reported() {
        assert_eq!(messages(300, |second| if second < 25 { "a" } else { "" }), []);
    }

    #[test]
    fn a_cause_and_its_consequence_make_one_message_and_one_more_when_they_are_over() {
        let sent = messages(300, |second| match second {
            0..10 => "a",
            10..100 => "ab",
            _ => "",
        });
        assert_eq!(sent, [(30, "ab".to_owned()), (125, String::new())]);
    }

    #[test]
    fn a_problem_that_comes_and_goes_is_reported_once() {
        let sent = messages(3000, |second| if second % 20 < 10 { "a" } else { "" });
        assert_eq!(sent, [(40, "a".to_owned())]);
    }

    #[test]
    fn a_lasting_problem_is_repeated_daily_and_hides_no_other() {
        let sent = messages(200_000, |second| if second < 1000 { "a" } else { "ab" });
        let times: Vec<u64> = sent.iter().map(|(second, _)| *second).collect();
        assert_eq!(times, [30, 1030, 87_430, 173_830]);
    }

    #[test]
    fn details_do_not_belong_to_the_topic() {
        assert_eq!(
            topic_of("volume 1 has no standby (node 2: 5 % done)"),
            "volume 1 has no standby"
        );
        assert_eq!(topic_of("no quorum: node 1 does not reach 2, 3"), "no quorum");
        assert_eq!(topic_of("node 2: log: a sync took 3 s"), "node 2: log");
    }

    #[test]
    fn the_host_that_has_reported_a_problem_reports_its_end_unless_it_cannot() {
        let idle = pb::Notifier::default();
        let down = pb::Notifier { is_down: true, ..idle.clone() };
        let sender = pb::Notifier { notified_micros: 7, ..down.clone() };
        let broken = pb::Notifier { failure: "no sendmail".to_owned(), ..sender.clone() };
        let elected = |notifiers: &[&pb::Notifier]| elect((1..).zip(notifiers.iter().copied()));
        assert_eq!(elected(&[&down, &idle, &idle]), Some(2));
        assert_eq!(elected(&[&idle, &idle, &sender]), Some(3));
        assert_eq!(elected(&[&broken, &down]), Some(2));
        assert_eq!(elected(&[&broken]), Some(1));
    }
}
