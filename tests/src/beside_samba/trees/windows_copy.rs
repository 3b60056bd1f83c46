//! A client that works on trees with the kinds of open that Windows uses: each file with a lease and a durable or persistent
//! handle, and each directory with a lease, held open during the work beneath it. It sends one request at a time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use holdfast_client::{ClientOffer, LogonAttempt, ShareSession};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::info::file::{
    FileBasicInformation, FileDispositionInformation, FileEndOfFileInformation,
};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::change_notify::ChangeNotifyFlags;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::tree_connect::ShareCapabilities;
use holdfast_proto::msg::{
    ChangeNotifyRequest, CloseRequest, CreateRequest, LogoffRequest, QueryDirectoryRequest,
    ReadRequest, Request, Response, SetInfoRequest, WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CompletionFilter, CreateDisposition, CreateOptions, FileId, FileTime, LeaseKey,
    LeaseState, OplockLevel, SessionId, ShareAccess,
};
use parking_lot::Mutex;

use super::clients::{ShareEndpoint, TreeStep};
use super::shape::{TreeDirectory, TreeFile};
use crate::client::{
    ClientConnection, ConnectionMonitor, Envelope, LeaseCache, ResponseTimeouts, SmbConnection,
};
use crate::random::SeededRandom;

const TIMEOUT: Duration = Duration::from_secs(60);
const LISTING_BYTES: u32 = 64 << 10;
/// The time that copies get.
const ARBITRARY_TIME: FileTime = FileTime(134_000_000_000_000_000);

/// An invalid response closes the connection, which fails the pending request.
struct PrintingMonitor;

impl ConnectionMonitor for PrintingMonitor {
    fn protocol_violation(&self, what: String) {
        eprintln!("invalid response: {what}");
    }

    fn received_after_close(&self, _bytes: usize) {}
}

/// An open with its lease.
pub struct LeasedHandle {
    path: String,
    file_id: FileId,
    lease: LeaseKey,
}

pub struct WindowsCopyClient {
    connection: ClientConnection,
    session: ShareSession,
    leases: Arc<Mutex<LeaseCache>>,
    random: SeededRandom,
}

impl WindowsCopyClient {
    pub async fn log_on(
        share: &ShareEndpoint,
        mut random: SeededRandom,
    ) -> anyhow::Result<WindowsCopyClient> {
        let leases = Arc::<Mutex<LeaseCache>>::default();
        let monitor = Arc::new(PrintingMonitor);
        let connection =
            ClientConnection::open(share.address, TIMEOUT, true, monitor, leases.clone()).await?;
        let logon = LogonAttempt {
            offer: ClientOffer {
                expects_cluster: false,
                ciphers: &[Cipher::Aes128Gcm],
                ..ClientOffer::FOR_CLUSTER
            },
            ..share.account.logon_attempt(random.guid(), TIMEOUT)
        };
        let session = logon.run(&connection, &mut random, &mut SessionId(0)).await;
        let session = session.map_err(|error| anyhow!("logon at {}: {error:?}", share.address))?;
        Ok(WindowsCopyClient { connection, session, leases, random })
    }

    pub async fn log_off(self) -> anyhow::Result<()> {
        self.request(LogoffRequest).await?;
        self.connection.close();
        Ok(())
    }

    /// Watches the whole share, as Explorer does, until a request fails.
    pub async fn watch_share(&self) -> anyhow::Result<()> {
        let open = create_request(TreeStep::Walk, CreateOptions::DIRECTORY_FILE);
        let Response::Create(root) = self.request(open).await? else {
            bail!("the response is not that of a CREATE")
        };
        let request = Request::from(ChangeNotifyRequest {
            flags: ChangeNotifyFlags::WATCH_TREE,
            output_buffer_length: LISTING_BYTES,
            file_id: root.file_id,
            completion_filter: CompletionFilter::ALL,
        });
        loop {
            let (status, _) = self.exchange(&request).await?;
            ensure!(
                matches!(status, NtStatus::SUCCESS | NtStatus::NOTIFY_ENUM_DIR),
                "a watch fails with {status}"
            );
        }
    }

    /// Carries out a step for the directory `name`, which is a copy of `directory`. `parent` is None in the root of the share.
    pub async fn work_on(
        &mut self,
        step: TreeStep,
        parent: Option<&LeasedHandle>,
        name: &str,
        directory: &TreeDirectory,
    ) -> anyhow::Result<()> {
        let opened =
            self.open(parent, name, create_request(step, CreateOptions::DIRECTORY_FILE)).await?;
        if step != TreeStep::CopyIn {
            let expected = directory.files.len() + directory.subdirectories.len();
            let listed = self.count_entries(&opened).await?;
            ensure!(listed == expected, "{} lists {listed} of {expected} entries", opened.path);
        }
        for file in directory.files.iter().filter(|_| step != TreeStep::Walk) {
            self.work_on_file(step, &opened, file).await?;
        }
        for below in &directory.subdirectories {
            Box::pin(self.work_on(step, Some(&opened), &below.name, below)).await?;
        }
        self.finish(step, opened).await
    }

