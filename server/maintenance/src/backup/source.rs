//! Opens a target for reading: that of the volume's schedule, or one that the administrator names.

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;

use super::address::TargetAddress;
use super::context::BackupContext;
use super::recovery_key::read_secret;
use super::restic::cluster_access::restic_of_cluster;
use super::restic::options::{Access, AccessArguments};
use super::restic::program::Restic;
use super::restic::repository::Repository;
use super::send::reader::SiteReader;
use super::settings::SettingsDirectory;
use super::ssh::RemoteHost;
use super::target::CopyReader;
use crate::state_directory::StateDirectory;

/// What opens a repository of restic without the cluster.
#[derive(Args)]
pub struct RecoveryArguments {
    /// The file that `holdfast backup set` has written
    #[arg(long, value_name = "FILE")]
    pub recovery_key: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArguments,
}

impl RecoveryArguments {
    pub fn open_repository(
        &self,
        address: &TargetAddress,
        state: &StateDirectory,
    ) -> anyhow::Result<Repository> {
        let key = self
            .recovery_key
            .as_deref()
            .context("the repository is encrypted: add --recovery-key FILE")?;
        let access = self.access.apply_to(Access::default())?;
        Ok(Repository::new(Restic::new(address, &access, read_secret(key)?, state)?))
    }

    /// `directory` is that of the copies at a site of `btrfs send`.
    pub fn open(
        &self,
        target: &str,
        directory: Option<&str>,
        state: &StateDirectory,
    ) -> anyhow::Result<Box<dyn CopyReader>> {
        let address = TargetAddress::parse(target)?;
        Ok(match (&address, directory) {
            (TargetAddress::Site(host), Some(directory)) => {
                Box::new(SiteReader::for_administrator(host, directory, state)?)
            }
            (TargetAddress::Site(_), None) => {
                bail!("also name the directory with the copies, such as /srv/backup/files")
            }
            (TargetAddress::Restic(_), None) => Box::new(self.open_repository(&address, state)?),
            (TargetAddress::Restic(_), Some(_)) => {
                bail!("the address of a repository includes its directory")
            }
        })
    }
}

pub fn open_scheduled(context: &BackupContext<'_>) -> anyhow::Result<Box<dyn CopyReader>> {
    let directory = SettingsDirectory::open(context)?;
    let settings = directory.required_settings()?;
    Ok(match &settings.target {
        TargetAddress::Site(host) => Box::new(SiteReader::for_cluster(
            RemoteHost::for_cluster(host, &directory.path),
            context.state,
        )?),
        TargetAddress::Restic(_) => Box::new(Repository::new(restic_of_cluster(
            context,
            &settings.target,
            &settings.restic,
            &directory,
        )?)),
    })
}
