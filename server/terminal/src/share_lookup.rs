//! Finds the share that an administrator has named.

use anyhow::anyhow;
use holdfast_admin::{AdminClient, pb};
use holdfast_proto::types::FoldedName;

pub async fn find_share(client: &mut AdminClient, name: &str) -> anyhow::Result<pb::Share> {
    let requested = FoldedName::new(name);
    let mut shares = client.shares().await?.into_iter();
    let share = shares.find(|share| FoldedName::new(&share.name) == requested);
    share.ok_or_else(|| anyhow!("there is no share \"{name}\""))
}
