//! Explains what a user may do with a file or folder, and which rule decides that.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::outcome::Refusal;
use holdfast_cluster::state::ShareRecord;
use holdfast_node::Node;
use holdfast_node::access::{self, Rule, SHARE_READ, Token, granted_by_share};
use holdfast_node::auth::{DomainUser, UnixIds, groups_of, sid_of};
use holdfast_proto::types::security_descriptor::{AceBody, SecurityDescriptor};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_vfs::unix_rights::{UnixRights, security_of_share};
use holdfast_vfs::{KeptSecurity, OpenAccess, VfsError, VolumePath};
use tonic::Status;

use super::pb;
use super::refusals::refused;
use super::share_access::Names;

/// What is explained, each by one right that stands for it.
const RIGHTS: [(&str, AccessMask); 4] = [
    ("read", AccessMask::READ_DATA),
    ("write", AccessMask::WRITE_DATA),
    ("delete", AccessMask::DELETE),
    ("permissions", AccessMask::WRITE_DAC),
];

/// The user whom an administrator asks about.
struct User {
    name: String,
    sid: Sid,
    groups: Vec<Sid>,
    /// The primary group that winbind reports. None: as in [`Token::new`].
    primary_group: Option<Sid>,
}

/// The file or folder, with everything that limits access to it.
struct Object {
    security: KeptSecurity,
    /// Owner, mode and POSIX ACL, if they apply.
    unix: Option<UnixRights>,
    is_read_only: bool,
    /// The first folder on the way that the user may not pass.
    closed_folder: Option<String>,
}

/// The rule that decides about one right.
struct Decision {
    allowed: bool,
    rule: &'static str,
    entry: usize,
    because: String,
}

pub(super) async fn explain(
    node: &Arc<Node>,
    request: &pb::WhyRequest,
) -> Result<pb::WhyReply, Status> {
    let state = node.cluster.state();
    let names = Names::of(&state, node)?;
    names.look_up(node, [&request.user].into_iter(), [].iter()).await;
    let user = find_user(node, &names, &request.user).await?;
    let primary_group = user.primary_group.as_ref();
    let token = Token { primary_group, ..Token::new(&user.sid, &user.groups) };
    let path = request.path.trim_matches('/');
    let (share, inner) = path.split_once('/').unwrap_or((path, ""));
    let record = state
        .share_by_name(share)
        .ok_or_else(|| refused(Refusal::NotFound, &format!("share «{share}»")))?;
    let object = find_object(node, record, inner, token).await?;
    let answer = |(right, mask): (&str, AccessMask)| {
        let decision = by_share(record, &names, token, mask)
            .map_or_else(|| by_object(&object, &names, token, mask), Ok)?;
        Ok::<_, Status>(pb::WhyAnswer {
            right: right.to_owned(),
            allowed: decision.allowed,
            rule: decision.rule.to_owned(),
            entry: u32::try_from(decision.entry).unwrap_or(u32::MAX),
            because: decision.because,
        })
    };
    let answers = RIGHTS.into_iter().map(answer).collect::<Result<_, _>>()?;
    Ok(pb::WhyReply { user: user.name, path: path.to_owned(), answers })
}

async fn find_user(node: &Node, names: &Names<'_>, name: &str) -> Result<User, Status> {
    let state = node.cluster.state();
    let Some(record) = state.user_by_name(name) else {
        let sid = names.sid(name)?;
        let account = node.domain_names.account(&sid).await.zip(state.domain());
        let user = account.map(|(account, domain)| DomainUser::of_account(account, domain));
        let (name, mut groups, primary_group) = match user {
            Some(user) => (user.name, user.groups, Some(user.primary_group)),
            None => (name.to_owned(), Vec::new(), None),
        };
        groups.extend(unix_sids(node, &name).await?);
        return Ok(User { name, sid, groups, primary_group });
    };
    let cluster_id = state.cluster().map(|cluster| cluster.cluster_id).unwrap_or_default();
    let name = record.settings.name.clone();
    let mut groups = groups_of(&state, cluster_id, record);
    groups.extend(unix_sids(node, &name).await?);
    Ok(User { name, sid: sid_of(cluster_id, record), groups, primary_group: None })
}

async fn unix_sids(node: &Node, user: &str) -> Result<Vec<Sid>, Status> {
    let ids = node.unix_ids(user).await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(ids.iter().flat_map(UnixIds::sids).collect())
}

