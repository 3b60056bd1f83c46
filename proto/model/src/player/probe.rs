//! Finds out which optional features a server offers.

use holdfast_proto::msg::{CreateResponse, Request};
use holdfast_proto::types::{
    AccessMask, CreateDisposition, FileAttributes, LeaseState, OplockLevel, ShareAccess,
};

use super::workspace::{DirectorySession, WORKSPACE_CLIENT, WorkspaceError};
use crate::history::{ServerFeature, ServerFeatures};
use crate::operation::{
    BlockRange, CachingRequest, HandleOperation, HistoryHandleId, LeaseNumber, ModelAppInstance,
    ModelDurability, ModelFileKind, OpenParameters,
};
use crate::path::ModelPath;

/// What every SMB 3 server has.
const ALWAYS_OFFERED: [ServerFeature; 3] =
    [ServerFeature::MetadataWatches, ServerFeature::Pipelining, ServerFeature::Compounds];

impl DirectorySession<'_> {
    /// Tries the optional features in an empty directory, and leaves files there.
    ///
    /// # Errors
    /// The server does not answer, or refuses a plain file.
    pub async fn probe(&self, directory: &str) -> Result<ServerFeatures, WorkspaceError> {
        let file = OpenParameters {
            disposition: CreateDisposition::OPEN_IF,
            ..OpenParameters::plain(
                ModelPath::default().join('a'),
                ModelFileKind::File,
                AccessMask::WRITE_DATA,
            )
        };
        let lease = |state| CachingRequest::Lease { key: LeaseNumber(1), state, parent: None };
        let durable = |caching| OpenParameters {
            caching,
            durability: ModelDurability::Durable,
            ..file.clone()
        };
        let with_oplock =
            self.try_open(directory, &durable(CachingRequest::Oplock(LeaseState::RWH))).await?;
        let with_lease = self.try_open(directory, &durable(lease(LeaseState::RWH))).await?;
        let root = OpenParameters::plain(
            ModelPath::default(),
            ModelFileKind::Directory,
            AccessMask::READ_DATA,
        );
        let leased_root = self
            .try_open(directory, &OpenParameters { caching: lease(LeaseState::RH), ..root })
            .await?;
        let stream = OpenParameters {
            path: ModelPath { stream: Some('s'), ..file.path.clone() },
            ..file.clone()
        };
        let streams = is_offered(self.try_open(directory, &stream).await)?;
        let file_id = self.open(directory, &file).await?.file_id;
        let link = HandleOperation::Link(ModelPath::default().join('b'));
        let hard_links = is_offered(self.on_handle(directory, file_id, link).await)?;
        let zero = HandleOperation::Zero(BlockRange { offset: 0, length: 1 });
        let zero_data = is_offered(self.on_handle(directory, file_id, zero).await)?;
        let appends =
            is_offered(self.on_handle(directory, file_id, HandleOperation::Append(1)).await)?;
        let resilient_handles =
            is_offered(self.on_handle(directory, file_id, HandleOperation::MakeResilient).await)?;
        self.on_handle(directory, file_id, HandleOperation::Close).await?;
        let is_leased = |open: &CreateResponse| {
            open.contexts.lease.is_some_and(|lease| !lease.lease_state.is_empty())
        };
        // A scale-out share caches no handles, so its only durable opens are persistent ones.
        let share = self.share_kind();
        let has_oplocks = with_oplock.oplock_level == OplockLevel::BATCH
            || share.scale_out && with_oplock.oplock_level == OplockLevel::LEVEL_II;
        let has_leases = is_leased(&with_lease);
        let has_durable_handles = share.scale_out && share.continuously_available
            || [with_oplock, with_lease].iter().any(|open| open.contexts.durable_v2.is_some());
        let offers = [
            (ServerFeature::Oplocks, has_oplocks),
            (ServerFeature::Leases, has_leases),
            (ServerFeature::DirectoryLeases, is_leased(&leased_root)),
            (ServerFeature::DurableHandles, has_durable_handles),
            (ServerFeature::Streams, streams),
            (ServerFeature::HardLinks, hard_links),
            (ServerFeature::ZeroData, zero_data),
            (ServerFeature::ResilientHandles, resilient_handles),
            (ServerFeature::AppInstances, self.probe_app_instances(directory, &file).await?),
            (ServerFeature::Attributes, self.probe_attributes(directory, &file).await?),
            (ServerFeature::Permissions, self.probe_permissions(directory, &file).await?),
            (ServerFeature::Appends, appends),
            (ServerFeature::Multichannel, self.probe_multichannel().await?),
        ];
        let offered =
            offers.into_iter().filter_map(|(feature, is_offered)| is_offered.then_some(feature));
        Ok(offered.chain(ALWAYS_OFFERED).collect())
    }

    /// True if a new file keeps the attribute HIDDEN.
    async fn probe_attributes(
        &self,
        directory: &str,
        file: &OpenParameters,
    ) -> Result<bool, WorkspaceError> {
        let hidden = OpenParameters {
            path: ModelPath::default().join('h'),
            attributes: FileAttributes::HIDDEN,
            ..file.clone()
        };
        self.try_open(directory, &hidden).await?;
        Ok(self
            .try_open(directory, &hidden)
            .await?
            .file_attributes
            .contains(FileAttributes::HIDDEN))
    }

    /// True if an access control list keeps this user from writing. It does not for an administrator of some servers.
    async fn probe_permissions(
        &self,
        directory: &str,
        file: &OpenParameters,
    ) -> Result<bool, WorkspaceError> {
        let file = OpenParameters { path: ModelPath::default().join('p'), ..file.clone() };
        let file_id =
            match self.open(directory, &OpenParameters { write_dac: true, ..file.clone() }).await {
                Ok(opened) => opened.file_id,
                refused => return is_offered(refused),
            };
        let deny = HandleOperation::Deny(AccessMask::WRITE_DATA);
        let is_accepted = is_offered(self.on_handle(directory, file_id, deny).await)?;
        self.on_handle(directory, file_id, HandleOperation::Close).await?;
        Ok(is_accepted && !is_offered(self.try_open(directory, &file).await)?)
    }

    /// True if another client of the same application closes an open that shares nothing.
    async fn probe_app_instances(
        &self,
        directory: &str,
        file: &OpenParameters,
    ) -> Result<bool, WorkspaceError> {
        let open = OpenParameters {
            share: ShareAccess::NONE,
            app_instance: Some(ModelAppInstance { version: None }),
            ..file.clone()
        };
        // The request is built once, because each codec has another id for the application.
        let request = Request::from(self.codec(directory).create(
            WORKSPACE_CLIENT,
            HistoryHandleId(0),
            &open,
        ));
        let first = self.create(directory, request.clone()).await?;
        let other = DirectorySession::connect(self.target, 0, 0).await?;
        let (session, file_id, is_offered) = match other.create(directory, request).await {
            Ok(second) => (&other, second.file_id, true),
            Err(WorkspaceError::Refused(..)) => (self, first.file_id, false),
            Err(error) => return Err(error),
        };
        session.on_handle(directory, file_id, HandleOperation::Close).await?;
        Ok(is_offered)
    }

    /// Opens and closes.
    async fn try_open(
        &self,
        directory: &str,
        open: &OpenParameters,
    ) -> Result<CreateResponse, WorkspaceError> {
        let opened = self.open(directory, open).await?;
        self.on_handle(directory, opened.file_id, HandleOperation::Close).await?;
        Ok(opened)
    }
}

/// False if the server has refused the request.
fn is_offered<T>(result: Result<T, WorkspaceError>) -> Result<bool, WorkspaceError> {
    match result {
        Ok(_) => Ok(true),
        Err(WorkspaceError::Refused(..)) => Ok(false),
        Err(error) => Err(error),
    }
}
