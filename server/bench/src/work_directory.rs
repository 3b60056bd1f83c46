//! The work directory of the measurements on the share, which is removed afterwards.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::info::directory::{DirectoryClass, DirectoryEntry, decode_listing};
use holdfast_proto::msg::query_directory::{QueryDirectoryFlags, QueryDirectoryRequest};
use holdfast_proto::msg::{CreateRequest, Response};
use holdfast_proto::types::{AccessMask, CreateDisposition, CreateOptions, FileAttributes, FileId};
use holdfast_proto::{NtStatus, Opcode};
use tokio::time::{Instant, sleep};

use super::client::{
    BenchClient, RequestError, create_request, delete_request, open_request, with_close,
};
use super::load;
use super::opens::DURABLE_TIMEOUT_MILLIS;

/// Output buffer of a listing, as Windows requests it.
const LISTING_BYTES: u32 = 64 << 10;
/// Number of files that are deleted at the same time.
const CONCURRENT_DELETES: usize = 16;
/// For how long the directory may still be in use. Longer than the server keeps files open for
/// clients that have gone.
const IN_USE_TIMEOUT: Duration = Duration::from_millis(DURABLE_TIMEOUT_MILLIS as u64 + 10_000);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A directory with a random name.
#[derive(Clone)]
pub struct WorkDirectory {
    pub name: String,
    /// Each client has its files in its own subdirectory.
    pub per_client: bool,
}

impl WorkDirectory {
    pub fn with_random_name(per_client: bool) -> WorkDirectory {
        WorkDirectory {
            name: format!("holdfast-bench-{:08x}", HostRandom.next_u64() as u32),
            per_client,
        }
    }

    /// The path of a file in the directory.
    pub fn path(&self, file: impl std::fmt::Display) -> String {
        format!("{}\\{file}", self.name)
    }

    /// The path of a file that belongs to the client with this number.
    pub fn client_path(&self, client: usize, kind: &str) -> String {
        match self.per_client {
            true => self.path(format_args!("client-{client}\\{kind}")),
            false => self.path(format_args!("{kind}-{client}")),
        }
    }

    /// Creates the clients' subdirectories that do not exist yet.
    pub async fn create_client_directories(
        &self,
        clients: &[BenchClient],
    ) -> Result<(), RequestError> {
        for (number, client) in clients.iter().enumerate().filter(|_| self.per_client) {
            let directory = open_directory_request(self.path(format_args!("client-{number}")));
            let directory =
                CreateRequest { create_disposition: CreateDisposition::OPEN_IF, ..directory };
            client.request_compound(&with_close(directory)).await?;
        }
        Ok(())
    }

    pub async fn create(&self, client: &BenchClient) -> Result<(), RequestError> {
        create(client, self.name.clone()).await
    }

    /// True if the client sees the directory.
    pub async fn is_visible_to(&self, client: &BenchClient) -> Result<bool, RequestError> {
        match client.request_compound(&with_close(open_directory_request(self.name.clone()))).await
        {
            Ok(_) => Ok(true),
            Err(error) if error.status() == Some(NtStatus::OBJECT_NAME_NOT_FOUND) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the directory with its content. Waits for files that are still in use.
    pub async fn remove(&self, client: &Arc<BenchClient>) -> Result<(), RequestError> {
        let deadline = Instant::now() + IN_USE_TIMEOUT;
        loop {
            match remove(client, self.name.clone()).await {
                Err(error) if is_in_use(&error) && Instant::now() < deadline => {
                    sleep(RETRY_DELAY).await;
                }
                Err(error) if error.status() == Some(NtStatus::OBJECT_NAME_NOT_FOUND) => {
                    return Ok(());
                }
                result => return result,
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

/// Creates a directory, which must not exist yet.
pub async fn create(client: &BenchClient, path: String) -> Result<(), RequestError> {
    let request = CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        file_attributes: FileAttributes::DIRECTORY,
        desired_access: AccessMask::FILE_GENERIC_READ,
        ..create_request(path)
    };
    client.request_compound(&with_close(request)).await.map(|_| ())
}

fn open_directory_request(path: String) -> CreateRequest {
    CreateRequest {
        create_options: CreateOptions::DIRECTORY_FILE,
        create_disposition: CreateDisposition::OPEN,
        ..open_request(path)
    }
}

/// Lists a directory.
pub async fn list(client: &BenchClient, path: String) -> Result<Vec<DirectoryEntry>, RequestError> {
    let opened = client.create(open_directory_request(path)).await?;
    let listed = list_open(client, opened.file_id).await;
    client.close(opened.file_id).await?;
    listed
}

async fn list_open(
    client: &BenchClient,
    file_id: FileId,
) -> Result<Vec<DirectoryEntry>, RequestError> {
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
        let output = match client.request(request).await {
            Ok(Response::QueryDirectory(response)) => response.output,
            Ok(_) => return Err(client.invalid_response(Opcode::QUERY_DIRECTORY)),
            Err(error) if error.status() == Some(NtStatus::NO_MORE_FILES) => return Ok(entries),
            Err(error) => return Err(error),
        };
        let more = decode_listing(class, &output);
        let more = more.map_err(|_| client.invalid_response(Opcode::QUERY_DIRECTORY))?;
        entries.extend(more.into_iter().filter(|entry| entry.name != "." && entry.name != ".."));
    }
}

/// Deletes a directory with its content.
async fn remove(client: &Arc<BenchClient>, path: String) -> Result<(), RequestError> {
    let (directories, files): (Vec<_>, Vec<_>) = list(client, path.clone())
        .await?
        .into_iter()
        .partition(|entry| entry.attributes.contains(FileAttributes::DIRECTORY));
    for directory in directories {
        Box::pin(remove(client, format!("{path}\\{}", directory.name))).await?;
    }
    let files: Arc<[String]> =
        files.into_iter().map(|file| format!("{path}\\{}", file.name)).collect();
    let client = client.clone();
    let shared = client.clone();
    let names = files.clone();
    load::for_each_index(files.len(), None, CONCURRENT_DELETES, move |_, number| {
        let client = shared.clone();
        let name = names[number].clone();
        async move { delete(&client, name).await }
    })
    .await?;
    delete(&client, path).await
}

/// Deletes a file or an empty directory. One that is gone already is no error.
pub async fn delete(client: &BenchClient, path: String) -> Result<(), RequestError> {
    match client.request_compound(&with_close(delete_request(path))).await {
        Err(error) if error.status() != Some(NtStatus::OBJECT_NAME_NOT_FOUND) => Err(error),
        _ => Ok(()),
    }
}
