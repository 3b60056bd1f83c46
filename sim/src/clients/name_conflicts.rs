//! Clients that use a few names at random. They create, open, replace, rename and delete files, refuse to share
//! them, hold leases, and leave their opens behind. The expected contents are unknown. But the run must not
//! stall, replicas must agree, and no stale operation may take effect.
//!
//! Such clients never acknowledge some lease breaks. They cancel requests that take long, or send them again.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::{ResponseTimeouts, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileDispositionInformation, FileRenameInformation};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::lock::{LockElement, LockFlags};
use holdfast_proto::msg::oplock_break::{LeaseBreak, OplockBreakAcknowledgment};
use holdfast_proto::msg::{
    CloseRequest, CreateContexts, CreateRequest, Envelope, LockRequest, Request, Response,
    WriteRequest,
};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, CreateOptions, FileId, LeaseKey, LeaseState, OplockLevel,
    SessionId, ShareAccess,
};
use tokio::time::sleep;

use super::client::SimClient;
use super::names::set_info;
use super::reclaim::reconnect_request;
use super::{ReclaimInfo, random_guid};
use crate::event::ClientEvent;

/// Names that the clients use. With `true`, the name is a directory.
const NAMES: [(&str, bool); 7] = [
    ("a", false),
    ("b", false),
    ("a:s", false),
    ("d", true),
    ("e", true),
    ("d\\a", false),
    ("d\\a:s", false),
];
/// Maximum number of opens of one client.
const OPENS_MAX: usize = 4;
/// Time after which a client stops waiting, even if the server would wait longer.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// An open of a session. It is lost with the session.
struct SessionOpen {
    session: SessionId,
    open: ReclaimInfo,
}

impl SimClient {
    /// Uses random names until the faults are over.
    pub(super) async fn run_name_conflicts(&mut self) {
        let dir = format!("quarrels-{}", self.context.volume_of(self.id).0);
        let mut opens = Vec::<SessionOpen>::new();
        let mut abandoned = Vec::new();
        while !self.context.have_faults_ended() && !self.context.recorder.has_violation() {
            self.ensure_connected().await;
            self.set_activity("quarrelling");
            let session = self.session.as_ref().map(|current| current.session);
            let lost =
                opens.extract_if(.., |open| Some(open.session) != session).collect::<Vec<_>>();
            if let Some(lease) = lost.iter().find_map(|lost| lost.open.lease) {
                // Acknowledges a break, as if the client had received it from the node that it lost.
                self.acknowledge_unrequested(lease).await;
            }
            abandoned.extend(lost);
            let index = self.extra_random.below(opens.len().max(1) as u64) as usize;
            match (self.extra_random.below(20), opens.get(index)) {
                (0..9, _) | (_, None) if opens.len() < OPENS_MAX => {
                    opens.extend(self.open_random_name(&dir).await);
                }
                (9..11, Some(chosen)) => self.delete(chosen.open.file_id).await,
                (11..13, Some(chosen)) => {
                    let to = format!("{dir}\\{}", self.random_name().0);
                    self.rename_over(chosen.open.file_id, to).await;
                }
                (13..15, Some(chosen)) => self.write_twice(chosen.open.file_id).await,
                (15, Some(chosen)) => self.lock_first_block(chosen.open.file_id).await,
                (16, _) => self.switch_node(),
                (17, _) => opens.extend(self.reclaim_abandoned(abandoned.pop()).await),
                _ if !opens.is_empty() => self.close_open(opens.swap_remove(index)).await,
                _ => {}
            }
            let think = Duration::from_millis(self.extra_random.below(60));
            self.think(think).await;
        }
        for open in opens {
            self.close_open(open).await;
        }
    }

    fn random_name(&mut self) -> (&'static str, bool) {
        NAMES[self.extra_random.below(NAMES.len() as u64) as usize]
    }