    async fn work_on_file(
        &mut self,
        step: TreeStep,
        parent: &LeasedHandle,
        file: &TreeFile,
    ) -> anyhow::Result<()> {
        let request = create_request(step, CreateOptions::NON_DIRECTORY_FILE);
        let opened = self.open(Some(parent), &file.name, request).await?;
        let file_id = opened.file_id;
        match step {
            TreeStep::CopyIn => {
                let data = file.content();
                let size = FileEndOfFileInformation { end_of_file: data.len() as i64 };
                self.set_info(file_id, FileInformationClass::END_OF_FILE, &size).await?;
                self.request(WriteRequest {
                    file_id,
                    data: data.into(),
                    ..WriteRequest::default()
                })
                .await?;
                let times =
                    FileBasicInformation { last_write_time: ARBITRARY_TIME, ..Default::default() };
                self.set_info(file_id, FileInformationClass::BASIC, &times).await?;
            }
            TreeStep::Read => {
                let expected = file.content();
                let request = ReadRequest {
                    file_id,
                    length: expected.len() as u32,
                    ..ReadRequest::default()
                };
                let response = self.request(request).await?;
                let is_right = matches!(response, Response::Read(read) if read.data == expected);
                ensure!(is_right, "{} is read with a wrong content", opened.path);
            }
            TreeStep::Walk | TreeStep::Delete => {}
        }
        self.finish(step, opened).await
    }

    async fn finish(&self, step: TreeStep, opened: LeasedHandle) -> anyhow::Result<()> {
        let file_id = opened.file_id;
        if step == TreeStep::Delete {
            let disposition = FileDispositionInformation { delete_pending: true };
            self.set_info(file_id, FileInformationClass::DISPOSITION, &disposition).await?;
        }
        self.request(CloseRequest { file_id, ..CloseRequest::default() }).await?;
        self.leases.lock().unregister(opened.lease);
        Ok(())
    }

    async fn open(
        &mut self,
        parent: Option<&LeasedHandle>,
        name: &str,
        mut request: CreateRequest,
    ) -> anyhow::Result<LeasedHandle> {
        let path = parent.map_or(name.to_owned(), |parent| format!("{}\\{name}", parent.path));
        let is_directory = request.create_options.contains(CreateOptions::DIRECTORY_FILE);
        let lease = self.random.guid();
        self.leases.lock().register(lease);
        request.name = path.clone();
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(LeaseContext {
            lease_key: lease,
            lease_state: if is_directory {
                LeaseState::READ | LeaseState::HANDLE
            } else {
                LeaseState::RWH
            },
            flags: if parent.is_some() {
                LeaseFlags::PARENT_LEASE_KEY_SET
            } else {
                LeaseFlags::NONE
            },
            v2: Some(LeaseV2 {
                parent_lease_key: parent.map(|it| it.lease).unwrap_or_default(),
                epoch: 0,
            }),
        });
        if !is_directory {
            let is_available = self
                .session
                .share
                .capabilities
                .contains(ShareCapabilities::CONTINUOUS_AVAILABILITY);
            let flags = if is_available {
                DurableHandleFlags::PERSISTENT
            } else {
                DurableHandleFlags::NONE
            };
            let create_guid = self.random.guid();
            request.contexts.durable_request_v2 =
                Some(DurableHandleRequestV2 { timeout: 0, flags, create_guid });
        }
        match self.request(request).await.map_err(|error| anyhow!("{path}: {error}"))? {
            Response::Create(created) => Ok(LeasedHandle { path, file_id: created.file_id, lease }),
            _ => bail!("{path}: the response is not that of a CREATE"),
        }
    }

    async fn count_entries(&self, directory: &LeasedHandle) -> anyhow::Result<usize> {
        let class = DirectoryClass::IdBoth;
        let request = Request::from(QueryDirectoryRequest {
            file_information_class: class.class().0,
            file_id: directory.file_id,
            file_name: "*".to_owned(),
            output_buffer_length: LISTING_BYTES,
            ..QueryDirectoryRequest::default()
        });
        let mut count = 0;
        loop {
            match self.exchange(&request).await? {
                (NtStatus::NO_MORE_FILES, _) => return Ok(count),
                (_, Response::QueryDirectory(listing)) => {
                    let entries = decode_listing(class, &listing.output)?;
                    count += entries
                        .iter()
                        .filter(|entry| entry.name != "." && entry.name != "..")
                        .count();
                }
                (status, _) => bail!("{} cannot be listed: {status}", directory.path),
            }
        }
    }

    async fn set_info(
        &self,
        file_id: FileId,
        class: FileInformationClass,
        information: &impl Information,
    ) -> anyhow::Result<()> {
        let request = SetInfoRequest {
            info_type: InfoType::FILE,
            file_info_class: class.0,
            additional_information: 0,
            file_id,
            buffer: information.to_bytes(),
        };
        self.request(request).await.map(drop)
    }

    async fn request(&self, request: impl Into<Request>) -> anyhow::Result<Response> {
        let request = request.into();
        let (status, response) = self.exchange(&request).await?;
        ensure!(status == NtStatus::SUCCESS, "{} fails with {status}", request.opcode());
        Ok(response)
    }

    async fn exchange(&self, request: &Request) -> anyhow::Result<(NtStatus, Response)> {
        let envelope = Envelope {
            session: self.session.session,
            tree: self.session.tree,
            ..Envelope::default()
        };
        let timeouts = ResponseTimeouts {
            response: TIMEOUT,
            after_interim: TIMEOUT,
            cancel_on_timeout: false,
        };
        let exchanged = self.connection.request(request, envelope, timeouts).await;
        exchanged.map_err(|_| anyhow!("{} gets no response", request.opcode()))
    }
}

fn create_request(step: TreeStep, create_options: CreateOptions) -> CreateRequest {
    let read = AccessMask::FILE_GENERIC_READ;
    let (desired_access, create_disposition) = match step {
        TreeStep::CopyIn => (read | AccessMask::FILE_GENERIC_WRITE, CreateDisposition::CREATE),
        TreeStep::Walk | TreeStep::Read => (read, CreateDisposition::OPEN),
        TreeStep::Delete => (read | AccessMask::DELETE, CreateDisposition::OPEN),
    };
    CreateRequest {
        desired_access,
        create_disposition,
        create_options,
        share_access: ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
        ..CreateRequest::default()
    }
}
