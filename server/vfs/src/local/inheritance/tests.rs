//! Every way to create an object gives it the same group, mode and ACLs.

use std::fs::{self, File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use holdfast_proto::types::FileAttributes;

use super::super::posix_acl::unix_rights;
use super::super::tests::ScratchDirectory;
use super::*;
use crate::local::staging::TakenSpellings;
use crate::{CreateParams, IntentMarker, OverwriteParams, VolumePath};

const KINDS: [FileKind; 2] = [FileKind::File, FileKind::Directory];

/// An ACL with permissions for owner, user 1000, group, mask and others.
fn acl(permissions: [u8; 5]) -> Vec<AclEntry> {
    let tags =
        [AclTag::Owner, AclTag::User(1000), AclTag::OwningGroup, AclTag::Mask, AclTag::Other];
    tags.into_iter()
        .zip(permissions)
        .map(|(tag, permissions)| AclEntry { tag, permissions })
        .collect()
}

fn set_default_acl(path: &Path, acl: &[AclEntry]) {
    let directory = File::open(path).unwrap();
    let encoded = posix_acl::encode(acl);
    FsObject::Open(directory.as_fd())
        .set_attribute(DEFAULT_ACL_ATTRIBUTE, &encoded, XattrFlags::empty())
        .unwrap();
}

/// Makes a directory set-group-id, with another group than the process's if it may use one.
fn set_group(path: &Path) {
    let own = rustix::process::getegid();
    let other = match rustix::process::geteuid().is_root() {
        true => Some(Gid::from_raw(4321)),
        false => rustix::process::getgroups().unwrap().into_iter().find(|group| *group != own),
    };
    chown(path, None, other.map(Gid::as_raw)).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o2770)).unwrap();
}

fn rights(path: &Path) -> UnixRights {
    let file = File::open(path).unwrap();
    let target = FsObject::Open(file.as_fd());
    unix_rights(&target, &target.statx().unwrap()).unwrap()
}

fn scratch() -> ScratchDirectory {
    let scratch = ScratchDirectory::new();
    fs::create_dir(scratch.path().join("dir")).unwrap();
    scratch
}

/// Creates an object in `dir` in every way, and returns the rights that all of them have.
fn create(scratch: &ScratchDirectory, kind: FileKind, mode: Option<u32>) -> UnixRights {
    create_from(scratch, CreateParams { mode, ..CreateParams::new(kind, FileAttributes::NONE) })
}

fn create_from(scratch: &ScratchDirectory, new: CreateParams) -> UnixRights {
    let CreateParams { kind, mode, .. } = new;
    let volume = scratch.volume_state();
    let dir = volume.share_root(&VolumePath::parse("dir").unwrap()).unwrap();
    let stable = CreateParams { stable: true, ..new.clone() };
    let node = holdfast_proto::types::NodeId(1);
    let names =
        ["nameless", "aside", "staged", "in-place"].map(|way| format!("{way}-{kind:?}-{mode:?}"));
    volume.create_exclusive(node, &dir, &names[0], &new).unwrap();
    volume.create_exclusive(node, &dir, &names[1], &stable).unwrap();
    let staged = volume.stage(node, IntentMarker(1), &dir, &stable).unwrap();
    volume.publish_staged(node, &staged, &dir, &names[2], TakenSpellings::Exact).unwrap();
    let (fd, statx) = volume.open_dir_with_stat(&dir).unwrap();
    volume
        .create_in_place(ParentDirectory { fd: fd.as_fd(), statx: &statx }, &names[3], &new)
        .unwrap();
    let [first, others @ ..] = names.map(|name| rights(&scratch.path().join("dir").join(name)));
    for other in others {
        assert_eq!(other, first);
    }
    first
}

#[test]
fn default_acl_and_group_are_inherited_as_from_the_kernel() {
    for default_acl in [acl([7, 7, 5, 7, 4]), UnixRights::acl_from_mode(0o750)] {
        let scratch = scratch();
        let dir = scratch.path().join("dir");
        set_group(&dir);
        set_default_acl(&dir, &default_acl);
        fs::write(dir.join("file"), "").unwrap();
        fs::create_dir(dir.join("directory")).unwrap();
        assert_eq!(create(&scratch, FileKind::File, None), rights(&dir.join("file")));
        assert_eq!(create(&scratch, FileKind::Directory, None), rights(&dir.join("directory")));
    }
}