    /// Opens a random name with random options.
    async fn open_random_name(&mut self, dir: &str) -> Option<SessionOpen> {
        let (name, directory) = match self.extra_random.percent(10) {
            true => (dir.to_owned(), true),
            false => {
                let (name, directory) = self.random_name();
                (format!("{dir}\\{name}"), directory)
            }
        };
        let lease = self.extra_random.percent(70).then(|| random_guid(&mut self.extra_random));
        if let Some(key) = lease
            && self.extra_random.percent(70)
        {
            // The client acknowledges breaks of these leases only.
            self.leases.lock().expect_grant(key);
        }
        let request = self.random_create_request(name, directory, lease);
        let result = match self.extra_random.below(10) {
            // Only without a lease: a late response would contain an old state of it.
            0 if lease.is_none() => self.request_with_replay(&request).await,
            1 => self.request_with_failover(&request).await,
            _ => {
                let timeouts = self.short_timeouts();
                self.request(request.clone(), timeouts).await.ok()
            }
        };
        let session = self.session.as_ref().map(|current| current.session);
        let Some((NtStatus::SUCCESS, Response::Create(response))) = result else {
            self.forget_lease(lease);
            return None;
        };
        let durability = response.contexts.durable_v2;
        let open = ReclaimInfo {
            volume: self.context.volume_of(self.id),
            file: request.name,
            file_id: response.file_id,
            create_guid: request
                .contexts
                .durable_request_v2
                .map_or_else(Default::default, |durable| durable.create_guid),
            is_persistent: durability.is_some_and(|durability| {
                durability.flags.contains(DurableHandleFlags::PERSISTENT)
            }),
            lease,
        };
        Some(SessionOpen { session: session?, open })
    }

    /// If the request has to wait at the node, leaves the node and repeats the request at another one.
    async fn request_with_failover(
        &mut self,
        request: &CreateRequest,
    ) -> Option<(NtStatus, Response)> {
        if self.context.plan.options.half_open
            && let Some(current) = &self.session
        {
            current.connection.leave_half_open();
        }
        let after_interim = Duration::from_millis(self.extra_random.below(60));
        let timeouts =
            ResponseTimeouts { after_interim, cancel_on_timeout: false, ..self.timeouts() };
        if let Ok(response) = self.request(request.clone(), timeouts).await {
            return Some(response);
        }
        if self.id.0.is_multiple_of(2) {
            // Half of the clients do not send PreviousSessionId. The old session then continues with its
            // request.
            self.previous_session = SessionId(0);
        }
        self.ensure_connected().await;
        let timeouts = self.short_timeouts();
        let replay = true;
        self.request_or_replay(request.clone(), replay, timeouts).await.ok()
    }

    fn random_create_request(
        &mut self,
        name: String,
        directory: bool,
        lease: Option<LeaseKey>,
    ) -> CreateRequest {
        let reads = AccessMask::FILE_GENERIC_READ | AccessMask::DELETE;
        let all = reads | AccessMask::FILE_GENERIC_WRITE;
        let delete_on_close = self.extra_random.percent(20);
        let kind = match directory {
            true => CreateOptions::DIRECTORY_FILE,
            false => CreateOptions::NON_DIRECTORY_FILE,
        };
        let replaces = !directory && self.extra_random.percent(25);
        let persistent = self.extra_random.percent(50);
        let volatile =
            self.context.plan.options.delegation.is_some() && self.extra_random.percent(50);
        CreateRequest {
            requested_oplock_level: match lease {
                Some(_) => OplockLevel::LEASE,
                None => OplockLevel::NONE,
            },
            desired_access: if self.extra_random.percent(50) { all } else { reads },
            share_access: match self.extra_random.percent(70) {
                true => ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
                false => ShareAccess(self.extra_random.below(8) as u32),
            },
            create_disposition: match replaces {
                true => CreateDisposition::OVERWRITE_IF,
                false => CreateDisposition::OPEN_IF,
            },
            create_options: if delete_on_close {
                kind | CreateOptions::DELETE_ON_CLOSE
            } else {
                kind
            },
            name,
            contexts: CreateContexts {
                durable_request_v2: (!volatile).then(|| DurableHandleRequestV2 {
                    timeout: self.context.plan.handle_timeout_millis,
                    flags: match persistent {
                        true => DurableHandleFlags::PERSISTENT,
                        false => DurableHandleFlags::NONE,
                    },
                    create_guid: random_guid(&mut self.extra_random),
                }),
                lease: lease.map(|lease_key| LeaseContext {
                    lease_key,
                    lease_state: if directory { LeaseState::RH } else { LeaseState::RWH },
                    flags: LeaseFlags::NONE,
                    v2: Some(LeaseV2::default()),
                }),
                ..CreateContexts::default()
            },
            ..CreateRequest::default()
        }
    }

    fn capped_timeouts(&self) -> ResponseTimeouts {
        let defaults = self.timeouts();
        ResponseTimeouts {
            after_interim: defaults.after_interim.min(WAIT_MAX),
            cancel_on_timeout: true,
            ..defaults
        }
    }

    /// Timeouts so short that they often cancel a waiting request.
    fn short_timeouts(&mut self) -> ResponseTimeouts {
        let limited = self.capped_timeouts();
        let after_interim = match self.extra_random.percent(30) {
            true => Duration::from_millis(self.extra_random.below(400)),
            false => limited.after_interim,
        };
        ResponseTimeouts { after_interim, ..limited }
    }

