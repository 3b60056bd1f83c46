//! A client of a floating address in the middle of everything, and a neighbour who waits for it and is waited for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::info::directory::{DirectoryClass, decode_listing};
use holdfast_proto::msg::create::DurableHandleReconnectV2;
use holdfast_proto::msg::lock::LockFlags;
use holdfast_proto::msg::oplock_break::LeaseBreak;
use holdfast_proto::msg::query_directory::QueryDirectoryFlags;
use holdfast_proto::msg::{
    CreateRequest, OplockBreakAcknowledgment, OplockBreakResponse, Request, Response,
};
use holdfast_proto::types::{AccessMask, FileId, Guid, LeaseState, OplockLevel};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::rules::client::{LogonRequest, RuleClient, SETTLE_TIME};
use crate::rules::requests::{self, READ_WRITE};
use crate::rules::{RuleResult, RuleRun, RuleViolation, expect, expect_one_of};
use crate::world::address::floating_ip;

/// Longer than a case.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
const LISTED_FILES: usize = 4;
/// Some writes are larger than what a connection buffers.
const WRITE_BYTES_MAX: usize = 40 << 10;
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// The writer is at work during the stop. Going on through the outage would only cost time.
const WRITES_MAX: u64 = 200;

/// Why the scene does not go on.
pub enum Interruption {
    ConnectionLost(RuleViolation),
    WrongAnswer(RuleViolation),
}

impl From<RuleViolation> for Interruption {
    fn from(violation: RuleViolation) -> Interruption {
        Interruption::WrongAnswer(violation)
    }
}

/// A request that has been sent.
struct SentRequest(JoinHandle<RuleResult<(NtStatus, Response)>>);

impl SentRequest {
    fn new(client: &Arc<RuleClient>, request: impl Into<Request>) -> SentRequest {
        let client = Arc::clone(client);
        let request = request.into();
        SentRequest(tokio::spawn(async move { client.request(request).await }))
    }

    async fn response(&mut self) -> Result<(NtStatus, Response), Interruption> {
        (&mut self.0).await.expect("nothing aborts it").map_err(Interruption::ConnectionLost)
    }

    async fn expect(&mut self, subject: &str, status: NtStatus) -> Result<Response, Interruption> {
        let response = self.response().await?;
        expect(subject, response.0, status)?;
        Ok(response.1)
    }

    async fn expect_waiting(&mut self, subject: &str) -> Result<(), Interruption> {
        if !self.0.is_finished() {
            return Ok(());
        }
        let (status, _) = self.response().await?;
        Err(RuleViolation(format!("{subject} has ended early, with {status:?}")).into())
    }
}

impl Drop for SentRequest {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn perform(
    client: &Arc<RuleClient>,
    request: impl Into<Request>,
) -> Result<Response, Interruption> {
    let request = request.into();
    let subject = format!("the status of {:?}", request.opcode());
    SentRequest::new(client, request).expect(&subject, NtStatus::SUCCESS).await
}

async fn open(client: &Arc<RuleClient>, request: CreateRequest) -> Result<FileId, Interruption> {
    match perform(client, request).await? {
        Response::Create(response) => Ok(response.file_id),
        other => Err(RuleViolation(format!("a CREATE gets {other:?}")).into()),
    }
}

/// A persistent open with a lock on its first byte, to which the client appends.
struct Journal {
    request: CreateRequest,
    file_id: FileId,
    acknowledged_bytes: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    writer: JoinHandle<Result<(), Interruption>>,
}

impl Journal {
    async fn start(run: &mut RuleRun, client: &Arc<RuleClient>, name: &str) -> RuleResult<Journal> {
        let mut request = requests::create(name, READ_WRITE);
        request.contexts.durable_request_v2 = Some(requests::durable(run.new_guid(), true, 0));
        let file_id = client.open(request.clone()).await?.file_id;
        client.perform(requests::lock(file_id, 0)).await?;
        let acknowledged_bytes = Arc::new(AtomicU64::new(0));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let client = Arc::clone(client);
        let size = Arc::clone(&acknowledged_bytes);
        let stop = Arc::clone(&is_stopped);
        let mut random = run.random.fork();
        let writer = tokio::spawn(async move {
            for _ in (0..WRITES_MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let length = if random.u8(..16) == 0 { WRITE_BYTES_MAX } else { 8 };
                let offset = size.load(Ordering::Relaxed);
                perform(&client, requests::write(file_id, offset, length)).await?;
                size.fetch_add(length as u64, Ordering::Relaxed);
                sleep(WRITE_PAUSE).await;
            }
            Ok(())
        });
        Ok(Journal { request, file_id, acknowledged_bytes, is_stopped, writer })
    }

