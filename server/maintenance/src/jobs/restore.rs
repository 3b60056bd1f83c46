//! The job of `holdfast restore` and `holdfast snapshot restore`.

use std::path::Path;

use anyhow::{Context, bail, ensure};
use holdfast_admin::pb::restore_job::Source;
use holdfast_admin::{AdminClient, home_directory_name, pb};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_system::input::printable;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::VolumePath;

use super::change::Change;
use super::shares::{find_share_on, find_snapshot, parse_path, path_on_volume};
use crate::backup::fetch::{GAP_WARNING, fetch, has_gaps};
use crate::local_node::{LocalHost, connect};
use crate::restore::{DAYS_KEPT, LockedVolume, Placement, RestoreRequest, RestoreSource};
use crate::tree::walk::{is_within, join, shown};
use crate::volume_job::ServedVolume;

/// Stands for the newest copy of a backup.
pub const LATEST_BACKUP: &str = "latest";

pub struct Restore<'r> {
    pub host: &'r LocalHost,
    pub job_id: Option<&'r str>,
    pub job: &'r pb::RestoreJob,
}

impl Change for Restore<'_> {
    fn preview(&self, volume: &ServedVolume) -> anyhow::Result<pb::JobPreview> {
        self.with_request(volume.id, |request, share| {
            let open_files = block_on(self.files_to_close(share))?;
            request.check(&self.host.config, volume, self.job.closes_files)?;
            let subject = shown(&request.subject());
            let origin = printable(&request.source.describe());
            let is_in_place = request.placement == Placement::InPlace;
            let mut consequences = Vec::new();
            if self.job.closes_files {
                consequences.push(format!("This closes {}.", pluralize(open_files.len() as u64, "open file")));
            }
            consequences.push(match is_in_place {
                true => format!(
                    "This replaces {subject} by what {origin} has. The present files are kept for {DAYS_KEPT} days."
                ),
                false => format!("This restores {subject} from {origin} under a new name, and replaces nothing."),
            });
            let has_gaps = match request.source {
                RestoreSource::Backup { name, .. } => has_gaps(self.host, volume.id, copy_named(name), request.path)?,
                _ => false,
            };
            consequences.extend(has_gaps.then(|| GAP_WARNING.to_owned()));
            Ok(pb::JobPreview { consequences, needs_confirmation: is_in_place || has_gaps, has_gaps })
        })
    }

    fn carry_out(&self, volume: &LockedVolume) -> CommandResult {
        self.with_request(volume.volume.id, |request, share| {
            block_on(self.close_files(share))?;
            volume.restore(request)
        })
    }

    fn has_happened(&self, volume: &LockedVolume) -> anyhow::Result<bool> {
        self.job_id.map_or(Ok(false), |id| volume.has_restored(id))
    }
}

impl Restore<'_> {
    /// Resolves the names of the job, and calls `work` with the result.
    fn with_request<T>(
        &self,
        volume: u64,
        work: impl FnOnce(&RestoreRequest<'_>, &pb::Share) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let Restore { host, job_id, job } = *self;
        let source = job.source.as_ref().context("name a snapshot or a backup")?;
        let (share, snapshot) = block_on(async {
            let mut client = connect(&host.config).await?;
            let share = find_share_on(&mut client, &job.share, volume).await?;
            let snapshot = match source {
                Source::Snapshot(name) => Some(find_snapshot(&mut client, volume, name).await?),
                Source::Backup(_) => None,
            };
            Ok((share, snapshot))
        })?;
        let below = parse_path(&job.path)?;
        let home =
            if job.user.is_empty() { String::new() } else { home_directory(&share, &job.user)? };
        let path_in_share = join(&home, below.as_str()).trim_end_matches('/').to_owned();
        ensure!(
            !job.closes_files || path_in_share.is_empty() && !job.beside,
            "files are closed only for the restore of a whole share in its place"
        );
        let placement = match (job.beside, below.is_root()) {
            (false, _) => Placement::InPlace,
            (true, false) => Placement::Beside,
            (true, true) => Placement::Inside,
        };
        let (Source::Snapshot(name) | Source::Backup(name)) = source;
        let fetch = |path: &VolumePath, into: &Path| {
            fetch(host, volume, copy_named(name), path, job.accepts_gaps, into)
        };
        let request = RestoreRequest {
            share: &share.name,
            path_in_share: &path_in_share,
            path: &path_on_volume(&share, &path_in_share),
            source: snapshot
                .as_ref()
                .map_or(RestoreSource::Backup { name, fetch: &fetch }, RestoreSource::Snapshot),
            placement,
            job: job_id,
        };
        work(&request, &share)
    }

    /// The open files of the shares through which clients reach any file of `share`. Empty unless the job closes files.
    ///
    /// # Errors
    /// Users can still enter one of these shares.
    async fn files_to_close(&self, share: &pb::Share) -> anyhow::Result<Vec<pb::OpenFile>> {
        let mut files = Vec::new();
        if !self.job.closes_files {
            return Ok(files);
        }
        let mut client = connect(&self.host.config).await?;
        let own_path = share.path.trim_matches('/');
        for other in client.shares().await? {
            let path = other.path.trim_matches('/');
            if other.volume == share.volume
                && (is_within(path, own_path) || is_within(own_path, path))
            {
                ensure_closed(&mut client, &other.name).await?;
                files.extend(client.files(&other.name, "").await?);
            }
        }
        Ok(files)
    }

    async fn close_files(&self, share: &pb::Share) -> CommandResult {
        for file in self.files_to_close(share).await? {
            // Its client may have closed it meanwhile.
            if let Err(error) = connect(&self.host.config).await?.close_file(file.id).await
                && self.files_to_close(share).await?.iter().any(|open| open.id == file.id)
            {
                return Err(error.into());
            }
        }
        Ok(())
    }
}

/// None for the newest copy.
fn copy_named(name: &str) -> Option<&str> {
    Some(name).filter(|name| *name != LATEST_BACKUP)
}

fn home_directory(share: &pb::Share, user: &str) -> anyhow::Result<String> {
    let Some(policy) = share.policy.as_ref().filter(|policy| policy.home_directories) else {
        bail!("the share \"{}\" has no home directories. Leave --user out", printable(&share.name));
    };
    home_directory_name(policy, user)
        .with_context(|| format!("{} is not the name of a user", shown(user)))
}

/// A denial applies at once, also to clients that are connected.
async fn ensure_closed(client: &mut AdminClient, share: &str) -> CommandResult {
    let all_users = [Sid::everyone(), Sid::authenticated_users()].map(|sid| sid.to_string());
    let denies_all = |entry: &pb::ShareAccessEntry| {
        entry.denied
            && AccessMask(entry.access).contains(AccessMask::FILE_ALL)
            && all_users.contains(&entry.sid)
    };
    if !client.share_access(share).await?.entries.iter().any(denies_all) {
        bail!(
            "clients could change the files meanwhile. Keep them out first: holdfast share deny {} \"Authenticated Users\"",
            printable(&shell_quote(share))
        );
    }
    Ok(())
}