    /// Sends a request twice within a short time. The second one is marked as a replay.
    async fn request_with_replay(
        &mut self,
        request: &(impl Into<Request> + Clone),
    ) -> Option<(NtStatus, Response)> {
        let current = self.session.as_ref()?;
        let request: Request = request.clone().into();
        let envelope = |replay: bool| Envelope {
            session: current.session,
            tree: current.tree,
            channel_sequence: self.channel_sequence.wrapping_add(u16::from(replay)),
            replay,
        };
        let delay = Duration::from_micros(self.extra_random.below(20_000));
        let timeouts = ResponseTimeouts {
            after_interim: WAIT_MAX,
            cancel_on_timeout: true,
            ..self.timeouts()
        };
        let second = async {
            sleep(delay).await;
            current.connection.request(&request, envelope(true), timeouts).await
        };
        let (first, second) =
            tokio::join!(current.connection.request(&request, envelope(false), timeouts), second);
        self.channel_sequence = self.channel_sequence.wrapping_add(1);
        let responses = [first, second].into_iter().flatten();
        responses.min_by_key(|(status, _)| *status != NtStatus::SUCCESS)
    }

    async fn write_twice(&mut self, file_id: FileId) {
        // Zeros, which read like a block that was never written.
        let data = Bytes::from_static(&[0; 512]);
        self.request_with_replay(&WriteRequest { file_id, data, ..WriteRequest::default() }).await;
    }

    async fn delete(&mut self, file_id: FileId) {
        let disposition =
            FileDispositionInformation { delete_pending: self.extra_random.percent(80) };
        self.set_file_info(file_id, FileInformationClass::DISPOSITION, disposition.to_bytes())
            .await;
    }

    async fn rename_over(&mut self, file_id: FileId, to: String) {
        let replace_if_exists = self.extra_random.percent(70);
        let name = FileRenameInformation {
            name: to,
            replace_if_exists,
            ..FileRenameInformation::default()
        };
        self.set_file_info(file_id, FileInformationClass::RENAME, name.to_bytes()).await;
    }

    async fn set_file_info(&mut self, file_id: FileId, class: FileInformationClass, buffer: Bytes) {
        let request = set_info(file_id, class, buffer);
        let timeouts = self.short_timeouts();
        // The result does not matter, because other clients change the same names.
        let _ = self.request(request, timeouts).await;
    }

    async fn lock_first_block(&mut self, file_id: FileId) {
        let element = LockElement { offset: 0, length: 512, flags: LockFlags::EXCLUSIVE_LOCK };
        let request = LockRequest { file_id, locks: vec![element], ..LockRequest::default() };
        let timeouts = self.short_timeouts();
        let _ = self.request(request, timeouts).await;
    }

    /// Acknowledges a break of the lease, although the server may not have sent one.
    async fn acknowledge_unrequested(&mut self, lease_key: LeaseKey) {
        let acknowledgement = LeaseBreak { flags: 0, lease_key, lease_state: LeaseState::NONE };
        let acknowledgement = OplockBreakAcknowledgment::Lease(acknowledgement);
        let _ = self.request(acknowledgement, self.capped_timeouts()).await;
    }

    /// Reclaims an open that the client left behind. The server may still keep it at another node.
    async fn reclaim_abandoned(&mut self, abandoned: Option<SessionOpen>) -> Option<SessionOpen> {
        let SessionOpen { open, .. } = abandoned?;
        let session = self.session.as_ref()?.session;
        let lease = open.lease.map(|key| (key, LeaseState::RH, self.leases.lock().epoch(key)));
        let request = reconnect_request(&open, lease);
        let result = match lease.is_none() && self.extra_random.percent(50) {
            true => self.request_with_replay(&request).await,
            false => self.request(request, self.capped_timeouts()).await.ok(),
        };
        let Some((NtStatus::SUCCESS, Response::Create(response))) = result else {
            self.forget_lease(open.lease);
            return None;
        };
        Some(SessionOpen { session, open: ReclaimInfo { file_id: response.file_id, ..open } })
    }

    async fn close_open(&mut self, owned: SessionOpen) {
        let request = CloseRequest { file_id: owned.open.file_id, ..CloseRequest::default() };
        let _ = self.request(request, self.capped_timeouts()).await;
        self.forget_lease(owned.open.lease);
    }

    fn forget_lease(&self, lease: Option<LeaseKey>) {
        if let Some(key) = lease {
            self.leases.lock().forget(key);
            self.record(ClientEvent::LeaseGone { key });
        }
    }
}
