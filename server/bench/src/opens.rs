//! Operations on names: open, read attributes, create and delete. Each client has files of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join_all;
use holdfast_proto::info::FileInformationClass;
use holdfast_proto::msg::create::{DurableHandleFlags, DurableHandleRequestV2};
use holdfast_proto::msg::negotiate::GlobalCapabilities;
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::msg::{CloseRequest, CreateRequest, QueryInfoRequest};
use holdfast_proto::types::{AccessMask, CreateOptions, FileId};
use tokio::time::Instant;

use super::client::{Client, RequestError, and_close, creating, deleting, new_guid, opening};
use super::load::repeat;
use super::measurement::{Bench, Clients, Measured, NoFigures};

/// Time for which the server keeps a persistent open if this program fails, in milliseconds.
pub const KEPT_MILLIS: u32 = 20_000;
/// Output buffer for the attributes.
const ATTRIBUTES_BYTES: u32 = 1024;

/// What an open has to survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Handle {
    Plain,
    /// The loss of its connection.
    Durable,
    /// The loss of its node.
    Persistent,
}

impl Handle {
    /// Makes a request ask for such a handle.
    fn of(self, mut request: CreateRequest) -> CreateRequest {
        let flags = match self {
            Handle::Plain => return request,
            Handle::Durable => DurableHandleFlags::NONE,
            Handle::Persistent => DurableHandleFlags::PERSISTENT,
        };
        let durable =
            DurableHandleRequestV2 { flags, create_guid: new_guid(), timeout: KEPT_MILLIS };
        request.contexts.durable_request_v2 = Some(durable);
        request
    }
}

/// Creates an empty file for each client, and returns a function that gives its path.
pub async fn create_files(
    bench: &Bench,
    clients: &Clients,
    kind: &'static str,
) -> Result<impl Fn(usize) -> String + Clone + Send + Sync + 'static, RequestError> {
    let folder = bench.folder.clone();
    let path = move |client: usize| folder.path_of(client, kind);
    let requests: Vec<_> =
        (0..clients.len()).map(|client| and_close(creating(path(client)))).collect();
    let created = clients.iter().zip(&requests);
    try_join_all(created.map(|(client, requests)| client.ask_compound(requests))).await?;
    Ok(path)
}

/// Opens and closes, with a lease as usual clients request it.
pub async fn open(bench: &Bench, clients: &Clients) -> Measured {
    let path = create_files(bench, clients, "open").await?;
    opens_and_closes(bench, clients, move |client| opening(path(client))).await
}

/// Opens persistently and closes.
pub async fn persistent(bench: &Bench, clients: &Clients) -> Measured {
    if let Some(reason) = clients.first().and_then(why_not_persistent) {
        return Err(NoFigures::NotOffered(reason.to_owned()));
    }
    let path = create_files(bench, clients, "persistent").await?;
    opens_and_closes(bench, clients, move |client| Handle::Persistent.of(opening(path(client))))
        .await
}

/// Creates files that are deleted when they are closed, and closes them. Each has a new name.
pub async fn temporary(bench: &Bench, clients: &Clients, handle: Handle) -> Measured {
    let folder = bench.folder.clone();
    let numbers = Arc::<AtomicU64>::default();
    let request = move |client: usize| {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let mut request = creating(folder.path_of(client, &format!("temp-{number}")));
        request.desired_access |= AccessMask::DELETE;
        request.create_options |= CreateOptions::DELETE_ON_CLOSE;
        handle.of(request)
    };
    if handle != Handle::Plain {
        if let Some(reason) = why_not_granted(&clients[0], request(0), handle).await? {
            return Err(NoFigures::NotOffered(reason.to_owned()));
        }
        return opens_and_closes(bench, clients, request).await;
    }
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let request = request(worker);
        async move {
            let client = &clients[worker];
            let begun = Instant::now();
            client.close(client.create(request).await?.file_id).await?;
            Ok(begun.elapsed())
        }
    };
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Tries a request that asks for a durable or persistent handle. Returns the reason if it gets none.
async fn why_not_granted(
    client: &Client,
    request: CreateRequest,
    handle: Handle,
) -> Result<Option<&'static str>, RequestError> {
    if let Some(reason) = why_not_persistent(client).filter(|_| handle == Handle::Persistent) {
        return Ok(Some(reason));
    }
    let lease = new_guid();
    let opened = client.open_leased(request, lease).await?;
    client.close_leased(opened.file_id, lease).await?;
    Ok(opened.contexts.durable_v2.is_none().then_some("the server grants no durable handles"))
}

/// The reason why a client cannot open files persistently, if there is one.
pub fn why_not_persistent(client: &Client) -> Option<&'static str> {
    let logon = &client.logon;
    if !logon.server.capabilities.contains(GlobalCapabilities::PERSISTENT_HANDLES) {
        return Some("the server has no persistent handles");
    }
    let is_available =
        logon.share.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY);
    (!is_available).then_some("the share is not continuously available")
}

async fn opens_and_closes(
    bench: &Bench,
    clients: &Clients,
    request: impl Fn(usize) -> CreateRequest + Clone + Send + Sync + 'static,
) -> Measured {
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let request = request(worker);
        async move {
            let client = &clients[worker];
            let lease = new_guid();
            let begun = Instant::now();
            let opened = client.open_leased(request, lease).await?;
            client.close_leased(opened.file_id, lease).await?;
            Ok(begun.elapsed())
        }
    };
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Reads attributes: opens, asks and closes in one message.
pub async fn stat(bench: &Bench, clients: &Clients) -> Measured {
    let path = create_files(bench, clients, "stat").await?;
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let open = opening_for_attributes(path(worker));
        let query = querying(FileId::ANY);
        let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
        let clients = shared.clone();
        async move {
            let begun = Instant::now();
            clients[worker].ask_compound(&[open.into(), query.into(), close.into()]).await?;
            Ok(begun.elapsed())
        }
    };
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Reads the attributes of files that stay open.
pub async fn query(bench: &Bench, clients: &Clients) -> Measured {
    let path = create_files(bench, clients, "query").await?;
    let numbered = clients.iter().enumerate();
    let opened =
        numbered.map(|(number, client)| client.create(opening_for_attributes(path(number))));
    let files: Arc<[FileId]> = try_join_all(opened).await?.iter().map(|it| it.file_id).collect();
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let query = querying(files[worker]);
        async move {
            let begun = Instant::now();
            clients[worker].ask(query).await?;
            Ok(begun.elapsed())
        }
    };
    // The files are closed when the clients log off.
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

fn opening_for_attributes(path: String) -> CreateRequest {
    CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..opening(path) }
}

fn querying(file_id: FileId) -> QueryInfoRequest {
    QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: FileInformationClass::ALL_INFORMATION.0,
        output_buffer_length: ATTRIBUTES_BYTES,
        file_id,
        ..QueryInfoRequest::default()
    }
}

/// Creates files and deletes them, with an open and a close for each.
pub async fn create(bench: &Bench, clients: &Clients) -> Measured {
    let shared = clients.clone();
    let folder = bench.folder.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let path = folder.path_of(worker, "create");
        async move {
            let client = &clients[worker];
            let begun = Instant::now();
            let created = client.create(creating(path.clone())).await?;
            client.close(created.file_id).await?;
            let opened = client.create(deleting(path)).await?;
            client.close(opened.file_id).await?;
            Ok(begun.elapsed())
        }
    };
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}
