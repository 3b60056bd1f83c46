//! Recycle bins together with links, with copies of a share, and with directories of the same name that users own.

use std::path::Path;
use std::time::Duration;

use holdfast_cluster::command::SharePolicy;
use holdfast_node::Node;
use holdfast_node::recycle_bin::DIRECTORY_NAME as BIN;
use holdfast_node::recycle_bin::expiry::remove_expired;

use super::*;
use crate::tests::helpers::{close, expect_open, open_file, shared_request};
use crate::tests::security_descriptors::add_and_connect_user;

/// Connects a user without privileges to the directory `share`, which has a recycle bin and follows links.
async fn client_with_bin(scratch: &TempDir) -> (Arc<Node>, WireClient) {
    fs::create_dir_all(scratch.path().join("share/live")).unwrap();
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(scratch.path(), VolumeId(1)).unwrap());
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let settings = ShareSettings {
        name: "kept".to_owned(),
        volume: VolumeId(1),
        path: "share".to_owned(),
        follow_links: true,
        policy: SharePolicy { recycle_days: Some(7), ..SharePolicy::default() },
        ..ShareSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let mut client = add_and_connect_user(&node, &cluster, "joe", Vec::new()).await;
    assert_eq!(client.tree_connect("kept").await, NtStatus::SUCCESS);
    (node, client)
}

/// Deletes a name of the share's root, and returns its directory in the bin.
async fn recycle(client: &mut WireClient, name: &str) -> String {
    assert_eq!(delete(client, name, CreateOptions::NONE).await, NtStatus::SUCCESS);
    let user = list(client, BIN).await.into_keys().find(|name| name.starts_with("joe (")).unwrap();
    format!(r"{BIN}\{user}\2023-11-14")
}

fn new_directory(name: &str) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        create_disposition: CreateDisposition::CREATE,
        ..shared_request(name)
    }
}

#[tokio::test]
async fn a_deleted_symbolic_link_leads_nowhere_until_it_is_restored() {
    let scratch = TempDir::new().unwrap();
    let (_node, mut client) = client_with_bin(&scratch).await;
    let live = scratch.path().join("share/live");
    fs::write(live.join("f"), "live").unwrap();
    for target in [Path::new("../../../live"), &live] {
        symlink(target, scratch.path().join("share/link")).unwrap();
        let day = recycle(&mut client, "link").await;
        let listed = list(&mut client, &day).await["link"].attributes;
        assert!(!listed.contains(FileAttributes::DIRECTORY), "{target:?}");
        let status = delete(&mut client, &format!(r"{day}\link\f"), CreateOptions::NONE).await;
        assert_eq!(status, NtStatus::OBJECT_PATH_NOT_FOUND, "{target:?}");

        let name = format!(r"{day}\link");
        let itself = try_open_shared(&mut client, open_request(&name)).await.unwrap();
        close(&mut client, itself).await;
        let request = CreateRequest { desired_access: AccessMask::DELETE, ..open_request(&name) };
        let link = expect_open(&mut client, request).await;
        let restored = if target == live { "restored" } else { "dangling" };
        assert_eq!(client.call(rename_request(link, restored)).await.0.status, NtStatus::SUCCESS);
        close(&mut client, link).await;
    }
    assert_eq!(read_file(&mut client, r"restored\f").await.unwrap(), b"live");
}

#[tokio::test]
async fn a_deleted_hard_link_cannot_change_the_file_that_remains() {
    let scratch = TempDir::new().unwrap();
    let (_node, mut client) = client_with_bin(&scratch).await;
    let stream = open_file(&mut client, "f:tag").await;
    close(&mut client, stream).await;
    fs::hard_link(scratch.path().join("share/f"), scratch.path().join("share/link")).unwrap();
    let link = format!(r"{}\link", recycle(&mut client, "link").await);
    for (stream, desired_access, create_disposition) in [
        ("", AccessMask::WRITE_DATA, CreateDisposition::OPEN),
        ("", AccessMask::WRITE_DAC, CreateDisposition::OPEN),
        ("", AccessMask::READ_DATA, CreateDisposition::SUPERSEDE),
        (":tag", AccessMask::DELETE, CreateDisposition::OPEN),
        (":new", AccessMask::READ_DATA, CreateDisposition::CREATE),
    ] {
        let name = format!("{link}{stream}");
        let request = CreateRequest { desired_access, create_disposition, ..open_request(&name) };
        let refused = try_open_shared(&mut client, request).await;
        assert_eq!(refused, Err(NtStatus::ACCESS_DENIED), "{stream} {desired_access:?}");
    }
    assert_eq!(delete(&mut client, &link, CreateOptions::NONE).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_bin_that_cannot_be_created_is_not_listed_but_found_by_its_name() {
    let scratch = TempDir::new().unwrap();
    let (_node, mut client) = client_with_bin(&scratch).await;
    assert_eq!(
        try_open_shared(&mut client, new_directory(BIN)).await,
        Err(NtStatus::ACCESS_DENIED)
    );
    fs::write(scratch.path().join("share/f"), "deleted").unwrap();
    let day = recycle(&mut client, "f").await;
    assert_eq!(Vec::from_iter(list(&mut client, "").await.into_keys()), ["live"]);
    assert_eq!(read_file(&mut client, &format!(r"{day}\f")).await.unwrap(), b"deleted");
    let search = QueryDirectoryRequest {
        file_information_class: FileInformationClass::NAMES.0,
        file_id: try_open_shared(&mut client, open_request("")).await.unwrap(),
        file_name: BIN.to_owned(),
        output_buffer_length: 1000,
        ..Default::default()
    };
    assert_eq!(client.call(search).await.0.status, NtStatus::SUCCESS);
}

#[tokio::test]
async fn a_users_directory_with_the_name_of_a_bin_is_listed_opened_copied_and_kept() {
    let scratch = TempDir::new().unwrap();
    let own = scratch.path().join("share").join(BIN);
    fs::create_dir_all(own.join("diary/2001-01-01")).unwrap();
    fs::write(own.join("diary/2001-01-01/f"), "stored").unwrap();
    fs::create_dir(own.join("jane (S-1-5-21-1-2-3-1000)")).unwrap();
    let (node, mut client) = client_with_bin(&scratch).await;
    for days in 0..=30 {
        remove_expired(&node, node.clock.wall() + Duration::from_secs(days * 86_400)).await;
    }

    assert!(list(&mut client, "").await.contains_key(BIN));
    assert_eq!(Vec::from_iter(list(&mut client, BIN).await.into_keys()), ["diary"]);
    let stored = format!(r"{BIN}\diary\2001-01-01\f");
    assert_eq!(read_file(&mut client, &stored).await.unwrap(), b"stored");
    for name in [format!(r"{BIN}\new"), format!(r"live\{BIN}"), format!(r"live\{BIN}\diary")] {
        let created = expect_open(&mut client, new_directory(&name)).await;
        close(&mut client, created).await;
    }
}
