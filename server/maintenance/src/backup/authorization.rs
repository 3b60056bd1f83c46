//! `holdfast backup accept`: prepares a directory of the other site, and confines a cluster's key to adding copies there.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::program::locate;
use holdfast_terminal::CommandResult;
use holdfast_vfs::local::subvolumes;

use super::archive::names_in;
use super::receiver::PARTS;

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
    /// Keep the first copy of so many days. Every copy is kept for two days
    #[arg(long, value_name = "DAYS", default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    keep_days: u16,
    /// The file in which sshd looks for root's keys
    #[arg(long, value_name = "FILE", default_value = "/root/.ssh/authorized_keys")]
    authorized_keys: PathBuf,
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
        bail!("this is not the key that `holdfast backup set` prints, or only a part of it");
    }
    Ok(text.to_owned())
}

pub fn accept(arguments: &AcceptBackupArguments) -> CommandResult {
    let AcceptBackupArguments { directory, keep_days, authorized_keys, .. } = arguments;
    if !rustix::process::geteuid().is_root() {
        bail!("only root can receive snapshots of btrfs: run this as root");
    }
    locate("btrfs", "btrfs-progs")?;
    let program = parse_plain_path(&std::env::current_exe()?.to_string_lossy())?;
    prepare_directory(Path::new(directory))?;
    let update = || {
        let present = match fs::read_to_string(authorized_keys) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read?,
        };
        create_private_directory(authorized_keys.parent().unwrap_or(Path::new("/")))?;
        write_atomically(authorized_keys, arguments.authorize(&program, &present).as_bytes(), 0o600)
    };
    update().map_err(|error| with_path(authorized_keys, &error))?;
    println!(
        "The key can add copies to {directory}, and do nothing else. Every copy is kept for two days, and the first one \
         of each day for {keep_days} days.\nMake the first copy on the cluster:\n  holdfast backup run"
    );
    Ok(())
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
    if !directory.join(PARTS).is_dir() && !names_in(directory)?.is_empty() {
        bail!("{} has other files. Name an empty or new directory", directory.display());
    }
    // The copies keep the owners and modes of the cluster, which mean other users here.
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    Ok(create_private_directory(&directory.join(PARTS))?)
}

impl AcceptBackupArguments {
    /// The new text of `authorized_keys`.
    fn authorize(&self, program: &str, present: &str) -> String {
        let AcceptBackupArguments { directory, key, keep_days, .. } = self;
        let subcommand = format!(" backup receive {directory} ");
        let others =
            present.lines().filter(|line| !line.contains(&subcommand) && !line.contains(key));
        let others: String = others.map(|line| format!("{line}\n")).collect();
        format!(
            "{others}restrict,command=\"{program}{subcommand}--keep-days {keep_days}\" ssh-ed25519 {key}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_replaces_only_the_one_of_its_directory() {
        let arguments = |directory: &str, key: &str| AcceptBackupArguments {
            directory: parse_plain_path(directory).unwrap(),
            key: parse_key(&key.repeat(KEY_LENGTH)).unwrap(),
            keep_days: 30,
            authorized_keys: PathBuf::new(),
        };
        let mut text = "ssh-rsa AAAA jane".to_owned();
        for (directory, key) in [("/b/files", "B"), ("/b/files2", "C"), ("/b//files/", "D")] {
            text = arguments(directory, key).authorize("/usr/bin/holdfast", &text);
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
