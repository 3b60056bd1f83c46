//! NetrFileClose ([MS-SRVS] 3.1.4.4).

use crate::rpc::NetStatus;
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::wire::DecodeError;

/// Arguments of NetrFileClose.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FileCloseRequest {
    /// Name of the server, as the client sent it.
    pub server_name: Option<String>,
    /// Number of the open from NetrFileEnum.
    pub file_id: u32,
}

impl FileCloseRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<FileCloseRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        Ok(FileCloseRequest { server_name: r.unique_string()?, file_id: r.u32()? })
    }
}

/// Encodes the results of NetrFileClose and NetrSessionDel.
pub fn status_only(status: NetStatus) -> Vec<u8> {
    let mut w = NdrWriter::new();
    w.u32(status.0);
    w.finish()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::rpc::srvsvc) fn stub(file_id: u32) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.pointer(true);
        w.string("\\\\server");
        w.u32(file_id);
        w.finish()
    }

    #[test]
    fn arguments_and_results() {
        let request = FileCloseRequest::decode(&stub(7)).unwrap();
        let server_name = Some("\\\\server".to_owned());
        assert_eq!(request, FileCloseRequest { server_name, file_id: 7 });
        assert_eq!(status_only(NetStatus::FILE_ID_NOT_FOUND), 2314u32.to_le_bytes());
    }
}
