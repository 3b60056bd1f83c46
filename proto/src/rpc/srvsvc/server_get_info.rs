//! NetrServerGetInfo ([MS-SRVS] 3.1.4.17), levels 100 to 102.

use crate::rpc::NetStatus;
use crate::rpc::ndr::{NdrReader, NdrWriter};
use crate::types::flags::wire_flags;
use crate::wire::DecodeError;

/// PLATFORM_ID_NT, which every server of this protocol reports.
pub const PLATFORM_ID_NT: u32 = 500;

/// The levels of the union SERVER_INFO ([MS-SRVS] 2.2.3.7).
const UNION_ARMS: [u32; 51] = [
    100, 101, 102, 103, 502, 503, 599, 1005, 1010, 1016, 1017, 1018, 1107, 1501, 1502, 1503, 1506,
    1510, 1511, 1512, 1513, 1514, 1515, 1516, 1518, 1523, 1528, 1529, 1530, 1533, 1534, 1535, 1536,
    1538, 1539, 1540, 1541, 1542, 1543, 1544, 1545, 1546, 1547, 1548, 1549, 1550, 1552, 1553, 1554,
    1555, 1556,
];

/// sv102_users to sv102_licenses of a server without a limit of users, which keeps idle sessions,
/// is not hidden, and does not announce itself ([MS-SRVS] 2.2.4.42).
const LEVEL_102_NUMBERS: [u32; 6] = [u32::MAX, u32::MAX, 0, 0, 0, 0];

wire_flags! {
    /// Software types ([MS-SRVS] 2.2.2.7).
    ServerType: u32 {
        WORKSTATION = 0x0000_0001;
        SERVER = 0x0000_0002;
        DOMAIN_MEMBER = 0x0000_0100;
        NT = 0x0000_1000;
        SERVER_NT = 0x0000_8000;
        CLUSTER_NT = 0x0100_0000;
        CLUSTER_VS_NT = 0x0400_0000;
    }
}

/// Arguments of NetrServerGetInfo.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerGetInfoRequest {
    /// Name of the server, as the client sent it.
    pub server_name: Option<String>,
    /// The level of information.
    pub level: u32,
}

impl ServerGetInfoRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<ServerGetInfoRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        Ok(ServerGetInfoRequest { server_name: r.unique_string()?, level: r.u32()? })
    }
}

/// Properties of the server, with the fields of all levels.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServerInfo {
    /// Name of the server.
    pub name: String,
    /// Major version.
    pub version_major: u32,
    /// Minor version.
    pub version_minor: u32,
    /// Type of the server.
    pub server_type: ServerType,
    /// Description for people.
    pub comment: String,
}

/// Results of NetrServerGetInfo.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerGetInfoResponse {
    /// The requested level. All except 100 to 102 are INVALID_LEVEL.
    pub level: u32,
    /// The properties, or the status of the failure.
    pub info: Result<ServerInfo, NetStatus>,
}

impl ServerGetInfoResponse {
    /// Encodes the stub.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.u32(self.level);
        let status = match (&self.info, self.level) {
            (Ok(info), 100..=102) => {
                w.pointer(true);
                w.u32(PLATFORM_ID_NT);
                w.pointer(true);
                if self.level >= 101 {
                    w.u32(info.version_major);
                    w.u32(info.version_minor);
                    w.u32(info.server_type.0);
                    w.pointer(true);
                }
                if self.level == 102 {
                    LEVEL_102_NUMBERS.into_iter().for_each(|number| w.u32(number));
                    w.pointer(true);
                }
                w.string(&info.name);
                if self.level >= 101 {
                    w.string(&info.comment);
                }
                if self.level == 102 {
                    // There is no directory of users.
                    w.string("");
                }
                NetStatus::SUCCESS
            }
            (Err(status), 100..=102) => {
                w.pointer(false);
                *status
            }
            _ => {
                w.null_arm(self.level, &UNION_ARMS);
                NetStatus::INVALID_LEVEL
            }
        };
        w.u32(status.0);
        w.finish()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::rpc::srvsvc) fn stub(level: u32) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.pointer(true);
        w.string("holdfast");
        w.u32(level);
        w.finish()
    }

    #[test]
    fn arguments() {
        let request = ServerGetInfoRequest { server_name: Some("holdfast".to_owned()), level: 101 };
        assert_eq!(ServerGetInfoRequest::decode(&stub(101)), Ok(request));
    }

    #[test]
    fn results() {
        let info = ServerInfo {
            name: "HOLDFAST".to_owned(),
            version_major: 6,
            version_minor: 1,
            server_type: ServerType::SERVER,
            comment: "c".to_owned(),
        };
        let encode = |level| ServerGetInfoResponse { level, info: Ok(info.clone()) }.encode();
        let stub = encode(101);
        let mut r = NdrReader::new(&stub);
        let read: Vec<u32> = (0..8).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [101, 0x20000, 500, 0x20004, 6, 1, 2, 0x20008]);
        assert_eq!(r.string().as_deref(), Ok("HOLDFAST"));
        assert_eq!(r.string().as_deref(), Ok("c"));
        assert_eq!(r.u32(), Ok(0));
        let stub = encode(502);
        let mut r = NdrReader::new(&stub);
        let read: Vec<u32> = (0..3).map(|_| r.u32().unwrap()).collect();
        assert_eq!(read, [502, 0, 124]);
    }
}
