//! Tests the built-in fence for CephFS with a trial client, before a node depends on it.

use std::io;

use holdfast_host::config::NodeConfig;
use holdfast_host::fence::{FenceContext, fence_trial_client};
use holdfast_system::duration::format_millis;

use super::DoctorFinding;

/// One finding for each volume that has this fence.
pub async fn examine(config: &NodeConfig) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for (volume, path) in &config.volumes {
        let Some(fence) = config.fence.cephfs(*volume) else { continue };
        let trial = async {
            let context = FenceContext::for_checks(config)?;
            let volumes = [(*volume, path.clone())].into();
            let context = FenceContext { volumes, ..context };
            fence_trial_client(fence, context, *volume, path).await.map_err(io::Error::other)
        };
        let check = format!("volume {}: fence", volume.0);
        findings.push(match trial.await {
            Ok(took) => DoctorFinding::ok(
                check,
                format!(
                    "a trial client was evicted in {}, and its next write failed",
                    format_millis(took)
                ),
            ),
            Err(error) => DoctorFinding::ok(check, "no eviction was proved").fail(
                error.to_string(),
                "until this passes, the files of a lost node may stay locked: see docs/cephfs.md",
            ),
        });
    }
    findings
}
