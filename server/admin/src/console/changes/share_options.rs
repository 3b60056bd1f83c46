//! The settings of a share that the console changes, each with its option of `share add` and `share set`.

use holdfast_system::size::{format_size, parse_size};
use serde::{Deserialize, Serialize};

use super::CommandLine;
use crate::pb;

/// The value of an option that switches its setting off.
const NONE: &str = "none";

/// What is absent stays as it is.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(in crate::console) struct ShareOptions {
    comment: Option<String>,
    size_limit: Option<SizeLimit>,
    home_limit: Option<SizeLimit>,
    /// 0: no recycle bin.
    recycle_days: Option<u32>,
    read_only: Option<bool>,
    encrypt: Option<bool>,
    hide_unreadable: Option<bool>,
    unlisted: Option<bool>,
    home_directories: Option<bool>,
    allow_overlap: Option<bool>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
struct SizeLimit(Option<u64>);

impl TryFrom<String> for SizeLimit {
    type Error = holdfast_system::size::InvalidSize;

    fn try_from(text: String) -> Result<SizeLimit, Self::Error> {
        (text != NONE).then(|| parse_size(&text)).transpose().map(SizeLimit)
    }
}

impl From<SizeLimit> for String {
    fn from(limit: SizeLimit) -> String {
        limit.0.map_or(NONE.to_owned(), format_size)
    }
}

impl ShareOptions {
    /// All options, as the share has them.
    pub fn of(share: &pb::Share) -> ShareOptions {
        let policy = share.policy.clone().unwrap_or_default();
        ShareOptions {
            comment: Some(share.comment.clone()),
            size_limit: Some(SizeLimit(policy.size_limit)),
            home_limit: Some(SizeLimit(policy.home_limit)),
            recycle_days: Some(policy.recycle_days.unwrap_or(0)),
            read_only: Some(share.read_only),
            encrypt: Some(share.encrypt),
            hide_unreadable: Some(share.hide_unreadable),
            unlisted: Some(policy.unlisted),
            home_directories: Some(policy.home_directories),
            allow_overlap: Some(policy.allow_overlap),
        }
    }

    pub fn names_limit(&self) -> bool {
        self.size_limit.is_some() || self.home_limit.is_some()
    }

    pub fn apply_to(&self, share: pb::Share) -> pb::Share {
        let policy = share.policy.unwrap_or_default();
        let policy = pb::SharePolicy {
            size_limit: self.size_limit.map_or(policy.size_limit, |limit| limit.0),
            home_limit: self.home_limit.map_or(policy.home_limit, |limit| limit.0),
            recycle_days: self
                .recycle_days
                .map_or(policy.recycle_days, |days| (days > 0).then_some(days)),
            unlisted: self.unlisted.unwrap_or(policy.unlisted),
            home_directories: self.home_directories.unwrap_or(policy.home_directories),
            allow_overlap: self.allow_overlap.unwrap_or(policy.allow_overlap),
            ..policy
        };
        pb::Share {
            comment: self.comment.clone().unwrap_or(share.comment),
            read_only: self.read_only.unwrap_or(share.read_only),
            encrypt: self.encrypt.unwrap_or(share.encrypt),
            hide_unreadable: self.hide_unreadable.unwrap_or(share.hide_unreadable),
            policy: Some(policy),
            ..share
        }
    }

    pub fn add_to(&self, command: CommandLine) -> CommandLine {
        let days = |days: u32| if days == 0 { NONE.to_owned() } else { days.to_string() };
        command
            .option("comment", &self.comment)
            .option("size-limit", self.size_limit.map(String::from))
            .option("home-limit", self.home_limit.map(String::from))
            .option("recycle-days", self.recycle_days.map(days))
            .yes_or_no("read-only", self.read_only)
            .yes_or_no("encrypt", self.encrypt)
            .yes_or_no("hide-unreadable", self.hide_unreadable)
            .yes_or_no("unlisted", self.unlisted)
            .yes_or_no("home-directories", self.home_directories)
            .yes_or_no("allow-overlap", self.allow_overlap)
    }

    /// A sentence for each option.
    pub fn describe(&self) -> Vec<String> {
        let limit = |subject: &str, limit: SizeLimit| match limit.0 {
            Some(bytes) => format!("{subject} is limited to {}.", format_size(bytes)),
            None => format!("{subject} has no limit."),
        };
        let either = |value: Option<bool>, yes: &str, no: &str| {
            value.map(|value| if value { yes } else { no }.to_owned())
        };
        let sentences = [
            self.comment
                .as_ref()
                .map(|comment| format!("Clients show the description \"{comment}\".")),
            self.size_limit.map(|size| limit("The share", size)),
            self.home_limit.map(|size| limit("Each home directory", size)),
            self.recycle_days.map(|days| match days {
                0 => "Deleted files no longer go to a recycle bin.".to_owned(),
                _ => format!("Deleted files stay in a recycle bin for {days} days."),
            }),
            either(self.read_only, "Nobody can change files.", "Files can be changed."),
            either(
                self.encrypt,
                "Clients that cannot encrypt are refused.",
                "Clients that cannot encrypt are accepted.",
            ),
            either(
                self.hide_unreadable,
                "Users see only what they may read.",
                "Users also see the names of what they may not read.",
            ),
            either(
                self.unlisted,
                "The share is left out of the list of shares.",
                "The share appears in the list of shares.",
            ),
            either(
                self.home_directories,
                "Each user sees only a folder of their own.",
                "Users see the folders of all users.",
            ),
            either(
                self.allow_overlap,
                "Its files may also be reached through other shares, with their rights.",
                "Its files must not be open to more users through other shares.",
            ),
        ];
        sentences.into_iter().flatten().collect()
    }
}
