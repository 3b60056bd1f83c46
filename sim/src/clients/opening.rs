//! CREATE, and its replay after a lost response.

use holdfast_cluster::sometimes;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::create::{
    DurableHandleFlags, DurableHandleRequestV2, LeaseContext, LeaseFlags, LeaseV2,
};
use holdfast_proto::msg::{CreateContexts, CreateRequest, CreateResponse, Response};
use holdfast_proto::types::{
    CreateAction, CreateDisposition, CreateGuid, LeaseKey, LeaseState, OpenId, OplockLevel,
};
use std::time::Duration;
use tokio::time::Instant;

use super::client::SimClient;
use super::handle::{ClientHandle, OpenSpec};
use super::{ReclaimInfo, random_guid};
use crate::event::{ClientEvent, SimHandleId};

impl SimClient {
    /// Opens or creates a file. None if the server refuses or the outcome is unknown.
    pub(super) async fn open(&mut self, file: String, spec: OpenSpec) -> Option<SimHandleId> {
        self.set_activity("opening");
        let id = self.context.new_handle_id();
        let workload = self.context.plan.workload;
        let leased = self.random.percent(workload.lease_percent);
        let lease = leased.then(|| random_guid(&mut self.random));
        // An application's open is closed when the application moves. The client gets no notice that its lease
        // has ended with it.
        let lease = lease.filter(|_| spec.application.is_none());
        let volatile = self.context.plan.options.delegation.is_some()
            && spec.application.is_none()
            && self.extra_random.percent(70);
        let spec = OpenSpec { volatile, ..spec };
        let create_guid = random_guid(&mut self.random);
        let handle = self.new_handle(id, file, spec, (create_guid, lease));
        let state = match self.random.percent(workload.write_lease_percent) {
            true if !spec.directory => LeaseState::RWH,
            _ => LeaseState::RH,
        };
        if let Some(key) = lease {
            self.leases.lock().expect_grant(key);
        }
        self.register_and_create(handle, state).await
    }

    /// Opens a file a second time under the same lease, as Linux does.
    pub(super) async fn open_again(&mut self, id: SimHandleId) -> Option<SimHandleId> {
        self.set_activity("opening again");
        let handle = self.handles.get(&id)?;
        let file = handle.file.clone();
        let lease = handle.lease?;
        let create_guid = random_guid(&mut self.extra_random);
        let id = self.context.new_handle_id();
        let handle = self.new_handle(id, file, OpenSpec::default(), (create_guid, Some(lease)));
        self.register_and_create(handle, LeaseState::RWH).await
    }

    fn new_handle(
        &self,
        id: SimHandleId,
        file: String,
        spec: OpenSpec,
        (create_guid, lease): (CreateGuid, Option<LeaseKey>),
    ) -> ClientHandle {
        ClientHandle {
            id,
            file,
            spec,
            create_guid,
            lease,
            created_at: self.context.recorder.now(),
            file_id: None,
            is_attached: false,
            node: 0,
            visited_nodes: Default::default(),
            is_persistent: false,
            is_closing: false,
            confirmed_at: self.context.recorder.now(),
            locks: Default::default(),
            lock_sequences: Default::default(),
        }
    }

    async fn register_and_create(
        &mut self,
        handle: ClientHandle,
        lease: LeaseState,
    ) -> Option<SimHandleId> {
        let id = handle.id;
        let file = handle.file.clone();
        let exclusive = handle.spec.create_new;
        if handle.lease.is_some() {
            // Whether a lease is broken for this open is unknown here. It is enough that this is possible.
            self.context.propose_hot_file(self.context.volume_of(self.id), &file);
        }
        self.handles.insert(id, handle);
        self.record(ClientEvent::CreateInvoked { handle: id, file, exclusive });
        match self.create(id, lease).await {
            true => Some(id),
            false => {
                self.forget_handle(id);
                None
            }
        }
    }

    /// Returns true if the CREATE was carried out.
    async fn create(&mut self, id: SimHandleId, lease: LeaseState) -> bool {
        let started_at = Instant::now();
        let mut sent_before = false;
        loop {
            self.ensure_connected().await;
            let Some(request) = self.create_request(id, lease) else { return false };
            let sent = self.context.recorder.now();
            match self.request_or_replay(request, sent_before, self.timeouts()).await {
                Err(_) => sent_before = true,
                Ok((NtStatus::SUCCESS, Response::Create(response))) => {
                    sometimes!("create_answered_at_its_second_sending", sent_before);
                    self.on_created(id, &response, sent, sent_before);
                    return true;
                }
                Ok((status, _)) => {
                    let spec = self.handles.get(&id).map(|handle| handle.spec).unwrap_or_default();
                    let exclusive = spec.create_new;
                    if spec.disposition() == CreateDisposition::OPEN
                        && status == NtStatus::OBJECT_NAME_NOT_FOUND
                        && !sent_before
                    {
                        self.report_not_found(id);
                    }
                    if status == NtStatus::SHARING_VIOLATION && !spec.unshared {
                        // Every client that uses such files shares them with all others.
                        let description = "a CREATE that shares all is refused for its share mode";
                        self.record(ClientEvent::BadResponse {
                            description: description.to_owned(),
                        });
                    }
                    if exclusive && status == NtStatus::OBJECT_NAME_COLLISION {
                        // Without a CreateGuid, the server cannot know that the first sending made the file.
                        if !(spec.volatile && sent_before) {
                            self.report_not_created(id, status.to_string());
                        }
                        return false;
                    }
                    // A CREATE that may have taken effect is repeated until its outcome is known.
                    let is_outcome_known = !sent_before && !exclusive;
                    // An open that another client has abandoned keeps the file for up to some minutes.
                    let is_held_by_absent_client =
                        status == NtStatus::FILE_NOT_AVAILABLE && !exclusive;
                    let gives_up = is_outcome_known
                        || is_held_by_absent_client && self.context.have_faults_ended();
                    if !status.is_not_now() || gives_up || !self.may_retry(started_at) {
                        return false;
                    }
                }
            }
            if !self.may_retry(started_at) {
                return false;
            }
            self.pause_before_retry().await;
        }
    }

