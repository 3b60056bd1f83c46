//! Renames shares, and says what the end of a share's name does.

use holdfast_cluster::command::ClusterCommand;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, ShareRecord};
use holdfast_node::home_directories::accepts_user_name;
use holdfast_proto::types::FoldedName;
use tonic::{Response, Status};

use super::{AdminService, Reply};
use crate::names::check_share_name;
use crate::refusals::{refusal_status, share_removal_status};
use crate::settings::describe_own_settings;
use crate::{pb, share_access};

impl AdminService {
    pub(super) async fn preview_removal(&self, name: &str) -> Reply<pb::ShareChangePreview> {
        let state = self.current_state().await?;
        let share = state
            .share_by_name(name)
            .ok_or_else(|| share_removal_status(CommandRefusal::NotFound, name))?;
        let settings = &share.settings;
        let place = match settings.path.as_str() {
            "" => format!("volume {}", settings.volume.0),
            path => format!("\"{path}\" on volume {}", settings.volume.0),
        };
        let mut consequences =
            vec![format!("Its files stay in {place}, with their ACLs and snapshots.")];
        let request = pb::ShareAccessRequest { share: name.to_owned(), entries_only: true };
        let entries = share_access::list(&self.joined()?.node, &request).await?.entries;
        if !entries.is_empty() {
            let entries = entries.iter().map(describe_entry).collect::<Vec<_>>().join(", ");
            consequences.push(format!("Its entries are dropped, so a new share of these files is open to every user: {entries}."));
        }
        let own_settings = describe_own_settings(share);
        if !own_settings.is_empty() {
            consequences.push(format!("Its settings are dropped: {}.", own_settings.join("; ")));
        }
        if settings.policy.recycle_days.is_some() {
            consequences
                .push("The files in its recycle bin stay, and no longer expire.".to_owned());
        }
        consequences.extend(describe_links_to(&state, &settings.name));
        Ok(Response::new(pb::ShareChangePreview { consequences }))
    }

    pub(super) async fn rename(
        &self,
        request: pb::RenameShareRequest,
    ) -> Reply<pb::ShareChangePreview> {
        let pb::RenameShareRequest { name, new_name, dry_run } = request;
        check_share_name(&new_name)?;
        let state = self.current_state().await?;
        let explain = |refusal| rename_refusal_status(refusal, &name, &new_name);
        let command =
            ClusterCommand::RenameShare { name: name.clone(), new_name: new_name.clone() };
        if command.required_version() > state.version() {
            return Err(explain(CommandRefusal::OldVersion));
        }
        let share = state.share_by_name(&name).ok_or_else(|| explain(CommandRefusal::NotFound))?;
        if dry_run {
            state.share_to_rename(&name, &new_name).map_err(explain)?;
        } else {
            self.submit_with(command, explain).await?;
        }
        Ok(Response::new(pb::ShareChangePreview {
            consequences: describe_rename(&state, share, &new_name),
        }))
    }
}

fn rename_refusal_status(refusal: CommandRefusal, name: &str, new_name: &str) -> Status {
    match refusal {
        CommandRefusal::Exists => refusal_status(refusal, &format!("share \"{new_name}\"")),
        CommandRefusal::InvalidParameter => Status::failed_precondition(format!(
            "share \"{name}\" exposes a shadow copy, which its backup program finds by this name: rename the original share"
        )),
        other => share_removal_status(other, name),
    }
}

fn describe_entry(entry: &pb::ShareAccessEntry) -> String {
    let account = if entry.name.is_empty() { &entry.sid } else { &entry.name };
    format!("{account} ({})", if entry.denied { "denied" } else { "allowed" })
}

fn describe_rename(state: &ClusterState, share: &ShareRecord, new_name: &str) -> Vec<String> {
    let name = &share.settings.name;
    let mut consequences = vec![
        "It keeps its files, entries, settings and snapshots.".to_owned(),
        format!(
            "Clients must connect again, to \"{new_name}\". Change mapped drives, mounts and settings files that name \"{name}\"."
        ),
    ];
    if FoldedName::new(name) != FoldedName::new(new_name) {
        consequences.extend(describe_links_to(state, name));
    }
    let serves_homes = |share: &&ShareRecord| accepts_user_name(&share.settings.policy);
    if serves_homes(&share) && state.shares().filter(serves_homes).count() > 1 {
        consequences.push(
            "Several shares accept the names of users, and the first by name gets them unless one has --by-user-name."
                .to_owned(),
        );
    }
    consequences
}

/// Names the DFS links to a share of this name. Whether their server is this cluster is unknown: it accepts any name.
fn describe_links_to(state: &ClusterState, name: &str) -> Vec<String> {
    let name = FoldedName::new(name);
    let mut sentences = Vec::new();
    for settings in state.configured_shares().map(|share| &share.settings) {
        for link in &settings.policy.dfs_links {
            let has_name = |target: &&String| {
                target.split('\\').nth(3).is_some_and(|share| FoldedName::new(share) == name)
            };
            sentences.extend(link.targets.iter().filter(has_name).map(|target| {
                format!(
                    "The DFS link \"{}\" in share \"{}\" still leads to {target}. Change it if that is this share.",
                    link.name, settings.name
                )
            }));
        }
    }
    sentences
}
