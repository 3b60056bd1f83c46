//! The key of `age` that decrypts the settings in a copy. The cluster keeps only its public half, which is also its fingerprint.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;

#[derive(Args)]
pub struct RecoveryKeyArguments {
    /// The file with the key that decrypts the settings of a copy. It is created if it is missing and the volume has no key yet.
    /// Keep it off the cluster and off the other site [default: the key of the present schedule]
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
}

impl RecoveryKeyArguments {
    /// `present` is the recipient of the volume's schedule. Its file is normally in a safe, so a missing file asks for no new key.
    pub fn choose(&self, present: Option<String>) -> anyhow::Result<ChosenKey> {
        let Some(file) = &self.recovery_key else {
            let Some(present) = present else {
                bail!(
                    "name a file for the key that protects the passwords in a copy: --recovery-key FILE"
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
            "\nMove {path} to a safe place, off the cluster and off the other site. Without it, a copy yields its files, but \
             no users and settings."
        );
        let summary = match present {
            Some(present) if present == recipient => {
                return Ok(ChosenKey::unchanged(present, &advice));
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
        Ok(ChosenKey { recipient, explanation: summary + &advice })
    }
}

impl ChosenKey {
    fn unchanged(recipient: String, remark: &str) -> ChosenKey {
        ChosenKey { explanation: format!("The recovery key stays {recipient}.{remark}"), recipient }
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

fn create(file: &Path) -> CommandResult {
    age_keygen("-o", file)?;
    Ok(File::open(file)?.sync_all()?)
}

fn recipient_of(file: &Path) -> anyhow::Result<String> {
    let recipient = age_keygen("-y", file)?.trim().to_owned();
    check_recipient(&recipient)?;
    Ok(recipient)
}

fn age_keygen(option: &str, file: &Path) -> anyhow::Result<String> {
    let file = std::path::absolute(file)?.display().to_string();
    Ok(Program::system("age-keygen", "age", &[option, &file])?.run()?)
}
