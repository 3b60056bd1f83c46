//! Text forms of a plan's values in files: times as "1.5s", the leader as "leader".
//!
//! Every value is read back exactly as it was written.

use std::fmt;
use std::time::Duration;

use holdfast_cluster::command::ClusterTimers;
use holdfast_cluster::disk::sim::SimLatency;
use holdfast_host::config::{NodeTimers as Elections, StorageTimers};
use holdfast_overlay::PlantedBug;
use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::TargetNode;
use super::faults::FREQUENT_GAPS;

/// Stands for a missing time or bug.
const NONE: &str = "none";
const UNLIMITED: &str = "unlimited";
const LEADER: &str = "leader";
const ALL: &str = "all";

/// Reads a value that is written as a word or as a whole number.
struct ScalarVisitor<T> {
    expected: &'static str,
    parse_text: fn(&str) -> Option<T>,
    parse_number: fn(u64) -> Option<T>,
}

impl<T> Visitor<'_> for ScalarVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        (self.parse_text)(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        (self.parse_number)(number)
            .ok_or_else(|| E::invalid_value(Unexpected::Unsigned(number), &self))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        match u64::try_from(number) {
            Ok(number) => self.visit_u64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Signed(number), &self)),
        }
    }
}

/// A time as text.
pub fn format_duration(time: Duration) -> String {
    // This format is exact and uses the largest suitable unit.
    format!("{time:?}").replace('µ', "u")
}

/// Parses what [`format_duration`] writes, and forms such as "2 min". The simulator computes with durations as
/// 64-bit numbers of nanoseconds, so longer ones are refused.
pub fn parse_duration(text: &str) -> Option<Duration> {
    holdfast_system::duration::parse_duration(text)
        .filter(|time| u64::try_from(time.as_nanos()).is_ok())
}

const DURATION_VISITOR: ScalarVisitor<Duration> = ScalarVisitor {
    expected: "a time such as \"1.5s\" or \"200ms\"",
    parse_text: parse_duration,
    parse_number: |_| None,
};

/// A time, for places where no serde attribute is possible.
pub struct DurationText(pub Duration);

impl Serialize for DurationText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        time::serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for DurationText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<DurationText, D::Error> {
        time::deserialize(deserializer).map(DurationText)
    }
}

/// "1.5s"
pub mod time {
    use super::*;

    pub fn serialize<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_duration(*time))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        deserializer.deserialize_any(DURATION_VISITOR)
    }
}

/// ["200us", "8ms"]: the shortest and the longest time
pub mod times {
    use super::*;

    pub fn serialize<S: Serializer>(
        (min, max): &(Duration, Duration),
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        [DurationText(*min), DurationText(*max)].serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<(Duration, Duration), D::Error> {
        let [DurationText(min), DurationText(max)] =
            <[DurationText; 2]>::deserialize(deserializer)?;
        if min > max {
            return Err(D::Error::custom("the shorter time comes first"));
        }
        Ok((min, max))
    }
}

/// "1.5s" or "none"
pub mod time_or_none {
    use super::*;

    pub fn serialize<S: Serializer>(
        time: &Option<Duration>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&time.map_or(NONE.to_owned(), format_duration))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Duration>, D::Error> {
        deserializer.deserialize_any(ScalarVisitor {
            expected: "a time such as \"1.5s\", or \"none\"",
            parse_text: |text| {
                if text == NONE { Some(None) } else { parse_duration(text).map(Some) }
            },
            parse_number: |_| None,
        })
    }
}

/// 5 or "unlimited"
pub mod count_or_unlimited {
    use super::*;

    pub fn serialize<S: Serializer>(count: &usize, serializer: S) -> Result<S::Ok, S::Error> {
        match *count {
            usize::MAX => serializer.serialize_str(UNLIMITED),
            count => serializer.serialize_u64(count as u64),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
        deserializer.deserialize_any(ScalarVisitor {
            expected: "a number from 1 on, or \"unlimited\"",
            parse_text: |text| (text == UNLIMITED).then_some(usize::MAX),
            parse_number: |number| usize::try_from(number).ok().filter(|count| *count > 0),
        })
    }
}

/// The name of a bug, or "none"
pub mod bug_or_none {
    use super::*;