#[test]
fn without_a_default_acl_the_mode_is_that_of_the_share_or_private() {
    let scratch = scratch();
    set_group(&scratch.path().join("dir"));
    let group = fs::metadata(scratch.path().join("dir")).unwrap().gid();
    for (kind, mode, expected) in [
        (FileKind::File, None, 0o600),
        (FileKind::File, Some(0o666), 0o666),
        (FileKind::Directory, None, 0o2700),
        (FileKind::Directory, Some(0o770), 0o2770),
    ] {
        let created = create(&scratch, kind, mode);
        assert_eq!((created.mode & 0o7777, created.owner.group), (expected, group));
    }
}

#[test]
fn the_mode_of_the_share_limits_a_default_acl() {
    let scratch = scratch();
    set_default_acl(&scratch.path().join("dir"), &acl([4, 7, 7, 7, 7]));
    assert_eq!(create(&scratch, FileKind::File, Some(0o640)).access_acl, acl([6, 7, 7, 4, 0]));
    assert_eq!(create(&scratch, FileKind::Directory, Some(0o700)).access_acl, acl([7, 7, 7, 0, 0]));
}

#[test]
fn nothing_is_inherited_from_the_staging_folder() {
    let scratch = scratch();
    // The staging directory is created later, and inherits both.
    set_group(scratch.path());
    set_default_acl(scratch.path(), &acl([7, 7, 7, 7, 7]));
    for kind in KINDS {
        let created = create(&scratch, kind, Some(0o770));
        assert_eq!(
            (created.access_acl, created.default_acl),
            (UnixRights::acl_from_mode(0o770), Vec::new())
        );
        assert_eq!(created.mode & 0o7777, 0o770);
        assert_eq!(created.owner.group, rustix::process::getegid().as_raw());
    }
}

#[test]
fn a_group_that_cannot_be_inherited_opens_the_file_to_no_other_group() {
    for (intended, expected) in [
        (acl([6, 6, 6, 6, 4]), acl([6, 6, 4, 6, 4])),
        (acl([6, 6, 0, 6, 4]), acl([6, 6, 0, 6, 0])),
        (UnixRights::acl_from_mode(0o660), UnixRights::acl_from_mode(0o600)),
    ] {
        let mut actual = intended;
        withhold_group_permissions(&mut actual);
        assert_eq!(actual, expected);
    }
}

/// A node of the Debian package does not run as root. Where this test does not either, it owns the file.
#[test]
fn a_file_of_another_account_is_overwritten_and_keeps_its_owner_and_mode() {
    let scratch = scratch();
    let path = scratch.path().join("run.sh");
    fs::write(&path, "old").unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o777)).unwrap();
    let before = rights(&path);
    let volume = scratch.volume_state();
    let file = File::options().read(true).write(true).open(&path).unwrap();
    let params = OverwriteParams {
        attributes: FileAttributes::ARCHIVE,
        supersede: false,
        allocation: 0,
        extended_attributes: Vec::new(),
        streams_in_use: Default::default(),
        stable: false,
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            if rustix::process::geteuid().is_root() {
                rustix::thread::set_thread_uid(rustix::fs::Uid::from_raw(65534)).unwrap();
            }
            assert_eq!(volume.overwrite(file.as_fd(), &params), Ok(()));
        });
    });
    assert_eq!(fs::read(&path).unwrap(), b"");
    assert_eq!(rights(&path), before);
}

#[test]
fn root_gives_new_objects_to_their_owner_and_a_set_group_id_directory_decides_the_group() {
    let is_root = rustix::process::geteuid().is_root();
    let owner = Some(UnixOwner { user: 1001, group: Some(100) });
    for kind in KINDS {
        let scratch = scratch();
        let directory = scratch.path().join("dir");
        let new = |mode| CreateParams {
            mode: Some(mode),
            owner,
            ..CreateParams::new(kind, FileAttributes::NONE)
        };
        let server = rights(&directory).owner;
        let created = create_from(&scratch, new(0o750));
        let expected = if is_root { (1001, 100) } else { (server.user, server.group) };
        assert_eq!((created.owner.user, created.owner.group), expected);
        assert_eq!(created.mode & 0o7777, 0o750);
        set_group(&directory);
        let created = create_from(&scratch, new(0o770));
        assert_eq!(created.owner.user, expected.0);
        assert_eq!(created.owner.group, rights(&directory).owner.group);
        assert_eq!(created.mode & SET_GROUP_ID != 0, kind == FileKind::Directory);
    }
}
