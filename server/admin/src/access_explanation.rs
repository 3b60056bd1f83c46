//! Explains what a user may do with a file or directory, and which rule decides that.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_auth::{DomainUser, UnixIds, groups_of_user, sid_of_user};
use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::ShareRecord;
use holdfast_node::Node;
use holdfast_node::access::{self, AccessRule, AccessToken, SHARE_READ, granted_by_share};
use holdfast_node::session::{security_descriptor, volume_for_share};
use holdfast_node::{home_directories, recycle_bin, wildcard};
use holdfast_proto::types::security_descriptor::{AceBody, SecurityDescriptor};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_vfs::unix_rights::{UnixRights, share_root_descriptor};
use holdfast_vfs::{EntryRef, OpenAccess, PathSecurity, Vfs, VfsError, VfsResult, VolumePath};
use tonic::Status;

use super::pb;
use super::refusals::refusal_status;
use super::share_access::PrincipalResolver;

/// The rights that are explained, each with the access bit that is checked for it.
const RIGHTS: [(&str, AccessMask); 4] = [
    ("read", AccessMask::READ_DATA),
    ("write", AccessMask::WRITE_DATA),
    ("delete", AccessMask::DELETE),
    ("permissions", AccessMask::WRITE_DAC),
];

/// The user whom an administrator asks about.
struct UserIdentity {
    name: String,
    sid: Sid,
    groups: Vec<Sid>,
    /// The primary group that winbind reports. None: as in [`AccessToken::new`].
    primary_group: Option<Sid>,
}

/// The file or directory, with everything that limits access to it.
struct FileSecurityInfo {
    security: PathSecurity,
    /// Owner, mode and POSIX ACL, if they apply.
    unix: Option<UnixRights>,
    is_read_only: bool,
    /// The first ancestor directory that the user may not traverse.
    blocking_directory: Option<String>,
    /// Why the node's own account cannot change the file.
    write_refusal: Option<VfsError>,
    /// Why the node's own account cannot remove the file's name.
    delete_refusal: Option<VfsError>,
}

/// The rule that decides about one right.
struct AccessDecision {
    allowed: bool,
    rule: &'static str,
    entry: usize,
    reason: String,
}

pub(super) async fn explain(
    node: &Arc<Node>,
    request: &pb::WhyRequest,
) -> Result<pb::WhyReply, Status> {
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    resolver.look_up(node, [&request.user].into_iter(), [].iter()).await;
    let user = find_user(node, &resolver, &request.user).await?;
    let primary_group = user.primary_group.as_ref();
    let token = AccessToken { primary_group, ..AccessToken::new(&user.sid, &user.groups) }
        .with_grants(access::privilege_grants(&state));
    let path = request.path.trim_matches('/');
    let (share, relative_path) = path.split_once('/').unwrap_or((path, ""));
    let record = state
        .share_by_name(share)
        .ok_or_else(|| refusal_status(CommandRefusal::NotFound, &format!("share \"{share}\"")))?;
    let mut settings = record.settings.clone();
    if settings.policy.home_directories {
        let home = home_directories::home_name(&settings.policy, &user.name)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        settings.path = format!("{}/{home}", settings.path.trim_matches('/'));
    }
    let file = read_file_security(node, &settings, relative_path, token).await?;
    let answer = |(right, mask): (&str, AccessMask)| {
        let decision = share_denial(record, &resolver, token, mask)
            .or_else(|| name_denial(&settings, relative_path, token))
            .map_or_else(|| decide_by_file_and_node(file.as_ref(), &resolver, token, mask), Ok)?;
        Ok::<_, Status>(pb::WhyAnswer {
            right: right.to_owned(),
            allowed: decision.allowed,
            rule: decision.rule.to_owned(),
            entry: u32::try_from(decision.entry).unwrap_or(u32::MAX),
            because: decision.reason,
        })
    };
    let answers = RIGHTS.into_iter().map(answer).collect::<Result<_, _>>()?;
    Ok(pb::WhyReply { user: user.name, path: path.to_owned(), answers })
}

async fn find_user(
    node: &Node,
    resolver: &PrincipalResolver<'_>,
    name: &str,
) -> Result<UserIdentity, Status> {
    let state = node.cluster.state();
    let Some(record) = state.user_by_name(name) else {
        let sid = resolver.resolve_name(name)?;
        let account = node.domain_names.account(&sid).await.zip(state.domain());
        let user = account.map(|(account, domain)| DomainUser::from_account(account, domain));
        let (name, mut groups, primary_group) = match user {
            Some(user) => (user.name, user.groups, Some(user.primary_group)),
            None => (name.to_owned(), Vec::new(), None),
        };
        groups.extend(unix_sids(node, &name).await?);
        return Ok(UserIdentity { name, sid, groups, primary_group });
    };
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let name = record.settings.name.clone();
    let mut groups = groups_of_user(&state, cluster_id, record);
    groups.extend(unix_sids(node, &name).await?);
    Ok(UserIdentity { name, sid: sid_of_user(cluster_id, record), groups, primary_group: None })
}

