//! Who may use a share, as administrators see and change it.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use holdfast_auth::{DomainNameCache, GroupIndex, cluster_sid, groups_of_user, sid_of_user};
use holdfast_cluster::command::{ClusterCommand, ShareEntry};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_node::Node;
use holdfast_node::access::{AccessToken, granted_by_share, privilege_grants};
use holdfast_node::server_identity::ServerIdentity;
use holdfast_proto::types::{AccessMask, FileTime, Guid, Sid};
use holdfast_rpc::{RpcContext, principals};
use tonic::Status;

use super::built_in_names::{self, NameUse};
use super::pb;
use super::refusals::refusal_status;
use super::users::sids_of_account;

/// Translates between the names and the SIDs of users and groups.
pub(super) struct PrincipalResolver<'a> {
    state: &'a ClusterState,
    identity: ServerIdentity,
    domain_names: Option<&'a DomainNameCache>,
    /// Built at the first use, so that the entries of a share cost one pass over the users.
    account_names: OnceLock<BTreeMap<Sid, &'a str>>,
}

impl<'a> PrincipalResolver<'a> {
    pub(super) fn new(
        state: &'a ClusterState,
        node: &'a Node,
    ) -> Result<PrincipalResolver<'a>, Status> {
        let identity = ServerIdentity::from_state(state)
            .ok_or_else(|| Status::unavailable("the cluster is not founded yet"))?;
        let domain_names = state.domain().map(|_| &node.domain_names);
        Ok(PrincipalResolver { state, identity, domain_names, account_names: OnceLock::new() })
    }

    /// Asks a domain controller for names and SIDs that the cluster does not know.
    pub(super) async fn look_up<'b>(
        &self,
        node: &Node,
        names: impl Iterator<Item = &'b String>,
        sids: impl Iterator<Item = &'b Sid>,
    ) {
        let queries = self.with_context(|facts| {
            let names = names.filter_map(|name| principals::query_for_name(facts, name));
            names.chain(sids.filter_map(|sid| principals::query_for_sid(facts, sid))).collect()
        });
        node.look_up_in_domain(queries).await;
    }

    fn with_context<T>(&self, query: impl FnOnce(&RpcContext<'_>) -> T) -> T {
        let nobody = Sid::default();
        let caller = AccessToken::new(&nobody, &[]);
        let state = self.state;
        let identity = &self.identity;
        let domain_names = self.domain_names;
        query(&RpcContext { state, identity, caller, now: FileTime(0), domain_names })
    }

    /// The SID by which an entry names a user or group, given by name or SID. For a user of the
    /// cluster this is the SID of the cluster, which the user keeps whatever other SID the settings
    /// name.
    pub(super) fn resolve_name(&self, name: &str) -> Result<Sid, Status> {
        self.resolve_meaning(&built_in_names::meanings(self.state, name, NameUse::Other)[0])
    }

    /// All SIDs that one meaning of a name stands for, beginning with that of new entries. A SID stands only for itself.
    fn sids_of_meaning(&self, meaning: &str) -> Result<Vec<Sid>, Status> {
        let sid = self.resolve_meaning(meaning)?;
        Ok(if meaning.parse::<Sid>().is_ok() {
            vec![sid]
        } else {
            sids_of_account(self.state, &sid)
        })
    }

    /// The SIDs whose entries are removed for a name: those of its first meaning that has any. Empty if the name has no entry.
    pub(super) fn resolve_for_removal(
        &self,
        name: &str,
        has_entry: impl Fn(&Sid) -> bool,
    ) -> Result<Vec<Sid>, Status> {
        for meaning in built_in_names::meanings(self.state, name, NameUse::Removal) {
            let mut sids = self.sids_of_meaning(&meaning)?;
            sids.retain(&has_entry);
            if !sids.is_empty() {
                return Ok(sids);
            }
        }
        Ok(Vec::new())
    }

    /// Lists the groups of a user of the cluster that have an entry, for a message. None if there are none.
    pub(super) fn describe_groups(
        &self,
        name: &str,
        has_entry: impl Fn(&Sid) -> bool,
    ) -> Option<String> {
        let user = self.state.user_by_name(built_in_names::account_name(name))?;
        let groups = groups_of_user(self.state, self.identity.cluster_id, user);
        let name_of = |sid: Sid| self.resolve_sid(&sid).unwrap_or_else(|| sid.to_string());
        let names: Vec<String> = groups.into_iter().filter(has_entry).map(name_of).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn resolve_meaning(&self, name: &str) -> Result<Sid, Status> {
        if let Some(sid) = built_in_names::built_in(self.state, name) {
            return Ok(sid);
        }
        if let Ok(sid) = name.parse::<Sid>() {
            return match (sid.authority, &sid.sub_authorities[..]) {
                (5, [21, _, _, _, _] | [32, _] | [11]) | (1, [0]) => Ok(sid),
                _ => Err(Status::invalid_argument(format!(
                    "{name} is not the SID of a user or group. Such SIDs are S-1-5-21-A-B-C-NUMBER"
                ))),
            };
        }
        let found = self.with_context(|facts| principals::by_name(facts, name));
        let sid = found.map(|principal| principal.sid).ok_or_else(|| {
            let hint = match self.domain_names.is_some() && name.contains(['\\', '@']) {
                true => "the node's log shows if no domain controller replies; other domains need winbind, or give the SID",
                false => "`holdfast user list` and `holdfast group list` list them",
            };
            Status::not_found(format!("there is no user or group \"{name}\"; {hint}"))
        })?;
        let cluster_id = self.identity.cluster_id;
        let user = self.state.users().find(|user| sid_of_user(cluster_id, user) == sid);
        Ok(user.map_or(sid, |user| cluster_sid(cluster_id, user.rid)))
    }

    /// For each of the [meanings](built_in_names::meanings) of a name, the SIDs by which the lists of files may name it. New
    /// entries get the first, which clients see.
    pub(super) fn sids_in_acls(
        &self,
        name: &str,
        name_use: NameUse,
    ) -> Result<Vec<Vec<Sid>>, Status> {
        if let Ok(sid) = name.parse() {
            return Ok(vec![vec![sid]]);
        }
        let sids_of = |meaning: &String| {
            let visible = self
                .with_context(|facts| principals::by_name(facts, meaning))
                .map(|principal| principal.sid);
            Ok(visible.into_iter().chain(self.sids_of_meaning(meaning)?).collect())
        };
        built_in_names::meanings(self.state, name, name_use).iter().map(sids_of).collect()
    }

    /// The name of a user or group; none if it is unknown.
    pub(super) fn resolve_sid(&self, sid: &Sid) -> Option<String> {
        let cluster_id = self.identity.cluster_id;
        match self.account_names.get_or_init(|| names_by_sid(self.state, cluster_id)).get(sid) {
            Some(name) => Some(built_in_names::name_in_rules(name)),
            None => self.with_context(|facts| {
                let found = principals::by_sid(facts, sid)?;
                let is_own = found.domain.name == facts.identity.names.netbios;
                let is_built_in =
                    principals::built_in_sid(cluster_id, &found.name).as_ref() == Some(sid);
                Some(if is_own && !is_built_in {
                    built_in_names::name_in_rules(&found.name)
                } else if !is_own && found.domain.sid.sub_authorities.first() == Some(&21) {
                    format!(r"{}\{}", found.domain.name, found.name)
                } else {
                    found.name
                })
            }),
        }
    }
}

/// The users and groups of the cluster by both of their SIDs. If two have the same SID, the later one in the chain counts.
fn names_by_sid(state: &ClusterState, cluster_id: Guid) -> BTreeMap<Sid, &str> {
    let groups = state.groups().flat_map(|group| {
        let sids = [cluster_sid(cluster_id, group.rid)].into_iter().chain(group.sid.clone());
        sids.map(|sid| (sid, group.name.as_str()))
    });
    let given = state
        .users()
        .filter_map(|user| Some((user.settings.sid.clone()?, user.settings.name.as_str())));
    let own =
        state.users().map(|user| (cluster_sid(cluster_id, user.rid), user.settings.name.as_str()));
    groups.chain(given).chain(own).collect()
}

/// The entries for the names of a request, and the other SIDs of the same accounts, whose entries those replace.
pub(super) async fn new_entries(
    node: &Node,
    request: &pb::ChangeShareAccessRequest,
) -> Result<(Vec<ShareEntry>, Vec<Sid>), Status> {
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    resolver.look_up(node, request.names.iter(), [].iter()).await;
    let access = AccessMask(request.access) & AccessMask::FILE_ALL;
    let mut entries = Vec::new();
    let mut removed = Vec::new();
    for name in &request.names {
        for meaning in built_in_names::meanings(&state, name, NameUse::of_entry(request.denied)) {
            let mut sids = resolver.sids_of_meaning(&meaning)?;
            entries.push(ShareEntry { sid: sids.remove(0), access, denied: request.denied });
            removed.extend(sids);
        }
    }
    if !entries.is_empty() && access == AccessMask::NONE {
        return Err(Status::invalid_argument("an entry has to name a right"));
    }
    entries.sort_by(|a, b| a.sid.cmp(&b.sid));
    entries.dedup();
    Ok((entries, removed))
}

/// The entries of a new share. None of them is a denial, and there is at least one: without any, every user could use the share.
pub(super) async fn first_entries(
    node: &Node,
    request: &pb::ChangeShareAccessRequest,
) -> Result<Vec<ShareEntry>, Status> {
    if request.denied || request.names.is_empty() {
        return Err(Status::invalid_argument(
            "name at least one user or group who may use the new share",
        ));
    }
    Ok(new_entries(node, request).await?.0)
}

/// The command for a change that an administrator requests.
pub(super) async fn change_command(
    node: &Node,
    request: pb::ChangeShareAccessRequest,
) -> Result<ClusterCommand, Status> {
    let (entries, mut removed) = new_entries(node, &request).await?;
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    resolver.look_up(node, request.removed.iter(), [].iter()).await;
    let subject = format!("share \"{}\"", request.share);
    let share = state
        .share_by_name(&request.share)
        .ok_or_else(|| refusal_status(CommandRefusal::NotFound, &subject))?;
    let has_entry = |sid: &Sid| share.access.iter().any(|entry| entry.sid == *sid);
    removed.retain(has_entry);
    for name in &request.removed {
        let sids = resolver.resolve_for_removal(name, has_entry)?;
        if sids.is_empty() {
            let groups = resolver.describe_groups(name, has_entry);
            let hint = groups.map(|groups| format!(", whose rights there come through {groups}"));
            let hint = hint.unwrap_or_default();
            return Err(Status::not_found(format!("{subject} has no entry for \"{name}\"{hint}")));
        }
        removed.extend(sids);
    }
    Ok(ClusterCommand::ChangeShareAccess {
        share: request.share,
        entries,
        removed,
        allow_everyone: request.opened,
    })
}

/// Explains why the cluster has refused a change.
pub(super) fn change_refusal_status(refusal: CommandRefusal, share: &str) -> Status {
    match refusal {
        CommandRefusal::InvalidParameter => Status::failed_precondition(format!(
            "share \"{share}\": this would leave no entry, or more than {}. Without entries every user may use the \
             share; `holdfast share revoke {share} --all` does that",
            limits::SHARE_ENTRIES
        )),
        other => refusal_status(other, &format!("share \"{share}\"")),
    }
}

/// The entries of a share, and the resulting access of each user of the cluster.
pub(super) async fn list(
    node: &Node,
    request: &pb::ShareAccessRequest,
) -> Result<pb::ShareAccessReply, Status> {
    let share = &request.share;
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    let share = state
        .share_by_name(share)
        .ok_or_else(|| refusal_status(CommandRefusal::NotFound, &format!("share \"{share}\"")))?;
    resolver.look_up(node, [].iter(), share.access.iter().map(|entry| &entry.sid)).await;
    let entry = |entry: &ShareEntry| pb::ShareAccessEntry {
        name: resolver.resolve_sid(&entry.sid).unwrap_or_default(),
        sid: entry.sid.to_string(),
        access: entry.access.0,
        denied: entry.denied,
    };
    let cluster_id = resolver.identity.cluster_id;
    let index = GroupIndex::new(&state);
    let users = state.users().take_while(|_| !request.entries_only).map(|user| {
        let sid = sid_of_user(cluster_id, user);
        let groups = index.groups_of_user(cluster_id, user);
        let token = AccessToken::new(&sid, &groups).with_grants(privilege_grants(&state));
        let applies =
            share.access.iter().zip(1..).filter(|(entry, _)| token.contains_sid(&entry.sid));
        pb::UserAccess {
            name: user.settings.name.clone(),
            access: granted_by_share(&share.access, token).0,
            entries: applies.map(|(_, number)| number).collect(),
        }
    });
    Ok(pb::ShareAccessReply {
        share: share.settings.name.clone(),
        entries: share.access.iter().map(entry).collect(),
        users: users.collect(),
        revision: crate::share_revision::of(&share.access),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::UserSettings;
    use holdfast_cluster::handle::Cluster;
    use holdfast_cluster::outcome::Outcome;
    use holdfast_node::testing::{self, USER};

    use super::*;

    fn all_of(share: &str) -> pb::ShareAccessRequest {
        pb::ShareAccessRequest { share: share.to_owned(), entries_only: false }
    }

    fn request(names: &[&str], denied: bool) -> pb::ChangeShareAccessRequest {
        pb::ChangeShareAccessRequest {
            share: "data".to_owned(),
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            access: AccessMask::FILE_ALL.0,
            denied,
            ..pb::ChangeShareAccessRequest::default()
        }
    }

    #[tokio::test]
    async fn entries_name_users_groups_and_sids_of_domains() {
        let (node, cluster) = testing::node(std::collections::BTreeMap::new());
        cluster.apply(ClusterCommand::PutGroup { name: "staff".to_owned() }.into());
        let domain = "S-1-5-21-1-2-3-1104";
        let names = [USER, "ALICE", "staff", domain, "Everyone"];
        let command = change_command(&node, request(&names, false)).await.unwrap();
        assert_eq!(cluster.apply(command.into()), Outcome::Done);
        let reply = list(&node, &all_of("DATA")).await.unwrap();
        let mut named: Vec<_> = reply.entries.iter().map(|entry| &*entry.name).collect();
        named.sort_unstable();
        assert_eq!(named, ["", "Everyone", USER, "staff"]);
        assert!(reply.entries.iter().any(|entry| entry.sid == domain));

        // A user who gets another SID keeps the entry.
        let settings = UserSettings {
            sid: Some(Sid::new(5, &[21, 9, 9, 9, 1500])),
            ..cluster.state().user_by_name(USER).unwrap().settings.clone()
        };
        cluster.apply(ClusterCommand::PutUser { settings, replace: true }.into());
        let command = change_command(&node, request(&[USER], true)).await.unwrap();
        assert_eq!(cluster.apply(command.into()), Outcome::Done);
        let reply = list(&node, &all_of("data")).await.unwrap();
        assert_eq!((&*reply.entries[0].name, reply.entries[0].denied), (USER, true));
        assert_eq!((reply.users[0].access, &reply.users[0].entries[..1]), (0, &[1][..]));
    }

    #[tokio::test]
    async fn what_is_unknown_is_refused() {
        let (node, _cluster) = testing::node(std::collections::BTreeMap::new());
        let refused =
            async |request| change_command(&node, request).await.unwrap_err().message().to_owned();
        assert!(refused(request(&["nobody"], false)).await.contains("no user or group \"nobody\""));
        assert!(refused(request(&["S-1-22-1-1000"], false)).await.contains("not the SID"));
        let removed = vec![USER.to_owned()];
        let none = pb::ChangeShareAccessRequest { removed, ..request(&[], false) };
        assert!(refused(none).await.contains("has no entry"));
        let share = "absent".to_owned();
        let other = pb::ChangeShareAccessRequest { share, ..request(&[USER], false) };
        assert!(refused(other).await.contains("there is no share"));
    }
}