    pub fn serialize<S: Serializer>(
        bug: &Option<PlantedBug>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(bug.map_or(NONE, PlantedBug::name))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<PlantedBug>, D::Error> {
        deserializer.deserialize_any(ScalarVisitor {
            expected: "the name of a bug that can be planted, or \"none\"",
            parse_text: |text| {
                if text == NONE { Some(None) } else { PlantedBug::from_name(text).map(Some) }
            },
            parse_number: |_| None,
        })
    }
}

/// "GateToStorage"
pub mod gap {
    use holdfast_cluster::gap::Gap;

    use super::*;

    pub fn serialize<S: Serializer>(gap: &Gap, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{gap:?}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Gap, D::Error> {
        let name = String::deserialize(deserializer)?;
        let gaps = FREQUENT_GAPS.into_iter().chain([Gap::JointToUniform, Gap::LogToState]);
        gaps.clone().find(|gap| format!("{gap:?}") == name).ok_or_else(|| {
            let gaps: Vec<Gap> = gaps.collect();
            D::Error::custom(format!("there is no gap \"{name}\"; there are {gaps:?}"))
        })
    }
}

impl Serialize for TargetNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            TargetNode::Node(number) => serializer.serialize_u64(*number),
            TargetNode::Leader => serializer.serialize_str(LEADER),
        }
    }
}

impl<'de> Deserialize<'de> for TargetNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TargetNode, D::Error> {
        deserializer.deserialize_any(ScalarVisitor {
            expected: "the number of a node, from 1 on, or \"leader\"",
            parse_text: |text| (text == LEADER).then_some(TargetNode::Leader),
            parse_number: |number| (number > 0).then_some(TargetNode::Node(number)),
        })
    }
}

/// 2, "leader" or "all"
pub mod node_or_all {
    use super::*;

    pub fn serialize<S: Serializer>(
        node: &Option<TargetNode>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match node {
            Some(node) => node.serialize(serializer),
            None => serializer.serialize_str(ALL),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<TargetNode>, D::Error> {
        deserializer.deserialize_any(ScalarVisitor {
            expected: "the number of a node, from 1 on, \"leader\", or \"all\"",
            parse_text: |text| match text {
                ALL => Some(None),
                LEADER => Some(Some(TargetNode::Leader)),
                _ => None,
            },
            parse_number: |number| (number > 0).then_some(Some(TargetNode::Node(number))),
        })
    }
}

/// The fields of [`ClusterTimers`] for plan files. The cluster encodes them differently in its log.
#[derive(Serialize, Deserialize)]
#[serde(remote = "ClusterTimers", deny_unknown_fields)]
#[allow(dead_code, reason = "it lends its fields' names to the other type")]
pub struct TimersInFile {
    break_ack_millis: u64,
    break_ack_persistent_millis: u64,
    contender_wait_millis: u64,
    persistent_millis: u64,
    durable_millis: u64,
    durable_max_millis: u64,
    #[serde(default)]
    lost_opens_per_entry: u32,
}

/// The fields of [`Elections`] for plan files.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Elections", deny_unknown_fields)]
#[allow(dead_code, reason = "it lends its fields' names to the other type")]
pub struct ElectionsInFile {
    #[serde(with = "time")]
    heartbeat: Duration,
    #[serde(with = "time")]
    election_min: Duration,
    #[serde(with = "time")]
    election_max: Duration,
    /// Runs have the default timers for storage.
    #[serde(skip)]
    storage: StorageTimers,
}

/// The fields of [`SimLatency`] for plan files.
#[derive(Serialize, Deserialize)]
#[serde(remote = "SimLatency", deny_unknown_fields)]
#[allow(dead_code, reason = "it lends its fields' names to the other type")]
pub struct LatencyInFile {
    #[serde(with = "times")]
    ordinary: (Duration, Duration),
    #[serde(with = "times")]
    slow: (Duration, Duration),
    slow_percent: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_back_exactly() {
        for nanos in [0, 1, 999, 1_000, 1_500, 12_345_678, 1_000_000_000, 61_500_000_001] {
            let time = Duration::from_nanos(nanos);
            assert_eq!(
                parse_duration(&format_duration(time)),
                Some(time),
                "{}",
                format_duration(time)
            );
        }
        assert_eq!(parse_duration("2 min"), Some(Duration::from_secs(120)));
        assert_eq!(parse_duration("0.5 ms"), Some(Duration::from_micros(500)));
        for wrong in ["", "5", "s", "1.2.3s", "5 parsecs", "0.1ns", "-1s"] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }
}
