//! Shows and changes the access control list of a path, without an access check.

mod inheritance;
mod propagation;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::ShareSettings;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_node::Node;
use holdfast_node::access::{
    AccessToken, descriptor_for_new_file, stored_or_default_descriptor, trustee,
};
use holdfast_node::gate::NodePermit;
use holdfast_node::session::{security_descriptor, volume_for_share};
use holdfast_node::volume::Volume;
use holdfast_proto::types::security_descriptor::{
    Ace, AceBody, AceFlags, AceType, Acl, AclField, SecurityControl, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, Sid};
use holdfast_vfs::unix_rights::share_root_descriptor;
use holdfast_vfs::{FileKind, OpenAccess, VfsError, VfsFile, VfsResult, VolumePath};
use tonic::Status;

pub(super) use self::propagation::{Propagation, propagate};
use crate::audit::access_name;
use crate::built_in_names::NameUse;
use crate::pb::{self, acl_change::Base};
use crate::refusals::refusal_status;
use crate::share_access::PrincipalResolver;

/// An open file or directory of a share. Its user holds a permit of the gate.
struct AclTarget {
    share: ShareSettings,
    volume: Volume,
    path: VolumePath,
    file: Arc<dyn VfsFile>,
    descriptor: SecurityDescriptor,
}

impl AclTarget {
    async fn open(node: &Node, permit: &NodePermit, path: &str) -> Result<AclTarget, Status> {
        let mut components = path.split('/').filter(|name| !name.is_empty());
        let name = components.next().unwrap_or_default();
        let components: Vec<&str> = components.collect();
        let share = node.cluster.state().share_by_name(name).map(|share| share.settings.clone());
        let share = share.ok_or_else(|| {
            refusal_status(CommandRefusal::NotFound, &format!("share \"{name}\""))
        })?;
        let volume = crate::volumes::mounted_volume(node, share.volume)?;
        let volume = volume_for_share(&volume, &share);
        let opened = async {
            let vfs = volume.with(permit);
            let root = vfs.share_root(node.issuer(), &VolumePath::parse(&share.path)?).await?;
            let location = match components.is_empty() {
                true => root.file_ref(),
                false => vfs
                    .resolve(node.issuer(), &root, &components)
                    .await?
                    .file_ref()
                    .ok_or(VfsError::NotFound)?,
            };
            let file = vfs.open(node.issuer(), &location, OpenAccess::METADATA).await?;
            let stored = security_descriptor(&share, &*file).await?;
            let descriptor =
                parse(if components.is_empty() { share_root_descriptor(stored) } else { stored });
            Ok(AclTarget { share, volume, path: location.path, file, descriptor })
        };
        opened.await.map_err(|error| storage_status(path, &error))
    }

    fn is_directory(&self) -> bool {
        self.file.kind() == FileKind::Directory
    }
}

pub(super) async fn show(node: &Node, path: &str) -> Result<pb::FileAcl, Status> {
    let permit = enter_gate(node).await?;
    let target = AclTarget::open(node, &permit, path).await?;
    let rights = target.file.unix_rights().await.map_err(|error| storage_status(path, &error))?;
    drop(permit);
    let aces = entries_of(&target.descriptor);
    let sids: Vec<&Sid> = aces.iter().filter_map(trustee).chain(&target.descriptor.owner).collect();
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    resolver.look_up(node, [].iter(), sids.into_iter()).await;
    let name_of = |sid: &Sid| resolver.resolve_sid(sid).unwrap_or_else(|| sid.to_string());
    let entry = |ace: &Ace| {
        let (name, sid, access) = match &ace.body {
            AceBody::Mask { mask, sid } => (name_of(sid), sid.to_string(), mask.map_generic().0),
            AceBody::Opaque(_) => ("(conditional entry)".to_owned(), String::new(), 0),
        };
        pb::AclEntry { name, sid, access, denied: is_denial(ace), flags: ace.flags.0.into() }
    };
    Ok(pb::FileAcl {
        owner: target.descriptor.owner.as_ref().map(name_of).unwrap_or_default(),
        entries: aces.iter().map(entry).collect(),
        directory: target.is_directory(),
        mode: rights.map(|rights| rights.mode & 0o7777),
        former_descriptor: Vec::new(),
    })
}

