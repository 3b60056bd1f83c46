//! What `holdfast doctor` says about moving volumes: their devices, their fences and their standbys.

use std::path::Path;

use holdfast_admin::pb;
use holdfast_device::DeviceKind;
use holdfast_doctor::DoctorFinding;
use holdfast_host::config::NodeConfig;
use holdfast_maintenance::mount_helper::{self, moving_volumes};
use holdfast_mounter::{FenceTest, HelperDevice, MovingVolume, Risk};
use holdfast_vfs::local::VolumeIdFile;

use super::protection;

/// The configuration without the moving volumes that this host has not mounted now.
pub(super) fn with_mounted_volumes(config: &NodeConfig) -> NodeConfig {
    let mut mounted = config.clone();
    mounted
        .volumes
        .retain(|id, path| !config.devices.contains_key(id) || VolumeIdFile::exists(path));
    mounted
}

pub(super) async fn examine(config: &NodeConfig) -> Vec<DoctorFinding> {
    let mut findings = Vec::new();
    for volume in moving_volumes(config) {
        let device = DoctorFinding::ok(format!("volume {}: device", volume.id), "checked");
        let problems = holdfast_mounter::check(&volume).await;
        if problems.is_empty() {
            findings.extend([device, test_fence(&volume).await]);
            findings.extend(find_risks(&volume).await);
            if let DeviceKind::Drbd { resource } = &volume.device.kind {
                findings.extend(protection::examine_mirror_link(config, volume.id, resource));
            }
        } else {
            findings.push(device.fail(
                problems.join(" "),
                "correct this; until then this host cannot take the volume",
            ));
        }
    }
    findings
}

/// Checks which accounts can change the configuration file, if the mount helper acts on it.
pub(super) fn examine_access(config_path: &Path, config: &NodeConfig) -> Option<DoctorFinding> {
    let finding = |figure| DoctorFinding::ok("mount helper: configuration", figure);
    mount_helper::is_needed(config).then(|| match mount_helper::check_access(config_path, config) {
        Ok(None) => finding("root's"),
        Ok(Some(Risk { problem, remedy })) => finding("the node's").warn(problem, remedy),
        Err(error) => finding("unsafe")
            .fail(error.to_string(), "correct this; until then the helper does not start"),
    })
}

async fn find_risks(volume: &MovingVolume) -> Vec<DoctorFinding> {
    let finding = |figure| DoctorFinding::ok(format!("volume {}: settings", volume.id), figure);
    match holdfast_mounter::find_risks(volume).await {
        Ok(risks) => {
            risks.into_iter().map(|risk| finding("risky").warn(risk.problem, risk.remedy)).collect()
        }
        Err(error) => vec![
            finding("not checked").unknown(error.to_string(), "correct this, and run doctor again"),
        ],
    }
}

async fn test_fence(volume: &MovingVolume) -> DoctorFinding {
    let finding = |figure| DoctorFinding::ok(format!("volume {}: fence", volume.id), figure);
    match HelperDevice::new(Path::new(holdfast_mounter::SOCKET), volume.id).test_fence().await {
        Ok(FenceTest::Proven(proof)) => finding("proven").note(proof),
        Ok(FenceTest::Volatile(limit)) => finding("volatile")
            .warn(limit, "enable APTPL on the storage, or use storage that has it"),
        Ok(FenceTest::NotTestable(reason)) => {
            finding("not tested").warn(reason, "test a failover before you rely on it")
        }
        Err(error) => finding("failed")
            .fail(error.to_string(), "correct this; until then a failover is not safe"),
    }
}

pub(super) fn evaluate_ownership(volume: &pb::MovingVolume) -> DoctorFinding {
    let finding = DoctorFinding::ok(format!("volume {}: owner", volume.volume), volume.summary());
    let remedy = "see docs/moving-volumes.md";
    match volume.problem.as_str() {
        "" => finding,
        problem if volume.is_down() => finding.fail(problem, remedy),
        problem => finding.warn(problem, remedy),
    }
}
