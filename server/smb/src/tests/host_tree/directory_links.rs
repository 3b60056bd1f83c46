//! How clients see a link of the host that leads to a directory.

use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::msg::create::AppleCapabilities;
use holdfast_proto::msg::negotiate::{NegotiateContextType, UnknownNegotiateContext};
use holdfast_proto::types::SessionId;

use super::*;
use crate::tests::apple::negotiate;
use crate::tests::helpers::ioctl;

/// `old/relative` and `old/absolute` lead to `kept`, which has a file.
fn tree_with_links() -> TempDir {
    let scratch = TempDir::new().unwrap();
    let share = scratch.path().join("share");
    fs::create_dir_all(share.join("old")).unwrap();
    fs::create_dir(share.join("kept")).unwrap();
    fs::write(share.join("kept/file"), "content").unwrap();
    symlink("../kept", share.join("old/relative")).unwrap();
    symlink(share.join("kept"), share.join("old/absolute")).unwrap();
    scratch
}

/// Deletes as Windows does, which enters no reparse point.
async fn delete_tree(client: &mut WireClient, directory: &str) {
    for (name, entry) in list(client, directory).await {
        let path = format!(r"{directory}\{name}");
        let kinds = FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT;
        let options = match entry.attributes & kinds {
            FileAttributes::DIRECTORY => {
                Box::pin(delete_tree(client, &path)).await;
                continue;
            }
            kind if kind == kinds => CreateOptions::DIRECTORY_FILE,
            _ => CreateOptions::NON_DIRECTORY_FILE,
        };
        let status = delete(client, &path, options | CreateOptions::OPEN_REPARSE_POINT).await;
        assert_eq!(status, NtStatus::SUCCESS, "{path}");
    }
    assert_eq!(delete(client, directory, CreateOptions::DIRECTORY_FILE).await, NtStatus::SUCCESS);
}

async fn read_link(client: &mut WireClient, name: &str) -> Result<String, NtStatus> {
    let create_options = CreateOptions::OPEN_REPARSE_POINT;
    let desired_access = AccessMask::READ_ATTRIBUTES;
    let request = CreateRequest { create_options, desired_access, ..open_request(name) };
    let link = try_open_shared(client, request).await?;
    match ioctl(client, link, CtlCode::GET_REPARSE_POINT, Default::default()).await {
        (NtStatus::SUCCESS, output) => {
            Ok(ReparsePoint::decode(&output).unwrap().as_symbolic_link().unwrap().substitute_name)
        }
        (status, _) => Err(status),
    }
}

#[tokio::test]
async fn deleting_a_tree_leaves_the_targets_of_its_links() {
    let scratch = tree_with_links();
    let mut client = client(&scratch, true).await;
    assert!(list(&mut client, r"old\relative").await.contains_key("file"));
    delete_tree(&mut client, "old").await;
    assert!(scratch.path().join("share/kept/file").exists());
    assert!(!scratch.path().join("share/old").exists());
}

#[tokio::test]
async fn a_mac_gets_links_that_it_can_follow() {
    let scratch = tree_with_links();
    symlink(scratch.path().join("share/old"), scratch.path().join("share/old/here")).unwrap();
    symlink(scratch.path(), scratch.path().join("share/outside")).unwrap();
    let mut mac = client(&scratch, true).await;
    negotiate(&mut mac, AppleCapabilities::READ_DIR_ATTR).await;
    let listed = list(&mut mac, "old").await;
    for (name, target) in [("relative", r"..\kept"), ("absolute", r"..\kept"), ("here", ".")] {
        assert_eq!(listed[name].ea_size, ReparseTag::SYMLINK.0, "{name}");
        assert_eq!(read_link(&mut mac, &format!(r"old\{name}")).await.as_deref(), Ok(target));
    }
    assert_eq!(read_link(&mut mac, "outside").await, Err(NtStatus::ACCESS_DENIED));
    let mut not_following = client(&scratch, false).await;
    assert_eq!(read_link(&mut not_following, r"old\absolute").await, Err(NtStatus::ACCESS_DENIED));
}

#[tokio::test]
async fn linux_is_stopped_at_a_link_that_ends_its_path() {
    let scratch = tree_with_links();
    let mut linux = WireClient::connect(&node(&scratch, true));
    let mut offer = WireClient::negotiate_request();
    let context_type = NegotiateContextType::RESERVED;
    let posix_extensions = UnknownNegotiateContext { context_type, data: Default::default() };
    offer.contexts.unknown.push(posix_extensions);
    linux.call(offer).await;
    linux.log_on(testing::USER, testing::PASSWORD, SessionId(0)).await;
    assert_eq!(linux.tree_connect("tree").await, NtStatus::SUCCESS);
    for (name, entry) in list(&mut linux, "old").await {
        let kinds = FileAttributes::DIRECTORY | FileAttributes::REPARSE_POINT;
        assert_eq!(entry.attributes & kinds, FileAttributes::REPARSE_POINT, "{name}");
        let opened = try_open_shared(&mut linux, open_request(&format!(r"old\{name}"))).await;
        assert_eq!(opened, Err(NtStatus::STOPPED_ON_SYMLINK), "{name}");
    }
    assert_eq!(read_file(&mut linux, r"old\absolute\file").await.as_deref(), Ok(&b"content"[..]));
}
