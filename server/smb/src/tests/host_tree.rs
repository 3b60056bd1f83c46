//! Files on the host that no SMB client has made: symbolic links, names in other character sets,
//! pipes and sockets.

mod directory_links;
mod former_samba;
mod programs;
mod recycle_bin;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use holdfast_cluster::command::{ClusterCommand, Command, ShareSettings};
use holdfast_node::{Node, testing};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::{CtlCode, FsctlPayload, ReparsePoint, SymbolicLink};
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::msg::error::SymlinkError;
use holdfast_proto::msg::ioctl::{IoctlFlags, IoctlRequest};
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, FileId, QueryDirectoryRequest, ReadRequest, Response,
};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileAttributes, VolumeId,
};
use holdfast_vfs::Vfs;
use holdfast_vfs::local::LocalVolume;
use tempfile::TempDir;

use crate::tests::helpers::{SHARE_ALL, open_request, rename_request};
use crate::wire_client::WireClient;

/// Connects a client to a share. `follow_links` is set if the server follows links there.
async fn client(scratch: &TempDir, follow_links: bool) -> WireClient {
    WireClient::on_share(&node(scratch, follow_links), "tree").await
}

/// A node with the share "tree".
fn node(scratch: &TempDir, follow_links: bool) -> Arc<Node> {
    let volume = LocalVolume::open(scratch.path(), VolumeId(1)).expect("a volume");
    let volume: Arc<dyn Vfs> = Arc::new(volume);
    let (node, cluster) = testing::node(BTreeMap::from([(VolumeId(1), volume)]));
    let settings = ShareSettings {
        name: "tree".to_owned(),
        volume: VolumeId(1),
        path: "share".to_owned(),
        follow_links,
        ..ShareSettings::default()
    };
    cluster.apply(Command::Cluster(ClusterCommand::PutShare { settings, replace: false }));
    node
}

async fn try_open_shared(
    client: &mut WireClient,
    request: CreateRequest,
) -> Result<FileId, NtStatus> {
    match client.call(CreateRequest { share_access: SHARE_ALL, ..request }).await {
        (_, Response::Create(created)) => Ok(created.file_id),
        (header, _) => Err(header.status),
    }
}

async fn try_close(client: &mut WireClient, file_id: FileId) -> NtStatus {
    client.call(CloseRequest { file_id, ..Default::default() }).await.0.status
}

async fn read_file(client: &mut WireClient, name: &str) -> Result<Vec<u8>, NtStatus> {
    let file_id = try_open_shared(client, open_request(name)).await?;
    let request = ReadRequest { file_id, length: 100, ..Default::default() };
    let answer = client.call(request).await;
    assert_eq!(try_close(client, file_id).await, NtStatus::SUCCESS);
    match answer {
        (_, Response::Read(read)) => Ok(read.data.to_vec()),
        (header, _) => Err(header.status),
    }
}

/// Deletes a file as clients do that do not know links.
async fn delete(client: &mut WireClient, name: &str, options: CreateOptions) -> NtStatus {
    let request = CreateRequest {
        desired_access: AccessMask::DELETE | AccessMask::READ_ATTRIBUTES,
        create_options: CreateOptions::DELETE_ON_CLOSE | options,
        ..open_request(name)
    };
    match try_open_shared(client, request).await {
        Ok(file_id) => try_close(client, file_id).await,
        Err(status) => status,
    }
}

async fn list(client: &mut WireClient, dir: &str) -> BTreeMap<String, DirectoryEntry> {
    let request =
        CreateRequest { create_options: CreateOptions::DIRECTORY_FILE, ..open_request(dir) };
    let file_id = try_open_shared(client, request).await.expect("a directory");
    let request = QueryDirectoryRequest {
        file_information_class: FileInformationClass::ID_BOTH_DIRECTORY.0,
        file_id,
        file_name: "*".to_owned(),
        output_buffer_length: 65_536,
        ..Default::default()
    };
    let Response::QueryDirectory(response) = client.call(request).await.1 else {
        panic!("no listing")
    };
    assert_eq!(try_close(client, file_id).await, NtStatus::SUCCESS);
    let entries = decode_listing(DirectoryClass::IdBoth, &response.output).expect("a listing");
    let is_name = |entry: &DirectoryEntry| !matches!(entry.name.as_str(), "." | "..");
    entries.into_iter().filter(is_name).map(|entry| (entry.name.clone(), entry)).collect()
}

