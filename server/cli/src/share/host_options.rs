//! Options of `share add` and `share set` for files that programs on the host also use.

use anyhow::{Context, anyhow};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use holdfast_admin::pb;
use holdfast_cluster::command::DirectoryLeases;

pub(super) const FILE_MODE_HELP: &str = "Mode of new files on the host, in octal, such as 0660. With `default`, \
    they get what their directory's default ACL gives, and 0600 without one. The rights of SMB clients change only \
    with --strict-permissions";
pub(super) const DIRECTORY_MODE_HELP: &str = "Mode of new directories on the host, in octal, such as 0770. With \
    `default`, they get what their parent's default ACL gives, and 0700 without one";
pub(super) const DIRECTORY_LEASES_HELP: &str = "When clients may cache directory listings. auto, the default: on \
    local file systems, where the node sees what programs on the host change. always: for shares that only SMB \
    clients change; other changes can stay invisible. never: on no directory";

/// The value of `--file-mode` or `--directory-mode`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ModeOption {
    Default,
    Bits(u32),
}

impl ModeOption {
    /// Parses the syntax. The node checks the range.
    pub(super) fn parse(text: &str) -> anyhow::Result<ModeOption> {
        match u32::from_str_radix(text, 8) {
            Ok(bits) => Ok(ModeOption::Bits(bits)),
            Err(_) if text == "default" => Ok(ModeOption::Default),
            Err(_) => Err(anyhow!("write the mode in octal, such as 0660, or \"default\"")),
        }
    }

    pub(super) fn setting(self) -> Option<u32> {
        match self {
            ModeOption::Default => None,
            ModeOption::Bits(bits) => Some(bits),
        }
    }
}

pub(super) fn directory_leases_parser() -> impl TypedValueParser<Value = DirectoryLeases> {
    PossibleValuesParser::new(DirectoryLeases::ALL.map(DirectoryLeases::name))
        .try_map(|name| DirectoryLeases::from_name(&name).context("unknown rule"))
}

/// The settings that differ from their defaults, for `share list`.
pub(super) fn describe(share: &pb::Share) -> Vec<String> {
    let has_lease_rule = share.directory_leases != DirectoryLeases::default() as u32;
    let descriptions = [
        share.file_mode.map(|mode| format!("file mode {mode:04o}")),
        share.directory_mode.map(|mode| format!("directory mode {mode:04o}")),
        has_lease_rule.then(|| format!("directory leases {}", directory_leases_name(share))),
    ];
    descriptions.into_iter().flatten().collect()
}

pub(super) fn directory_leases_name(share: &pb::Share) -> &'static str {
    DirectoryLeases::from_number(share.directory_leases).map_or("unknown", DirectoryLeases::name)
}

/// A mode as `share set` takes it.
pub(super) fn format_mode(mode: Option<u32>) -> String {
    mode.map_or_else(|| "default".to_owned(), |mode| format!("{mode:04o}"))
}
