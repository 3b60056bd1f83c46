//! Settings for shares that Samba has served: Unix owners, homes, and directories with forbidden names.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_auth::{HostUsers, NameServiceError, UnixIds};
use holdfast_cluster::command::{ClusterCommand, Command, SharePolicy, ShareSettings};
use holdfast_node::Node;
use holdfast_node::testing::{self, USER};
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::FileId;
use holdfast_proto::types::{AccessMask, CreateOptions, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use super::delete;
use crate::tests::helpers::{close, open_file, open_with, set_info_request, status_of};
use crate::wire_client::WireClient;

const UID: u32 = 61_001;
const PRIMARY_GID: u32 = 61_100;

#[derive(Debug)]
struct HostWithUser;

#[async_trait]
impl HostUsers for HostWithUser {
    async fn find(&self, _name: &str) -> Result<Option<UnixIds>, NameServiceError> {
        Ok(Some(UnixIds { user: UID, groups: vec![PRIMARY_GID, 7] }))
    }
}

/// A node whose volume has these files, and a share for each name, path and policy.
fn serve(files: &[&str], shares: Vec<(&str, &str, SharePolicy)>) -> (Arc<Node>, TempDir) {
    let scratch = TempDir::new().unwrap();
    for file in files.iter().map(|file| scratch.path().join(file)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "").unwrap();
    }
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    node.set_host_users(Arc::new(HostWithUser));
    for (name, path, policy) in shares {
        let settings = ShareSettings {
            name: name.to_owned(),
            path: path.to_owned(),
            volume: VolumeId(1),
            policy,
            ..ShareSettings::default()
        };
        cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    }
    (node, scratch)
}

fn homes(by_user_name: Option<bool>) -> SharePolicy {
    SharePolicy { home_directories: true, by_user_name, ..SharePolicy::default() }
}

fn forbidding(delete_forbidden_names: bool) -> SharePolicy {
    let forbidden_names = vec!["Thumbs.db".to_owned(), ".*".to_owned()];
    SharePolicy { forbidden_names, delete_forbidden_names, ..SharePolicy::default() }
}

async fn open_to_delete(client: &mut WireClient, name: &str) -> FileId {
    open_with(client, name, AccessMask::DELETE, CreateOptions::DIRECTORY_FILE).await
}

async fn set_disposition(client: &mut WireClient, file_id: FileId, pending: bool) -> NtStatus {
    let class = FileInformationClass::DISPOSITION;
    status_of(client, set_info_request(file_id, class, vec![u8::from(pending)])).await
}

/// Deletes a directory as Windows does.
async fn remove_directory(client: &mut WireClient, name: &str) -> NtStatus {
    let file_id = open_to_delete(client, name).await;
    let status = set_disposition(client, file_id, true).await;
    close(client, file_id).await;
    status
}

#[tokio::test]
async fn the_users_name_opens_the_share_that_was_chosen_for_it() {
    for (first, second, expected) in
        [(None, None, "a"), (None, Some(true), "b"), (Some(false), None, "b")]
    {
        let shares = vec![("a", "a", homes(first)), ("b", "b", homes(second))];
        let (node, scratch) = serve(&["a/x", "b/x"], shares);
        open_file(&mut WireClient::on_share(&node, USER).await, "diary").await;
        let home = scratch.path().join(expected).join(USER.to_lowercase());
        assert!(home.join("diary").exists(), "{first:?}, {second:?}");
    }
}

#[tokio::test]
async fn new_files_and_homes_belong_to_their_user_if_the_share_asks_and_the_node_may() {
    for unix_owners in [false, true] {
        let policy = SharePolicy { unix_owners, ..homes(None) };
        let (node, scratch) = serve(&["homes/x"], vec![("homes", "homes", policy)]);
        let mut client = WireClient::on_share(&node, "homes").await;
        open_file(&mut client, "diary").await;
        open_to_delete(&mut client, "letters").await;
        let owner =
            |path: &std::path::Path| path.metadata().map(|it| (it.uid(), it.gid())).unwrap();
        let server = owner(scratch.path());
        let expected = if unix_owners && server.0 == 0 { (UID, PRIMARY_GID) } else { server };
        let home = scratch.path().join("homes").join(USER.to_lowercase());
        for name in ["", "diary", "letters"] {
            assert_eq!(owner(&home.join(name)), expected, "{name}");
        }
    }
}

#[tokio::test]
async fn a_directory_with_only_forbidden_names_is_deleted_with_them() {
    let files = ["a/Thumbs.db", "a/.AppleDouble/deep/x:y", "b/Thumbs.db", "elsewhere/kept"];
    let shares = vec![("plain", "", forbidding(false)), ("deleting", "", forbidding(true))];
    let (node, scratch) = serve(&files, shares);
    symlink("../elsewhere", scratch.path().join("a/.link")).unwrap();
    let mut plain = WireClient::on_share(&node, "plain").await;
    assert_eq!(remove_directory(&mut plain, "a").await, NtStatus::DIRECTORY_NOT_EMPTY);
    let mut client = WireClient::on_share(&node, "deleting").await;
    assert_eq!(remove_directory(&mut client, "a").await, NtStatus::SUCCESS);
    assert_eq!(delete(&mut client, "b", CreateOptions::DIRECTORY_FILE).await, NtStatus::SUCCESS);
    assert!(!scratch.path().join("a").exists() && !scratch.path().join("b").exists());
    assert!(scratch.path().join("elsewhere/kept").exists());
}

#[tokio::test]
async fn forbidden_names_stay_unless_their_directory_is_deleted() {
    let files = [
        "visible/.hidden",
        "visible/song",
        "open/Thumbs.db",
        "private/.secret/plan",
        "bin/.holdfast-recycle/old",
        "cancelled/Thumbs.db",
    ];
    let shares = vec![("all", "", SharePolicy::default()), ("deleting", "", forbidding(true))];
    let (node, scratch) = serve(&files, shares);
    let private = fs::Permissions::from_mode(0o700);
    fs::set_permissions(scratch.path().join("private/.secret"), private).unwrap();
    let mut other = WireClient::on_share(&node, "all").await;
    open_file(&mut other, r"open\Thumbs.db").await;
    let mut client = WireClient::on_share(&node, "deleting").await;
    for name in ["visible", "open", "private", "bin"] {
        assert_eq!(
            remove_directory(&mut client, name).await,
            NtStatus::DIRECTORY_NOT_EMPTY,
            "{name}"
        );
        delete(&mut client, name, CreateOptions::DIRECTORY_FILE).await;
    }
    let cancelled = open_to_delete(&mut client, "cancelled").await;
    for pending in [true, false] {
        assert_eq!(set_disposition(&mut client, cancelled, pending).await, NtStatus::SUCCESS);
    }
    close(&mut client, cancelled).await;
    for file in files {
        assert!(scratch.path().join(file).exists(), "{file}");
    }
}