    /// Reports a CREATE that did not create its file. If the first response was lost, the server keeps the open
    /// only for the usual timeout. After that, the replay is an ordinary CREATE.
    fn report_not_created(&self, id: SimHandleId, response: String) {
        let handle_timeout =
            Duration::from_millis(u64::from(self.context.plan.handle_timeout_millis));
        if let Some(handle) = self.handles.get(&id)
            && self.context.recorder.now().saturating_sub(handle.created_at)
                < handle_timeout * 98 / 100
        {
            let file = handle.file.clone();
            self.record(ClientEvent::NotCreated { handle: id, file, response });
        }
    }

    /// Reports a missing file. Files that are opened this way exist, and only this client removes them.
    fn report_not_found(&self, id: SimHandleId) {
        if let Some(handle) = self.handles.get(&id) {
            let description = format!("{} is there, and is not found", handle.file);
            self.record(ClientEvent::BadResponse { description });
        }
    }

    fn create_request(&self, id: SimHandleId, lease: LeaseState) -> Option<CreateRequest> {
        let handle = self.handles.get(&id)?;
        let application = handle.spec.application;
        let parent = self.directory_lease(&handle.file);
        let lease = handle.lease.map(|lease_key| LeaseContext {
            lease_key,
            lease_state: lease,
            flags: match parent {
                Some(_) => LeaseFlags::PARENT_LEASE_KEY_SET,
                None => LeaseFlags::NONE,
            },
            v2: Some(LeaseV2 {
                parent_lease_key: parent.unwrap_or_default(),
                ..LeaseV2::default()
            }),
        });
        Some(CreateRequest {
            requested_oplock_level: match lease {
                Some(_) => OplockLevel::LEASE,
                None => OplockLevel::NONE,
            },
            desired_access: handle.spec.access(),
            share_access: handle.spec.share(),
            create_disposition: handle.spec.disposition(),
            create_options: handle.spec.options(),
            name: handle.file.clone(),
            contexts: CreateContexts {
                durable_request_v2: (!handle.spec.volatile).then(|| DurableHandleRequestV2 {
                    timeout: self.context.plan.handle_timeout_millis,
                    flags: DurableHandleFlags::PERSISTENT,
                    create_guid: handle.create_guid,
                }),
                lease,
                app_instance_id: application.map(|(id, _)| id),
                app_instance_version: application.and_then(|(_, version)| version),
                ..CreateContexts::default()
            },
            ..CreateRequest::default()
        })
    }

    fn on_created(
        &mut self,
        id: SimHandleId,
        response: &CreateResponse,
        sent: crate::event::SimTime,
        replayed: bool,
    ) {
        let node = self.current_node();
        let Some(handle) = self.handles.get_mut(&id) else { return };
        handle.file_id = Some(response.file_id);
        handle.is_attached = true;
        handle.node = node;
        handle.visited_nodes.insert(node);
        handle.confirmed_at = sent;
        let durability = response.contexts.durable_v2;
        handle.is_persistent = durability
            .is_some_and(|durability| durability.flags.contains(DurableHandleFlags::PERSISTENT));
        let timeout =
            durability.map(|durability| Duration::from_millis(u64::from(durability.timeout)));
        let file = handle.file.clone();
        let spec = handle.spec;
        let invoked = handle.created_at;
        // An application's open may be closed earlier, when the application moves.
        let timeout = timeout.filter(|_| handle.is_persistent && spec.application.is_none());
        let lease = handle.lease;
        let reclaim_info = ReclaimInfo::of(handle, self.context.volume_of(self.id));
        self.context.publish_open(reclaim_info);
        let open = OpenId(response.file_id.persistent);
        self.record(ClientEvent::Opened { handle: id, open, file: file.clone(), timeout, lease });
        if spec.unshared {
            self.record(ClientEvent::OpenedUnshared { handle: id, file, invoked });
        }
        if replayed {
            self.record(ClientEvent::Replayed { handle: id });
        }
        if spec.create_new && response.create_action != CreateAction::Created {
            self.report_not_created(id, format!("the action {:?}", response.create_action));
        }
        (self.context.on_operation_done)();
    }
}
