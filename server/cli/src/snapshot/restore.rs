//! `holdfast snapshot restore`: restores a whole share from which a denial keeps all clients, after closing its files.

use anyhow::bail;
use clap::Args;
use holdfast_admin::{AdminClient, pb};
use holdfast_maintenance::restore::command::find_snapshot;
use holdfast_maintenance::restore::{LockedVolume, Placement, RestoreRequest, RestoreSource};
use holdfast_maintenance::volume_job::{ServedVolume, run_until_terminated};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_system::input::printable;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::share_lookup::find_share;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::VolumePath;

pub const LONG_ABOUT: &str = "Put all files of a share back to what they were in a snapshot.\n\n\
    Run this as root on a host that serves the share's volume, while a denial keeps all users out of the share. The command \
    closes the share's open files, and then does what `holdfast restore` does: the files of the snapshot appear at once and \
    complete, with their ACLs, streams and times. Other shares of the volume go on working.\n\n\
    The present files are kept for 7 days: see `holdfast replaced`.";

pub const EXAMPLE: &str = "Example:\n  \
    holdfast share deny projects \"Authenticated Users\"\n  \
    holdfast snapshot restore @GMT-2026.12.24-18.00.00 projects\n  \
    holdfast share revoke projects \"Authenticated Users\"";

#[derive(Args)]
pub struct RestoreSnapshotArguments {
    /// Name of the snapshot, such as @GMT-2026.12.24-18.00.00
    name: String,
    /// Name of the share
    share: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeSelector,
}

/// A restoration that the administrator has confirmed.
struct Restoration {
    share: pb::Share,
    /// The shares through which clients reach any of the files, with `share` itself.
    affected: Vec<pb::Share>,
    snapshot: pb::Snapshot,
}

pub fn run(arguments: RestoreSnapshotArguments) -> CommandResult {
    run_until_terminated(move || {
        let restoration = block_on(Restoration::prepare(&arguments))?;
        let Restoration { share, snapshot, .. } = &restoration;
        let volume = LockedVolume::wait_for(&arguments.node.config()?, share.volume)?;
        block_on(restoration.close_files(&arguments.node))?;
        volume.restore(&RestoreRequest {
            share: &share.name,
            path_in_share: "",
            path: &share.path,
            source: RestoreSource::Snapshot(snapshot),
            placement: Placement::InPlace,
        })?;
        println!(
            "Share \"{}\" has the files of {}. Its users stay out until you revoke the denial.",
            printable(&share.name),
            arguments.name
        );
        Ok(())
    })
}

impl Restoration {
    async fn prepare(arguments: &RestoreSnapshotArguments) -> anyhow::Result<Restoration> {
        let RestoreSnapshotArguments { name, share, yes, node } = arguments;
        let mut client = node.connect().await?;
        let share = find_share(&mut client, share).await?;
        let volume = ServedVolume::find(&node.config()?, &client.status().await?, share.volume)?;
        let snapshot = find_snapshot(&mut client, volume.id, name).await?;
        let own_path = VolumePath::parse(&share.path)?;
        let overlaps = |path: VolumePath| path.is_within(&own_path) || own_path.is_within(&path);
        let mut affected = client.shares().await?;
        affected.retain(|other| {
            other.volume == share.volume && VolumePath::parse(&other.path).is_ok_and(overlaps)
        });
        let restoration = Restoration { share, affected, snapshot };
        for share in &restoration.affected {
            ensure_closed(&mut client, &share.name).await?;
        }
        let open_files =
            pluralize(restoration.open_files(&mut client).await?.len() as u64, "open file");
        let share = printable(&restoration.share.name);
        confirm(
            &format!(
                "This closes {open_files}, and replaces all files of the share \"{share}\" by those of {name}."
            ),
            *yes,
        )?;
        Ok(restoration)
    }

    async fn open_files(&self, client: &mut AdminClient) -> anyhow::Result<Vec<pb::OpenFile>> {
        let mut files = Vec::new();
        for share in &self.affected {
            files.extend(client.files(&share.name, "").await?);
        }
        Ok(files)
    }

    async fn close_files(&self, node: &NodeSelector) -> CommandResult {
        let mut client = node.connect().await?;
        for file in self.open_files(&mut client).await? {
            // Its client may have closed it meanwhile.
            if let Err(error) = client.close_file(file.id).await
                && self.open_files(&mut client).await?.iter().any(|open| open.id == file.id)
            {
                return Err(error.into());
            }
        }
        Ok(())
    }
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