async fn unix_sids(node: &Node, user: &str) -> Result<Vec<Sid>, Status> {
    let ids = node.unix_ids(user).await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(ids.iter().flat_map(UnixIds::sids).collect())
}

/// None if the node's own account cannot open the file.
async fn read_file_security(
    node: &Node,
    settings: &ShareSettings,
    relative_path: &str,
    token: AccessToken<'_>,
) -> Result<Option<FileSecurityInfo>, Status> {
    let volume = crate::volumes::mounted_volume(node, settings.volume)?;
    let volume = volume_for_share(&volume, settings);
    let volume = volume
        .enter(&node.gate)
        .await
        .map_err(|_| Status::unavailable("this node may not use the storage now"))?;
    match examine_file(node, &*volume, settings, relative_path, token).await {
        Ok(file) => Ok(Some(file)),
        Err(VfsError::AccessDenied) => Ok(None),
        Err(VfsError::PathNotFound | VfsError::NotFound | VfsError::NotADirectory) => {
            Err(Status::not_found(format!(
                "there is no \"{relative_path}\" in the share \"{}\"",
                settings.name
            )))
        }
        Err(error) => Err(Status::failed_precondition(format!("\"{relative_path}\": {error}"))),
    }
}

async fn examine_file(
    node: &Node,
    volume: &dyn Vfs,
    settings: &ShareSettings,
    relative_path: &str,
    token: AccessToken<'_>,
) -> VfsResult<FileSecurityInfo> {
    let issuer = node.issuer();
    let root = volume.share_root(issuer, &VolumePath::parse(&settings.path)?).await?;
    let components: Vec<&str> = relative_path.split('/').filter(|name| !name.is_empty()).collect();
    let mut location = root.file_ref();
    let mut security = None;
    let mut blocking_directory = None;
    let mut delete_refusal = None;
    for depth in 1..=components.len() {
        let resolved = volume.resolve(issuer, &root, &components[..depth]).await?;
        location = resolved.file_ref().ok_or(VfsError::NotFound)?;
        let blocks_traversal = |ancestor: &Bytes| !may_traverse(ancestor, token);
        if blocking_directory.is_none() && resolved.security.traversed.iter().any(blocks_traversal)
        {
            blocking_directory = Some(components[..depth - 1].join("/"));
        }
        if let Some(leaf) = resolved.leaf.as_ref().filter(|_| depth == components.len()) {
            let entry = EntryRef { dir: &resolved.parent, name: &leaf.name, key: leaf.stat.key };
            delete_refusal = refusal_of(volume.check_removable(issuer, entry).await)?;
        }
        security = Some(resolved.security);
    }
    let opened = volume.open(issuer, &location, OpenAccess::METADATA).await?;
    let security = match security {
        Some(security) => security,
        None => {
            let leaf = share_root_descriptor(security_descriptor(settings, &*opened).await?);
            PathSecurity { leaf, ..PathSecurity::default() }
        }
    };
    let is_read_only = opened.stat().await?.is_read_only_file();
    let unix = opened.unix_rights().await?;
    let write_refusal = refusal_of(volume.check_writable(issuer, &location).await)?;
    Ok(FileSecurityInfo {
        security,
        unix,
        is_read_only,
        blocking_directory,
        write_refusal,
        delete_refusal,
    })
}

/// Separates a refusal by the operating system from a check that has failed.
fn refusal_of(check: VfsResult<()>) -> VfsResult<Option<VfsError>> {
    match check {
        Err(refusal @ (VfsError::AccessDenied | VfsError::ReadOnly)) => Ok(Some(refusal)),
        checked => checked.map(|()| None),
    }
}

fn may_traverse(descriptor: &Bytes, token: AccessToken<'_>) -> bool {
    let descriptor = access::stored_or_default_descriptor(Some(descriptor)).ok();
    descriptor.is_some_and(|it| access::granted_access(&it, token).contains(AccessMask::EXECUTE))
}

/// The denial by the share's settings or entries. None if the share allows the right.
fn share_denial(
    share: &ShareRecord,
    resolver: &PrincipalResolver<'_>,
    token: AccessToken<'_>,
    right: AccessMask,
) -> Option<AccessDecision> {
    let denied = |entry, reason| AccessDecision { allowed: false, rule: "share", entry, reason };
    if share.settings.read_only && !SHARE_READ.contains(right) {
        return Some(denied(0, "the share is read-only".to_owned()));
    }
    if granted_by_share(&share.access, token).contains(right) {
        return None;
    }
    let denies = |(entry, _): &(&holdfast_cluster::command::ShareEntry, usize)| {
        entry.denied && token.contains_sid(&entry.sid) && entry.access.contains(right)
    };
    Some(match share.access.iter().zip(1..).find(denies) {
        Some((entry, number)) => {
            let principal = display_name(resolver, &entry.sid);
            denied(number, format!("entry {number} of the share keeps {principal} out"))
        }
        None => denied(0, "no entry of the share allows it to the user".to_owned()),
    })
}

