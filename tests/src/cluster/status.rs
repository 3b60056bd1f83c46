//! Reads the output of `holdfast status --json`.

use serde_json::Value;

/// State of a cluster as one node reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClusterStatus {
    pub serving: bool,
    /// Number of the leader, if one is known.
    pub leader: Option<u64>,
    /// Number of fence proofs: incarnations that were proved to have ended.
    pub fencings: u64,
    /// The index of the last log entry that the node has applied.
    pub applied: u64,
}

impl ClusterStatus {
    /// Reads the JSON record. None if it is something else.
    pub fn parse(json: &str) -> Option<ClusterStatus> {
        let status: Value = serde_json::from_str(json).ok()?;
        Some(ClusterStatus {
            serving: status["serving"].as_bool()?,
            leader: status.get("leader")?.as_u64(),
            fencings: status["fencings"].as_array().map_or(0, Vec::len) as u64,
            applied: status["applied"].as_u64()?,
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
        let expected = ClusterStatus { serving: true, leader: Some(3), fencings: 2, applied: 77 };
        assert_eq!(ClusterStatus::parse(json), Some(expected));
        let without = json.replace("\"leader\": 3", "\"leader\": null").replace("true", "false");
        assert_eq!(ClusterStatus::parse(&without).unwrap().leader, None);
        assert!(!ClusterStatus::parse(&without).unwrap().serving);
        assert_eq!(ClusterStatus::parse("node 1 has not joined"), None);
    }
}