#[tokio::test]
async fn names_of_other_character_sets_lead_back_to_their_files() {
    let scratch = TempDir::new().unwrap();
    let dir = scratch.path().join("share/latin");
    fs::create_dir_all(&dir).expect("a directory");
    let raw = |name: &[u8]| dir.join(OsStr::from_bytes(name));
    fs::write(raw(b"Gesch\xe4ft.txt"), "business").expect("a file");
    fs::create_dir(raw(b"\xfcber")).expect("a directory");
    fs::write(raw(b"\xfcber/\xdf"), "below").expect("a file");
    let mut client = client(&scratch, false).await;
    let names: Vec<String> = list(&mut client, "latin").await.into_keys().collect();
    assert_eq!(names, ["Gesch\u{efe4}ft.txt", "\u{effc}ber"]);
    assert_eq!(
        read_file(&mut client, "latin\\GESCH\u{efe4}FT.TXT").await.as_deref(),
        Ok(&b"business"[..])
    );
    let below = "latin\\\u{effc}ber\\\u{efdf}";
    assert_eq!(read_file(&mut client, below).await.as_deref(), Ok(&b"below"[..]));
    let moved = CreateRequest { desired_access: AccessMask::FILE_ALL, ..open_request(below) };
    let file_id = try_open_shared(&mut client, moved).await.expect("the file");
    let renamed = client.call(rename_request(file_id, "latin\\\u{efe9}t\u{efe9}")).await;
    assert_eq!(renamed.0.status, NtStatus::SUCCESS);
    try_close(&mut client, file_id).await;
    assert_eq!(fs::read(raw(b"\xe9t\xe9")).expect("the file"), b"below");
    for name in ["\u{efe9}t\u{efe9}", "Gesch\u{efe4}ft.txt", "\u{effc}ber", ""] {
        let path = format!("latin\\{name}");
        assert_eq!(
            delete(&mut client, &path, CreateOptions::NONE).await,
            NtStatus::SUCCESS,
            "{name}"
        );
    }
    assert!(!dir.exists());
}

#[tokio::test]
async fn sockets_and_pipes_are_shown_and_never_opened() {
    let scratch = TempDir::new().unwrap();
    let dir = scratch.path().join("share");
    fs::create_dir(&dir).expect("a directory");
    let _listener = UnixListener::bind(dir.join("socket")).expect("a socket");
    let mode = rustix::fs::Mode::RWXU;
    rustix::fs::mknodat(rustix::fs::CWD, dir.join("pipe"), rustix::fs::FileType::Fifo, mode, 0)
        .expect("a pipe");
    let mut client = client(&scratch, false).await;
    for name in ["pipe", "socket"] {
        assert_eq!(list(&mut client, "").await[name].attributes, FileAttributes::NORMAL);
        assert_eq!(read_file(&mut client, name).await, Err(NtStatus::ACCESS_DENIED));
        let new =
            CreateRequest { create_disposition: CreateDisposition::CREATE, ..open_request(name) };
        assert_eq!(try_open_shared(&mut client, new).await, Err(NtStatus::OBJECT_NAME_COLLISION));
        let over = CreateRequest {
            create_disposition: CreateDisposition::OVERWRITE_IF,
            ..open_request(name)
        };
        assert_eq!(try_open_shared(&mut client, over).await, Err(NtStatus::ACCESS_DENIED));
        assert_eq!(delete(&mut client, name, CreateOptions::NONE).await, NtStatus::SUCCESS);
        assert!(!dir.join(name).exists());
    }
}

#[tokio::test]
async fn links_within_the_share_are_followed_for_clients() {
    let scratch = TempDir::new().unwrap();
    let share = scratch.path().join("share");
    fs::create_dir_all(share.join("dir/below")).expect("a directory");
    fs::write(share.join("dir/below/file"), "content").expect("a file");
    let links = [
        ("folder", "dir/below"),
        ("document", "folder/file"),
        ("up", "dir/../dir/below/../below/file"),
        ("dir/root", ".."),
    ];
    for (name, target) in links {
        symlink(target, share.join(name)).expect("a link");
    }
    symlink(share.join("dir"), share.join("absolute")).expect("a link");
    let mut client = client(&scratch, true).await;
    let content = Ok(&b"content"[..]);
    for name in ["document", "up", r"FOLDER\file", r"absolute\below\file", r"dir\root\dir\root\up"]
    {
        assert_eq!(read_file(&mut client, name).await.as_deref(), content, "{name}");
    }
    let listed = list(&mut client, "").await;
    let link_to_dir = FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT;
    for (name, attributes, len) in [
        ("folder", link_to_dir, 0),
        ("absolute", link_to_dir, 0),
        ("document", FileAttributes::ARCHIVE, 7),
    ] {
        assert_eq!(
            (listed[name].attributes, listed[name].end_of_file),
            (attributes, len),
            "{name}"
        );
    }
    assert_eq!(list(&mut client, r"dir\root").await.len(), 5);
    // Windows opens the link itself before it enters the directory.
    let itself = CreateRequest {
        create_options: CreateOptions::OPEN_REPARSE_POINT,
        ..open_request("folder")
    };
    let Response::Create(opened) = client.call(itself).await.1 else { panic!("no link") };
    assert_eq!(opened.file_attributes, link_to_dir);
    try_close(&mut client, opened.file_id).await;
    // A file that is created below a link is created in the link's target.
    let new = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::CREATE,
        ..open_request(r"folder\new")
    };
    let file_id = try_open_shared(&mut client, new).await.expect("a new file");
    let renamed = client.call(rename_request(file_id, r"absolute\moved")).await;
    assert_eq!(renamed.0.status, NtStatus::SUCCESS);
    assert!(share.join("dir/moved").exists());
    // Deleting a link leaves its target.
    assert_eq!(delete(&mut client, "document", CreateOptions::NONE).await, NtStatus::SUCCESS);
    assert_eq!(
        delete(&mut client, "folder", CreateOptions::DIRECTORY_FILE).await,
        NtStatus::SUCCESS
    );
    assert!(!share.join("folder").is_symlink() && share.join("dir/below/file").exists());
}

