//! Clients that use a few names at random. They create, open, replace, rename and delete files, refuse to share
//! them, hold leases, and leave their opens behind. The expected contents are unknown. But the run must not
//! stall, replicas must agree, and no stale operation may take effect.
//!
//! Such clients never acknowledge some lease breaks. They cancel requests that take long, or send them again.

use std::time::Duration;

use bytes::Bytes;
use holdfast_client::{Exchange, Patience};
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

use super::client::Client;
use super::names::set_info;
use super::reclaim::reconnect;
use super::{Loot, guid};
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
const HELD_MAX: usize = 4;
/// Time after which a client stops waiting, even if the server would wait longer.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// An open of a session. It is lost with the session.
struct Held {
    session: SessionId,
    open: Loot,
}

impl Client {
    /// Uses random names until the faults are over.
    pub(super) async fn quarrel(&mut self) {
        let dir = format!("quarrels-{}", self.around.volume_of(self.id).0);
        let mut held = Vec::<Held>::new();
        let mut left = Vec::new();
        while !self.around.is_calm() && !self.around.recorder.is_over() {
            self.ensure_link().await;
            self.at("quarrelling");
            let session = self.link.as_ref().map(|link| link.session);
            let lost =
                held.extract_if(.., |held| Some(held.session) != session).collect::<Vec<_>>();
            if let Some(lease) = lost.iter().find_map(|lost| lost.open.lease) {
                // Acknowledges a break, as if the client had received it from the node that it lost.
                self.give_up(lease).await;
            }
            left.extend(lost);
            let some = self.later.below(held.len().max(1) as u64) as usize;
            match (self.later.below(20), held.get(some)) {
                (0..9, _) | (_, None) if held.len() < HELD_MAX => {
                    held.extend(self.grab(&dir).await);
                }
                (9..11, Some(one)) => self.delete(one.open.file_id).await,
                (11..13, Some(one)) => {
                    let to = format!("{dir}\\{}", self.some_name().0);
                    self.rename_over(one.open.file_id, to).await;
                }
                (13..15, Some(one)) => self.write_twice(one.open.file_id).await,
                (15, Some(one)) => self.lock_out(one.open.file_id).await,
                (16, _) => self.wander(),
                (17, _) => held.extend(self.take_back(left.pop()).await),
                _ if !held.is_empty() => self.let_go(held.swap_remove(some)).await,
                _ => {}
            }
            let think = Duration::from_millis(self.later.below(60));
            self.think(think).await;
        }
        for one in held {
            self.let_go(one).await;
        }
    }

    fn some_name(&mut self) -> (&'static str, bool) {
        NAMES[self.later.below(NAMES.len() as u64) as usize]
    }

    /// Opens a random name with random options.
    async fn grab(&mut self, dir: &str) -> Option<Held> {
        let (name, directory) = match self.later.percent(10) {
            true => (dir.to_owned(), true),
            false => {
                let (name, directory) = self.some_name();
                (format!("{dir}\\{name}"), directory)
            }
        };
        let lease = self.later.percent(70).then(|| guid(&mut self.later));
        if let Some(key) = lease
            && self.later.percent(70)
        {
            // The client acknowledges breaks of these leases only.
            self.leases.lock().expect(key);
        }
        let request = self.grabbing(name, directory, lease);
        let answered = match self.later.below(10) {
            // Only without a lease: a late response would contain an old state of it.
            0 if lease.is_none() => self.ask_twice(&request).await,
            1 => self.ask_elsewhere(&request).await,
            _ => {
                let patience = self.little_patience();
                self.ask(request.clone(), false, patience).await.ok()
            }
        };
        let session = self.link.as_ref().map(|link| link.session);
        let Some((NtStatus::SUCCESS, Response::Create(response))) = answered else {
            self.forget_lease(lease);
            return None;
        };
        let promise = response.contexts.durable_v2;
        let open = Loot {
            volume: self.around.volume_of(self.id),
            file: request.name,
            file_id: response.file_id,
            create_guid: request
                .contexts
                .durable_request_v2
                .map_or_else(Default::default, |asked| asked.create_guid),
            promised: promise
                .is_some_and(|promise| promise.flags.contains(DurableHandleFlags::PERSISTENT)),
            lease,
        };
        Some(Held { session: session?, open })
    }

    /// If the request has to wait at the node, leaves the node and repeats the request at another one.
    async fn ask_elsewhere(&mut self, request: &CreateRequest) -> Option<(NtStatus, Response)> {
        if self.around.plan.extras.half_open
            && let Some(link) = &self.link
        {
            link.connection.abandon();
        }
        let pending = Duration::from_millis(self.later.below(60));
        let patience = Patience { pending, cancel: false, ..self.patience() };
        if let Ok(answer) = self.ask(request.clone(), false, patience).await {
            return Some(answer);
        }
        if self.id.0.is_multiple_of(2) {
            // Half of the clients do not send PreviousSessionId. The old session then continues with its
            // request.
            self.previous = SessionId(0);
        }
        self.ensure_link().await;
        let patience = self.little_patience();
        self.ask(request.clone(), true, patience).await.ok()
    }

