//! Tests two nodes of a cluster with the client smb-rs. What it writes through one node must read the same
//! through the other, in every dialect, signed and encrypted.
//!
//! `tests/real_clients/smb_rs.py` starts a cluster for these tests. `trees.py` uses this program to copy trees.

mod copying;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use smb::binrw_util::prelude::FileTime;
use smb::connection::{AuthMethodsConfig, EncryptionMode};
use smb::*;

type TestResult = std::result::Result<(), Box<dyn Error>>;

/// Bytes per READ or WRITE: the most that every dialect allows. smb-rs does not split larger ones.
const CHUNK_SIZE: usize = 1 << 16;
const LARGE_FILE_SIZE: usize = 3 << 20;
/// File names in letters of several scripts, and names that applications choose.
const NAMES: [&str; 8] = [
    "plain.txt",
    "with space",
    "Ünïcödé",
    "строка",
    "日本語.txt",
    "smile 😀",
    "a.b.c.d",
    "~$lock.docx",
];

/// A client that is connected to the share through one node.
struct ShareClient {
    client: Client,
    share: UncPath,
}

/// A directory entry without its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct EntryInfo {
    directory: bool,
    length: u64,
}

/// Port, share and credentials of a connection.
struct TestAccount {
    port: u16,
    share: String,
    user: String,
    password: String,
}

impl ShareClient {
    async fn connect(
        account: &TestAccount,
        node: &str,
        dialect: Dialect,
        encryption_mode: EncryptionMode,
    ) -> smb::Result<ShareClient> {
        let connection = ConnectionConfig {
            port: Some(account.port),
            timeout: Some(Duration::from_secs(30)),
            min_dialect: Some(dialect),
            max_dialect: Some(dialect),
            encryption_mode,
            auth_methods: AuthMethodsConfig { ntlm: true, kerberos: false },
            ..ConnectionConfig::default()
        };
        let client = Client::new(ClientConfig { connection, ..ClientConfig::default() });
        let share = UncPath::new(node)?.with_share(&account.share)?;
        client.share_connect(&share, &account.user, account.password.clone()).await?;
        Ok(ShareClient { client, share })
    }

    async fn open(&self, path: &str, arguments: FileCreateArgs) -> smb::Result<Resource> {
        self.client.create_file(&self.share.clone().with_path(path), &arguments).await
    }

    async fn directory(&self, path: &str) -> smb::Result<Directory> {
        let access = DirAccessMask::new().with_list_directory(true).with_synchronize(true);
        Ok(self.open(path, FileCreateArgs::make_open_existing(access.into())).await?.unwrap_dir())
    }

    async fn make_directory(&self, path: &str) -> smb::Result<()> {
        let attributes = FileAttributes::new().with_directory(true);
        let options = CreateOptions::new().with_directory_file(true);
        let created = self.open(path, FileCreateArgs::make_create_new(attributes, options)).await?;
        created.unwrap_dir().close().await
    }

    async fn open_file(&self, path: &str) -> smb::Result<File> {
        let access = FileAccessMask::new().with_generic_all(true);
        Ok(self.open(path, FileCreateArgs::make_open_existing(access)).await?.unwrap_file())
    }

    async fn write(&self, path: &str, data: &[u8]) -> smb::Result<()> {
        let arguments = FileCreateArgs::make_overwrite(FileAttributes::new(), CreateOptions::new());
        let file = self.open(path, arguments).await?.unwrap_file();
        let mut at = 0;
        while at < data.len() {
            let chunk = &data[at..data.len().min(at + CHUNK_SIZE)];
            at += file.write_at(chunk, at as u64).await?;
        }
        file.close().await
    }

    async fn read(&self, path: &str) -> smb::Result<Vec<u8>> {
        let file = self.open_file(path).await?;
        let mut data = vec![0; file.get_len().await? as usize];
        let mut at = 0;
        while at < data.len() {
            let end = data.len().min(at + CHUNK_SIZE);
            match file.read_at(&mut data[at..end], at as u64).await? {
                0 => break,
                count => at += count,
            }
        }
        data.truncate(at);
        file.close().await?;
        Ok(data)
    }

    async fn remove(&self, path: &str) -> smb::Result<()> {
        let access = FileAccessMask::new().with_delete(true);
        let disposition = FileDispositionInformation { delete_pending: true.into() };
        match self.open(path, FileCreateArgs::make_open_existing(access)).await? {
            Resource::Directory(found) => {
                found.set_info(disposition).await?;
                found.close().await
            }
            found => {
                let file = found.unwrap_file();
                file.set_info(disposition).await?;
                file.close().await
            }
        }
    }

