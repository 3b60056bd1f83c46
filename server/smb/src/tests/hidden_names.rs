//! Files that a share hides by their names.

use holdfast_cluster::command::{ClusterCommand, Command};
use holdfast_node::ports::Cluster;
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::info::file::FileBasicInformation;
use holdfast_proto::msg::{CreateRequest, FileId};
use holdfast_proto::types::{CreateDisposition, FileAttributes};

use super::helpers::{
    encoded, expect_open, node, open_file, query_file_info, rename_request, set_info_request,
    shared_request, status_of,
};
use crate::wire_client::WireClient;

/// Connects to a share that hides the names that begin with a dot.
async fn client() -> WireClient {
    let (node, cluster) = node();
    let mut settings = cluster.state().share_by_name("data").unwrap().settings.clone();
    settings.name = "dots".to_owned();
    settings.policy.hidden_names = vec![".*".to_owned()];
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    WireClient::on_share(&node, "dots").await
}

async fn attributes(client: &mut WireClient, file: FileId) -> FileAttributes {
    query_file_info::<FileBasicInformation>(client, file, Class::BASIC).await.attributes
}

async fn set_attributes(client: &mut WireClient, file: FileId, attributes: FileAttributes) {
    let information = FileBasicInformation { attributes, ..Default::default() };
    let request = set_info_request(file, Class::BASIC, encoded(&information));
    assert_eq!(status_of(client, request).await, NtStatus::SUCCESS);
}

async fn rename(client: &mut WireClient, file: FileId, name: &str) {
    assert_eq!(status_of(client, rename_request(file, name)).await, NtStatus::SUCCESS);
}

#[tokio::test]
async fn hidden_that_a_client_sends_back_ends_with_the_name() {
    let mut client = client().await;
    let file = open_file(&mut client, ".f.partial").await;
    set_attributes(&mut client, file, FileAttributes::HIDDEN).await;
    assert_eq!(attributes(&mut client, file).await, FileAttributes::HIDDEN);
    rename(&mut client, file, "f").await;
    assert_eq!(attributes(&mut client, file).await, FileAttributes::ARCHIVE);
}

#[tokio::test]
async fn hidden_of_a_create_or_overwrite_ends_with_the_name() {
    let mut client = client().await;
    open_file(&mut client, ".old").await;
    for name in ["new", "old"] {
        let request = CreateRequest {
            file_attributes: FileAttributes::HIDDEN,
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..shared_request(&format!(".{name}"))
        };
        let file = expect_open(&mut client, request).await;
        rename(&mut client, file, name).await;
        assert_eq!(attributes(&mut client, file).await, FileAttributes::ARCHIVE, "{name}");
    }
}

#[tokio::test]
async fn hidden_that_was_set_under_another_name_stays() {
    let mut client = client().await;
    let file = open_file(&mut client, "f").await;
    set_attributes(&mut client, file, FileAttributes::HIDDEN).await;
    rename(&mut client, file, ".f").await;
    set_attributes(&mut client, file, FileAttributes::HIDDEN).await;
    rename(&mut client, file, "f").await;
    assert!(attributes(&mut client, file).await.contains(FileAttributes::HIDDEN));
}