    fn grabbing(
        &mut self,
        name: String,
        directory: bool,
        lease: Option<LeaseKey>,
    ) -> CreateRequest {
        let reads = AccessMask::FILE_GENERIC_READ | AccessMask::DELETE;
        let all = reads | AccessMask::FILE_GENERIC_WRITE;
        let deletes = self.later.percent(20);
        let kind = match directory {
            true => CreateOptions::DIRECTORY_FILE,
            false => CreateOptions::NON_DIRECTORY_FILE,
        };
        let replaces = !directory && self.later.percent(25);
        let persistent = self.later.percent(50);
        let plain = self.around.plan.extras.delegation.is_some() && self.later.percent(50);
        CreateRequest {
            requested_oplock_level: match lease {
                Some(_) => OplockLevel::LEASE,
                None => OplockLevel::NONE,
            },
            desired_access: if self.later.percent(50) { all } else { reads },
            share_access: match self.later.percent(70) {
                true => ShareAccess::READ | ShareAccess::WRITE | ShareAccess::DELETE,
                false => ShareAccess(self.later.below(8) as u32),
            },
            create_disposition: match replaces {
                true => CreateDisposition::OVERWRITE_IF,
                false => CreateDisposition::OPEN_IF,
            },
            create_options: if deletes { kind | CreateOptions::DELETE_ON_CLOSE } else { kind },
            name,
            contexts: CreateContexts {
                durable_request_v2: (!plain).then(|| DurableHandleRequestV2 {
                    timeout: self.around.plan.handle_timeout_millis,
                    flags: match persistent {
                        true => DurableHandleFlags::PERSISTENT,
                        false => DurableHandleFlags::NONE,
                    },
                    create_guid: guid(&mut self.later),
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

    fn limited_patience(&self) -> Patience {
        let usual = self.patience();
        Patience { pending: usual.pending.min(WAIT_MAX), cancel: true, ..usual }
    }

    /// A patience that often cancels a waiting request early.
    fn little_patience(&mut self) -> Patience {
        let limited = self.limited_patience();
        let pending = match self.later.percent(30) {
            true => Duration::from_millis(self.later.below(400)),
            false => limited.pending,
        };
        Patience { pending, ..limited }
    }

    /// Sends a request twice within a short time. The second one is marked as a replay.
    async fn ask_twice(
        &mut self,
        request: &(impl Into<Request> + Clone),
    ) -> Option<(NtStatus, Response)> {
        let link = self.link.as_ref()?;
        let request: Request = request.clone().into();
        let envelope = |replay: bool| Envelope {
            session: link.session,
            tree: link.tree,
            channel_sequence: self.channel_sequence.wrapping_add(u16::from(replay)),
            replay,
        };
        let between = Duration::from_micros(self.later.below(20_000));
        let patience = Patience { pending: WAIT_MAX, cancel: true, ..self.patience() };
        let second = async {
            sleep(between).await;
            link.connection.ask(&request, envelope(true), patience).await
        };
        let (first, second) =
            tokio::join!(link.connection.ask(&request, envelope(false), patience), second);
        self.channel_sequence = self.channel_sequence.wrapping_add(1);
        let answers = [first, second].into_iter().flatten();
        answers.min_by_key(|(status, _)| *status != NtStatus::SUCCESS)
    }

    async fn write_twice(&mut self, file_id: FileId) {
        // Zeros, which read like a block that was never written.
        let data = Bytes::from_static(&[0; 512]);
        self.ask_twice(&WriteRequest { file_id, data, ..WriteRequest::default() }).await;
    }

    async fn delete(&mut self, file_id: FileId) {
        let doomed = FileDispositionInformation { delete_pending: self.later.percent(80) };
        self.set(file_id, FileInformationClass::DISPOSITION, doomed.to_bytes()).await;
    }

    async fn rename_over(&mut self, file_id: FileId, to: String) {
        let replace_if_exists = self.later.percent(70);
        let name = FileRenameInformation {
            name: to,
            replace_if_exists,
            ..FileRenameInformation::default()
        };
        self.set(file_id, FileInformationClass::RENAME, name.to_bytes()).await;
    }

    async fn set(&mut self, file_id: FileId, class: FileInformationClass, buffer: Bytes) {
        let request = set_info(file_id, class, buffer);
        let patience = self.little_patience();
        // The result does not matter, because other clients change the same names.
        let _ = self.ask(request, false, patience).await;
    }

    async fn lock_out(&mut self, file_id: FileId) {
        let element = LockElement { offset: 0, length: 512, flags: LockFlags::EXCLUSIVE_LOCK };
        let request = LockRequest { file_id, locks: vec![element], ..LockRequest::default() };
        let patience = self.little_patience();
        let _ = self.ask(request, false, patience).await;
    }

    /// Acknowledges a break of the lease, although the server may not have sent one.
    async fn give_up(&mut self, lease_key: LeaseKey) {
        let kept = LeaseBreak { flags: 0, lease_key, lease_state: LeaseState::NONE };
        let kept = OplockBreakAcknowledgment::Lease(kept);
        let _ = self.ask(kept, false, self.limited_patience()).await;
    }

    /// Reclaims an open that the client left behind. The server may still keep it at another node.
    async fn take_back(&mut self, left: Option<Held>) -> Option<Held> {
        let Held { open, .. } = left?;
        let session = self.link.as_ref()?.session;
        let lease = open.lease.map(|key| (key, LeaseState::RH, self.leases.lock().epoch(key)));
        let request = reconnect(&open, lease);
        let asked = match lease.is_none() && self.later.percent(50) {
            true => self.ask_twice(&request).await,
            false => self.ask(request, false, self.limited_patience()).await.ok(),
        };
        let Some((NtStatus::SUCCESS, Response::Create(response))) = asked else {
            self.forget_lease(open.lease);
            return None;
        };
        Some(Held { session, open: Loot { file_id: response.file_id, ..open } })
    }

    async fn let_go(&mut self, held: Held) {
        let request = CloseRequest { file_id: held.open.file_id, ..CloseRequest::default() };
        let _ = self.ask(request, false, self.limited_patience()).await;
        self.forget_lease(held.open.lease);
    }

    fn forget_lease(&self, lease: Option<LeaseKey>) {
        if let Some(key) = lease {
            self.leases.lock().forget(key);
            self.tell(ClientEvent::LeaseGone { key });
        }
    }
}
