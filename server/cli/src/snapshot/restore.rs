//! `holdfast snapshot restore`: puts all files of a share back to what they were in a snapshot.

use std::ffi::OsStr;
use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_admin::pb::change_snapshots_request::Change;
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_maintenance::quota::limit_of;
use holdfast_maintenance::tree_copy;
use holdfast_maintenance::tree_copy::preflight::{self, ShareLimit};
use holdfast_maintenance::volume_job::directory_of;
use holdfast_maintenance::volume_job::{ServedVolume, run_until_terminated};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_system::input::printable;
use holdfast_system::shell::shell_quote;
use holdfast_terminal::confirmation::confirm;
use holdfast_terminal::node_selector::NodeSelector;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::VolumePath;
use holdfast_vfs::local::{restore_external_streams, subvolumes};
use holdfast_vfs::name_rules::is_internal_directory;

use super::request;
use crate::share_lookup::find_share;

pub const LONG_ABOUT: &str = "Put all files of a share back to what they were in a snapshot.\n\n\
    Run this as root on a host that serves the share's volume, while a denial keeps all users out of the share. The command \
    closes the share's open files, checks that nothing is in the way, and takes another snapshot, which keeps the present files. \
    It then replaces them by those of the older snapshot, with their ACLs, streams and times. Other shares of the volume go on \
    working.\n\n\
    After an interruption, the share is incomplete: run the command again.";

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

/// A restoration whose checks have passed.
struct Restoration {
    volume: ServedVolume,
    share: pb::Share,
    /// The shares through which clients reach any of the files, with `share` itself.
    affected: Vec<pb::Share>,
    snapshot: pb::Snapshot,
}

pub fn run(arguments: RestoreSnapshotArguments) -> CommandResult {
    run_until_terminated(move || {
        let restoration = block_on(Restoration::prepare(&arguments))?;
        let _lock = restoration.volume.take_lock_over()?;
        // Comes before the check, because a rename through an open file can make a path too long.
        block_on(restoration.close_files(&arguments.node))?;
        restoration.check_files()?;
        let create = Change::Create(pb::Done {});
        let latest = block_on(request::change(&arguments.node, restoration.volume.id, create))?;
        println!("The present files are in the snapshot {latest}.");
        restoration.replace_files(&arguments.node).map_err(|error| {
            anyhow!(
                "{error}\nThe share is incomplete now. Correct that, and run this command again"
            )
        })?;
        println!(
            "Share \"{}\" has the files of {}. Its users stay out until you revoke the denial.",
            printable(&restoration.share.name),
            arguments.name
        );
        Ok(())
    })
}

async fn find_snapshot(
    client: &mut AdminClient,
    volume: u64,
    name: &str,
) -> anyhow::Result<Option<pb::Snapshot>> {
    let mut snapshots = client.list_snapshots().await?.snapshots.into_iter();
    Ok(snapshots.find(|it| it.volume == volume && it.name == name && it.status == "ready"))
}

impl Restoration {
    async fn prepare(arguments: &RestoreSnapshotArguments) -> anyhow::Result<Restoration> {
        let RestoreSnapshotArguments { name, share, yes, node } = arguments;
        let mut client = node.connect().await?;
        let share = find_share(&mut client, share).await?;
        let volume = ServedVolume::find(&node.config()?, &client.status().await?, share.volume)?;
        let snapshot = find_snapshot(&mut client, volume.id, name).await?;
        let snapshot = snapshot.context(
            "the share's volume has no such snapshot: `holdfast snapshot list` shows them",
        )?;
        let own_path = VolumePath::parse(&share.path)?;
        let overlaps = |path: VolumePath| path.is_within(&own_path) || own_path.is_within(&path);
        let mut affected = client.shares().await?;
        affected.retain(|other| {
            other.volume == share.volume && VolumePath::parse(&other.path).is_ok_and(overlaps)
        });
        let restoration = Restoration { volume, share, affected, snapshot };
        for directory in [restoration.source(), restoration.destination()] {
            if !directory.canonicalize().is_ok_and(|real| real == directory && real.is_dir()) {
                bail!("there is no directory {}", printable(&directory.to_string_lossy()));
            }
        }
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

    fn snapshot_root(&self) -> PathBuf {
        self.volume.root.join(&self.snapshot.path)
    }

    fn source(&self) -> PathBuf {
        directory_of(&self.snapshot_root(), &self.share)
    }

    fn destination(&self) -> PathBuf {
        directory_of(&self.volume.root, &self.share)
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

    /// The predicate for the entries of the share's directory that belong to the server.
    fn exclusion(&self) -> impl Fn(&OsStr) -> bool {
        let root = &self.volume.root;
        let destination = self.destination();
        let has_internal_directories =
            destination == *root || subvolumes::is_subvolume(&destination);
        let snapshots = self.snapshot.path.split('/').next().filter(|_| destination == *root);
        move |name: &OsStr| {
            let is_internal = |name| Some(name) == snapshots || is_internal_directory(name);
            has_internal_directories && name.to_str().is_some_and(is_internal)
        }
    }

    fn check_files(&self) -> CommandResult {
        let root = &self.volume.root;
        let limit = |share: &pb::Share| {
            let directory = directory_of(root, share);
            Some(ShareLimit { share: share.name.clone(), directory, bytes: limit_of(share)? })
        };
        let limits: Vec<ShareLimit> = self.affected.iter().filter_map(limit).collect();
        preflight::check(&self.source(), &self.destination(), &self.exclusion(), root, &limits)
    }

    fn replace_files(&self, node: &NodeSelector) -> CommandResult {
        let root = &self.volume.root;
        let destination = self.destination();
        let is_excluded = self.exclusion();
        tree_copy::replace_content(&self.source(), &destination, &is_excluded)?;
        let salt = u128::from(HostRandom.next_u64()) << 64 | u128::from(HostRandom.next_u64());
        restore_external_streams(root, &self.snapshot_root(), &destination, &is_excluded, salt)?;
        rustix::fs::syncfs(File::open(root)?)?;
        // The files of a snapshot that is being deleted vanish without an error.
        let found = block_on(async {
            find_snapshot(&mut node.connect().await?, self.volume.id, &self.snapshot.name).await
        })?;
        found.map(drop).context("a schedule has deleted the snapshot meanwhile. Raise its --keep, and choose a newer one")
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
