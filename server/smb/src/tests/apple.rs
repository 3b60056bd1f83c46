//! Listings for Macs, with access rights, Finder info and the size of the resource fork.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::testing;
use holdfast_proto::NtStatus;
use holdfast_proto::info::directory::DirectoryClass;
use holdfast_proto::msg::create::{
    AppleCapabilities, AppleQuery, AppleTopics, SecurityDescriptorBuffer,
};
use holdfast_proto::msg::{QueryDirectoryRequest, Response};
use holdfast_proto::types::security_descriptor::{Ace, Acl, AclField, SecurityDescriptor};
use holdfast_proto::types::{AccessMask, CreateOptions, Sid, VolumeId};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;

use crate::tests::helpers::{
    close, expect_created, node, open_request, open_with, shared_request, write,
};
use crate::wire_client::WireClient;

/// A fork of 5,000 bytes, and the bytes of [`afp_info`] that belong into a listing.
const FORK_AND_FINDER_INFO: [u8; 24] =
    [0x88, 0x13, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 24, 25, 20, 21, 22, 23];

/// Each byte of its Finder info has its own offset as value.
fn afp_info() -> Vec<u8> {
    b"AFP\0\0\0\x01\0".iter().copied().chain([0; 8]).chain(0..32).chain([0; 12]).collect()
}

pub(super) async fn negotiate(client: &mut WireClient, capabilities: AppleCapabilities) {
    let mut request = open_request("");
    request.contexts.apple =
        Some(AppleQuery { topics: AppleTopics::SERVER_CAPABILITIES, capabilities });
    let created = expect_created(client, request).await;
    assert_eq!(created.contexts.apple.unwrap().capabilities, Some(capabilities));
    close(client, created.file_id).await;
}

async fn put(client: &mut WireClient, name: &str, data: &[u8]) {
    let file_id = open_with(client, name, AccessMask::WRITE_DATA, CreateOptions::NONE).await;
    assert_eq!(write(client, file_id, 0, data).await, NtStatus::SUCCESS);
    close(client, file_id).await;
}

async fn put_metadata(client: &mut WireClient, name: &str) {
    put(client, &format!("{name}:AFP_AfpInfo"), &afp_info()).await;
    put(client, &format!("{name}:afp_resource"), &[7; 5000]).await;
}

/// The fields EaSize and ShortName of an entry in the share's root.
async fn listed(client: &mut WireClient, name: &str) -> (AccessMask, Bytes) {
    let file_id = open_with(client, "", AccessMask::READ_DATA, CreateOptions::DIRECTORY_FILE).await;
    let request = QueryDirectoryRequest {
        file_information_class: DirectoryClass::IdBoth.class().0,
        file_id,
        file_name: name.to_owned(),
        output_buffer_length: 4096,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryDirectory(found) = response else { panic!("{name}: {:?}", header.status) };
    close(client, file_id).await;
    let access = u32::from_le_bytes(found.output[64..68].try_into().unwrap());
    (AccessMask(access), found.output.slice(70..94))
}

#[tokio::test]
async fn a_mac_that_asks_for_them_gets_attributes_with_the_listing() {
    let directory = tempfile::tempdir().unwrap();
    let volume: Arc<dyn Vfs> = Arc::new(LocalVolume::open(directory.path(), VolumeId(1)).unwrap());
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let mut settings = node.cluster.state().share_by_name("data").unwrap().settings.clone();
    settings.follow_links = true;
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }));
    std::os::unix::fs::symlink("f", directory.path().join("link")).unwrap();
    let mut mac = WireClient::on_share(&node, "data").await;
    open_with(&mut mac, "dir", AccessMask::READ_DATA, CreateOptions::DIRECTORY_FILE).await;
    put_metadata(&mut mac, "f").await;
    put_metadata(&mut mac, "dir").await;
    put(&mut mac, "damaged:AFP_AfpInfo", &afp_info()[..40]).await;
    negotiate(&mut mac, AppleCapabilities::NONE).await;
    assert_eq!(listed(&mut mac, "f").await, (AccessMask::NONE, Bytes::from_static(&[0; 24])));
    negotiate(&mut mac, AppleCapabilities::READ_DIR_ATTR).await;
    for name in ["f", "dir", "link"] {
        let (access, fields) = listed(&mut mac, name).await;
        assert!(access.contains(AccessMask::READ_DATA | AccessMask::WRITE_DATA), "{name}");
        assert_eq!(fields, FORK_AND_FINDER_INFO[..], "{name}");
    }
    assert_eq!(listed(&mut mac, "dam*").await.1, [0; 24][..]);
}

#[tokio::test]
async fn a_listing_reveals_no_streams_of_an_unreadable_file() {
    let (node, _) = node();
    let mut mac = WireClient::on_share(&node, "data").await;
    negotiate(&mut mac, AppleCapabilities::READ_DIR_ATTR).await;
    let unreadable = AccessMask::FILE_ALL.without(AccessMask::READ_DATA);
    let dacl = AclField::List(Acl::new(vec![Ace::allow(Sid::everyone(), unreadable)]));
    let data = SecurityDescriptor { dacl, ..SecurityDescriptor::default() }.to_bytes();
    let mut request = shared_request("f");
    request.contexts.security_descriptor = Some(SecurityDescriptorBuffer { data });
    expect_created(&mut mac, request).await;
    put_metadata(&mut mac, "f").await;
    assert_eq!(listed(&mut mac, "f").await, (unreadable, Bytes::from_static(&[0; 24])));
}

#[tokio::test]
async fn a_mac_learns_that_it_need_not_set_the_size_after_a_write() {
    let (node, _) = node();
    negotiate(&mut WireClient::on_share(&node, "data").await, AppleCapabilities::UNIX_BASED).await;
}
