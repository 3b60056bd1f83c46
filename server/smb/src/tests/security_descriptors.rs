//! What security descriptors allow users ([MS-FSA] 2.1.5.1), and how files get their descriptors.

use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command, UserSettings};
use holdfast_node::Node;
use holdfast_node::testing::{PASSWORD, SingleNodeCluster};
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::info::file::FileAccessInformation;
use holdfast_proto::info::{FileInformationClass as Class, Information};
use holdfast_proto::msg::create::{QueryMaximalAccess, SecurityDescriptorBuffer};
use holdfast_proto::msg::query_info::{InfoType, QueryInfoRequest, SecurityInformation};
use holdfast_proto::msg::set_info::SetInfoRequest;
use holdfast_proto::msg::{CreateContexts, CreateRequest, FileId, Response};
use holdfast_proto::types::security_descriptor::{
    Ace, AceFlags, AceType, Acl, AclField, SecurityDescriptor,
};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, SessionId, Sid};
use holdfast_proto::wire::Reader;

use crate::tests::helpers::{SHARE_ALL, close, expect_open, node, open_request};
use crate::wire_client::WireClient;

const READ: AccessMask = AccessMask::FILE_GENERIC_READ;
const OWNER_DACL: SecurityInformation =
    SecurityInformation(SecurityInformation::OWNER.0 | SecurityInformation::DACL.0);

/// The user of all tests, and another one.
async fn two_users() -> (WireClient, WireClient) {
    let (node, cluster) = node();
    let alice = WireClient::on_share(&node, "data").await;
    (alice, bob(&node, &cluster).await)
}

async fn bob(node: &Arc<Node>, cluster: &SingleNodeCluster) -> WireClient {
    add_and_connect_user(node, cluster, "bob", Vec::new()).await
}

pub(super) async fn add_and_connect_user(
    node: &Arc<Node>,
    cluster: &SingleNodeCluster,
    name: &str,
    groups: Vec<Sid>,
) -> WireClient {
    let nt_hash = *NtHash::of_password(PASSWORD).expose();
    let name = name.to_owned();
    // A user in groups needs a SID from the same place as the groups.
    let sid = (!groups.is_empty()).then(|| Sid::new(5, &[21, 9, 9, 9, 1500]));
    let settings =
        UserSettings { name: name.clone(), nt_hash, sid, groups, ..UserSettings::default() };
    cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
    let mut client = WireClient::connect(node);
    client.negotiate().await;
    assert_eq!(client.log_on(&name, PASSWORD, SessionId(0)).await, NtStatus::SUCCESS);
    assert_eq!(client.tree_connect("data").await, NtStatus::SUCCESS);
    client
}

pub(super) fn shared(
    name: &str,
    desired_access: AccessMask,
    disposition: CreateDisposition,
) -> CreateRequest {
    CreateRequest {
        desired_access,
        create_disposition: disposition,
        share_access: SHARE_ALL,
        ..open_request(name)
    }
}

pub(super) fn with_descriptor(
    request: CreateRequest,
    descriptor: &SecurityDescriptor,
) -> CreateRequest {
    let buffer = SecurityDescriptorBuffer { data: descriptor.to_bytes() };
    let contexts =
        CreateContexts { security_descriptor: Some(buffer), ..CreateContexts::default() };
    CreateRequest { contexts, ..request }
}

pub(super) fn descriptor_with(aces: Vec<Ace>) -> SecurityDescriptor {
    SecurityDescriptor { dacl: AclField::List(Acl::new(aces)), ..SecurityDescriptor::default() }
}

pub(super) async fn open_and_close(client: &mut WireClient, request: CreateRequest) -> NtStatus {
    let (header, response) = client.call(request).await;
    if let Response::Create(created) = response {
        close(client, created.file_id).await;
    }
    header.status
}

async fn granted_access(client: &mut WireClient, file_id: FileId) -> AccessMask {
    let request = QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: Class::ACCESS.0,
        output_buffer_length: 4,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(info) = response else { panic!("{:?}", header.status) };
    let information = FileAccessInformation::decode(&mut Reader::of(&info.output));
    information.expect("FileAccessInformation").access
}

async fn descriptor(client: &mut WireClient, file_id: FileId) -> SecurityDescriptor {
    query_descriptor(client, file_id, OWNER_DACL).await
}

async fn query_descriptor(
    client: &mut WireClient,
    file_id: FileId,
    parts: SecurityInformation,
) -> SecurityDescriptor {
    let request = QueryInfoRequest {
        info_type: InfoType::SECURITY,
        additional_information: parts.0,
        output_buffer_length: 4096,
        file_id,
        ..Default::default()
    };
    let (header, response) = client.call(request).await;
    let Response::QueryInfo(info) = response else { panic!("{:?}", header.status) };
    SecurityDescriptor::decode(&info.output).expect("a descriptor")
}

pub(super) fn set_security_request(
    file_id: FileId,
    parts: SecurityInformation,
    new: &SecurityDescriptor,
) -> SetInfoRequest {
    SetInfoRequest {
        info_type: InfoType::SECURITY,
        additional_information: parts.0,
        file_id,
        buffer: new.to_bytes(),
        ..Default::default()
    }
}

