//! The entries of a share as a security descriptor, which administrators read and replace.

use holdfast_auth::{cluster_sid, sid_of_user};
use holdfast_cluster::command::{ClusterCommand, Command, ShareEntry};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_cluster::state::limits::SHARE_ENTRIES;
use holdfast_host::audit::AuditKind;
use holdfast_proto::rpc::NetStatus;
use holdfast_proto::types::security_descriptor::{Ace, AceBody, AceFlags, AceType, Acl, AclField};
use holdfast_proto::types::{AccessMask, SecurityDescriptor, Sid};

use super::{PipeCall, RpcContext};

/// Name of a change in the audit log, as for `holdfast share allow`.
pub(super) const CHANGE_EVENT: &str = "change access to share";

/// The descriptor that has the effect of these entries.
pub(super) fn descriptor(context: &RpcContext<'_>, entries: &[ShareEntry]) -> Vec<u8> {
    let ace = |entry: &ShareEntry| {
        let new = if entry.denied { Ace::deny } else { Ace::allow };
        new(visible_sid(context, &entry.sid), entry.access)
    };
    let aces = match entries {
        [] => vec![Ace::allow(Sid::everyone(), AccessMask::FILE_ALL)],
        _ => entries.iter().map(ace).collect(),
    };
    let descriptor = SecurityDescriptor {
        owner: Some(Sid::administrators()),
        group: Some(Sid::administrators()),
        dacl: AclField::List(Acl::new(aces)),
        ..SecurityDescriptor::default()
    };
    descriptor.to_bytes().to_vec()
}

/// Replaces all entries of a share, in one command.
pub(super) async fn replace(
    call: &PipeCall<'_>,
    share: &str,
    descriptor: &[u8],
) -> Result<(), NetStatus> {
    let entries = call.with_context(|context| entries_of(context, descriptor));
    let entries = entries.ok_or(NetStatus::INVALID_PARAMETER)?;
    let detail = describe(&entries);
    let audit = |detail: &str| call.audit(AuditKind::Administration, CHANGE_EVENT, share, detail);
    let command = Command::Cluster(ClusterCommand::ChangeShareAccess {
        share: share.to_owned(),
        entries,
        removed: Vec::new(),
        allow_everyone: true,
    });
    match call.node.cluster.submit(command).await {
        Ok(Outcome::Refused(CommandRefusal::NotFound)) => Err(NetStatus::NET_NAME_NOT_FOUND),
        Ok(Outcome::Refused(CommandRefusal::InvalidParameter)) => Err(NetStatus::INVALID_PARAMETER),
        Ok(Outcome::Done) => {
            audit(&detail);
            Ok(())
        }
        Ok(_) | Err(_) => {
            audit(&format!("outcome unknown: {detail}"));
            Err(NetStatus::TIMEOUT)
        }
    }
}

/// The entries for a descriptor. None if it is malformed, or if entries cannot express it.
fn entries_of(context: &RpcContext<'_>, descriptor: &[u8]) -> Option<Vec<ShareEntry>> {
    let aces = match SecurityDescriptor::decode(descriptor).ok()?.dacl {
        AclField::Null => return Some(Vec::new()),
        AclField::List(acl) if acl.aces.len() <= SHARE_ENTRIES => acl.aces,
        AclField::List(_) | AclField::Absent => return None,
    };
    let mut entries = Vec::<ShareEntry>::new();
    for ace in aces.iter().filter(|ace| !ace.flags.contains(AceFlags::INHERIT_ONLY)) {
        let (AceType::ACCESS_ALLOWED | AceType::ACCESS_DENIED, AceBody::Mask { mask, sid }) =
            (ace.ace_type, &ace.body)
        else {
            return None;
        };
        let denied = ace.ace_type == AceType::ACCESS_DENIED;
        let sid = stored_sid(context, sid);
        let access = mask.map_generic() & AccessMask::FILE_ALL;
        match entries.iter_mut().find(|entry| entry.sid == sid && entry.denied == denied) {
            Some(entry) => entry.access |= access,
            None => entries.push(ShareEntry { sid, access, denied }),
        }
    }
    entries.retain(|entry| entry.access != AccessMask::NONE);
    // A DACL that allows nothing closes a share, but such entries would open it to everyone.
    entries.iter().any(|entry| !entry.denied).then_some(entries)
}

/// Entries name a user by the SID of the cluster, even if clients see one from elsewhere.
fn stored_sid(context: &RpcContext<'_>, sid: &Sid) -> Sid {
    let user = context.state.users().find(|user| user.settings.sid.as_ref() == Some(sid));
    user.map_or_else(|| sid.clone(), |user| cluster_sid(context.identity.cluster_id, user.rid))
}

/// The inverse of [`stored_sid`].
fn visible_sid(context: &RpcContext<'_>, sid: &Sid) -> Sid {
    let cluster_id = context.identity.cluster_id;
    let rid = sid.sub_authorities.last().filter(|rid| cluster_sid(cluster_id, **rid) == *sid);
    let user = rid.and_then(|rid| context.state.users().find(|user| user.rid == *rid));
    user.map_or_else(|| sid.clone(), |user| sid_of_user(cluster_id, user))
}

fn describe(entries: &[ShareEntry]) -> String {
    let entry = |entry: &ShareEntry| {
        let verb = if entry.denied { "deny" } else { "allow" };
        format!("{verb} {:#x}: {}", entry.access.0, entry.sid)
    };
    match entries {
        [] => "allow everyone".to_owned(),
        _ => entries.iter().map(entry).collect::<Vec<_>>().join("; "),
    }
}
