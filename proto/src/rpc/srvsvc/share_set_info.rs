//! NetrShareSetInfo ([MS-SRVS] 3.1.4.11).

use super::Share1005Flags;
use crate::rpc::NetStatus;
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::wire::DecodeError;

/// The properties of a share that a client sets. Those that are `None` stay.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareUpdate {
    pub remark: Option<String>,
    pub max_uses: Option<u32>,
    pub flags: Option<Share1005Flags>,
    /// In self-relative form, not validated.
    pub security_descriptor: Option<Vec<u8>>,
}

/// Arguments of NetrShareSetInfo.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareSetInfoRequest {
    /// Name of the share.
    pub net_name: String,
    /// The properties, or the status for a level that cannot be set or has no value.
    pub update: Result<ShareUpdate, NetStatus>,
    /// ParmErr, which the results repeat.
    pub parameter_error: Option<u32>,
}

impl ShareSetInfoRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<ShareSetInfoRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        let _server_name = r.unique_string()?;
        let net_name = r.string()?;
        let level = r.u32()?;
        if r.u32()? != level {
            return Err(DecodeError::Value);
        }
        if !matches!(level, 1 | 2 | 502 | 503 | 1004..=1006 | 1501) {
            let update = Err(NetStatus::INVALID_LEVEL);
            return Ok(ShareSetInfoRequest { net_name, update, parameter_error: None });
        }
        let update = match r.pointer()? {
            true => Ok(decode_update(&mut r, level)?),
            false => Err(NetStatus::INVALID_PARAMETER),
        };
        Ok(ShareSetInfoRequest { net_name, update, parameter_error: r.unique_u32()? })
    }

    /// Encodes the results of this call.
    pub fn results(&self, status: NetStatus) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.unique_u32(self.parameter_error);
        w.u32(status.0);
        w.finish()
    }
}

fn decode_update(r: &mut NdrReader<'_>, level: u32) -> Result<ShareUpdate, DecodeError> {
    let mut update = ShareUpdate::default();
    let mut has_name = false;
    let mut has_remark = false;
    // Path, password and server name cannot be set.
    let mut ignored_strings = 0;
    match level {
        1004 => has_remark = r.pointer()?,
        1005 => update.flags = Some(Share1005Flags(r.u32()?)),
        1006 => update.max_uses = Some(r.u32()?),
        1501 => {}
        _ => {
            has_name = r.pointer()?;
            let _share_type = r.u32()?;
            has_remark = r.pointer()?;
        }
    }
    if matches!(level, 2 | 502 | 503) {
        let _permissions = r.u32()?;
        update.max_uses = Some(r.u32()?);
        let _current_uses = r.u32()?;
        let pointers = if level == 503 { 3 } else { 2 };
        for _ in 0..pointers {
            ignored_strings += usize::from(r.pointer()?);
        }
    }
    let mut descriptor_length = None;
    if matches!(level, 502 | 503 | 1501) {
        let length = r.u32()?;
        descriptor_length = r.pointer()?.then_some(length);
    }
    if has_name {
        r.string()?;
    }
    if has_remark {
        update.remark = Some(r.string()?);
    }
    for _ in 0..ignored_strings {
        r.string()?;
    }
    if let Some(length) = descriptor_length {
        update.security_descriptor = Some(r.sized_octets(length)?.to_vec());
    }
    Ok(update)
}
