//! Makes a repository ready for `holdfast backup set`: creates it, gives it the keys, and finds out whether it refuses deletions.

use std::path::Path;

use anyhow::{Context, bail};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_system::input::printable;
use holdfast_system::mounts::MountTable;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::confirm;
use serde::Deserialize;
use zeroize::Zeroizing;

use super::cluster_access::{PASSWORD_FILE, restic_of_cluster};
use super::locks;
use super::options::{ResticArguments, ResticSettings};
use super::program::{NO_REPOSITORY, Restic, complaint, is_wrong_password};
use super::repository::Repository;
use super::writer::BackupSummary;
use crate::backup::address::TargetAddress;
use crate::backup::context::BackupContext;
use crate::backup::recovery_key::ChosenKey;
use crate::backup::settings::SettingsDirectory;
use crate::backup::ssh::{self, RemoteHost};
use crate::backup::target::CopyReader;

/// The host of the small snapshot with which deletions are tried.
const TRIAL_HOST: &str = "holdfast-trial";
/// How the targets word a refusal, in lower case.
const REFUSALS: [&str; 5] = ["(403)", "forbidden", "denied", "not permitted", "unauthorized"];

pub struct RepositorySetup<'a> {
    pub context: &'a BackupContext<'a>,
    pub directory: &'a SettingsDirectory,
    pub address: &'a TargetAddress,
    pub key: &'a ChosenKey,
    pub is_confirmed: bool,
}

#[derive(Deserialize)]
struct RepositoryKey {
    id: String,
    current: bool,
}

impl RepositorySetup<'_> {
    /// `present` are the settings if the volume is copied to this address already.
    pub fn run(
        &self,
        arguments: &ResticArguments,
        present: Option<ResticSettings>,
    ) -> anyhow::Result<ResticSettings> {
        let is_new_target = present.is_none();
        let mut settings = ResticSettings {
            key_id: String::new(),
            ..arguments.apply_to(present.unwrap_or_default())?
        };
        self.check_place()?;
        if self.directory.read(PASSWORD_FILE)?.is_none() {
            let password: String =
                (0..4).map(|_| format!("{:016x}", HostRandom.next_u64())).collect();
            self.directory.write(PASSWORD_FILE, Zeroizing::new(password).as_bytes())?;
        }
        let restic = restic_of_cluster(self.context, self.address, &settings, self.directory)?;
        self.install_keys(&restic, is_new_target)?;
        let keys: Vec<RepositoryKey> =
            serde_json::from_str(&restic.query(&["key", "list", "--json"])?)?;
        settings.key_id =
            keys.into_iter().find(|key| key.current).map(|key| key.id).unwrap_or_default();
        locks::record_host_name(self.context, self.directory)?;
        // The lock of a lost owner would keep the trial from deleting.
        if is_new_target || locks::holders(&restic)?.is_empty() {
            settings.refuses_deletions = refuses_deletions(&restic)?;
        }
        Ok(settings)
    }

    fn check_place(&self) -> CommandResult {
        if let Some(destination) = self.address.sftp_destination()? {
            return self.check_logon(&destination);
        }
        let path = Path::new(self.address.as_str());
        let Some(existing) = path.ancestors().find(|path| path.is_absolute() && path.exists())
        else {
            return Ok(());
        };
        let existing = existing.canonicalize()?;
        if existing.starts_with(&self.context.volume.root) {
            bail!("{} is on the volume itself. Name a directory on another disk", self.address);
        }
        if MountTable::mounted()?
            .entry_containing(&existing)
            .is_some_and(|mount| mount.mount_point == Path::new("/"))
        {
            let prompt = format!(
                "{} is on this host's system disk. If it is meant for another one, mount that first.",
                self.address
            );
            confirm(&prompt, self.is_confirmed)?;
        }
        Ok(())
    }

    fn check_logon(&self, destination: &str) -> CommandResult {
        let directory = self.directory.pinned_path();
        let key = ssh::public_key(&directory, ssh::KEY_FILE)?;
        ssh::learn_host_key(destination, &directory, self.is_confirmed)?;
        match RemoteHost::for_cluster(destination, &directory).try_sftp() {
            Err(error) if error.to_string().contains("Permission denied") => bail!(
                "the host does not know the cluster's key yet. Add this line to ~/.ssh/authorized_keys of the user there, and \
                 repeat the command:\nrestrict ssh-ed25519 {key}"
            ),
            tried => tried,
        }
    }

    /// Afterwards, both the cluster's password and the recovery key open the repository.
    fn install_keys(&self, of_cluster: &Restic, is_new_target: bool) -> CommandResult {
        let with_recovery_key = || {
            let password = self.key.secret.clone();
            let password = password.context("this repository needs the recovery key itself. Bring its file here, and add --recovery-key FILE")?;
            let mut restic = of_cluster.clone();
            restic.password = password;
            anyhow::Ok(restic)
        };
        // restic takes a missing bucket or a wrong secret of S3 for a passing fault, except when it creates a repository.
        let is_new_on_s3 = is_new_target && self.address.as_str().starts_with("s3:");
        if is_new_on_s3
            || of_cluster.contact(&["cat", "config"])?.status.code() == Some(NO_REPOSITORY)
        {
            let restic = with_recovery_key()?;
            let created = restic.contact(&["init"])?;
            if !created.stderr.contains("already") {
                restic.succeeded(created)?;
                return add_key(&restic, of_cluster);
            }
        }
        let opened = of_cluster.contact(&["cat", "config"])?;
        if is_wrong_password(&opened) {
            let restic = with_recovery_key()?;
            self.confirm_continuation(&restic)?;
            return add_key(&restic, of_cluster);
        }
        of_cluster.succeeded(opened)?;
        if is_new_target || self.key.secret.is_some() {
            let restic = with_recovery_key()?;
            let opened = restic.contact(&["cat", "config"])?;
            if is_wrong_password(&opened) {
                return add_key(of_cluster, &restic);
            }
            restic.succeeded(opened)?;
        }
        Ok(())
    }

    /// The copies of two volumes in one repository would displace each other.
    fn confirm_continuation(&self, restic: &Restic) -> CommandResult {
        let repository = Repository::new(restic.clone());
        let Some(newest) = repository.copies()?.pop() else { return Ok(()) };
        let manifest = repository.description(&newest)?.manifest;
        let owner = format!(
            "{} has the copies of volume {} of the cluster {}",
            self.address,
            manifest.volume,
            printable(&manifest.cluster_name)
        );
        if manifest.volume != self.context.volume.id
            && manifest.cluster_name == self.context.status.cluster_name
        {
            bail!(
                "{owner}. Each volume needs a repository of its own, such as in another directory of the bucket"
            );
        }
        confirm(
            &format!("{owner}. This volume continues them, and they expire in their turn."),
            self.is_confirmed,
        )
    }
}

