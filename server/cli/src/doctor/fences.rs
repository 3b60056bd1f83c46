//! What `holdfast doctor` says about the fences of the running nodes.
//!
//! A trial in doctor's own process shows that the settings are right, but not that a node's fence works now.

use std::time::Duration;

use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_doctor::DoctorFinding;
use holdfast_host::config::NodeConfig;
use holdfast_host::data_directory::DataDirectory;
use holdfast_host::fence::{FENCE_TROUBLE_PREFIX, missing};

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// A finding for each problem of a fence. Without a node to ask, the configuration is examined.
pub async fn examine(config: &NodeConfig) -> Vec<DoctorFinding> {
    match status_of_node(config).await {
        Ok(status) if status.incarnation != 0 => evaluate(&status),
        // The finding "cluster" says why the node cannot be asked.
        Ok(_) | Err(_) => {
            let warning = missing::warning_for_config(config);
            warning.map(|warning| missing_fence(config.id.0, &warning)).into_iter().collect()
        }
    }
}

async fn status_of_node(config: &NodeConfig) -> Result<pb::StatusReply, AdminError> {
    let directory = DataDirectory::at(&config.data_directory);
    AdminClient::connect_with_timeout(&directory, STATUS_TIMEOUT).await?.status().await
}

fn evaluate(status: &pb::StatusReply) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for node in &status.nodes {
        for problem in node.troubles.iter().filter_map(|it| it.strip_prefix(FENCE_TROUBLE_PREFIX)) {
            findings.push(match problem.starts_with(missing::WARNING_PREFIX) {
                true => missing_fence(node.id, problem),
                false => finding(node.id, "its last check has failed").fail(
                    problem,
                    "correct this; until then the node cannot take over the files of a lost host",
                ),
            });
        }
    }
    for failure in &status.fencing_failures {
        let figure =
            format!("node {} is not fenced after {} attempts", failure.node, failure.attempts);
        let remedy = "correct this, or see \"Confirm a fence by hand\" in docs/fencing.md";
        findings.push(finding(status.node, &figure).fail(&failure.why, remedy));
    }
    findings
}

fn missing_fence(node: u64, warning: &str) -> DoctorFinding {
    let (reason, remedy) = warning.split_once(". ").unwrap_or((warning, "see docs/fencing.md"));
    finding(node, "none").warn(reason, remedy)
}

fn finding(node: u64, figure: &str) -> DoctorFinding {
    DoctorFinding::ok(format!("fence of node {node}"), figure)
}

#[cfg(test)]
mod tests {
    use holdfast_doctor::Severity;

    use super::*;

    #[test]
    fn a_stuck_fence_fails_and_a_missing_one_is_a_warning() {
        let levels = |trouble: &str, fencing_failures| {
            let node =
                pb::Node { id: 2, troubles: vec![trouble.to_owned()], ..pb::Node::default() };
            let status = pb::StatusReply {
                nodes: vec![node],
                fencing_failures,
                ..pb::StatusReply::default()
            };
            evaluate(&status).iter().map(|finding| finding.level).collect::<Vec<_>>()
        };
        assert_eq!(levels("log: the disk is full", vec![]), []);
        assert_eq!(levels("fence: Ceph has not answered within 30 s", vec![]), [Severity::Fail]);
        assert_eq!(levels("", vec![pb::FencingFailure::default()]), [Severity::Fail]);
        assert_eq!(levels("fence: no fence is configured for volume 1", vec![]), [Severity::Warn]);
    }
}