fn display_name(resolver: &PrincipalResolver<'_>, sid: &Sid) -> String {
    resolver.resolve_sid(sid).unwrap_or_else(|| sid.to_string())
}

/// The node works under its own account, so no user may do more with a file than that account.
fn decide_by_file_and_node(
    file: Option<&FileSecurityInfo>,
    resolver: &PrincipalResolver<'_>,
    token: AccessToken<'_>,
    right: AccessMask,
) -> Result<AccessDecision, Status> {
    let denied = |action: &str, refusal: &VfsError| {
        let user = rustix::process::geteuid().as_raw();
        let reason = format!("the node's own account (user id {user}) cannot {action}: {refusal}");
        AccessDecision { allowed: false, rule: "node_account", entry: 0, reason }
    };
    let Some(file) = file else { return Ok(denied("open it", &VfsError::AccessDenied)) };
    let decision = decide_by_file(file, resolver, token, right)?;
    let (action, refusal) = match right {
        AccessMask::READ_DATA => return Ok(decision),
        AccessMask::DELETE => ("remove it from its directory", &file.delete_refusal),
        // An access control list is an extended attribute, which takes the right to write.
        _ => ("change it", &file.write_refusal),
    };
    Ok(match refusal {
        Some(refusal) if decision.allowed => denied(action, refusal),
        _ => decision,
    })
}

/// Decides by the ancestor directories, the READONLY attribute and the file's own permissions.
fn decide_by_file(
    file: &FileSecurityInfo,
    resolver: &PrincipalResolver<'_>,
    token: AccessToken<'_>,
    right: AccessMask,
) -> Result<AccessDecision, Status> {
    let decision =
        |allowed, rule, reason: String| AccessDecision { allowed, rule, entry: 0, reason };
    if let Some(directory) = &file.blocking_directory {
        let directory = if directory.is_empty() { "the share's own directory" } else { directory };
        let reason = format!("the user may not pass through \"{directory}\"");
        return Ok(decision(false, "folder", reason));
    }
    if file.is_read_only && right == AccessMask::WRITE_DATA {
        return Ok(decision(false, "attribute", "the file has the attribute READONLY".to_owned()));
    }
    let read = |stored: Option<&Bytes>| {
        access::stored_or_default_descriptor(stored)
            .map_err(|_| Status::failed_precondition("its access control list cannot be read"))
    };
    let descriptor = read(file.security.leaf.as_ref())?;
    let rule = access::deciding_rule(&descriptor, token, right);
    if right == AccessMask::DELETE && !rule.allows() {
        let parent = file.security.parent.as_ref().map(|parent| read(Some(parent))).transpose()?;
        let deletes = AccessMask::DELETE_CHILD;
        if parent.is_some_and(|parent| access::granted_access(&parent, token).contains(deletes)) {
            let reason = "the user may delete everything in the directory".to_owned();
            return Ok(decision(true, "folder", reason));
        }
    }
    Ok(match &file.unix {
        Some(unix) => decide_by_mode(unix, &descriptor, rule),
        None => decide_by_acl(resolver, &descriptor, rule),
    })
}

fn decide_by_acl(
    resolver: &PrincipalResolver<'_>,
    descriptor: &SecurityDescriptor,
    rule: AccessRule,
) -> AccessDecision {
    let allowed = rule.allows();
    let rule_name = if rule == AccessRule::Owner { "owner" } else { "access_list" };
    let (entry, reason) = match rule {
        AccessRule::NoList => {
            (0, "the file has no access control list, and is open to everybody".into())
        }
        AccessRule::Owner => {
            (0, "the user owns the file, and may always change its permissions".into())
        }
        AccessRule::NoEntry => {
            (0, "no entry of its access control list allows it to the user".into())
        }
        AccessRule::Entry { number, .. } => {
            let sid = ace_sid(descriptor, number);
            let principal =
                sid.map_or_else(|| "everybody".to_owned(), |sid| display_name(resolver, sid));
            let verb = if allowed { "allows" } else { "denies" };
            (number, format!("entry {number} of its access control list {verb} it to {principal}"))
        }
    };
    AccessDecision { allowed, rule: rule_name, entry, reason }
}