#[tokio::test]
async fn links_made_by_clients_are_resolved_by_clients() {
    let scratch = TempDir::new().unwrap();
    let share = scratch.path().join("share");
    fs::create_dir_all(share.join("dir")).expect("a directory");
    fs::write(share.join("dir/file"), "content").expect("a file");
    symlink("dir", share.join("folder")).expect("a link");
    symlink("dir/made", share.join("through")).expect("a link");
    let mut client = client(&scratch, true).await;
    let new = CreateRequest {
        desired_access: AccessMask::FILE_ALL,
        create_disposition: CreateDisposition::CREATE,
        ..open_request(r"dir\made")
    };
    let file_id = try_open_shared(&mut client, new).await.expect("a new file");
    let name = "file".to_owned();
    let link = SymbolicLink { substitute_name: name.clone(), print_name: name, relative: true };
    let set = IoctlRequest {
        ctl_code: CtlCode::SET_REPARSE_POINT,
        file_id,
        flags: IoctlFlags::IS_FSCTL,
        input: ReparsePoint::symbolic_link(&link).to_bytes(),
        ..Default::default()
    };
    assert_eq!(client.call(set).await.0.status, NtStatus::SUCCESS);
    assert_eq!(try_close(&mut client, file_id).await, NtStatus::SUCCESS);
    for name in [r"dir\made", r"folder\made"] {
        let (header, response) = client.call(open_request(name)).await;
        assert_eq!(header.status, NtStatus::STOPPED_ON_SYMLINK);
        let Response::Error(error) = response else { panic!("{response:?}") };
        let symlink_error = SymlinkError::decode(error.error_data()).expect("a link");
        assert_eq!((symlink_error.unparsed_path_length, symlink_error.link), (0, link.clone()));
    }
    let listed = &list(&mut client, "folder").await["made"];
    assert!(listed.attributes.contains(FileAttributes::REPARSE_POINT));
    // No client could follow this link there.
    assert_eq!(read_file(&mut client, "through").await.as_deref(), Ok(&b"content"[..]));
}

#[tokio::test]
async fn a_link_leads_back_only_out_of_a_directory() {
    let scratch = TempDir::new().unwrap();
    let share = scratch.path().join("share");
    fs::create_dir_all(share.join("dir")).expect("a directory");
    fs::write(share.join("file"), "content").expect("a file");
    let mut client = client(&scratch, true).await;
    for first in ["dir", "file", "missing"] {
        let name = format!("through-{first}");
        symlink(format!("{first}/../file"), share.join(&name)).expect("a link");
        let on_host = fs::read(share.join(&name)).ok();
        assert_eq!(read_file(&mut client, &name).await.ok(), on_host, "{name}");
    }
}

#[tokio::test]
async fn links_out_of_the_share_are_not_followed_and_can_be_deleted() {
    let scratch = TempDir::new().unwrap();
    let share = scratch.path().join("share");
    fs::create_dir_all(share.join("dir")).expect("a directory");
    fs::write(scratch.path().join("secret"), "secret").expect("a file");
    let secret = scratch.path().join("secret");
    let targets = ["../secret", "dir/../../secret", "circle", "missing", "/etc/passwd"];
    for (number, target) in targets.into_iter().chain(secret.to_str()).enumerate() {
        let name = if target == "circle" { "circle".to_owned() } else { number.to_string() };
        symlink(target, share.join(name)).expect("a link");
    }
    for follow_links in [true, false] {
        let mut client = client(&scratch, follow_links).await;
        let names: Vec<String> = list(&mut client, "").await.into_keys().collect();
        assert_eq!(names, ["0", "1", "3", "4", "5", "circle", "dir"]);
        for name in names.iter().filter(|name| *name != "dir") {
            let refused = match follow_links {
                true => [NtStatus::OBJECT_NAME_NOT_FOUND, NtStatus::OBJECT_PATH_NOT_FOUND],
                false => [NtStatus::STOPPED_ON_SYMLINK, NtStatus::ACCESS_DENIED],
            };
            let read = read_file(&mut client, name).await.expect_err("a link out of the share");
            assert!(refused.contains(&read), "{name}: {read:?}");
        }
        if !follow_links {
            // No client learns where the link leads, so a client can only mean the link itself.
            assert_eq!(delete(&mut client, "4", CreateOptions::NONE).await, NtStatus::SUCCESS);
        }
    }
    let mut client = client(&scratch, true).await;
    for name in ["0", "1", "3", "5", "circle"] {
        assert_eq!(
            delete(&mut client, name, CreateOptions::NONE).await,
            NtStatus::SUCCESS,
            "{name}"
        );
    }
    assert_eq!(fs::read(secret).expect("a file"), b"secret");
    assert_eq!(list(&mut client, "").await.len(), 1);
}
