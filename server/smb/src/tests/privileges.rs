//! What each privilege allows a user who is no administrator, and what it does not.

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_proto::NtStatus;
use holdfast_proto::info::FileInformationClass as Class;
use holdfast_proto::msg::CreateRequest;
use holdfast_proto::msg::query_info::SecurityInformation;
use holdfast_proto::types::security_descriptor::SecurityDescriptor;
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, Privileges, Sid, VolumeId,
};

use super::helpers::{
    close, expect_open, node, open_file, rename_request, set_info_request, shared_request,
    status_of, try_open,
};
use super::security_descriptors::{
    add_and_connect_user, descriptor_with, open_and_close, set_security_request, shared,
    with_descriptor,
};
use crate::wire_client::WireClient;

const AUDIT_LIST: AccessMask = AccessMask::ACCESS_SYSTEM_SECURITY;

/// A user whose group has these privileges. Nobody has any right to `file` and `directory`.
async fn holder_of(granted: Privileges) -> WireClient {
    let (node, cluster) = node();
    let mut owner = WireClient::on_share(&node, "data").await;
    for (name, create_options) in
        [("file", CreateOptions::NONE), ("directory", CreateOptions::DIRECTORY_FILE)]
    {
        let request = CreateRequest { create_options, ..shared_request(name) };
        let created =
            expect_open(&mut owner, with_descriptor(request, &descriptor_with(Vec::new()))).await;
        close(&mut owner, created).await;
    }
    let settings = ShareSettings {
        name: "archive".to_owned(),
        volume: VolumeId(1),
        read_only: true,
        ..ShareSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    let group = Sid::new(5, &[21, 9, 9, 9, 1200]);
    cluster.apply(Command::Cluster(ClusterCommand::ChangePrivileges {
        sid: group.clone(),
        granted,
        revoked: Privileges::NONE,
    }));
    add_and_connect_user(&node, &cluster, "bob", vec![group]).await
}

fn plain(access: AccessMask) -> CreateRequest {
    shared("file", access, CreateDisposition::OPEN)
}

fn with_intent(request: CreateRequest) -> CreateRequest {
    CreateRequest { create_options: CreateOptions::OPEN_FOR_BACKUP_INTENT, ..request }
}

#[tokio::test]
async fn each_privilege_opens_only_what_it_is_for() {
    let backs_up = Privileges::BACKUP | Privileges::BACKUP_OPERATOR;
    let restores = Privileges::RESTORE | Privileges::BACKUP_OPERATOR;
    for (name, privilege) in Privileges::NAMES {
        let mut client = holder_of(privilege).await;
        for (request, allowed) in [
            (plain(AccessMask::READ_DATA), Privileges::NONE),
            (plain(AccessMask::WRITE_DATA), Privileges::NONE),
            (plain(AccessMask::WRITE_OWNER), Privileges::NONE),
            (plain(AUDIT_LIST), Privileges::SECURITY),
            (with_intent(plain(AccessMask::READ_DATA)), backs_up),
            (with_intent(plain(AccessMask::WRITE_DATA | AccessMask::WRITE_DAC)), restores),
            (with_intent(plain(AUDIT_LIST)), backs_up | restores | Privileges::SECURITY),
            (
                with_intent(shared(
                    "file",
                    AccessMask::READ_ATTRIBUTES,
                    CreateDisposition::OVERWRITE_IF,
                )),
                restores,
            ),
            (with_intent(shared_request(r"directory\new")), restores),
        ] {
            let status = open_and_close(&mut client, request.clone()).await;
            assert_eq!(
                status == NtStatus::SUCCESS,
                allowed.contains(privilege),
                "{name}: {status:?}, {request:?}"
            );
        }
    }
}

#[tokio::test]
async fn each_privilege_changes_only_what_it_is_for() {
    let restores = Privileges::RESTORE | Privileges::BACKUP_OPERATOR;
    let descriptor =
        SecurityDescriptor { owner: Some(Sid::local_system()), ..SecurityDescriptor::default() };
    for (name, privilege) in Privileges::NAMES {
        let mut client = holder_of(privilege).await;
        let request = shared("own", AccessMask::FILE_ALL | AUDIT_LIST, CreateDisposition::OPEN_IF);
        let own = match try_open(&mut client, with_intent(request)).await {
            Ok(own) => own,
            Err(_) => open_file(&mut client, "own").await,
        };
        for (request, allowed) in [
            (set_security_request(own, SecurityInformation::OWNER, &descriptor), restores),
            (
                set_security_request(own, SecurityInformation::SACL, &descriptor),
                restores | Privileges::SECURITY,
            ),
            (
                set_info_request(own, Class::VALID_DATA_LENGTH, vec![0; 8]),
                Privileges::MANAGE_VOLUME,
            ),
            (rename_request(own, r"directory\moved"), restores),
        ] {
            let status = status_of(&mut client, request.clone()).await;
            assert_eq!(
                status == NtStatus::SUCCESS,
                allowed.contains(privilege),
                "{name}: {status:?}, {request:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_read_only_share_can_be_backed_up_but_not_restored() {
    let mut client = holder_of(Privileges::BACKUP_OPERATOR).await;
    assert_eq!(client.tree_connect("archive").await, NtStatus::SUCCESS);
    let backup = with_intent(plain(AccessMask::FILE_GENERIC_READ | AUDIT_LIST));
    assert_eq!(open_and_close(&mut client, backup).await, NtStatus::SUCCESS);
    let restore = with_intent(plain(AccessMask::WRITE_DATA));
    assert_eq!(open_and_close(&mut client, restore).await, NtStatus::ACCESS_DENIED);
}