fn ace_sid(descriptor: &SecurityDescriptor, number: usize) -> Option<&Sid> {
    match &descriptor.dacl.list()?.aces.get(number - 1)?.body {
        AceBody::Mask { sid, .. } => Some(sid),
        AceBody::Opaque(_) => None,
    }
}

/// Explains a descriptor that follows from owner, mode and POSIX ACL.
fn decide_by_mode(
    unix: &UnixRights,
    descriptor: &SecurityDescriptor,
    rule: AccessRule,
) -> AccessDecision {
    let allowed = rule.allows();
    let mode = unix.mode & 0o7777;
    let verb = if allowed { "allows" } else { "denies" };
    let owner = unix.owner;
    let decision = |rule, reason| AccessDecision { allowed, rule, entry: 0, reason };
    let AccessRule::Entry { number, .. } = rule else {
        return match rule {
            AccessRule::Owner => {
                decision("owner", format!("the user owns the file (user id {})", owner.user))
            }
            _ => decision("mode", format!("the mode {mode:04o} allows it to no group of the user")),
        };
    };
    let sid = ace_sid(descriptor, number).cloned().unwrap_or_default();
    let class = match &sid {
        sid if *sid == Sid::unix_user(owner.user) => format!("its owner, user id {}", owner.user),
        sid if *sid == Sid::unix_group(owner.group) => format!("its group, id {}", owner.group),
        sid if *sid == Sid::administrators() => {
            return decision("owner", "administrators may do everything with it".to_owned());
        }
        sid if *sid == Sid::everyone() && descriptor.owner == Some(Sid::administrators()) => {
            let reason = "it belongs to the account of the server and has no access control list, so it is open to \
                          every user of the share"
                .to_owned();
            return decision("mode", reason);
        }
        sid if *sid == Sid::everyone() => "all other users".to_owned(),
        sid => {
            let reason = format!("the POSIX ACL {verb} it to {sid}");
            return decision("posix_acl", reason);
        }
    };
    decision("mode", format!("the mode {mode:04o} {verb} it to {class}"))
}

/// The denial of a path by its names alone.
fn name_denial(
    share: &ShareSettings,
    path: &str,
    token: AccessToken<'_>,
) -> Option<AccessDecision> {
    let reason = match path
        .split('/')
        .find(|name| wildcard::matches_any(&share.policy.forbidden_names, name))
    {
        Some(name) => format!("the share forbids the name \"{name}\""),
        None if !recycle_bin::is_reachable(path.split('/'), token) => {
            "another user has deleted it".to_owned()
        }
        None => return None,
    };
    Some(AccessDecision { allowed: false, rule: "name", entry: 0, reason })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use holdfast_cluster::command::{ClusterCommand, Command, ShareEntry};
    use holdfast_node::testing::{self, USER};
    use holdfast_proto::types::VolumeId;
    use holdfast_vfs::local::LocalVolume;

    use super::*;

    #[tokio::test]
    async fn the_rule_that_decides_is_named() {
        let scratch = tempfile::TempDir::new().unwrap();
        let make = |name: &str, mode| {
            let path = scratch.path().join(name);
            fs::write(&path, "").unwrap();
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        };
        fs::create_dir(scratch.path().join("plans")).unwrap();
        make("plans/open", 0o644);
        make("plans/closed", 0o600);
        let volume: Arc<dyn Vfs> =
            Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
        let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
        let query = async |path: &str| {
            let request = pb::WhyRequest { user: "ALICE".to_owned(), path: path.to_owned() };
            explain(&node, &request).await
        };
        let decisions = async |path: &str| -> Vec<(bool, String)> {
            let reply = query(path).await.unwrap();
            assert_eq!(reply.user, USER);
            reply.answers.into_iter().map(|answer| (answer.allowed, answer.rule)).collect()
        };
        let mode = |allowed| (allowed, "mode".to_owned());
        assert_eq!(
            decisions("data/plans/open").await,
            [mode(true), mode(true), mode(true), mode(true)]
        );
        // Users may not delete what belongs to a Unix user in a directory of mode 0755.
        let closed = [mode(false), mode(false), mode(false), mode(false)];
        assert_eq!(decisions("data/PLANS/closed").await, closed);
        assert!(query("data").await.unwrap().answers[0].allowed);
        let absent = query("data/absent").await.unwrap_err();
        assert!(absent.message().contains("there is no \"absent\""), "{absent}");

        let sid = Sid::everyone();
        let access = SHARE_READ;
        cluster.apply(Command::Cluster(ClusterCommand::ChangeShareAccess {
            share: "data".to_owned(),
            entries: vec![ShareEntry { sid, access, denied: false }],
            removed: Vec::new(),
            allow_everyone: false,
        }));
        let share = (false, "share".to_owned());
        let expected = [mode(true), share.clone(), share.clone(), share];
        assert_eq!(decisions("data/plans/open").await, expected);
    }
}
