//! CREATE, and its replay after a lost response.

use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, CreateResponse, Response};
use holdfast_proto::types::{
    AccessMask, CreateAction, CreateDisposition, CreateOptions, LeaseState, OplockLevel,
    ShareAccess,
};
use tokio::time::Instant;

use super::super::history::{ClientEvent, HandleId, OperationKind};
use super::handle::{AttemptTimes, ClientHandle, HandlePurpose};
use super::worker::WorkloadClient;

const ACCESS: AccessMask =
    AccessMask(AccessMask::FILE_GENERIC_READ.0 | AccessMask::FILE_GENERIC_WRITE.0);

const SHARE_ALL: ShareAccess =
    ShareAccess(ShareAccess::READ.0 | ShareAccess::WRITE.0 | ShareAccess::DELETE.0);

impl WorkloadClient {
    /// Opens a file persistently and creates it if needed. Asks for `lease` unless it is empty. None if the
    /// server refuses.
    pub(super) async fn open(
        &mut self,
        file: String,
        purpose: HandlePurpose,
        lease: LeaseState,
    ) -> Option<HandleId> {
        self.set_step(format!("opening {file}"));
        let id = self.workload.allocate_handle_id();
        let create_guid = self.random.guid();
        let key = (!lease.is_empty()).then(|| self.random.guid());
        if let Some(key) = key {
            self.leases.lock().register(key);
        }
        let handle = ClientHandle {
            id,
            purpose,
            file,
            create_guid,
            lease: key,
            file_id: None,
            attached: false,
            closing: false,
            locks: Default::default(),
            lock_numbers: Default::default(),
        };
        self.handles.insert(id, handle);
        match self.create(id, lease).await {
            true => Some(id),
            false => {
                self.remove_handle(id);
                None
            }
        }
    }

    /// Returns true if the CREATE was carried out.
    async fn create(&mut self, id: HandleId, lease: LeaseState) -> bool {
        let started_at = Instant::now();
        let invoked = self.now();
        let mut sent_before = false;
        loop {
            self.ensure_connected().await;
            let Some(request) = self.create_request(id, lease) else { return false };
            let file = request.name.clone();
            let exclusive = request.create_disposition == CreateDisposition::CREATE;
            let attempt = AttemptTimes { invoked, sent: self.now() };
            match self.send_or_replay(request, sent_before, self.timeouts()).await {
                Err(_) => sent_before = true,
                Ok((NtStatus::SUCCESS, Response::Create(response))) => {
                    self.on_created(id, &response, exclusive, sent_before);
                    self.record_response(id, OperationKind::Create, attempt);
                    return true;
                }
                Ok((status, _)) => {
                    if exclusive && status == NtStatus::OBJECT_NAME_COLLISION {
                        self.record(ClientEvent::NotCreated { file, answer: status.to_string() });
                        return false;
                    }
                    if !status.is_not_now() {
                        self.record_bad_response(format!(
                            "the CREATE of {file} is answered by {status}"
                        ));
                        return false;
                    }
                }
            }
            // A CREATE that may have taken effect is repeated until its outcome is known.
            if !self.may_retry(started_at) {
                self.record_bad_response(format!("the CREATE of {file} is never answered"));
                return false;
            }
            self.pause_before_retry().await;
        }
    }

    fn create_request(&self, id: HandleId, lease: LeaseState) -> Option<CreateRequest> {
        let handle = self.handles.get(&id)?;
        let lease = handle.lease.map(|lease_key| LeaseContext {
            lease_key,
            lease_state: lease,
            flags: LeaseFlags::NONE,
            v2: Some(LeaseV2::default()),
        });
        let disposition = match handle.purpose {
            HandlePurpose::Created => CreateDisposition::CREATE,
            _ => CreateDisposition::OPEN_IF,
        };
        Some(CreateRequest {
            requested_oplock_level: match lease {
                Some(_) => OplockLevel::LEASE,
                None => OplockLevel::NONE,
            },
            desired_access: ACCESS,
            share_access: SHARE_ALL,
            create_disposition: disposition,
            create_options: CreateOptions::NON_DIRECTORY_FILE,
            name: handle.file.clone(),
            contexts: CreateContexts {
                durable_request_v2: Some(DurableHandleRequestV2 {
                    timeout: self.durable_timeout_ms,
                    flags: DurableHandleFlags::PERSISTENT,
                    create_guid: handle.create_guid,
                }),
                lease,
                ..CreateContexts::default()
            },
            ..CreateRequest::default()
        })
    }

    fn on_created(
        &mut self,
        id: HandleId,
        response: &CreateResponse,
        exclusive: bool,
        replayed: bool,
    ) {
        let Some(handle) = self.handles.get_mut(&id) else { return };
        handle.file_id = Some(response.file_id);
        handle.attached = true;
        let persistent = response
            .contexts
            .durable_v2
            .is_some_and(|granted| granted.flags.contains(DurableHandleFlags::PERSISTENT));
        let file = handle.file.clone();
        let open = response.file_id.persistent;
        if exclusive && response.create_action != CreateAction::Created {
            let answer = format!("the action {:?}", response.create_action);
            self.record(ClientEvent::NotCreated { file: file.clone(), answer });
        }
        self.record(ClientEvent::Opened { handle: id, file, open, persistent, replayed });
    }
}
