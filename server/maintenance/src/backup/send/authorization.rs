//! `holdfast backup accept` and `lend`: confine a key at the other site to adding copies, or to reading them for a time.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use holdfast_admin::format_timestamp;
use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use holdfast_system::duration::parse_interval;
use holdfast_system::files::{entry_names, with_path, write_atomically};
use holdfast_system::program::locate;
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;

use super::archive::{Archive, PARTS};
use crate::backup::copies::KEEP_DAYS_DEFAULT;

/// The length of an Ed25519 key of ssh in Base64.
const KEY_LENGTH: usize = 68;

#[derive(Args)]
pub struct AcceptBackupArguments {
    /// A directory on btrfs for the copies of one volume. It is created if it is missing
    #[arg(value_parser = parse_plain_path)]
    directory: String,
    /// The key that `holdfast backup set` has printed. It replaces an earlier key for this directory
    #[arg(long, value_parser = parse_key)]
    key: String,
    /// Keep the first copy of so many days that have one. All copies of the last three such days are kept
    #[arg(long, value_name = "DAYS", default_value_t = KEEP_DAYS_DEFAULT, value_parser = clap::value_parser!(u16).range(1..))]
    keep_days: u16,
    #[command(flatten)]
    file: AuthorizedKeys,
}

#[derive(Args)]
pub struct LendBackupArguments {
    /// The directory with the copies
    #[arg(value_parser = parse_plain_path)]
    directory: String,
    /// The key that the refused restoration has printed. It replaces an earlier loan of this directory
    #[arg(long, value_parser = parse_key)]
    key: String,
    /// How long the key can start to read, such as 2h or 7d
    #[arg(long = "for", value_name = "TIME", default_value = "1d", value_parser = parse_interval)]
    seconds: u64,
    #[command(flatten)]
    file: AuthorizedKeys,
}

#[derive(Args)]
struct AuthorizedKeys {
    /// The file in which sshd looks for root's keys
    #[arg(long, value_name = "FILE", default_value = "/root/.ssh/authorized_keys")]
    authorized_keys: PathBuf,
}

/// A key that can run nothing but one hidden subcommand of `holdfast backup`.
struct Grant<'a> {
    key: &'a str,
    subcommand: &'a str,
    directory: &'a str,
    option: String,
}

/// The path becomes a word of a command in `authorized_keys`.
fn parse_plain_path(text: &str) -> anyhow::Result<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    if !text.starts_with('/') || !text.chars().all(is_plain) {
        bail!(
            "{text:?} must begin with /, and have only letters, digits, dots, hyphens and underscores in its names"
        );
    }
    Ok(Path::new(text).components().collect::<PathBuf>().display().to_string())
}

fn parse_key(text: &str) -> anyhow::Result<String> {
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/".contains(c);
    if text.len() != KEY_LENGTH || !text.chars().all(is_base64) {
        bail!("this is not the key that the cluster has printed, or only a part of it");
    }
    Ok(text.to_owned())
}

pub fn accept(arguments: &AcceptBackupArguments) -> CommandResult {
    let AcceptBackupArguments { directory, key, keep_days, file } = arguments;
    require_root()?;
    prepare_directory(Path::new(directory))?;
    file.add(&Grant {
        key,
        subcommand: "receive",
        directory,
        option: format!("--keep-days {keep_days}"),
    })?;
    println!(
        "The key can add copies to {directory}, and can neither read nor delete one. Every copy is kept for at least two days, and \
         the first one of each day for {keep_days} days.\nMake the first copy on the cluster:\n  holdfast backup run"
    );
    Ok(())
}

pub fn lend(arguments: &LendBackupArguments) -> CommandResult {
    let LendBackupArguments { directory, key, seconds, file } = arguments;
    require_root()?;
    Archive::open(Path::new(directory))?;
    let until = HostClock.wall() + Duration::from_secs(*seconds);
    file.add(&Grant {
        key,
        subcommand: "read",
        directory,
        option: format!("--until {}", until.as_secs()),
    })?;
    println!(
        "The key can read the copies in {directory} until {}, and do nothing else.",
        format_timestamp(until)
    );
    Ok(())
}

fn require_root() -> CommandResult {
    if !rustix::process::geteuid().is_root() {
        bail!("only root can receive and send snapshots of btrfs: run this as root");
    }
    Ok(locate("btrfs", "btrfs-progs").map(drop)?)
}

impl AuthorizedKeys {
    fn add(&self, grant: &Grant<'_>) -> CommandResult {
        let program = parse_plain_path(&std::env::current_exe()?.to_string_lossy())?;
        let file = &self.authorized_keys;
        let update = || {
            // Proxmox VE, for one, links the file to a list that all its hosts share.
            let file = if file.is_symlink() { file.canonicalize()? } else { file.clone() };
            let present = match fs::read_to_string(&file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
                read => read?,
            };
            create_private_directory(file.parent().unwrap_or(Path::new("/")))?;
            write_atomically(&file, grant.add_to(&program, &present).as_bytes(), 0o600)
        };
        Ok(update().map_err(|error| with_path(file, &error))?)
    }
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn prepare_directory(directory: &Path) -> CommandResult {
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    if !subvolumes::is_on_btrfs(existing) {
        bail!(
            "{} is not on btrfs. Mount a btrfs there, or name another directory",
            directory.display()
        );
    }
    create_private_directory(directory)?;
    if !directory.join(PARTS).is_dir() && !entry_names(directory, &|_| false)?.is_empty() {
        bail!("{} has other files. Name an empty or new directory", directory.display());
    }
    // The copies keep the owners and modes of the cluster, which mean other users here.
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    Ok(create_private_directory(&directory.join(PARTS))?)
}

impl Grant<'_> {
    /// The new text of `authorized_keys`.
    fn add_to(&self, program: &str, present: &str) -> String {
        let Grant { key, subcommand, directory, option } = self;
        let arguments = format!(" backup {subcommand} {directory} ");
        let others =
            present.lines().filter(|line| !line.contains(&arguments) && !line.contains(key));
        let others: String = others.map(|line| format!("{line}\n")).collect();
        format!("{others}restrict,command=\"{program}{arguments}{option}\" ssh-ed25519 {key}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_replaces_only_the_one_of_its_directory() {
        let mut text = "ssh-rsa AAAA jane".to_owned();
        for (directory, key) in [("/b/files", "B"), ("/b/files2", "C"), ("/b//files/", "D")] {
            let directory = &parse_plain_path(directory).unwrap();
            let key = &parse_key(&key.repeat(KEY_LENGTH)).unwrap();
            let grant = Grant { key, subcommand: "receive", directory, option: String::new() };
            text = grant.add_to("/usr/bin/holdfast", &text);
        }
        let keys: String = text.lines().filter_map(|line| line.chars().last()).collect();
        assert_eq!(keys, "eCD");
    }

    #[test]
    fn neither_a_path_nor_a_key_can_add_to_the_line() {
        for path in ["relative", "/a b", "/a\"", "/a;b", "/a\nb"] {
            assert!(parse_plain_path(path).is_err(), "{path}");
        }
        assert!(parse_key(&format!("{}\nA", "A".repeat(KEY_LENGTH - 2))).is_err());
    }
}
