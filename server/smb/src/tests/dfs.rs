//! DFS links: referrals, listings, and the names that links cover ([MS-DFSC] 3.2).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::{ClusterCommand, Command, DfsLink, ShareEntry, SharePolicy};
use holdfast_cluster::outcome::Outcome;
use holdfast_node::Node;
use holdfast_node::ports::Cluster;
use holdfast_node::testing::SingleNodeCluster;
use holdfast_proto::fsctl::dfs_get_referrals::{DFS_REPARSE_TAG, DfsGetReferralsExRequest};
use holdfast_proto::fsctl::{CtlCode, DfsGetReferralsRequest, FsctlPayload};
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::msg::ioctl::IoctlFlags;
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::msg::{CreateRequest, FileId, IoctlRequest, QueryDirectoryRequest, Response};
use holdfast_proto::types::{AccessMask, CreateOptions, Sid};
use holdfast_proto::wire::decode_utf16;
use holdfast_proto::{HeaderFlags, NtStatus, Opcode};

use crate::tests::helpers::{
    close, final_response, node, open_file, open_with, replace_request, shared_request, status_of,
};
use crate::wire_client::WireClient;

/// Changes the settings of the share `data`.
pub(super) fn change_policy(cluster: &SingleNodeCluster, change: impl FnOnce(&mut SharePolicy)) {
    let mut settings = cluster.state().share_by_name("data").unwrap().settings.clone();
    change(&mut settings.policy);
    let outcome =
        cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: true }));
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
}

fn set_links(cluster: &SingleNodeCluster, names: &[&str]) {
    let targets = vec![r"\\one\a".to_owned(), r"\\two\b\c".to_owned()];
    let link = |name: &&str| DfsLink { name: (*name).to_owned(), targets: targets.clone() };
    change_policy(cluster, |policy| policy.dfs_links = names.iter().map(link).collect());
}

fn node_with_links() -> (Arc<Node>, Arc<SingleNodeCluster>) {
    let (node, cluster) = node();
    set_links(&cluster, &["Link", "dir/Büro"]);
    (node, cluster)
}

fn query(path: &str, max_referral_level: u16) -> DfsGetReferralsRequest {
    DfsGetReferralsRequest { max_referral_level, request_file_name: path.to_owned() }
}

fn referral_request(path: &str, level: u16) -> IoctlRequest {
    IoctlRequest {
        ctl_code: CtlCode::DFS_GET_REFERRALS,
        file_id: FileId::ANY,
        input: query(path, level).to_bytes(),
        max_output_response: 4096,
        flags: IoctlFlags::IS_FSCTL,
        ..Default::default()
    }
}

async fn referral(client: &mut WireClient, request: IoctlRequest) -> Result<Bytes, NtStatus> {
    match client.call(request).await {
        (header, Response::Ioctl(it)) if header.status == NtStatus::SUCCESS => Ok(it.output),
        (header, _) => Err(header.status),
    }
}

/// The first 16-bit fields of a response.
fn fields<const N: usize>(response: &[u8]) -> [u16; N] {
    std::array::from_fn(|index| u16::from_le_bytes([response[2 * index], response[2 * index + 1]]))
}

#[tokio::test]
async fn only_a_cluster_with_links_offers_dfs() {
    for ((node, _), has_links) in [(node(), false), (node_with_links(), true)] {
        let capabilities = WireClient::connect(&node).negotiate().await.capabilities;
        assert_eq!(capabilities.contains(GlobalCapabilities::DFS), has_links);
        let mut client = WireClient::on_share(&node, "IPC$").await;
        let refusal = referral(&mut client, referral_request(r"\h\data", 4)).await.err();
        assert_eq!(refusal, (!has_links).then_some(NtStatus::FS_DRIVER_REQUIRED));
    }
}

#[tokio::test]
async fn a_referral_consumes_the_root_or_the_link() {
    let (node, _) = node_with_links();
    let mut client = WireClient::on_share(&node, "IPC$").await;
    for path in [r"\h\DATA", r"\h\DATA\", r"\h\DATA\dir", r"\h\DATA\Linked\f"] {
        let root = referral(&mut client, referral_request(path, 3)).await.unwrap();
        assert_eq!(fields(&root), [14, 1, 3, 0, 3, 34, 1, 0, 300, 0, 34, 50, 66], "{path}");
        assert_eq!(decode_utf16(&root[42..]).unwrap(), "\\h\\DATA\0".repeat(3));
    }
    let path = r"\h\data\DIR\BÜRO\x\y";
    let link = referral(&mut client, referral_request(path, 9)).await.unwrap();
    assert_eq!(fields(&link), [32, 2, 2, 0, 4, 34, 0, 4]);
    let extended =
        DfsGetReferralsExRequest { request: query(path, 4), site_name: Some("site".to_owned()) };
    let extended = IoctlRequest {
        ctl_code: CtlCode::DFS_GET_REFERRALS_EX,
        input: extended.to_bytes(),
        ..referral_request(path, 4)
    };
    assert_eq!(referral(&mut client, extended.clone()).await, Ok(link));
    for length in 0..extended.input.len() {
        let truncated = IoctlRequest { input: extended.input.slice(..length), ..extended.clone() };
        assert_eq!(referral(&mut client, truncated).await, Err(NtStatus::INVALID_PARAMETER));
    }
}