/// 2.1.5.1.2.1.
#[tokio::test]
async fn a_security_descriptor_limits_the_access_of_other_users() {
    let (mut alice, mut bob) = two_users().await;
    let all_read = descriptor_with(vec![Ace::allow(Sid::authenticated_users(), READ)]);
    let create = shared("f", AccessMask::FILE_ALL, CreateDisposition::CREATE);
    let new_file = expect_open(&mut alice, with_descriptor(create, &all_read)).await;
    // The creator of a file is granted the requested access, whatever the file's descriptor says.
    assert_eq!(granted_access(&mut alice, new_file).await, AccessMask::FILE_ALL);
    close(&mut alice, new_file).await;

    let ask = |access| shared("f", access, CreateDisposition::OPEN);
    assert_eq!(open_and_close(&mut bob, ask(AccessMask::READ_DATA)).await, NtStatus::SUCCESS);
    let denied = NtStatus::ACCESS_DENIED;
    assert_eq!(open_and_close(&mut bob, ask(AccessMask::WRITE_DATA)).await, denied);
    assert_eq!(open_and_close(&mut bob, ask(AccessMask::GENERIC_ALL)).await, denied);
    assert_eq!(open_and_close(&mut bob, ask(AccessMask::WRITE_DAC)).await, denied);
    assert_eq!(open_and_close(&mut alice, ask(AccessMask::WRITE_DAC)).await, NtStatus::SUCCESS);
    // The right to read a file does not include emptying it (2.1.5.1.2).
    let overwrite = shared("f", AccessMask::READ_DATA, CreateDisposition::OVERWRITE);
    assert_eq!(open_and_close(&mut bob, overwrite).await, denied);
    let audit = AccessMask::MAXIMUM_ALLOWED | AccessMask::ACCESS_SYSTEM_SECURITY;
    assert_eq!(open_and_close(&mut bob, ask(audit)).await, NtStatus::PRIVILEGE_NOT_HELD);

    // A user who may delete the children of a directory may delete the file.
    let maximal = expect_open(&mut bob, ask(AccessMask::MAXIMUM_ALLOWED)).await;
    assert_eq!(granted_access(&mut bob, maximal).await, READ | AccessMask::DELETE);
}

