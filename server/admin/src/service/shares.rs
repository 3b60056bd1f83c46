//! Validates, adds and changes shares.

use holdfast_cluster::command::{ClusterCommand, ShareSettings};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::VolumePath;
use tonic::Status;

use super::AdminService;
use super::Reply;
use super::share_settings::share_from_proto;
use crate::names::{check_share_name, check_stored_share_name};
use crate::refusals::refusal_status;
use crate::share_revision;
use crate::{doctor, pb, size_limit, volumes};

/// How long the persistent opens of a share may wait for their clients.
const CA_TIMEOUT_MILLIS: std::ops::RangeInclusive<u64> = 1_000..=300_000;

impl AdminService {
    pub(super) fn validate_share(&self, share: pb::Share) -> Result<ShareSettings, Status> {
        check_stored_share_name(&share.name)?;
        let volume = VolumeId(share.volume);
        if self.volumes.is_empty() {
            return Err(Status::failed_precondition(
                "this node is an arbiter and has no volumes, so it cannot check the directory: run the \
                 command on another host",
            ));
        }
        if !self.volumes.contains(&volume) {
            let known: Vec<String> = self.volumes.iter().map(|id| id.0.to_string()).collect();
            return Err(Status::invalid_argument(format!(
                "there is no volume {}; the configuration of this node has {}",
                volume.0,
                known.join(", ")
            )));
        }
        if !share.path.is_empty() {
            VolumePath::parse(&share.path).map_err(|error| {
                Status::invalid_argument(format!(
                    "\"{}\" is not a path within a volume: {error}",
                    share.path
                ))
            })?;
        }
        if !CA_TIMEOUT_MILLIS.contains(&share.ca_timeout_millis) {
            return Err(Status::invalid_argument(format!(
                "persistent opens wait from {} to {} ms",
                CA_TIMEOUT_MILLIS.start(),
                CA_TIMEOUT_MILLIS.end()
            )));
        }
        share_from_proto(share)
    }

    pub(super) async fn add_or_change_share(
        &self,
        request: pb::PutShareRequest,
    ) -> Reply<pb::Done> {
        let share = request.share.ok_or_else(|| Status::invalid_argument("no share is named"))?;
        // A request without a policy must not lift the restrictions of the present one.
        let keeps_policy = share.policy.is_none();
        let revision = share.revision;
        let mut settings = self.validate_share(share)?;
        let subject = format!("share \"{}\"", settings.name);
        if settings.timed {
            doctor::ensure_clock_rates_match(&self.joined()?.node).await?;
        }
        let replace = request.put == i32::from(pb::Put::Change);
        if !replace {
            check_share_name(&settings.name)?;
        }
        let mut is_moved = true;
        let state = self.current_state().await?;
        if replace {
            let before = state.share_by_name(&settings.name).map(|share| &share.settings);
            if let Some(before) = before.filter(|_| keeps_policy) {
                settings.policy = before.policy.clone();
            }
            is_moved = before.is_some_and(|before| {
                (before.volume, &before.path) != (settings.volume, &settings.path)
            });
            let before =
                before.ok_or_else(|| refusal_status(CommandRefusal::NotFound, &subject))?;
            share_revision::ensure_seen(revision, before, &before.name)?;
        }
        if is_moved {
            volumes::ensure_share_directory_exists(&self.joined()?.node, &settings).await?;
        }
        let command = ClusterCommand::PutShare { settings, replace };
        self.submit_after_reading(Some(&state), command, |refusal| {
            refusal_status(refusal, &subject)
        })
        .await
    }

    pub(super) async fn quota_of(&self, name: &str) -> Result<pb::ShareQuotaReply, Status> {
        let node = &self.joined()?.node;
        let state = node.cluster.state();
        let share = state.share_by_name(name).ok_or_else(|| {
            refusal_status(CommandRefusal::NotFound, &format!("share \"{name}\""))
        })?;
        Ok(pb::ShareQuotaReply { enforced: size_limit::is_enforced(node, &share.settings).await? })
    }
}