#[tokio::test]
async fn a_small_buffer_gets_only_whole_targets() {
    let (node, _) = node_with_links();
    let mut client = WireClient::on_share(&node, "data").await;
    let within = |max_output_response| IoctlRequest {
        max_output_response,
        ..referral_request(r"\h\data\link", 1)
    };
    let first = referral(&mut client, within(30)).await.unwrap();
    assert_eq!(fields(&first), [24, 1, 3, 0, 1, 22, 0, 0]);
    assert_eq!(decode_utf16(&first[16..]).unwrap(), "\\one\\a\0");
    assert_eq!(referral(&mut client, within(29)).await, Err(NtStatus::BUFFER_OVERFLOW));
}

#[tokio::test]
async fn referrals_need_a_namespace_that_is_open_to_the_user() {
    let (node, cluster) = node_with_links();
    cluster.apply(Command::Cluster(ClusterCommand::ChangeShareAccess {
        share: "data".to_owned(),
        entries: vec![ShareEntry {
            sid: Sid::administrators(),
            access: AccessMask::FILE_ALL,
            denied: false,
        }],
        removed: Vec::new(),
        allow_everyone: false,
    }));
    let mut client = WireClient::on_share(&node, "IPC$").await;
    for (path, level, status) in [
        (r"\h\data\link", 4, NtStatus::ACCESS_DENIED),
        (r"\h\data", 0, NtStatus::INVALID_PARAMETER),
        ("", 4, NtStatus::INVALID_PARAMETER),
        (r"\domain", 4, NtStatus::INVALID_PARAMETER),
        (r"\h\vault", 4, NtStatus::NOT_FOUND),
        (r"\h\sysvol", 4, NtStatus::NOT_FOUND),
    ] {
        assert_eq!(
            referral(&mut client, referral_request(path, level)).await,
            Err(status),
            "{path}"
        );
    }
}

#[tokio::test]
async fn dfs_names_are_normalized_or_not_covered() {
    let (node, _) = node_with_links();
    let mut client = WireClient::on_share(&node, "data").await;
    for (name, expected) in [
        (r"h\data", NtStatus::SUCCESS),
        (r"\\h\DATA\linked", NtStatus::SUCCESS),
        (r"not\there\linked", NtStatus::OBJECT_PATH_NOT_FOUND),
        (r"h\data\LINK", NtStatus::PATH_NOT_COVERED),
        (r"h\data\link:stream", NtStatus::PATH_NOT_COVERED),
        (r"h\data\dir\büro\f", NtStatus::PATH_NOT_COVERED),
        ("link", NtStatus::PATH_NOT_COVERED),
    ] {
        let mut header = client.header(Opcode::CREATE);
        header.flags |= HeaderFlags::DFS_OPERATIONS;
        client.send(vec![(header, shared_request(name).into())]).await;
        assert_eq!(final_response(&mut client).await.0.status, expected, "{name}");
    }
}

#[tokio::test]
async fn no_create_or_rename_shadows_a_link() {
    let (node, _) = node_with_links();
    let mut client = WireClient::on_share(&node, "data").await;
    assert_eq!(status_of(&mut client, shared_request("link")).await, NtStatus::PATH_NOT_COVERED);
    assert_eq!(status_of(&mut client, shared_request("dir")).await, NtStatus::ACCESS_DENIED);
    let file = open_file(&mut client, "f").await;
    for name in ["LINK", r"link\f", "dir"] {
        let status = status_of(&mut client, replace_request(file, name)).await;
        assert_eq!(status, NtStatus::ACCESS_DENIED, "{name}");
    }
    assert_eq!(list(&mut client, "dir", "b*", 4096).await[0].name, "Büro");
    let delete = CreateRequest { desired_access: AccessMask::DELETE, ..shared_request("dir") };
    assert_eq!(status_of(&mut client, delete).await, NtStatus::ACCESS_DENIED);
    assert_eq!(status_of(&mut client, replace_request(file, r"dir\f")).await, NtStatus::SUCCESS);
}

/// Lists a directory, which is created if it is missing.
async fn list(
    client: &mut WireClient,
    directory: &str,
    pattern: &str,
    output_buffer_length: u32,
) -> Vec<DirectoryEntry> {
    let file_id =
        open_with(client, directory, AccessMask::READ_DATA, CreateOptions::DIRECTORY_FILE).await;
    let request = QueryDirectoryRequest {
        file_information_class: DirectoryClass::IdBoth.class().0,
        file_id,
        file_name: pattern.to_owned(),
        output_buffer_length,
        ..Default::default()
    };
    let mut entries = Vec::new();
    while let (_, Response::QueryDirectory(found)) = client.call(request.clone()).await {
        entries.extend(decode_listing(DirectoryClass::IdBoth, &found.output).unwrap());
    }
    close(client, file_id).await;
    entries
}

#[tokio::test]
async fn each_link_is_listed_once_whatever_the_size_of_the_buffer() {
    let (node, cluster) = node();
    let mut client = WireClient::on_share(&node, "data").await;
    for name in ["b", "d", "E", "g"] {
        open_file(&mut client, name).await;
    }
    set_links(&cluster, &["z", "#", "c", "D", "e", "y", "x/deep"]);
    for buffer in [112, 224, 336, 448, 4096] {
        let entries = list(&mut client, "", "*", buffer).await;
        let names = |tag| -> Vec<&str> {
            entries.iter().filter(|it| it.ea_size == tag).map(|it| it.name.as_str()).collect()
        };
        assert_eq!(names(0), [".", "..", "b", "g"], "{buffer}");
        assert_eq!(names(DFS_REPARSE_TAG.0), ["#", "c", "D", "e", "y", "z"], "{buffer}");
        for name in ["b", "c", "d"] {
            assert_eq!(list(&mut client, "", name, buffer).await.len(), 1, "{name}");
        }
    }
}
