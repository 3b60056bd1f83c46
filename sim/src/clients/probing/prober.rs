//! A session on one node, during the faults. Any request may stay without a result.

use holdfast_client::{Exchange, NoAnswer, Patience};
use holdfast_proto::NtStatus;
use holdfast_proto::info::file::{FileDispositionInformation, FileRenameInformation};
use holdfast_proto::info::{FileInformationClass, Information};
use holdfast_proto::msg::query_info::InfoType;
use holdfast_proto::msg::{
    CloseRequest, CreateRequest, CreateResponse, QueryInfoRequest, Request, Response,
};
use holdfast_proto::types::{AccessMask, CreateDisposition, FileId};

use crate::clients::line::{Line, file_request};
use crate::clients::names::set_info;

/// A fault has ended a probe before its result.
pub struct Interrupted;

impl From<NoAnswer> for Interrupted {
    fn from(_: NoAnswer) -> Interrupted {
        Interrupted
    }
}

/// A connection with a session of its own. It is closed when this is dropped.
pub struct Prober {
    pub(super) line: Line,
    pub(super) patience: Patience,
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.line.connection.close();
    }
}

impl Prober {
    pub async fn ask(&self, request: impl Into<Request>) -> Result<(NtStatus, Response), NoAnswer> {
        self.line.connection.ask(&request.into(), self.line.envelope, self.patience).await
    }

    /// Sends a request without whose success the probe cannot go on.
    pub async fn need(&self, request: impl Into<Request>) -> Result<Response, Interrupted> {
        match self.ask(request).await? {
            (NtStatus::SUCCESS, response) => Ok(response),
            _ => Err(Interrupted),
        }
    }

    pub async fn create(&self, request: CreateRequest) -> Result<CreateResponse, Interrupted> {
        match self.need(request).await? {
            Response::Create(created) => Ok(created),
            _ => Err(Interrupted),
        }
    }

    pub async fn open(&self, request: CreateRequest) -> Result<FileId, Interrupted> {
        Ok(self.create(request).await?.file_id)
    }

    pub async fn close(&self, file_id: FileId) -> Result<(), Interrupted> {
        self.need(CloseRequest { file_id, ..CloseRequest::default() }).await.map(drop)
    }

    /// Opens or creates a file, and closes it.
    pub async fn make(&self, request: CreateRequest) -> Result<(), Interrupted> {
        self.close(self.open(request).await?).await
    }

    pub async fn set_delete_pending(
        &self,
        file: FileId,
        delete_pending: bool,
    ) -> Result<(), Interrupted> {
        let disposition = FileDispositionInformation { delete_pending }.to_bytes();
        self.need(set_info(file, FileInformationClass::DISPOSITION, disposition)).await.map(drop)
    }

    /// Renames a file, or gives it a further name.
    pub async fn set_name(
        &self,
        file: FileId,
        class: FileInformationClass,
        name: &str,
    ) -> Result<(), Interrupted> {
        self.ask_for_name(file, class, name).await?.is_success().then_some(()).ok_or(Interrupted)
    }

    /// Like [`Self::set_name`], but returns the status.
    pub async fn ask_for_name(
        &self,
        file: FileId,
        class: FileInformationClass,
        name: &str,
    ) -> Result<NtStatus, NoAnswer> {
        let name = FileRenameInformation { name: name.to_owned(), ..Default::default() };
        Ok(self.ask(set_info(file, class, name.to_bytes())).await?.0)
    }

    /// Renames a file over another one. Returns the status.
    pub async fn replace(&self, file: FileId, name: &str) -> Result<NtStatus, NoAnswer> {
        let name = name.to_owned();
        let rename = FileRenameInformation { name, replace_if_exists: true, root_directory: 0 };
        Ok(self.ask(set_info(file, FileInformationClass::RENAME, rename.to_bytes())).await?.0)
    }

    /// Opens a file, reads its attributes and closes it in one compound. Returns the status of the CREATE.
    pub async fn read_attributes(&self, name: &str) -> Result<NtStatus, Interrupted> {
        let open = CreateRequest { desired_access: AccessMask::READ_ATTRIBUTES, ..existing(name) };
        let query = QueryInfoRequest {
            info_type: InfoType::FILE,
            file_info_class: FileInformationClass::ALL_INFORMATION.0,
            output_buffer_length: 1024,
            file_id: FileId::ANY,
            ..QueryInfoRequest::default()
        };
        let close = CloseRequest { file_id: FileId::ANY, ..CloseRequest::default() };
        let Line { connection, envelope } = &self.line;
        let patience = self.patience;
        let requests = [open.into(), query.into(), close.into()];
        let answers = connection.ask_compound(&requests, *envelope, patience).await?;
        answers.first().map(|(status, _)| *status).ok_or(Interrupted)
    }
}

/// Opens a file, and does not create it.
pub fn existing(name: &str) -> CreateRequest {
    CreateRequest { create_disposition: CreateDisposition::OPEN, ..file_request(name) }
}