    /// Checks from outside that the lock holds, and that no acknowledged write is missing.
    async fn check_through(&self, neighbour: &Arc<RuleClient>) -> Result<(), Interruption> {
        let request = requests::open(&self.request.name, READ_WRITE);
        let Response::Create(opened) = perform(neighbour, request).await? else {
            return Err(RuleViolation("a CREATE gets another response".to_owned()).into());
        };
        let is_whole = opened.end_of_file >= self.acknowledged_bytes.load(Ordering::Relaxed);
        expect("that the journal has all acknowledged writes", is_whole, true)?;
        let mut lock = SentRequest::new(neighbour, requests::lock(opened.file_id, 0));
        lock.expect("a conflicting lock", NtStatus::LOCK_NOT_GRANTED).await.map(drop)
    }
}

/// An open that waits because the holder of a lease has not acknowledged its break.
struct PendingBreak {
    holder: Arc<RuleClient>,
    lease_key: Guid,
    contender: SentRequest,
}

impl PendingBreak {
    async fn cause(
        run: &mut RuleRun,
        holder: &Arc<RuleClient>,
        contender: &Arc<RuleClient>,
        name: &str,
    ) -> RuleResult<PendingBreak> {
        let lease_key = run.new_guid();
        let mut request = requests::create(name, READ_WRITE);
        request.requested_oplock_level = OplockLevel::LEASE;
        request.contexts.lease = Some(requests::lease(lease_key, LeaseState::RWH, true));
        holder.open(request).await?;
        let contender = SentRequest::new(contender, requests::open(name, READ_WRITE));
        expect("the state in the break", next_break(holder).await?, Some(LeaseState::RH))?;
        Ok(PendingBreak { holder: Arc::clone(holder), lease_key, contender })
    }

    async fn acknowledge(&mut self) -> Result<(), Interruption> {
        self.contender.expect_waiting("an open that waits for a break").await?;
        expect("a further break", next_break(&self.holder).await?, None)?;
        let state = LeaseBreak { flags: 0, lease_key: self.lease_key, lease_state: LeaseState::RH };
        perform(&self.holder, OplockBreakAcknowledgment::Lease(state)).await?;
        self.contender.expect("an open after its break", NtStatus::SUCCESS).await.map(drop)
    }
}

async fn next_break(client: &RuleClient) -> RuleResult<Option<LeaseState>> {
    match client.next_break().await? {
        Some(OplockBreakResponse::LeaseNotification(sent)) => Ok(Some(sent.new_lease_state)),
        Some(other) => Err(RuleViolation(format!("a notification is {other:?}"))),
        None => Ok(None),
    }
}

pub struct Scene {
    root: String,
    client: Arc<RuleClient>,
    neighbour: Arc<RuleClient>,
    journal: Journal,
    /// The neighbour's open, whose lock the client waits for.
    blocker: FileId,
    waiting_lock: SentRequest,
    breaks: [PendingBreak; 2],
    watch: SentRequest,
    listing: FileId,
    listed_names: Vec<String>,
    /// The ids of the client's opens.
    volatile_ids: BTreeSet<u64>,
}

impl Scene {
    pub async fn set(run: &mut RuleRun, neighbour_node: u64) -> RuleResult<Scene> {
        let mut logon = run.logon_request(&RuleRun::share_name(true));
        logon.floating_address = Some(floating_ip(1));
        if run.cases % 2 == 1 {
            logon.offer.encrypt = true;
            logon.offer.ciphers =
                if run.percent(50) { &[Cipher::Aes128Ccm] } else { &[Cipher::Aes256Gcm] };
        }
        let client = log_on(run, logon).await?;
        let neighbour = log_neighbour_on(run, neighbour_node).await?;
        let root = run.new_name();
        for name in [root.clone(), format!("{root}\\watched"), format!("{root}\\listed")] {
            client.open_briefly(requests::create_directory(&name)).await?;
        }
        let path = |name: &str| format!("{root}\\{name}");
        for number in 0..LISTED_FILES {
            let name = path(&format!("listed\\{number}"));
            client.open_briefly(requests::create(&name, READ_WRITE)).await?;
        }
        let listing = client.open(requests::open(&path("listed"), AccessMask::READ_DATA)).await?;
        let mut listed_names = Vec::new();
        for _ in 0..LISTED_FILES {
            let request = requests::list(listing.file_id, QueryDirectoryFlags::RETURN_SINGLE_ENTRY);
            listed_names.extend(names_in(&client.output_of(request).await?)?);
        }
        let watched = client.open(requests::open(&path("watched"), AccessMask::READ_DATA)).await?;
        let watch = SentRequest::new(&client, requests::watch(watched.file_id, false));
        let blocker = neighbour.open(requests::create(&path("locked"), READ_WRITE)).await?.file_id;
        neighbour.perform(requests::lock(blocker, 0)).await?;
        let blocked = client.open(requests::open(&path("locked"), READ_WRITE)).await?.file_id;
        let waiting_lock =
            SentRequest::new(&client, requests::lock_with(blocked, 0, LockFlags::EXCLUSIVE_LOCK));
        let breaks = [
            PendingBreak::cause(run, &client, &neighbour, &path("held")).await?,
            PendingBreak::cause(run, &neighbour, &client, &path("wanted")).await?,
        ];
        sleep(SETTLE_TIME).await;
        let journal = Journal::start(run, &client, &path("journal")).await?;
        let opens = [listing.file_id, watched.file_id, blocked, journal.file_id];
        Ok(Scene {
            root,
            client,
            neighbour,
            journal,
            blocker,
            waiting_lock,
            breaks,
            watch,
            listing: listing.file_id,
            listed_names,
            volatile_ids: opens.iter().map(|file_id| file_id.volatile).collect(),
        })
    }

