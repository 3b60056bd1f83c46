//! Reads the output of `holdfast status --json`.

use crate::json::field;

/// State of a cluster as one node reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterStatus {
    pub serving: bool,
    /// Number of the leader, if one is known.
    pub leader: Option<u64>,
    /// Number of fence proofs: incarnations that were proved to have ended.
    pub fencings: u64,
}

impl ClusterStatus {
    /// Reads the JSON record. None if it is something else.
    pub fn parse(json: &str) -> Option<ClusterStatus> {
        // The records within this one use other names.
        Some(ClusterStatus {
            serving: field(json, "serving")? == "true",
            leader: field(json, "leader")?.parse().ok(),
            fencings: json.matches("\"lock_dropped\":").count() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read() {
        let json = r#"{"cluster": "holdfast", "node": 2, "incarnation": 9, "serving": true,
            "leader": 3, "applied": 77, "nodes": [{"id": 1, "pid": 4}], "fencings": [
            {"node": 1, "lock_dropped": null}, {"node": 1, "lock_dropped": 12}]}"#;
        let expected = ClusterStatus { serving: true, leader: Some(3), fencings: 2 };
        assert_eq!(ClusterStatus::parse(json), Some(expected));
        let without = json.replace("\"leader\": 3", "\"leader\": null").replace("true", "false");
        assert_eq!(ClusterStatus::parse(&without).unwrap().leader, None);
        assert!(!ClusterStatus::parse(&without).unwrap().serving);
        assert_eq!(ClusterStatus::parse("node 1 has not joined"), None);
    }
}
