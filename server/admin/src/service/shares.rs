//! Validates, adds and changes shares.

use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, ShareSettings};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::VolumeId;
use holdfast_vfs::VolumePath;
use tonic::Status;

use super::AdminService;
use super::share_directories::ShareChange;
use super::share_settings::share_from_proto;
use crate::names::{check_share_name, check_stored_share_name};
use crate::pb::prepare_directory::Creation;
use crate::refusals::refusal_status;
use crate::settings::DryRun;
use crate::{doctor, exceeded_limits, overlaps, pb, share_access, share_revision};

/// How long the persistent opens of a share may wait for their clients.
const CA_TIMEOUT_MILLIS: std::ops::RangeInclusive<u64> = 1_000..=300_000;

impl AdminService {
    pub(super) fn validate_share(&self, share: pb::Share) -> Result<ShareSettings, Status> {
        check_stored_share_name(&share.name)?;
        self.ensure_volume_exists(VolumeId(share.volume))?;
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

    fn ensure_volume_exists(&self, volume: VolumeId) -> Result<(), Status> {
        // The configuration of an arbiter names no volumes.
        let evidence = if self.volumes.is_empty() {
            if self.cluster()?.state().volume_guid(volume).is_some() {
                return Ok(());
            }
            "no server has ever had it".to_owned()
        } else {
            if self.volumes.contains(&volume) {
                return Ok(());
            }
            let known: Vec<String> = self.volumes.iter().map(|id| id.0.to_string()).collect();
            format!("the configuration of this node has {}", known.join(", "))
        };
        Err(Status::invalid_argument(format!("there is no volume {}; {evidence}", volume.0)))
    }

    pub(super) async fn add_or_change_share(
        &self,
        request: pb::PutShareRequest,
    ) -> Result<pb::PutShareReply, Status> {
        let replace = request.put() == pb::Put::Change;
        let (mut settings, before) = self.requested_share(&request).await?;
        let accepts_overlap = settings.policy.allow_overlap;
        settings.policy.allow_overlap &= overlaps::can_store_acceptance(&before);
        let subject = format!("share \"{}\"", settings.name);
        let command = match request.first_access.as_ref().filter(|_| !replace) {
            None => ClusterCommand::PutShare { settings: settings.clone(), replace },
            Some(access) => {
                let entries = share_access::first_entries(&self.joined()?.node, access).await?;
                ClusterCommand::ImportShare {
                    settings: settings.clone(),
                    entries,
                    audit: 0,
                    replace,
                }
            }
        };
        // Whatever can refuse the share comes before the creation of its directory, which is never undone.
        let mut trial = DryRun::new(&before);
        trial.apply(&command).map_err(|refusal| {
            exceeded_limits::status(&command, refusal)
                .unwrap_or_else(|| refusal_status(refusal, &subject))
        })?;
        let after = &trial.state;
        if !accepts_overlap && let Some(refusal) = overlaps::refusal(&before, after, &settings.name)
        {
            return Err(Status::failed_precondition(refusal));
        }
        let creation = match (request.has_default_path, request.create_directory) {
            (true, _) => Creation::DefaultPath,
            (false, true) => Creation::IfMissing,
            (false, false) => Creation::Never,
        };
        let change = ShareChange { before: &before, after, settings: &settings, creation };
        let prepared = self.prepare_directory(change, request.dry_run).await?;
        if !prepared.limit_refusal.is_empty() {
            return Err(Status::failed_precondition(prepared.limit_refusal));
        }
        if !request.dry_run {
            let confirmed = request.confirms_limit.then_some(&settings);
            let submitted = self.submit_after_reading(Some(&before), command, |refusal| {
                refusal_status(refusal, &subject)
            });
            self.changing_limits(confirmed, submitted).await?;
        }
        Ok(describe_outcome(change, prepared, request.dry_run))
    }

    /// The valid settings of a request, and the current state.
    async fn requested_share(
        &self,
        request: &pb::PutShareRequest,
    ) -> Result<(ShareSettings, Arc<ClusterState>), Status> {
        let share =
            request.share.clone().ok_or_else(|| Status::invalid_argument("no share is named"))?;
        // A request without a policy must not lift the restrictions of the present one.
        let keeps_policy = share.policy.is_none();
        let revision = share.revision;
        let replace = request.put() == pb::Put::Change;
        if !replace {
            check_share_name(&share.name)?;
        }
        let mut settings = self.validate_share(share)?;
        if settings.timed {
            doctor::ensure_clock_rates_match(&self.joined()?.node).await?;
        }
        let state = self.current_state().await?;
        if replace {
            let present = state.share_by_name(&settings.name).ok_or_else(|| {
                refusal_status(CommandRefusal::NotFound, &format!("share \"{}\"", settings.name))
            })?;
            share_revision::ensure_seen(revision, &present.settings, &present.settings.name)?;
            if keeps_policy {
                settings.policy = present.settings.policy.clone();
            }
        }
        Ok((settings, state))
    }

    /// An empty name stands for all shares.
    pub(super) async fn overlaps_of(&self, name: &str) -> Result<pb::OverlapList, Status> {
        let state = self.read_state().await?.state;
        let only = Some(name).filter(|name| !name.is_empty());
        Ok(pb::OverlapList { descriptions: overlaps::describe(&state, only) })
    }
}

fn describe_outcome(
    change: ShareChange<'_>,
    prepared: pb::ShareStorageReply,
    dry_run: bool,
) -> pb::PutShareReply {
    let ShareSettings { name, policy, .. } = change.settings;
    let mut notes = Vec::new();
    if let Some(creation) = prepared.creation.strip_prefix("the ") {
        notes.push(format!("The {creation}."));
    }
    let mut warnings = vec![prepared.access_problem];
    if change.before.share_by_name(name).is_none() && warnings[0].is_empty() {
        notes.push(match policy.strict_permissions || policy.home_directories {
            true => format!("`holdfast why USER {name}` shows what a user may do there."),
            false => prepared.access_rule,
        });
    }
    // After the change, `await_limits` and `list_overlaps` say what is.
    if dry_run {
        warnings.push(unenforceable_limit(&prepared.limit_obstacle).unwrap_or_default());
        warnings.extend(overlaps::describe(change.after, Some(name)));
    }
    notes.retain(|note| !note.is_empty());
    warnings.retain(|warning| !warning.is_empty());
    pb::PutShareReply { notes, warnings }
}

pub(super) fn unenforceable_limit(obstacle: &str) -> Option<String> {
    (!obstacle.is_empty())
        .then(|| format!("clients see the size limit, but it is NOT enforced: {obstacle}"))
}
