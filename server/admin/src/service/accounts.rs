//! Changes the members of groups, and looks for what former users have left.

use holdfast_cluster::command::ClusterCommand;
use tonic::Response;

use super::{AdminService, Reply};
use crate::forwarding::on_server;
use crate::pb::forwarded_request::Kind;
use crate::{pb, users};

impl AdminService {
    pub(super) async fn change_group_members(
        &self,
        request: pb::ChangeGroupRequest,
    ) -> Reply<pb::Done> {
        let pb::ChangeGroupRequest { group, added, removed } = request;
        let state = self.current_state().await?;
        let subject = format!("group \"{group}\"");
        // Old settings may have a group of the cluster with the built-in name.
        let is_stored = state.group_by_name(&group).is_some();
        self.ensure_exists(is_stored || users::is_administrators(&group), &subject).await?;
        for user in added.iter().chain(&removed) {
            self.ensure_exists(state.user_by_name(user).is_some(), &format!("user \"{user}\""))
                .await?;
        }
        if is_stored {
            return self
                .submit(ClusterCommand::ChangeMembers { group, added, removed }, &subject)
                .await;
        }
        for command in users::change_administrators(&state, &added, &removed) {
            self.submit(command, &subject).await?;
        }
        Ok(Response::new(pb::Done {}))
    }

    /// Asks the server of each share of home directories.
    pub(super) async fn search_homes(&self, users: Vec<String>) -> Reply<pb::OldHomes> {
        let state = self.current_state().await?;
        let shares: Vec<_> = state
            .configured_shares()
            .filter(|share| share.settings.policy.home_directories)
            .collect();
        let mut warnings = Vec::new();
        for share in shares {
            let name = &share.settings.name;
            let request = pb::FindOldHomesRequest { users: users.clone(), share: name.clone() };
            match on_server::<pb::OldHomes>(
                self,
                share.settings.volume,
                Kind::FindOldHomes(request),
            )
            .await
            {
                Ok(found) => warnings.extend(found.warnings),
                Err(status) => warnings.push(format!(
                    "share \"{name}\" was not searched for home directories of former users: {}",
                    status.message()
                )),
            }
        }
        Ok(Response::new(pb::OldHomes { warnings }))
    }
}
