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

use super::client::Client;
use super::handle::{Handle, How};
use super::{Loot, guid};
use crate::event::{ClientEvent, HandleId};

impl Client {
    /// Opens or creates a file. None if the server refuses or the outcome is unknown.
    pub(super) async fn open(&mut self, file: String, how: How) -> Option<HandleId> {
        self.at("opening");
        let id = self.around.handle_id();
        let workload = self.around.plan.workload;
        let leased = self.random.percent(workload.lease_percent);
        let lease = leased.then(|| guid(&mut self.random));
        // An application's open is closed when the application moves. The client gets no notice that its lease
        // has ended with it.
        let lease = lease.filter(|_| how.application.is_none());
        let plain = self.around.plan.extras.delegation.is_some()
            && how.application.is_none()
            && self.later.percent(70);
        let how = How { plain, ..how };
        let create_guid = guid(&mut self.random);
        let handle = self.handle(id, file, how, (create_guid, lease));
        let state = match self.random.percent(workload.write_lease_percent) {
            true if !how.directory => LeaseState::RWH,
            _ => LeaseState::RH,
        };
        if let Some(key) = lease {
            self.leases.lock().expect(key);
        }
        self.carry_out(handle, state).await
    }

    /// Opens a file a second time under the same lease, as Linux does.
    pub(super) async fn open_again(&mut self, id: HandleId) -> Option<HandleId> {
        self.at("opening again");
        let handle = self.handles.get(&id)?;
        let file = handle.file.clone();
        let lease = handle.lease?;
        let create_guid = guid(&mut self.later);
        let id = self.around.handle_id();
        let handle = self.handle(id, file, How::default(), (create_guid, Some(lease)));
        self.carry_out(handle, LeaseState::RWH).await
    }

    fn handle(
        &self,
        id: HandleId,
        file: String,
        how: How,
        (create_guid, lease): (CreateGuid, Option<LeaseKey>),
    ) -> Handle {
        Handle {
            id,
            file,
            how,
            create_guid,
            lease,
            begun: self.around.recorder.now(),
            file_id: None,
            attached: false,
            node: 0,
            nodes: Default::default(),
            promised: false,
            closing: false,
            confirmed: self.around.recorder.now(),
            locks: Default::default(),
            lock_numbers: Default::default(),
        }
    }

    async fn carry_out(&mut self, handle: Handle, lease: LeaseState) -> Option<HandleId> {
        let id = handle.id;
        let file = handle.file.clone();
        let exclusive = handle.how.exclusive;
        if handle.lease.is_some() {
            // Whether a lease is broken for this open is unknown here. It is enough that this is possible.
            self.around.draw_crowd(self.around.volume_of(self.id), &file);
        }
        self.handles.insert(id, handle);
        self.tell(ClientEvent::CreateInvoked { handle: id, file, exclusive });
        match self.create(id, lease).await {
            true => Some(id),
            false => {
                self.forget(id);
                None
            }
        }
    }

    /// Returns true if the CREATE was carried out.
    async fn create(&mut self, id: HandleId, lease: LeaseState) -> bool {
        let begun = Instant::now();
        let mut sent_before = false;
        loop {
            self.ensure_link().await;
            let Some(request) = self.create_request(id, lease) else { return false };
            let sent = self.around.recorder.now();
            match self.ask(request, sent_before, self.patience()).await {
                Err(_) => sent_before = true,
                Ok((NtStatus::SUCCESS, Response::Create(response))) => {
                    sometimes!("create_answered_at_its_second_sending", sent_before);
                    self.created(id, &response, sent, sent_before);
                    return true;
                }
                Ok((status, _)) => {
                    let how = self.handles.get(&id).map(|handle| handle.how).unwrap_or_default();
                    let exclusive = how.exclusive;
                    if how.disposition() == CreateDisposition::OPEN
                        && status == NtStatus::OBJECT_NAME_NOT_FOUND
                        && !sent_before
                    {
                        self.not_found(id);
                    }
                    if status == NtStatus::SHARING_VIOLATION && !how.alone {
                        // Every client that uses such files shares them with all others.
                        let what = "a CREATE that shares all is refused for its share mode";
                        self.tell(ClientEvent::BadAnswer { what: what.to_owned() });
                    }
                    if exclusive && status == NtStatus::OBJECT_NAME_COLLISION {
                        // Without a CreateGuid, the server cannot know that the first sending made the file.
                        if !(how.plain && sent_before) {
                            self.not_created(id, status.to_string());
                        }
                        return false;
                    }
                    // A CREATE that may have taken effect is repeated until its outcome is known.
                    let known = !sent_before && !exclusive;
                    // An open that another client has abandoned keeps the file for up to some minutes.
                    let is_kept = status == NtStatus::FILE_NOT_AVAILABLE && !exclusive;
                    let gives_up = known || is_kept && self.around.is_calm();
                    if !status.is_not_now() || gives_up || !self.goes_on(begun) {
                        return false;
                    }
                }
            }
            if !self.goes_on(begun) {
                return false;
            }
            self.pause_before_retry().await;
        }
    }

