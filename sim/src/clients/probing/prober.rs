//! A session on one node, during the faults. Any request may get no response.

use holdfast_client::{NoResponse, ResponseTimeouts, SmbConnection};
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileDispositionInformation, FileRenameInformation};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, QueryInfoRequest, Request, Response,
};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileId};

use crate::clients::channel::{ClientChannel, file_request};
use crate::clients::names::set_info;

/// A fault has ended a probe before its result.
pub struct ProbeInterruption;

impl From<NoResponse> for ProbeInterruption {
    fn from(_: NoResponse) -> ProbeInterruption {
        ProbeInterruption
    }
}

/// A connection with a session of its own. It is closed when this is dropped.
pub struct ProbeSession {
    pub(super) channel: ClientChannel,
    pub(super) timeouts: ResponseTimeouts,
}

impl Drop for ProbeSession {
    fn drop(&mut self) {
        self.channel.connection.close();
    }
}

impl ProbeSession {
    pub async fn request(
        &self,
        request: impl Into<Request>,
    ) -> Result<(NtStatus, Response), NoResponse> {
        self.channel.connection.request(&request.into(), self.channel.envelope, self.timeouts).await
    }

    /// Sends a request without whose success the probe cannot continue.
    pub async fn require_success(
        &self,
        request: impl Into<Request>,
    ) -> Result<Response, ProbeInterruption> {
        match self.request(request).await? {
            (NtStatus::SUCCESS, response) => Ok(response),
            _ => Err(ProbeInterruption),
        }
    }

    pub async fn create(
        &self,
        request: CreateRequest,
    ) -> Result<CreateResponse, ProbeInterruption> {
        match self.require_success(request).await? {
            Response::Create(created) => Ok(created),
            _ => Err(ProbeInterruption),
        }
    }

    pub async fn open(&self, request: CreateRequest) -> Result<FileId, ProbeInterruption> {
        Ok(self.create(request).await?.file_id)
    }

    pub async fn close(&self, file_id: FileId) -> Result<(), ProbeInterruption> {
        self.require_success(CloseRequest { file_id, ..CloseRequest::default() }).await.map(drop)
    }

    /// Opens or creates a file, and closes it.
    pub async fn open_and_close(&self, request: CreateRequest) -> Result<(), ProbeInterruption> {
        self.close(self.open(request).await?).await
    }

    pub async fn set_delete_pending(
        &self,
        file: FileId,
        delete_pending: bool,
    ) -> Result<(), ProbeInterruption> {
        let disposition = FileDispositionInformation { delete_pending }.to_bytes();
        self.require_success(set_info(file, FileInformationClass::DISPOSITION, disposition))
            .await
            .map(drop)
    }

    /// Renames a file, or gives it a further name.
    pub async fn set_name(
        &self,
        file: FileId,
        class: FileInformationClass,
        name: &str,
    ) -> Result<(), ProbeInterruption> {
        self.try_set_name(file, class, name)
            .await?
            .is_success()
            .then_some(())
            .ok_or(ProbeInterruption)
    }

    /// Like [`Self::set_name`], but returns the status.
    pub async fn try_set_name(
        &self,
        file: FileId,
        class: FileInformationClass,
        name: &str,
    ) -> Result<NtStatus, NoResponse> {
        let name = FileRenameInformation { name: name.to_owned(), ..Default::default() };
        Ok(self.request(set_info(file, class, name.to_bytes())).await?.0)
    }

    /// Renames a file over another one. Returns the status.
    pub async fn replace(&self, file: FileId, name: &str) -> Result<NtStatus, NoResponse> {
        let name = name.to_owned();
        let rename = FileRenameInformation { name, replace_if_exists: true, root_directory: 0 };
        Ok(self.request(set_info(file, FileInformationClass::RENAME, rename.to_bytes())).await?.0)
    }

    /// Opens a file, reads its attributes and closes it in one compound. Returns the status of the CREATE.
    pub async fn read_attributes(&self, name: &str) -> Result<NtStatus, ProbeInterruption> {
        let open = CreateRequest {
            desired_access: AccessMask::READ_ATTRIBUTES,
            ..existing_file_request(name)
        };
        let query = QueryInfoRequest {
            info_type: InfoType::FILE,
            file_info_class: FileInformationClass::ALL_INFORMATION.0,
            output_buffer_length: 1024,
            file_id: FileId::ANY,
            ..QueryInfoRequest::default()
        };
        let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
        let ClientChannel { connection, envelope } = &self.channel;
        let timeouts = self.timeouts;
        let requests = [open.into(), query.into(), close.into()];
        let responses = connection.request_compound(&requests, *envelope, timeouts).await?;
        responses.first().map(|(status, _)| *status).ok_or(ProbeInterruption)
    }
}

/// Opens a file, and does not create it.
pub fn existing_file_request(name: &str) -> CreateRequest {
    CreateRequest { create_disposition: CreateDisposition::OPEN, ..file_request(name) }
}