fn add_key(opener: &Restic, new: &Restic) -> CommandResult {
    let add = || {
        let command = opener.command(&["key", "add", "--new-password-file=/dev/stdin"])?;
        Ok(command.input(new.password.as_bytes())?.finish()?)
    };
    opener.succeeded(locks::run_unlocked(opener, &[], add)?).map(drop)
}

/// Stores a small snapshot, and tries to delete it. Only a refusal in so many words counts: a cut line protects nothing.
fn refuses_deletions(restic: &Restic) -> anyhow::Result<bool> {
    let store = || {
        Ok(restic
            .command(&["backup", "--json", "--stdin", "--host", TRIAL_HOST])?
            .input(b"trial")?
            .finish()?)
    };
    let id = BackupSummary::of(&restic.succeeded(locks::run_unlocked(restic, &[], store)?)?)?
        .snapshot_id;
    if !locks::holders(restic).is_ok_and(|holders| holders.is_empty()) {
        bail!(
            "a lock stays in the repository. Either another host is using it, or was in the last 30 minutes, or the target refuses \
             to delete locks. It must allow deletions in its directory locks/"
        );
    }
    let forgotten = restic.command(&["forget", &id])?.finish()?;
    if !restic.query(&["list", "snapshots"])?.contains(&id) {
        return Ok(false);
    }
    if !REFUSALS.iter().any(|refusal| forgotten.stderr.to_lowercase().contains(refusal)) {
        bail!("cannot tell whether the target refuses deletions: {}", complaint(&forgotten));
    }
    Ok(true)
}
