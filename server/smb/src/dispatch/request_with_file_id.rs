//! Requests that name an open: their FileId, and how much data they carry or request.

use holdfast_node::framing::InboundRequest;
use holdfast_proto::msg::{
    ChangeNotifyRequest, CloseRequest, FileId, FlushRequest, IoctlRequest, LockRequest, Message,
    QueryDirectoryRequest, QueryInfoRequest, ReadRequest, SetInfoRequest, WriteRequest,
};
use holdfast_proto::opcode::Opcode;

/// A request on an open.
pub trait RequestWithFileId: Message + Send + 'static {
    /// True for WRITE, SET_INFO and IOCTL. Only they are refused if their ChannelSequence is
    /// outdated ([MS-SMB2] 3.3.5.2.10).
    const MODIFIES_FILE: bool = false;

    /// False for CLOSE, and for CHANGE_NOTIFY, which has no effect and which the close itself completes.
    const DELAYS_CLOSE: bool = true;

    /// FileId of the open that the request names.
    fn file_id(&self) -> FileId;

    /// Bytes that the request carries or requests, whichever is larger. Its CreditCharge has to pay
    /// for them ([MS-SMB2] 3.3.5.2.5). 0 if the size is not checked.
    fn payload_size(&self) -> u64 {
        0
    }
}

macro_rules! impl_request_with_file_id {
    ($($opcode:ident: $request:ident $(modifies_file $modifies_file:literal)? $(delays_close $delays_close:literal)? $(payload_size $payload:expr)?;)*) => {
        $(
            impl RequestWithFileId for $request {
                $(const MODIFIES_FILE: bool = $modifies_file;)?
                $(const DELAYS_CLOSE: bool = $delays_close;)?

                fn file_id(&self) -> FileId {
                    self.file_id
                }

                $(
                    fn payload_size(&self) -> u64 {
                        let measure: fn(&$request) -> u64 = $payload;
                        measure(self)
                    }
                )?
            }
        )*

        /// The FileId in a request. None if the request has none, inherits it in a compound, or is
        /// malformed.
        pub(super) fn explicit_file_id(request: &InboundRequest) -> Option<FileId> {
            let file_id = match request.header.command {
                $(Opcode::$opcode => $request::decode(&request.message).ok()?.file_id,)*
                _ => return None,
            };
            (file_id != FileId::ANY).then_some(file_id)
        }
    };
}

impl_request_with_file_id! {
    CLOSE: CloseRequest delays_close false;
    FLUSH: FlushRequest;
    LOCK: LockRequest;
    READ: ReadRequest payload_size |r| u64::from(r.length);
    WRITE: WriteRequest modifies_file true payload_size |r| r.data.len() as u64;
    IOCTL: IoctlRequest modifies_file true payload_size |r| {
        let sent = r.input.len() as u64;
        sent.max(u64::from(r.max_output_response).saturating_add(u64::from(r.max_input_response)))
    };
    QUERY_DIRECTORY: QueryDirectoryRequest payload_size |r| u64::from(r.output_buffer_length);
    CHANGE_NOTIFY: ChangeNotifyRequest delays_close false payload_size |r| u64::from(r.output_buffer_length);
    QUERY_INFO: QueryInfoRequest payload_size |r| u64::from(r.output_buffer_length).max(r.input.len() as u64);
    SET_INFO: SetInfoRequest modifies_file true payload_size |r| r.buffer.len() as u64;
}