/// Returns the former descriptor.
pub(super) async fn change(
    node: &Node,
    path: &str,
    change: &pb::AclChange,
) -> Result<Vec<u8>, Status> {
    let state = node.cluster.state();
    let resolver = PrincipalResolver::new(&state, node)?;
    let names: Vec<&String> = change
        .entries
        .iter()
        .map(|entry| &entry.name)
        .chain(&change.removed)
        .chain(&change.owner)
        .collect();
    resolver.look_up(node, names.into_iter(), [].iter()).await;

    let permit = enter_gate(node).await?;
    let target = AclTarget::open(node, &permit, path).await?;
    let mut descriptor = target.descriptor.clone();
    if let Some(owner) = &change.owner {
        descriptor.owner =
            resolver.sids_in_acls(owner, NameUse::Other)?.into_iter().flatten().next();
    }
    match change.base() {
        Base::Current => {}
        Base::Empty => {
            descriptor.dacl = AclField::List(Acl::new(Vec::new()));
            descriptor.control |= SecurityControl::DACL_PROTECTED;
        }
        Base::Inherited => {
            let (parent, _) = path.trim_matches('/').rsplit_once('/').ok_or_else(|| {
                Status::invalid_argument("the directory of a share inherits nothing")
            })?;
            descriptor = inherited(
                &AclTarget::open(node, &permit, parent).await?.descriptor,
                descriptor,
                target.is_directory(),
            );
        }
    }
    edit_entries(&mut descriptor, change, &resolver, target.is_directory())?;
    store(&*target.file, &descriptor).await.map_err(|error| storage_status(path, &error))?;
    Ok(target.descriptor.to_bytes().into())
}

fn edit_entries(
    descriptor: &mut SecurityDescriptor,
    change: &pb::AclChange,
    resolver: &PrincipalResolver<'_>,
    is_directory: bool,
) -> Result<(), Status> {
    let mut aces = entries_of(descriptor);
    let removals = change.removed.iter().map(|name| (name, NameUse::Removal));
    let replacements = change.entries.iter().map(|it| (&it.name, NameUse::of_entry(it.denied)));
    for (name, name_use) in removals.chain(replacements) {
        let meanings = resolver.sids_in_acls(name, name_use)?;
        let has_entry =
            |sids: &Vec<Sid>| aces.iter().filter_map(trustee).any(|sid| sids.contains(sid));
        let sids = match name_use {
            NameUse::Removal => meanings.into_iter().find(has_entry).unwrap_or_default(),
            NameUse::Denial | NameUse::Other => meanings.concat(),
        };
        let removed: Vec<Ace> =
            aces.extract_if(.., |ace| trustee(ace).is_some_and(|sid| sids.contains(sid))).collect();
        if removed.is_empty() && change.removed.contains(name) {
            return Err(Status::not_found(format!(
                "the list has no entry for \"{name}\"; `holdfast acl show` prints it"
            )));
        }
        // Windows would otherwise bring the entry back when it next propagates the parent's list.
        if removed.iter().any(|ace| ace.flags.contains(AceFlags::INHERITED)) {
            descriptor.control |= SecurityControl::DACL_PROTECTED;
            aces.iter_mut().for_each(|ace| ace.flags = ace.flags.without(AceFlags::INHERITED));
        }
    }
    let flags = if is_directory {
        AceFlags::OBJECT_INHERIT | AceFlags::CONTAINER_INHERIT
    } else {
        AceFlags::NONE
    };
    for entry in &change.entries {
        let access = AccessMask(entry.access) & AccessMask::FILE_ALL;
        for mut sids in resolver.sids_in_acls(&entry.name, NameUse::of_entry(entry.denied))? {
            let sid = sids.swap_remove(0);
            // The canonical order ([MS-DTYP] 2.4.5): explicit denials, explicit grants, inherited entries.
            let explicit =
                aces.iter().take_while(|ace| !ace.flags.contains(AceFlags::INHERITED)).count();
            match entry.denied {
                true => aces.insert(0, Ace { flags, ..Ace::deny(sid, access) }),
                false => aces.insert(explicit, Ace { flags, ..Ace::allow(sid, access) }),
            }
        }
    }
    let acl = Acl::new(aces);
    if acl.encoded_len() > Acl::MAX {
        return Err(Status::invalid_argument("the list would have too many entries: use groups"));
    }
    descriptor.dacl = AclField::List(acl);
    // These bits mark a descriptor that follows from a mode.
    let derived = SecurityControl::DACL_DEFAULTED
        | SecurityControl::OWNER_DEFAULTED
        | SecurityControl::GROUP_DEFAULTED;
    descriptor.control = descriptor.control.without(derived) | SecurityControl::DACL_AUTO_INHERITED;
    Ok(())
}