    /// Reports a CREATE that did not create its file. If the first response was lost, the server keeps the open
    /// only for the usual timeout. After that, the replay is an ordinary CREATE.
    fn not_created(&self, id: HandleId, answer: String) {
        let kept = Duration::from_millis(u64::from(self.around.plan.handle_timeout_millis));
        if let Some(handle) = self.handles.get(&id)
            && self.around.recorder.now().saturating_sub(handle.begun) < kept * 98 / 100
        {
            let file = handle.file.clone();
            self.tell(ClientEvent::NotCreated { handle: id, file, answer });
        }
    }

    /// Reports a missing file. Files that are opened this way exist, and only this client removes them.
    fn not_found(&self, id: HandleId) {
        if let Some(handle) = self.handles.get(&id) {
            let what = format!("{} is there, and is not found", handle.file);
            self.tell(ClientEvent::BadAnswer { what });
        }
    }

    fn create_request(&self, id: HandleId, lease: LeaseState) -> Option<CreateRequest> {
        let handle = self.handles.get(&id)?;
        let application = handle.how.application;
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
            desired_access: handle.how.access(),
            share_access: handle.how.share(),
            create_disposition: handle.how.disposition(),
            create_options: handle.how.options(),
            name: handle.file.clone(),
            contexts: CreateContexts {
                durable_request_v2: (!handle.how.plain).then(|| DurableHandleRequestV2 {
                    timeout: self.around.plan.handle_timeout_millis,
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

    fn created(
        &mut self,
        id: HandleId,
        response: &CreateResponse,
        sent: crate::event::At,
        replayed: bool,
    ) {
        let node = self.node();
        let Some(handle) = self.handles.get_mut(&id) else { return };
        handle.file_id = Some(response.file_id);
        handle.attached = true;
        handle.node = node;
        handle.nodes.insert(node);
        handle.confirmed = sent;
        let promise = response.contexts.durable_v2;
        handle.promised =
            promise.is_some_and(|promise| promise.flags.contains(DurableHandleFlags::PERSISTENT));
        let timeout = promise.map(|promise| Duration::from_millis(u64::from(promise.timeout)));
        let file = handle.file.clone();
        let how = handle.how;
        let invoked = handle.begun;
        // An application's open may be closed earlier, when the application moves.
        let timeout = timeout.filter(|_| handle.promised && how.application.is_none());
        let lease = handle.lease;
        let loot = Loot::of(handle, self.around.volume_of(self.id));
        self.around.show(loot);
        let open = OpenId(response.file_id.persistent);
        self.tell(ClientEvent::Opened { handle: id, open, file: file.clone(), timeout, lease });
        if how.alone {
            self.tell(ClientEvent::OpenedAlone { handle: id, file, invoked });
        }
        if replayed {
            self.tell(ClientEvent::Replayed { handle: id });
        }
        if how.exclusive && response.create_action != CreateAction::Created {
            self.not_created(id, format!("the action {:?}", response.create_action));
        }
        (self.around.on_answer)();
    }
}