    /// Ends each wait, and checks that everything goes on as if nothing had happened.
    pub async fn play_on(&mut self, run: &mut RuleRun) -> Result<(), Interruption> {
        self.journal.is_stopped.store(true, Ordering::Relaxed);
        (&mut self.journal.writer).await.expect("nothing aborts it")?;
        run.record_step(&"new opens");
        for number in 0..2 * LISTED_FILES {
            let request = requests::create(&format!("{}\\{number}", self.root), READ_WRITE);
            let is_new = self.volatile_ids.insert(open(&self.client, request).await?.volatile);
            expect("that a new open has an id of its own", is_new, true)?;
        }
        // A lost neighbour would end the waits.
        self.journal.check_through(&self.neighbour).await?;
        run.record_step(&"the waits");
        self.waiting_lock.expect_waiting("a lock that waits").await?;
        perform(&self.neighbour, requests::lock_with(self.blocker, 0, LockFlags::UNLOCK)).await?;
        self.waiting_lock.expect("a lock after its wait", NtStatus::SUCCESS).await?;
        for pending in &mut self.breaks {
            pending.acknowledge().await?;
        }
        let news = requests::create(&format!("{}\\watched\\news", self.root), READ_WRITE);
        open(&self.neighbour, news).await?;
        let (status, _) = self.watch.response().await?;
        expect_one_of("a watch", status, &[NtStatus::SUCCESS, NtStatus::NOTIFY_ENUM_DIR])?;
        self.finish_listing().await
    }

    async fn finish_listing(&mut self) -> Result<(), Interruption> {
        let request = requests::list(self.listing, QueryDirectoryFlags::NONE);
        if let Response::QueryDirectory(response) = perform(&self.client, request).await? {
            self.listed_names.extend(names_in(&response.output)?);
        }
        let files = (0..LISTED_FILES).map(|number| number.to_string());
        let all = Vec::from_iter([".", ".."].map(str::to_owned).into_iter().chain(files));
        Ok(expect("the whole listing", &self.listed_names, &all)?)
    }

    /// Checks what is promised after a crash: the persistent open can be reclaimed, with its lock and its writes.
    pub async fn check_reconnect(self, run: &mut RuleRun) -> RuleResult {
        run.record_step(&"the reconnect");
        let previous_session = self.client.session.session;
        let logon = LogonRequest { previous_session, ..self.client.logon.clone() };
        let client = log_on(run, logon).await?;
        let mut request = self.journal.request.clone();
        request.contexts.durable_reconnect_v2 =
            request.contexts.durable_request_v2.take().map(|durable| DurableHandleReconnectV2 {
                file_id: self.journal.file_id,
                create_guid: durable.create_guid,
                flags: durable.flags,
            });
        client.open(request).await?;
        let node = run.any_node();
        let neighbour = log_neighbour_on(run, node).await?;
        self.journal.check_through(&neighbour).await.map_err(|interruption| {
            let (Interruption::ConnectionLost(violation) | Interruption::WrongAnswer(violation)) =
                interruption;
            violation
        })
    }
}

async fn log_on(run: &mut RuleRun, logon: LogonRequest) -> RuleResult<Arc<RuleClient>> {
    let mut client = run.log_on(logon).await?;
    client.response_timeout = RESPONSE_TIMEOUT;
    Ok(Arc::new(client))
}

async fn log_neighbour_on(run: &mut RuleRun, node: u64) -> RuleResult<Arc<RuleClient>> {
    let logon = LogonRequest { node, ..run.logon_request(&RuleRun::share_name(true)) };
    log_on(run, logon).await
}

fn names_in(output: &[u8]) -> RuleResult<Vec<String>> {
    let entries = decode_listing(DirectoryClass::Plain, output)
        .map_err(|error| RuleViolation(format!("a listing is invalid: {error}")))?;
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}