/// A change as the audit log has it.
pub(super) fn describe_change(change: &pb::AclChange) -> String {
    let mut parts = vec![format!("from the {} list", change.base().as_str_name().to_lowercase())];
    parts.extend(change.removed.iter().map(|name| format!("remove: {name}")));
    for entry in &change.entries {
        let verb = if entry.denied { "deny" } else { "allow" };
        parts.push(format!("{verb} {}: {}", access_name(AccessMask(entry.access)), entry.name));
    }
    parts.extend(change.owner.iter().map(|name| format!("owner: {name}")));
    parts.join("; ")
}

/// `own` with the list that it would get if its owner created it now.
fn inherited(
    parent: &SecurityDescriptor,
    own: SecurityDescriptor,
    is_directory: bool,
) -> SecurityDescriptor {
    let owner = own.owner.unwrap_or_else(Sid::administrators);
    let token = AccessToken { primary_group: own.group.as_ref(), ..AccessToken::new(&owner, &[]) };
    let new = descriptor_for_new_file(parent, None, token, is_directory)
        .expect("every user may own a file");
    SecurityDescriptor { sacl: own.sacl, ..new }
}

/// A descriptor that cannot be decoded grants nothing, and can be replaced.
fn parse(stored: Option<Bytes>) -> SecurityDescriptor {
    let empty = || SecurityDescriptor {
        dacl: AclField::List(Acl::new(Vec::new())),
        ..SecurityDescriptor::default()
    };
    stored_or_default_descriptor(stored.as_ref()).unwrap_or_else(|_| empty())
}

fn is_denial(ace: &Ace) -> bool {
    matches!(
        ace.ace_type,
        AceType::ACCESS_DENIED | AceType::ACCESS_DENIED_CALLBACK | AceType::ACCESS_DENIED_OBJECT
    )
}

/// A missing list grants everything.
fn entries_of(descriptor: &SecurityDescriptor) -> Vec<Ace> {
    descriptor.dacl.list().map_or_else(
        || vec![Ace::allow(Sid::everyone(), AccessMask::FILE_ALL)],
        |acl| acl.aces.clone(),
    )
}

async fn store(file: &dyn VfsFile, descriptor: &SecurityDescriptor) -> VfsResult<()> {
    file.set_security_descriptor(descriptor.to_bytes()).await?;
    file.sync().await
}

async fn enter_gate(node: &Node) -> Result<NodePermit, Status> {
    node.gate.enter_for_lookup().await.map_err(|_| {
        Status::unavailable("this node cannot use the storage now: run the command on another host")
    })
}

fn storage_status(path: &str, error: &VfsError) -> Status {
    Status::failed_precondition(format!("\"{path}\": {error}"))
}