    /// Lists a directory without `.` and `..`.
    async fn list(&self, path: &str) -> smb::Result<BTreeMap<String, EntryInfo>> {
        let directory = Arc::new(self.directory(path).await?);
        let mut found = BTreeMap::new();
        {
            let entries = Directory::query::<FileIdBothDirectoryInformation>(&directory, "*");
            let mut entries = std::pin::pin!(entries.await?);
            while let Some(entry) = entries.next().await {
                let entry = entry?;
                let directory = entry.file_attributes.directory();
                let info = EntryInfo { directory, length: entry.end_of_file };
                found.insert(entry.file_name.to_string(), info);
            }
        }
        directory.close().await?;
        found.retain(|name, _| name != "." && name != "..");
        Ok(found)
    }
}

fn data_of(name: &str, length: usize) -> Vec<u8> {
    name.bytes().cycle().take(length).collect()
}

/// Writes a directory through `one`. Lists, reads and removes it through `two`.
async fn test_tree(one: &ShareClient, two: &ShareClient) -> TestResult {
    one.make_directory("smb-rs").await?;
    let lengths = [0, 1, 4096, 70_000, 3, 65_536, 65_537, LARGE_FILE_SIZE];
    let mut written = BTreeMap::new();
    for (name, length) in NAMES.into_iter().zip(lengths) {
        one.write(&format!("smb-rs\\{name}"), &data_of(name, length)).await?;
        written.insert(name.to_owned(), EntryInfo { directory: false, length: length as u64 });
    }
    let listed = two.list("smb-rs").await?;
    assert_eq!(listed, written, "the other node lists something else");
    for (name, found) in &written {
        let path = format!("smb-rs\\{name}");
        assert!(two.read(&path).await? == data_of(name, found.length as usize), "{name} differs");
        two.remove(&path).await?;
    }
    assert!(one.list("smb-rs").await?.is_empty(), "something is left");
    two.remove("smb-rs").await?;
    Ok(())
}

/// Sets attributes, times and a stream through `one` and reads them through `two`. Then lets the server copy a
/// file.
async fn test_metadata(one: &ShareClient, two: &ShareClient) -> TestResult {
    one.write("details.txt", b"contents").await?;
    one.write("details.txt:notes", b"a stream").await?;
    let file = one.open_file("details.txt").await?;
    let time = |seconds: u64| FileTime::from(133_000_000_000_000_000 + seconds * 10_000_000);
    let set = FileBasicInformation {
        creation_time: time(1),
        last_access_time: time(2),
        last_write_time: time(3),
        change_time: time(4),
        file_attributes: FileAttributes::new().with_hidden(true).with_archive(true),
    };
    file.set_info(set).await?;
    file.close().await?;

    let file = two.open_file("details.txt").await?;
    let basic = file.query_info::<FileBasicInformation>().await?;
    assert_eq!((basic.creation_time, basic.last_write_time), (time(1), time(3)));
    assert!(basic.file_attributes.hidden() && basic.file_attributes.archive(), "{basic:?}");
    let streams = file.query_info::<FileStreamInformation>().await?;
    let mut streams: Vec<_> =
        streams.iter().map(|one| (one.stream_name.to_string(), one.stream_size)).collect();
    streams.sort();
    assert_eq!(streams, [("::$DATA".to_owned(), 8), (":notes:$DATA".to_owned(), 8)]);
    assert_eq!(two.read("details.txt:notes").await?, b"a stream");

    let arguments = FileCreateArgs::make_create_new(FileAttributes::new(), CreateOptions::new());
    let copy = two.open("copy.txt", arguments).await?.unwrap_file();
    copy.srv_copy(&file).await?;
    copy.close().await?;
    file.close().await?;
    assert_eq!(one.read("copy.txt").await?, b"contents");
    one.remove("copy.txt").await?;
    one.remove("details.txt").await?;
    Ok(())
}

