//! Warns if new users get directories that exist already as their homes.

use holdfast_admin::{AdminClient, pb};
use holdfast_system::input::printable;

/// Users in one request, so that it ends within its timeout.
const BATCH: usize = 1_000;

/// The users are added whatever happens here, so a failure is only a warning, too.
pub async fn warn(client: &mut AdminClient, users: &[String]) {
    for users in users.chunks(BATCH) {
        match client.find_old_homes(users.to_vec()).await {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| eprintln!("warning: {}", printable(warning)))
            }
            Err(error) => {
                return eprintln!(
                    "warning: cannot look for home directories of former users: {error}"
                );
            }
        }
    }
}

/// The users that the steps of `apply` or `cluster import` add.
pub fn added_users(steps: &[pb::ImportStep]) -> Vec<String> {
    let additions = steps.iter().filter(|step| step.kind() == pb::import_step::Kind::Adds);
    let names = additions.filter_map(|step| step.what.strip_prefix("user \"")?.strip_suffix('"'));
    names.map(str::to_owned).collect()
}
