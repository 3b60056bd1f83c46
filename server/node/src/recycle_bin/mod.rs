//! Recycle bins. A deleted file moves to `.holdfast-recycle/USER (SID)/DAY/` and its old path, below the root of its share.
//!
//! The file keeps its security descriptor, but loses the protection of the directories above it. Therefore only the user who
//! has deleted it, and so has passed those directories, can reach it. The rules of this module go by the path alone, so that
//! they hold through every share and in snapshots.

pub mod expiry;
mod recycling;

use std::time::Duration;

use holdfast_proto::types::{DateTime, FileTime, Privileges, Sid, fold_char};
pub(crate) use recycling::{RecycleResult, recycle};

use crate::access::AccessToken;

/// The name of a recycle bin, reserved in every directory.
pub const DIRECTORY_NAME: &str = ".holdfast-recycle";

fn is_bin_name(name: &str) -> bool {
    name.starts_with('.') && name.chars().map(fold_char).eq(DIRECTORY_NAME.chars().map(fold_char))
}

/// True for the path of a recycle bin, and of everything in it.
pub fn contains(path: &str) -> bool {
    path.split('/').any(is_bin_name)
}

/// False if the components of a path lead into another user's part of a recycle bin. Backups and restores reach all.
pub fn is_reachable<'a>(path: impl Iterator<Item = &'a str>, token: AccessToken<'_>) -> bool {
    let Some(user_directory) = path.skip_while(|name| !is_bin_name(name)).nth(1) else {
        return true;
    };
    token.has_privilege(Privileges::BACKUP)
        || token.has_privilege(Privileges::RESTORE)
        || owner_of(user_directory).is_some_and(|owner| token.contains_sid(&owner))
}

fn owner_of(user_directory: &str) -> Option<Sid> {
    user_directory.strip_suffix(')')?.rsplit_once('(')?.1.to_ascii_uppercase().parse().ok()
}

/// The name of the directory for a time since 1970, in UTC. Names sort like their days.
fn day_name(time: Duration) -> String {
    let DateTime { year, month, day, .. } =
        DateTime::of(FileTime::from_unix(time.as_secs().cast_signed(), 0));
    format!("{year:04}-{month:02}-{day:02}")
}