async fn find_object(
    node: &Node,
    share: &ShareRecord,
    inner: &str,
    token: Token<'_>,
) -> Result<Object, Status> {
    let settings = &share.settings;
    let volume = node.volume(settings.volume).ok_or_else(|| {
        Status::failed_precondition("this node does not serve the volume of the share")
    })?;
    let wrong = |error: VfsError| match error {
        VfsError::PathNotFound | VfsError::NotFound | VfsError::NotADirectory => {
            Status::not_found(format!("there is no «{inner}» in the share «{}»", settings.name))
        }
        error => Status::failed_precondition(format!("«{inner}»: {error}")),
    };
    let permit = node.gate.enter_to_look().await;
    let _permit =
        permit.map_err(|_| Status::unavailable("this node may not use the storage now"))?;
    let by = node.issuer();
    let root = volume.root(by, &VolumePath::parse(&settings.path).map_err(wrong)?).await;
    let root = root.map_err(wrong)?;
    let components: Vec<&str> = inner.split('/').filter(|name| !name.is_empty()).collect();
    let mut place = root.place();
    let mut security = None;
    let mut closed_folder = None;
    for depth in 1..=components.len() {
        let resolved = volume.resolve(by, &root, &components[..depth]).await.map_err(wrong)?;
        place = resolved.place().ok_or_else(|| wrong(VfsError::NotFound))?;
        let is_closed = |way: &Bytes| !may_pass(way, token);
        if closed_folder.is_none() && resolved.security.way.iter().any(is_closed) {
            closed_folder = Some(components[..depth - 1].join("/"));
        }
        security = Some(resolved.security);
    }
    let opened = volume.open(by, &place, OpenAccess::METADATA).await.map_err(wrong)?;
    let security = match security {
        Some(security) => security,
        None => {
            let leaf = security_of_share(opened.security().await.map_err(wrong)?);
            KeptSecurity { leaf, ..KeptSecurity::default() }
        }
    };
    let is_read_only = opened.stat().await.map_err(wrong)?.is_read_only_file();
    let unix = opened.unix_rights().await.map_err(wrong)?;
    Ok(Object { security, unix, is_read_only, closed_folder })
}

fn may_pass(descriptor: &Bytes, token: Token<'_>) -> bool {
    let descriptor = access::kept(Some(descriptor)).ok();
    descriptor.is_some_and(|it| access::granted(&it, token).contains(AccessMask::EXECUTE))
}

/// The decision of the share; none if it allows the right.
fn by_share(
    share: &ShareRecord,
    names: &Names<'_>,
    token: Token<'_>,
    right: AccessMask,
) -> Option<Decision> {
    let denied = |entry, because| Decision { allowed: false, rule: "share", entry, because };
    if share.settings.read_only && !SHARE_READ.contains(right) {
        return Some(denied(0, "the share is read-only".to_owned()));
    }
    if granted_by_share(&share.access, token).contains(right) {
        return None;
    }
    let denies = |(entry, _): &(&holdfast_cluster::command::ShareEntry, usize)| {
        entry.denied && token.holds(&entry.sid) && entry.access.contains(right)
    };
    Some(match share.access.iter().zip(1..).find(denies) {
        Some((entry, number)) => {
            let who = who(names, &entry.sid);
            denied(number, format!("entry {number} of the share keeps {who} out"))
        }
        None => denied(0, "no entry of the share allows it to the user".to_owned()),
    })
}

fn who(names: &Names<'_>, sid: &Sid) -> String {
    names.name(sid).unwrap_or_else(|| sid.to_string())
}

/// The decision of the folders on the way, the attributes, and the file itself.
fn by_object(
    object: &Object,
    names: &Names<'_>,
    token: Token<'_>,
    right: AccessMask,
) -> Result<Decision, Status> {
    let decided = |allowed, rule, because: String| Decision { allowed, rule, entry: 0, because };
    if let Some(folder) = &object.closed_folder {
        let folder = if folder.is_empty() { "the share's own folder" } else { folder };
        let because = format!("the user may not pass through «{folder}»");
        return Ok(decided(false, "folder", because));
    }
    if object.is_read_only && right == AccessMask::WRITE_DATA {
        return Ok(decided(false, "attribute", "the file has the attribute READONLY".to_owned()));
    }
    let read = |kept: Option<&Bytes>| {
        access::kept(kept)
            .map_err(|_| Status::failed_precondition("its access control list cannot be read"))
    };
    let descriptor = read(object.security.leaf.as_ref())?;
    let rule = access::rule(&descriptor, token, right);
    if right == AccessMask::DELETE && !rule.allows() {
        let parent =
            object.security.parent.as_ref().map(|parent| read(Some(parent))).transpose()?;
        let deletes = AccessMask::DELETE_CHILD;
        if parent.is_some_and(|parent| access::granted(&parent, token).contains(deletes)) {
            let because = "the user may delete everything in the folder".to_owned();
            return Ok(decided(true, "folder", because));
        }
    }
    Ok(match &object.unix {
        Some(unix) => by_mode(unix, &descriptor, rule),
        None => by_list(names, &descriptor, rule),
    })
}

