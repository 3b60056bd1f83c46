//! The folder on the share in which the measurements work. Nothing of it remains.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::Random as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileId};
use holdfast_proto::{NtStatus, Opcode};
use tokio::time::{Instant, sleep};

use super::client::{Client, RequestError, and_close, creating, deleting, opening};
use super::load;
use super::opens::KEPT_MILLIS;

/// Output buffer of a listing, as Windows requests it.
const LISTING_BYTES: u32 = 64 << 10;
/// Number of files that are deleted at the same time.
const DELETIONS: usize = 16;
/// For how long the folder may still be in use. Longer than the server keeps files open for clients that have gone.
const IN_USE: Duration = Duration::from_millis(KEPT_MILLIS as u64 + 10_000);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A folder with a random name.
#[derive(Clone)]
pub struct Folder {
    pub name: String,
    /// Each client has its files in a subfolder of its own.
    pub per_client: bool,
}

impl Folder {
    pub fn with_random_name(per_client: bool) -> Folder {
        Folder { name: format!("holdfast-bench-{:08x}", HostRandom.next_u64() as u32), per_client }
    }

    /// The path of a file in the folder.
    pub fn path(&self, file: impl std::fmt::Display) -> String {
        format!("{}\\{file}", self.name)
    }

    /// The path of a file that belongs to the client with this number.
    pub fn path_of(&self, client: usize, kind: &str) -> String {
        match self.per_client {
            true => self.path(format_args!("client-{client}\\{kind}")),
            false => self.path(format_args!("{kind}-{client}")),
        }
    }

    /// Creates the subfolders that the clients need and do not have yet.
    pub async fn prepare(&self, clients: &[Client]) -> Result<(), RequestError> {
        for (number, client) in clients.iter().enumerate().filter(|_| self.per_client) {
            let folder = directory(self.path(format_args!("client-{number}")));
            let folder = CreateRequest { create_disposition: CreateDisposition::OPEN_IF, ..folder };
            client.ask_compound(&and_close(folder)).await?;
        }
        Ok(())
    }

    pub async fn create(&self, client: &Client) -> Result<(), RequestError> {
        create(client, self.name.clone()).await
    }

    /// True if the client sees the folder.
    pub async fn is_seen_by(&self, client: &Client) -> Result<bool, RequestError> {
        match client.ask_compound(&and_close(directory(self.name.clone()))).await {
            Ok(_) => Ok(true),
            Err(error) if error.status() == Some(NtStatus::OBJECT_NAME_NOT_FOUND) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the folder with its content. Waits for files that are still in use.
    pub async fn remove(&self, client: &Arc<Client>) -> Result<(), RequestError> {
        let deadline = Instant::now() + IN_USE;
        loop {
            match remove(client, self.name.clone()).await {
                Err(error) if is_in_use(&error) && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(error) if error.status() == Some(NtStatus::OBJECT_NAME_NOT_FOUND) => {
                    return Ok(());
                }
                done => return done,
            }
        }
    }
}

fn is_in_use(error: &RequestError) -> bool {
    error.status().is_some_and(|status| {
        let in_use = [
            NtStatus::DIRECTORY_NOT_EMPTY,
            NtStatus::SHARING_VIOLATION,
            NtStatus::DELETE_PENDING,
            NtStatus::CANNOT_DELETE,
        ];
        in_use.contains(&status) || status.is_not_now()
    })
}

/// Creates a folder, which must not exist yet.
pub async fn create(client: &Client, path: String) -> Result<(), RequestError> {
    let request = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        file_attributes: FileAttributes::DIRECTORY,
        desired_access: AccessMask::FILE_GENERIC_READ,
        ..creating(path)
    };
    client.ask_compound(&and_close(request)).await.map(|_| ())
}

fn directory(path: String) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        create_disposition: CreateDisposition::OPEN,
        ..opening(path)
    }
}

/// Lists a folder.
pub async fn list(client: &Client, path: String) -> Result<Vec<DirectoryEntry>, RequestError> {
    let opened = client.create(directory(path)).await?;
    let listed = list_open(client, opened.file_id).await;
    client.close(opened.file_id).await?;
    listed
}

async fn list_open(client: &Client, file_id: FileId) -> Result<Vec<DirectoryEntry>, RequestError> {
    let class = DirectoryClass::IdBoth;
    let mut entries = Vec::new();
    loop {
        let request = QueryDirectoryRequest {
            file_information_class: class.class().0,
            flags: QueryDirectoryFlags::NONE,
            file_id,
            file_name: "*".to_owned(),
            output_buffer_length: LISTING_BYTES,
            ..QueryDirectoryRequest::default()
        };
        let output = match client.ask(request).await {
            Ok(Response::QueryDirectory(response)) => response.output,
            Ok(_) => return Err(client.wrong(Opcode::QUERY_DIRECTORY)),
            Err(error) if error.status() == Some(NtStatus::NO_MORE_FILES) => return Ok(entries),
            Err(error) => return Err(error),
        };
        let more = decode_listing(class, &output);
        let more = more.map_err(|_| client.wrong(Opcode::QUERY_DIRECTORY))?;
        entries.extend(more.into_iter().filter(|entry| entry.name != "." && entry.name != ".."));
    }
}

/// Deletes a folder with its content.
async fn remove(client: &Arc<Client>, path: String) -> Result<(), RequestError> {
    let (folders, files): (Vec<_>, Vec<_>) = list(client, path.clone())
        .await?
        .into_iter()
        .partition(|entry| entry.attributes.contains(FileAttributes::DIRECTORY));
    for folder in folders {
        Box::pin(remove(client, format!("{path}\\{}", folder.name))).await?;
    }
    let files: Arc<[String]> =
        files.into_iter().map(|file| format!("{path}\\{}", file.name)).collect();
    let client = client.clone();
    let shared = client.clone();
    let names = files.clone();
    load::each(files.len(), None, DELETIONS, move |_, number| {
        let client = shared.clone();
        let name = names[number].clone();
        async move { delete(&client, name).await }
    })
    .await?;
    delete(&client, path).await
}

/// Deletes a file or an empty folder. One that is gone already is no error.
pub async fn delete(client: &Client, path: String) -> Result<(), RequestError> {
    match client.ask_compound(&and_close(deleting(path))).await {
        Err(error) if error.status() != Some(NtStatus::OBJECT_NAME_NOT_FOUND) => Err(error),
        _ => Ok(()),
    }
}
