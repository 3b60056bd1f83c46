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

use super::client::{
    BenchClient, RequestError, create_request, delete_request, new_guid, open_request, with_close,
};
use super::load::repeat_for;
use super::measurement::{BenchContext, ClientSet, MeasurementError, MeasurementResult};

/// Time for which the server keeps a persistent open if this program fails, in milliseconds.
pub const DURABLE_TIMEOUT_MILLIS: u32 = 20_000;
/// Output buffer for the attributes.
const ATTRIBUTES_BYTES: u32 = 1024;

/// What an open has to survive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandleKind {
    Plain,
    /// The loss of its connection.
    Durable,
    /// The loss of its node.
    Persistent,
}

impl HandleKind {
    /// Adds the create context that requests this kind of handle.
    pub fn apply_to(self, mut request: CreateRequest) -> CreateRequest {
        let flags = match self {
            HandleKind::Plain => return request,
            HandleKind::Durable => DurableHandleFlags::NONE,
            HandleKind::Persistent => DurableHandleFlags::PERSISTENT,
        };
        let durable = DurableHandleRequestV2 {
            flags,
            create_guid: new_guid(),
            timeout: DURABLE_TIMEOUT_MILLIS,
        };
        request.contexts.durable_request_v2 = Some(durable);
        request
    }
}

/// Creates an empty file for each client, and returns a function that gives its path.
pub async fn create_files(
    bench: &BenchContext,
    clients: &ClientSet,
    kind: &'static str,
) -> Result<impl Fn(usize) -> String + Clone + Send + Sync + 'static, RequestError> {
    let directory = bench.directory.clone();
    let path = move |client: usize| directory.client_path(client, kind);
    let requests: Vec<_> =
        (0..clients.len()).map(|client| with_close(create_request(path(client)))).collect();
    let created = clients.iter().zip(&requests);
    try_join_all(created.map(|(client, requests)| client.request_compound(requests))).await?;
    Ok(path)
}

/// Opens and closes, with a lease as usual clients request it.
pub async fn open(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let path = create_files(bench, clients, "open").await?;
    measure_open_close(bench, clients, move |client| open_request(path(client))).await
}

/// Opens persistently and closes.
pub async fn persistent(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    if let Some(reason) = clients.first().and_then(persistence_unavailable) {
        return Err(MeasurementError::NotOffered(reason.to_owned()));
    }
    let path = create_files(bench, clients, "persistent").await?;
    measure_open_close(bench, clients, move |client| {
        HandleKind::Persistent.apply_to(open_request(path(client)))
    })
    .await
}

/// Creates files that are deleted when they are closed, and closes them. Each has a new name.
pub async fn temporary(
    bench: &BenchContext,
    clients: &ClientSet,
    handle: HandleKind,
) -> MeasurementResult {
    let directory = bench.directory.clone();
    let numbers = Arc::<AtomicU64>::default();
    let request = move |client: usize| {
        let number = numbers.fetch_add(1, Ordering::Relaxed);
        let mut request = create_request(directory.client_path(client, &format!("temp-{number}")));
        request.desired_access |= AccessMask::DELETE;
        request.create_options |= CreateOptions::DELETE_ON_CLOSE;
        handle.apply_to(request)
    };
    if handle != HandleKind::Plain {
        if let Some(reason) = durability_refusal(&clients[0], request(0), handle).await? {
            return Err(MeasurementError::NotOffered(reason.to_owned()));
        }
        return measure_open_close(bench, clients, request).await;
    }
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let request = request(worker);
        async move {
            let client = &clients[worker];
            let started_at = Instant::now();
            client.close(client.create(request).await?.file_id).await?;
            Ok(started_at.elapsed())
        }
    };
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Sends one request for a durable or persistent handle. Returns the reason if none is granted.
async fn durability_refusal(
    client: &BenchClient,
    request: CreateRequest,
    handle: HandleKind,
) -> Result<Option<&'static str>, RequestError> {
    if let Some(reason) =
        persistence_unavailable(client).filter(|_| handle == HandleKind::Persistent)
    {
        return Ok(Some(reason));
    }
    let lease = new_guid();
    let opened = client.open_leased(request, lease).await?;
    client.close_leased(opened.file_id, lease).await?;
    Ok(opened.contexts.durable_v2.is_none().then_some("the server grants no durable handles"))
}

/// The reason why a client cannot open files persistently, if there is one.
pub fn persistence_unavailable(client: &BenchClient) -> Option<&'static str> {
    let logon = &client.logon;
    if !logon.server.capabilities.contains(GlobalCapabilities::PERSISTENT_HANDLES) {
        return Some("the server has no persistent handles");
    }
    let is_available =
        logon.share.capabilities.contains(ShareCapabilities::CONTINUOUS_AVAILABILITY);
    (!is_available).then_some("the share is not continuously available")
}

async fn measure_open_close(
    bench: &BenchContext,
    clients: &ClientSet,
    request: impl Fn(usize) -> CreateRequest + Clone + Send + Sync + 'static,
) -> MeasurementResult {
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let request = request(worker);
        async move {
            let client = &clients[worker];
            let lease = new_guid();
            let started_at = Instant::now();
            let opened = client.open_leased(request, lease).await?;
            client.close_leased(opened.file_id, lease).await?;
            Ok(started_at.elapsed())
        }
    };
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Reads attributes with a compound of CREATE, QUERY_INFO and CLOSE.
pub async fn stat(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let path = create_files(bench, clients, "stat").await?;
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let open = attributes_open_request(path(worker));
        let query = query_all_request(FileId::ANY);
        let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
        let clients = shared.clone();
        async move {
            let started_at = Instant::now();
            clients[worker].request_compound(&[open.into(), query.into(), close.into()]).await?;
            Ok(started_at.elapsed())
        }
    };
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

/// Reads the attributes of files that stay open.
pub async fn query(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let path = create_files(bench, clients, "query").await?;
    let numbered = clients.iter().enumerate();
    let opened =
        numbered.map(|(number, client)| client.create(attributes_open_request(path(number))));
    let files: Arc<[FileId]> = try_join_all(opened).await?.iter().map(|it| it.file_id).collect();
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let query = query_all_request(files[worker]);
        async move {
            let started_at = Instant::now();
            clients[worker].request(query).await?;
            Ok(started_at.elapsed())
        }
    };
    // The files are closed when the clients log off.
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}

fn attributes_open_request(path: String) -> CreateRequest {
    CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..open_request(path) }
}

fn query_all_request(file_id: FileId) -> QueryInfoRequest {
    QueryInfoRequest {
        info_type: InfoType::FILE,
        file_info_class: FileInformationClass::ALL_INFORMATION.0,
        output_buffer_length: ATTRIBUTES_BYTES,
        file_id,
        ..QueryInfoRequest::default()
    }
}

/// Creates files and deletes them, with an open and a close for each.
pub async fn create(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    let shared = clients.clone();
    let directory = bench.directory.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let path = directory.client_path(worker, "create");
        async move {
            let client = &clients[worker];
            let started_at = Instant::now();
            let created = client.create(create_request(path.clone())).await?;
            client.close(created.file_id).await?;
            let opened = client.create(delete_request(path)).await?;
            client.close(opened.file_id).await?;
            Ok(started_at.elapsed())
        }
    };
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}