fn by_list(names: &Names<'_>, descriptor: &SecurityDescriptor, rule: Rule) -> Decision {
    let allowed = rule.allows();
    let decider = if rule == Rule::Owner { "owner" } else { "access_list" };
    let (entry, because) = match rule {
        Rule::NoList => (0, "the file has no access control list, and is open to everybody".into()),
        Rule::Owner => (0, "the user owns the file, and may always change its permissions".into()),
        Rule::NoEntry => (0, "no entry of its access control list allows it to the user".into()),
        Rule::Entry { number, .. } => {
            let sid = sid_at(descriptor, number);
            let who = sid.map_or_else(|| "everybody".to_owned(), |sid| who(names, sid));
            let does = if allowed { "allows" } else { "denies" };
            (number, format!("entry {number} of its access control list {does} it to {who}"))
        }
    };
    Decision { allowed, rule: decider, entry, because }
}

fn sid_at(descriptor: &SecurityDescriptor, number: usize) -> Option<&Sid> {
    match &descriptor.dacl.list()?.aces.get(number - 1)?.body {
        AceBody::Mask { sid, .. } => Some(sid),
        AceBody::Opaque(_) => None,
    }
}

/// Explains a descriptor that follows from owner, mode and POSIX ACL.
fn by_mode(unix: &UnixRights, descriptor: &SecurityDescriptor, rule: Rule) -> Decision {
    let allowed = rule.allows();
    let mode = unix.mode & 0o7777;
    let does = if allowed { "allows" } else { "denies" };
    let owner = unix.owner;
    let decided = |rule, because| Decision { allowed, rule, entry: 0, because };
    let Rule::Entry { number, .. } = rule else {
        return match rule {
            Rule::Owner => {
                decided("owner", format!("the user owns the file (user id {})", owner.user))
            }
            _ => decided("mode", format!("the mode {mode:04o} allows it to no group of the user")),
        };
    };
    let sid = sid_at(descriptor, number).cloned().unwrap_or_default();
    let class = match &sid {
        sid if *sid == Sid::unix_user(owner.user) => format!("its owner, user id {}", owner.user),
        sid if *sid == Sid::unix_group(owner.group) => format!("its group, id {}", owner.group),
        sid if *sid == Sid::administrators() => {
            return decided("owner", "administrators may do everything with it".to_owned());
        }
        sid if *sid == Sid::everyone() && descriptor.owner == Some(Sid::administrators()) => {
            let because = format!(
                "it belongs to the account of the server, and its mode {mode:04o} lets everybody read it: it is open \
                 to every user of the share"
            );
            return decided("mode", because);
        }
        sid if *sid == Sid::everyone() => "all other users".to_owned(),
        sid => {
            let because = format!("the POSIX ACL {does} it to {sid}");
            return decided("posix_acl", because);
        }
    };
    decided("mode", format!("the mode {mode:04o} {does} it to {class}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use holdfast_cluster::command::{Command, ShareEntry};
    use holdfast_node::testing::{self, USER};
    use holdfast_proto::types::VolumeId;
    use holdfast_vfs::Vfs;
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
        let ask = async |path: &str| {
            let request = pb::WhyRequest { user: "ALICE".to_owned(), path: path.to_owned() };
            explain(&node, &request).await
        };
        let told = async |path: &str| -> Vec<(bool, String)> {
            let reply = ask(path).await.unwrap();
            assert_eq!(reply.user, USER);
            reply.answers.into_iter().map(|answer| (answer.allowed, answer.rule)).collect()
        };
        let mode = |allowed| (allowed, "mode".to_owned());
        assert_eq!(told("data/plans/open").await, [mode(true), mode(true), mode(true), mode(true)]);
        // Users may not delete what belongs to a Unix user in a folder of mode 0755.
        let closed = [mode(false), mode(false), mode(false), mode(false)];
        assert_eq!(told("data/PLANS/closed").await, closed);
        assert!(ask("data").await.unwrap().answers[0].allowed);
        let absent = ask("data/absent").await.unwrap_err();
        assert!(absent.message().contains("there is no «absent»"), "{absent}");

        let sid = Sid::everyone();
        let access = SHARE_READ;
        cluster.apply(Command::ChangeShareAccess {
            share: "data".to_owned(),
            entries: vec![ShareEntry { sid, access, denied: false }],
            removed: Vec::new(),
            opened: false,
        });
        let share = (false, "share".to_owned());
        let expected = [mode(true), share.clone(), share.clone(), share];
        assert_eq!(told("data/plans/open").await, expected);
    }
}
