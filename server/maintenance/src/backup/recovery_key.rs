//! The key of `age` that decrypts the settings in a copy, and is a password of a repository.
//!
//! The cluster keeps only its public half, which is also its fingerprint.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_system::input::{SizeLimit, read_text_file};
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use zeroize::Zeroizing;

#[derive(Args)]
pub struct RecoveryKeyArguments {
    /// The file with the key that opens the copies without the cluster. It is created if it is missing and the volume has no key yet.
    /// Keep it off the cluster and off the target [default: the key of the present schedule]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// Replace the key of the present schedule by that in --recovery-key, which is created if it is missing
    #[arg(long, requires = "recovery_key")]
    replace_recovery_key: bool,
}

/// The key for the next copies.
pub struct ChosenKey {
    pub recipient: String,
    /// What the administrator must know about the key and its file.
    pub explanation: String,
    /// None if the key's file is not here.
    pub secret: Option<Zeroizing<String>>,
}

impl RecoveryKeyArguments {
    /// `present` is the recipient of the volume's schedule. Its file is normally in a safe, so a missing file asks for no new key.
    pub fn choose(&self, present: Option<String>) -> anyhow::Result<ChosenKey> {
        let Some(file) = &self.recovery_key else {
            let Some(present) = present else {
                bail!(
                    "name a file for the key that opens the copies if the cluster is lost: --recovery-key FILE"
                );
            };
            return Ok(ChosenKey::unchanged(present, ""));
        };
        let path = file.display();
        let is_missing = !file.try_exists()?;
        if is_missing {
            if let Some(present) = present.clone().filter(|_| !self.replace_recovery_key) {
                return Ok(ChosenKey::unchanged(present, &format!(" {path} was not created.")));
            }
            create(file)?;
        }
        let recipient = recipient_of(file)?;
        let advice = format!(
            "\nMove {path} to a safe place, off the cluster and off the target. Without it, a new cluster gets nothing \
             from restic, and no users and settings from btrfs send."
        );
        let secret = Some(read_secret(file)?);
        let summary = match present {
            Some(present) if present == recipient => {
                return Ok(ChosenKey { secret, ..ChosenKey::unchanged(present, &advice) });
            }
            Some(present) if !self.replace_recovery_key => bail!(
                "{path} has the recovery key {recipient}, but this volume's is {present}. Leave --recovery-key out to keep \
                 that, or add --replace-recovery-key"
            ),
            Some(present) => format!(
                "The recovery key is now {recipient}. Keep the earlier key {present}, too: the existing copies need it."
            ),
            None if is_missing => format!(
                "A new recovery key was created: {recipient}. It opens no earlier copy and none of another volume, so keep \
                 the keys of those, too."
            ),
            None => format!("The recovery key is {recipient}."),
        };
        Ok(ChosenKey { recipient, explanation: summary + &advice, secret })
    }
}

impl ChosenKey {
    fn unchanged(recipient: String, remark: &str) -> ChosenKey {
        ChosenKey {
            explanation: format!("The recovery key stays {recipient}.{remark}"),
            recipient,
            secret: None,
        }
    }
}

/// Another kind of recipient would make age run a plugin.
pub fn check_recipient(recipient: &str) -> CommandResult {
    let is_native = |key: &str| key.chars().all(|c| c.is_ascii_alphanumeric() && c != '1');
    if !recipient.strip_prefix("age1").is_some_and(is_native) {
        bail!("the recovery key is no X25519 key of age");
    }
    Ok(())
}

/// The line of the file that is the key. A file that was typed or saved anew from a safe gives the same result.
pub fn read_secret(file: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = read_text_file(file, SizeLimit::CONFIGURATION);
    let text = Zeroizing::new(text.map_err(|error| anyhow!("{}: {error}", file.display()))?);
    match text.lines().map(str::trim).find(|line| line.starts_with("AGE-SECRET-KEY-1")) {
        Some(line) => Ok(Zeroizing::new(line.to_owned())),
        None => {
            bail!("{} is no recovery key: no line begins with AGE-SECRET-KEY-1", file.display())
        }
    }
}

fn create(file: &Path) -> CommandResult {
    Program::system("age-keygen", "age", &["-o"])?.arg(std::path::absolute(file)?).run()?;
    Ok(File::open(file)?.sync_all()?)
}

fn recipient_of(file: &Path) -> anyhow::Result<String> {
    let convert =
        Program::system("age-keygen", "age", &["-y"])?.input(read_secret(file)?.as_bytes())?;
    let recipient = convert.run()?.trim().to_owned();
    check_recipient(&recipient)?;
    Ok(recipient)
}