/// Queries every information class of files and file systems that smb-rs can decode.
async fn test_information_classes(client: &ShareClient) -> TestResult {
    client.write("classes.txt", b"Hello, world!").await?;
    let file = client.open_file("classes.txt").await?;
    file.query_info::<FileAccessInformation>().await?;
    file.query_info::<FileAlignmentInformation>().await?;
    file.query_info::<FileAllInformation>().await?;
    file.query_info::<FileAlternateNameInformation>().await?;
    file.query_info::<FileAttributeTagInformation>().await?;
    file.query_info::<FileCompressionInformation>().await?;
    file.query_info::<FileEaInformation>().await?;
    file.query_info::<FileIdInformation>().await?;
    file.query_info::<FileInternalInformation>().await?;
    file.query_info::<FileModeInformation>().await?;
    file.query_info::<FileNetworkOpenInformation>().await?;
    file.query_info::<FileNormalizedNameInformation>().await?;
    file.query_info::<FilePositionInformation>().await?;
    assert_eq!(file.query_info::<FileStandardInformation>().await?.end_of_file, 13);
    file.query_fs_info::<FileFsAttributeInformation>().await?;
    file.query_fs_info::<FileFsDeviceInformation>().await?;
    file.query_fs_info::<FileFsFullSizeInformation>().await?;
    file.query_fs_info::<FileFsObjectIdInformation>().await?;
    file.query_fs_info::<FileFsSectorSizeInformation>().await?;
    file.query_fs_info::<FileFsSizeInformation>().await?;
    file.query_fs_info::<FileFsVolumeInformation>().await?;
    file.close().await?;
    client.remove("classes.txt").await?;
    Ok(())
}

/// Watches a directory through `one` while `two` creates a file in it.
async fn test_change_notify(one: &ShareClient, two: &ShareClient) -> TestResult {
    one.make_directory("watched").await?;
    let directory = one.directory("watched").await?;
    let filter = NotifyFilter::new().with_file_name(true);
    let (changes, written) =
        tokio::join!(directory.watch_timeout(filter, false, Duration::from_secs(20)), async {
            // Gives the watch time to begin: smb-rs does not report when it is in place.
            tokio::time::sleep(Duration::from_millis(500)).await;
            two.write("watched\\news", b"").await
        });
    written?;
    let changes: Vec<String> = changes?.iter().map(|change| change.file_name.to_string()).collect();
    assert_eq!(changes, ["news"]);
    directory.close().await?;
    two.remove("watched\\news").await?;
    two.remove("watched").await?;
    Ok(())
}

const USAGE: &str = "holdfast-smb-rs PORT SHARE USER PASSWORD, and then one of
  both NODE OTHER-NODE       what is written through one is the same through the other
  put NODE DIRECTORY NAME    copies a directory of this host to the share
  get NODE NAME DIRECTORY    and back, to a new one";

// With several threads, a listing of smb-rs may hang: the reader can ask for more entries before the query
// waits for that.
#[tokio::main(flavor = "current_thread")]
async fn main() -> TestResult {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [port, share, user, password, task @ ..] = &words[..] else { return Err(USAGE.into()) };
    let account = TestAccount {
        port: port.parse()?,
        share: (*share).to_owned(),
        user: (*user).to_owned(),
        password: (*password).to_owned(),
    };
    let connect = async |node| {
        ShareClient::connect(&account, node, Dialect::MAX, EncryptionMode::Allowed).await
    };
    match task {
        ["both", one, two] => test_both_nodes(&account, one, two).await,
        ["put", node, directory, name] => {
            copying::put(&connect(node).await?, Path::new(directory), name).await
        }
        ["get", node, name, directory] => {
            copying::get(&connect(node).await?, name, Path::new(directory)).await
        }
        _ => Err(USAGE.into()),
    }
}

/// Runs the tests in every dialect, signed and, from SMB 3.0 on, also encrypted.
async fn test_both_nodes(account: &TestAccount, one: &str, two: &str) -> TestResult {
    for dialect in Dialect::ALL {
        for mode in [EncryptionMode::Allowed, EncryptionMode::Required] {
            if mode.is_required() && dialect < Dialect::Smb030 {
                continue;
            }
            let one = ShareClient::connect(account, one, dialect, mode).await?;
            let two = ShareClient::connect(account, two, dialect, mode).await?;
            test_tree(&one, &two).await?;
            println!("  {dialect:?}, encryption {mode:?}: the same through both nodes");
            if dialect == Dialect::MAX {
                test_metadata(&one, &two).await?;
                test_information_classes(&two).await?;
                test_change_notify(&one, &two).await?;
                println!("  details, classes, changes: as they should be");
            }
            one.client.close().await?;
            two.client.close().await?;
        }
    }
    Ok(())
}
