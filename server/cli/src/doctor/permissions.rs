//! Tests whether the node's user may use the volumes and the directories of the shares.

use std::path::Path;

use holdfast_admin::{directory_access, pb};
use holdfast_doctor::DoctorFinding;
use holdfast_host::config::NodeConfig;
use holdfast_maintenance::volume_job::directory_of;
use holdfast_proto::types::VolumeId;
use holdfast_system::input::printable;
use holdfast_terminal::node_account::{FULL_DIRECTORY_ACCESS, NodeAccount, is_denied};
use holdfast_vfs::name_rules::{DOCTOR_DIRECTORY, STAGING_DIRECTORY};

/// A failure if the node cannot use or create its own directories in the volume. The calling
/// thread must have the node's ids.
pub(super) fn examine_volume(
    account: &NodeAccount,
    id: VolumeId,
    root: &Path,
) -> Option<DoctorFinding> {
    let (directory, remedy) =
        [STAGING_DIRECTORY, DOCTOR_DIRECTORY].into_iter().find_map(|name| {
            let own = root.join(name);
            if !own.exists() {
                let remedy = account.write_remedy(root);
                return is_denied(root, FULL_DIRECTORY_ACCESS).then(|| (root.to_owned(), remedy));
            }
            let remedy = format!("run `chown -R {account}: {}/.holdfast*`", root.display());
            is_denied(&own, FULL_DIRECTORY_ACCESS).then_some((own, remedy))
        })?;
    let finding =
        DoctorFinding::ok(format!("volume {}: permissions", id.0), directory.display().to_string());
    Some(finding.fail(format!("the node's user {account} may not write to this directory"), remedy))
}

/// A failure for each share whose directory does not let the node do what the share offers.
pub(super) fn examine_shares(
    account: &NodeAccount,
    config: &NodeConfig,
    shares: &[pb::Share],
) -> Vec<DoctorFinding> {
    let examine = |share: &pb::Share| {
        let volume = config.volumes.get(&VolumeId(share.volume))?;
        let directory = directory_of(volume, share);
        let problem = directory_access::node_problem(account, &directory, share.read_only)?;
        let check = format!("share {}: permissions", printable(&share.name));
        let finding = DoctorFinding::ok(check, directory.display().to_string());
        Some(finding.fail(problem, account.write_remedy(&directory)))
    };
    account.run(|| Ok(shares.iter().filter_map(examine).collect())).unwrap_or_else(|error| {
        let finding = DoctorFinding::ok("shares: permissions", "not examined");
        vec![finding.unknown(error.to_string(), format!("run this as user {account}"))]
    })
}
