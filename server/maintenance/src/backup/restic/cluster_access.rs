//! How the cluster itself opens its repository: with a password and an ssh key of its own, from the volume.

use anyhow::Context;
use zeroize::Zeroizing;

use super::options::ResticSettings;
use super::program::Restic;
use crate::backup::address::TargetAddress;
use crate::backup::context::BackupContext;
use crate::backup::settings::SettingsDirectory;
use crate::backup::ssh::RemoteHost;

pub const PASSWORD_FILE: &str = "password";

pub fn restic_of_cluster(
    context: &BackupContext<'_>,
    address: &TargetAddress,
    settings: &ResticSettings,
    directory: &SettingsDirectory,
) -> anyhow::Result<Restic> {
    let password = directory.read(PASSWORD_FILE)?;
    let password = password.context(
        "the backup has lost its password. Run `holdfast backup set` with the recovery key",
    )?;
    let password = Zeroizing::new(String::from_utf8_lossy(&password).into_owned());
    let mut restic = Restic::new(address, &settings.access, password, context.state)?;
    if let Some(destination) = address.sftp_destination()? {
        let command = restic
            .sftp_host
            .insert(RemoteHost::for_cluster(&destination, &directory.path))
            .sftp_command();
        // restic reads the option as a line of CSV.
        let option = format!("--option=\"sftp.command={}\"", command.replace('"', "\"\""));
        restic.options.push(option.into());
    }
    if settings.rate_limit > 0 {
        restic
            .options
            .push(format!("--limit-upload={}", settings.rate_limit.div_ceil(1024)).into());
    }
    if !settings.key_id.is_empty() {
        restic.options.push(format!("--key-hint={}", settings.key_id).into());
    }
    Ok(restic)
}