/// [MS-DTYP] 2.5.3.2, [MS-FSA] 2.1.5.1, phase 4: the rights that a complete copy of a tree needs.
#[tokio::test]
async fn administrators_take_over_back_up_and_restore_whatever_a_descriptor_says() {
    let (node, cluster) = node();
    let mut alice = WireClient::on_share(&node, "data").await;
    let mut bob = bob(&node, &cluster).await;
    let groups = vec![Sid::administrators()];
    let mut admin = add_and_connect_user(&node, &cluster, "admin", groups).await;
    let create = shared("f", AccessMask::FILE_ALL, CreateDisposition::CREATE);
    let new_file =
        expect_open(&mut alice, with_descriptor(create, &descriptor_with(Vec::new()))).await;
    close(&mut alice, new_file).await;

    let ask = |access| shared("f", access, CreateDisposition::OPEN);
    let with_intent = |access| CreateRequest {
        create_options: CreateOptions::OPEN_FOR_BACKUP_INTENT,
        ..ask(access)
    };
    let audit = AccessMask::ACCESS_SYSTEM_SECURITY;
    for (request, for_bob, for_admin) in [
        (ask(READ), NtStatus::ACCESS_DENIED, NtStatus::ACCESS_DENIED),
        (ask(AccessMask::WRITE_OWNER), NtStatus::ACCESS_DENIED, NtStatus::SUCCESS),
        (ask(audit), NtStatus::PRIVILEGE_NOT_HELD, NtStatus::SUCCESS),
        (with_intent(READ), NtStatus::ACCESS_DENIED, NtStatus::SUCCESS),
        (with_intent(AccessMask::WRITE_DAC), NtStatus::ACCESS_DENIED, NtStatus::SUCCESS),
    ] {
        assert_eq!(open_and_close(&mut bob, request.clone()).await, for_bob, "{request:?}");
        assert_eq!(open_and_close(&mut admin, request.clone()).await, for_admin, "{request:?}");
    }

    let restoring = expect_open(&mut admin, with_intent(AccessMask::WRITE_OWNER | audit)).await;
    let audited = Ace { ace_type: AceType::SYSTEM_AUDIT, ..Ace::allow(Sid::everyone(), READ) };
    let new = SecurityDescriptor {
        owner: Some(Sid::local_system()),
        sacl: AclField::List(Acl::new(vec![audited])),
        ..SecurityDescriptor::default()
    };
    let parts = SecurityInformation::OWNER | SecurityInformation::SACL;
    let (header, _) = admin.call(set_security_request(restoring, parts, &new)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    close(&mut admin, restoring).await;
    let looking = expect_open(&mut admin, with_intent(AccessMask::READ_CONTROL | audit)).await;
    assert_eq!(query_descriptor(&mut admin, looking, parts).await, new);
}

/// [MS-SMB2] 3.3.5.9.5.
#[tokio::test]
async fn the_maximal_access_is_returned_unless_the_file_is_unchanged() {
    let (mut alice, mut bob) = two_users().await;
    let all_read = descriptor_with(vec![Ace::allow(Sid::everyone(), READ)]);
    let create = shared("f", AccessMask::FILE_ALL, CreateDisposition::CREATE);
    let new_file = expect_open(&mut alice, with_descriptor(create, &all_read)).await;
    close(&mut alice, new_file).await;
    let mut requested = QueryMaximalAccess::default();
    for expected in [(NtStatus::SUCCESS, READ), (NtStatus::NONE_MAPPED, AccessMask::NONE)] {
        let contexts = CreateContexts { max_access: Some(requested), ..CreateContexts::default() };
        let request = shared("f", AccessMask::READ_ATTRIBUTES, CreateDisposition::OPEN);
        let (_, response) = bob.call(CreateRequest { contexts, ..request }).await;
        let Response::Create(created) = response else { panic!("{response:?}") };
        let info = created.contexts.max_access.expect("a response");
        assert_eq!((info.query_status, info.maximal_access), expected);
        requested = QueryMaximalAccess { timestamp: Some(created.change_time) };
    }
}

/// 2.1.5.1.1: FILE_ADD_FILE and FILE_ADD_SUBDIRECTORY; [MS-DTYP] 2.5.3.4 for what is inherited.
#[tokio::test]
async fn directories_control_creation_and_inherited_rights() {
    let (mut alice, mut bob) = two_users().await;
    let directory = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        ..shared("d", AccessMask::FILE_ALL, CreateDisposition::CREATE)
    };
    let all = Sid::everyone;
    let given = descriptor_with(vec![Ace::allow(
        all(),
        AccessMask::FILE_GENERIC_READ | AccessMask::APPEND_DATA,
    )]);
    let new_file = expect_open(&mut alice, with_descriptor(directory.clone(), &given)).await;

    let create = |name| shared(name, READ, CreateDisposition::CREATE);
    assert_eq!(open_and_close(&mut bob, create("d\\f")).await, NtStatus::ACCESS_DENIED);
    let below = CreateRequest { name: "d\\e".to_owned(), ..directory };
    let own = expect_open(&mut bob, below).await;
    // The directory has nothing to inherit. So the default applies: access for the owner and the
    // system.
    let kept = descriptor(&mut bob, own).await;
    let owner = kept.owner.clone().expect("an owner");
    let full = |sid| Ace::allow(sid, AccessMask::FILE_ALL);
    assert_eq!(
        kept,
        SecurityDescriptor {
            owner: Some(owner.clone()),
            ..descriptor_with(vec![full(owner), full(Sid::local_system())])
        }
    );
    assert_eq!(open_and_close(&mut alice, create("d\\e\\f")).await, NtStatus::ACCESS_DENIED);

    let everything = descriptor_with(vec![Ace {
        flags: AceFlags::OBJECT_INHERIT,
        ..Ace::allow(all(), AccessMask::FILE_ALL)
    }]);
    let (header, _) =
        alice.call(set_security_request(new_file, SecurityInformation::DACL, &everything)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    let file = expect_open(&mut bob, create("d\\f")).await;
    let inherited = descriptor_with(vec![Ace::allow(all(), AccessMask::FILE_ALL)]).dacl;
    assert_eq!(descriptor(&mut bob, file).await.dacl, inherited);
}

/// 2.1.5.17.
#[tokio::test]
async fn only_permitted_users_change_a_security_descriptor() {
    let (mut alice, mut bob) = two_users().await;
    let create = shared("f", AccessMask::FILE_ALL, CreateDisposition::CREATE);
    let new_file = expect_open(&mut alice, create).await;
    let nobody = descriptor_with(Vec::new());
    let read_control = shared("f", AccessMask::READ_CONTROL, CreateDisposition::OPEN);
    let looking = expect_open(&mut bob, read_control.clone()).await;
    let (header, _) =
        bob.call(set_security_request(looking, SecurityInformation::DACL, &nobody)).await;
    assert_eq!(header.status, NtStatus::ACCESS_DENIED);
    let given_away =
        SecurityDescriptor { owner: Some(Sid::administrators()), ..SecurityDescriptor::default() };
    let (header, _) =
        alice.call(set_security_request(new_file, SecurityInformation::OWNER, &given_away)).await;
    assert_eq!(header.status, NtStatus::INVALID_OWNER);
    let (header, _) =
        alice.call(set_security_request(new_file, SecurityInformation::DACL, &nobody)).await;
    assert_eq!(header.status, NtStatus::SUCCESS);
    assert_eq!(open_and_close(&mut bob, read_control.clone()).await, NtStatus::ACCESS_DENIED);
    // The owner can always repair the descriptor.
    assert_eq!(open_and_close(&mut alice, read_control).await, NtStatus::SUCCESS);
    let broken = SetInfoRequest {
        buffer: "no descriptor".into(),
        ..set_security_request(new_file, SecurityInformation::DACL, &nobody)
    };
    assert_eq!(alice.call(broken).await.0.status, NtStatus::INVALID_SECURITY_DESCR);
}
