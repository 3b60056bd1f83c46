//! The Service Witness Protocol ([MS-SWN]): a client registers with one node of a cluster, and waits for
//! the message that another node was lost.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::ndr::{NdrReader, NdrWriter};
use super::{NetStatus, SyntaxId};
use crate::types::Guid;
use crate::types::flags::wire_flags;
use crate::wire::{DecodeError, Writer, open_enum};

/// ccd8c074-d0e5-4a40-92b4-d074faa6ba28 version 1.1.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x74, 0xC0, 0xD8, 0xCC, 0xE5, 0xD0, 0x40, 0x4A, 0x92, 0xB4, 0xD0, 0x74, 0xFA, 0xA6, 0xBA,
        0x28,
    ]),
    major: 1,
    minor: 1,
};

open_enum! {
    /// The methods, by number.
    Opnum: u16 {
        GET_INTERFACE_LIST = 0;
        REGISTER = 1;
        UN_REGISTER = 2;
        ASYNC_NOTIFY = 3;
        REGISTER_EX = 4;
        UN_REGISTER_EX = 5;
    }
}

/// Version 1 of the protocol, which clients use with WitnessrRegister.
pub const VERSION_1: u32 = 0x0001_0001;
/// Version 2 of the protocol, which clients use with WitnessrRegisterEx.
pub const VERSION_2: u32 = 0x0002_0000;

/// The longest name of an interface group in characters, without its null.
const GROUP_NAME_MAX: usize = 259;

wire_flags! {
    /// Flags of WitnessrRegisterEx.
    RegisterFlags: u32 {
        IP_NOTIFICATION = 0x0000_0001;
    }
}

/// Arguments of WitnessrRegister and WitnessrRegisterEx.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegisterRequest {
    /// Version of the client.
    pub version: u32,
    /// Name by which the client reaches the cluster.
    pub net_name: Option<String>,
    /// The share, in version 2.
    pub share_name: Option<String>,
    /// The address that the client uses, as text.
    pub ip_address: Option<String>,
    /// Name of the client.
    pub client_name: Option<String>,
    /// Additional notifications, in version 2.
    pub flags: RegisterFlags,
    /// How many seconds the client waits for a notification, in version 2. 0: without end.
    pub keep_alive_seconds: u32,
}

/// The arguments of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Requests the addresses of the cluster.
    GetInterfaceList,
    /// Registers with the arguments of version 1.
    Register(RegisterRequest),
    /// Registers with the arguments of version 2.
    RegisterEx(RegisterRequest),
    /// Ends a registration.
    UnRegister(Guid),
    /// Ends a registration, and gets its handle back.
    UnRegisterEx(Guid),
    /// Waits for notifications of a registration.
    AsyncNotify(Guid),
    /// An unsupported method, which is answered with OP_RANGE_ERROR.
    Unknown(Opnum),
}

impl Request {
    /// Decodes the arguments of a call. Errors are answered with BAD_STUB_DATA.
    pub fn decode(opnum: u16, stub: &[u8]) -> Result<Request, DecodeError> {
        let mut r = NdrReader::new(stub);
        Ok(match Opnum(opnum) {
            Opnum::GET_INTERFACE_LIST => Request::GetInterfaceList,
            Opnum::REGISTER => Request::Register(RegisterRequest {
                version: r.u32()?,
                net_name: r.unique_string()?,
                ip_address: r.unique_string()?,
                client_name: r.unique_string()?,
                ..RegisterRequest::default()
            }),
            Opnum::REGISTER_EX => Request::RegisterEx(RegisterRequest {
                version: r.u32()?,
                net_name: r.unique_string()?,
                share_name: r.unique_string()?,
                ip_address: r.unique_string()?,
                client_name: r.unique_string()?,
                flags: RegisterFlags(r.u32()?),
                keep_alive_seconds: r.u32()?,
            }),
            Opnum::UN_REGISTER => Request::UnRegister(handle(&mut r)?),
            Opnum::UN_REGISTER_EX => Request::UnRegisterEx(handle(&mut r)?),
            Opnum::ASYNC_NOTIFY => Request::AsyncNotify(handle(&mut r)?),
            other => Request::Unknown(other),
        })
    }
}

/// Reads a context handle: four bytes of attributes, and a GUID.
fn handle(r: &mut NdrReader<'_>) -> Result<Guid, DecodeError> {
    r.u32()?;
    r.bytes().map(Guid)
}

/// The response to WitnessrRegister and WitnessrRegisterEx. A failed one has the handle of all zeros.
pub fn registered(result: Result<Guid, NetStatus>) -> Vec<u8> {
    let mut w = NdrWriter::new();
    w.u32(0);
    w.bytes(&result.unwrap_or_default().0);
    w.u32(result.err().unwrap_or_default().0);
    w.finish()
}

/// The response to WitnessrUnRegister.
pub fn unregistered(status: NetStatus) -> Vec<u8> {
    status.0.to_le_bytes().to_vec()
}

/// An address of the cluster, as clients see it: WITNESS_INTERFACE_INFO.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InterfaceInfo {
    /// Name of the node, or of another group of addresses.
    pub group: String,
    /// The node can be reached at the address.
    pub available: bool,
    /// The address.
    pub address: IpAddr,
    /// Clients of other nodes may register there.
    pub witness: bool,
}

/// The response to WitnessrGetInterfaceList.
pub fn interface_list(interfaces: &[InterfaceInfo]) -> Vec<u8> {
    let mut w = NdrWriter::new();
    if interfaces.is_empty() {
        w.pointer(false);
        w.u32(NetStatus::NO_MORE_ITEMS.0);
        return w.finish();
    }
    let count = interfaces.len() as u32;
    w.pointer(true);
    w.u32(count);
    w.pointer(true);
    w.u32(count);
    for interface in interfaces {
        let mut name = [0; 2 * (GROUP_NAME_MAX + 1)];
        let units = interface.group.encode_utf16().take(GROUP_NAME_MAX).flat_map(u16::to_le_bytes);
        name.iter_mut().zip(units).for_each(|(byte, unit)| *byte = unit);
        w.bytes(&name);
        w.u32(VERSION_2);
        w.u16(if interface.available { AVAILABLE } else { UNAVAILABLE } as u16);
        let (v4, v6, family) = both_forms(interface.address);
        w.bytes(&v4);
        w.bytes(&v6);
        w.u32(family | if interface.witness { INTERFACE_WITNESS } else { 0 });
    }
    w.u32(NetStatus::SUCCESS.0);
    w.finish()
}

/// State of an interface, and of a resource in a notification.
const AVAILABLE: u32 = 0x01;
const UNAVAILABLE: u32 = 0xFF;
/// Flag of an interface at which clients may register.
const INTERFACE_WITNESS: u32 = 0x04;
/// Flags of an address in a notification.
const ONLINE: u32 = 0x08;
const OFFLINE: u32 = 0x10;

/// An address in the fields for IPv4 and IPv6, and the flag that tells which of them counts.
fn both_forms(address: IpAddr) -> ([u8; 4], [u8; 16], u32) {
    match address {
        IpAddr::V4(address) => (address.octets(), Ipv6Addr::UNSPECIFIED.octets(), 1),
        IpAddr::V6(address) => (Ipv4Addr::UNSPECIFIED.octets(), address.octets(), 2),
    }
}

/// The notifications in one response to WitnessrAsyncNotify.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notification {
    /// RESOURCE_CHANGE_NOTIFICATION: names of resources, and whether each is available now.
    ResourceChange(Vec<(String, bool)>),
    /// CLIENT_MOVE_NOTIFICATION: the addresses that the client is to use instead of its own.
    ClientMove(Vec<IpAddr>),
    /// SHARE_MOVE_NOTIFICATION: the addresses at which the client is to use its share.
    ShareMove(Vec<IpAddr>),
    /// IP_CHANGE_NOTIFICATION: addresses of the client's node, and whether each is available now.
    IpChange(Vec<(IpAddr, bool)>),
}

/// The response to WitnessrAsyncNotify.
pub fn notified(result: Result<&Notification, NetStatus>) -> Vec<u8> {
    let mut w = NdrWriter::new();
    let notification = match result {
        Ok(notification) => notification,
        Err(status) => {
            w.pointer(false);
            w.u32(status.0);
            return w.finish();
        }
    };
    let (kind, count, messages) = match notification {
        Notification::ResourceChange(changes) => (1, changes.len(), changed_resources(changes)),
        Notification::ClientMove(addresses) => {
            (2, 1, address_list(addresses.iter().map(|address| (*address, ONLINE))))
        }
        // 3.1.4.4 gives these addresses no state.
        Notification::ShareMove(addresses) => {
            (3, 1, address_list(addresses.iter().map(|address| (*address, 0))))
        }
        Notification::IpChange(changes) => {
            let with_state = |&(address, online)| (address, if online { ONLINE } else { OFFLINE });
            (4, 1, address_list(changes.iter().map(with_state)))
        }
    };
    w.pointer(true);
    w.u32(kind);
    w.u32(messages.len() as u32);
    w.u32(count as u32);
    w.pointer(true);
    w.u32(messages.len() as u32);
    w.bytes(&messages);
    w.u32(NetStatus::SUCCESS.0);
    w.finish()
}

/// RESOURCE_CHANGE structures, one after the other.
fn changed_resources(changes: &[(String, bool)]) -> Vec<u8> {
    let mut w = Writer::with_capacity(64);
    for (name, available) in changes {
        w.u32((4 + 4 + crate::wire::utf16_len(name) + 2) as u32);
        w.u32(if *available { AVAILABLE } else { UNAVAILABLE });
        w.utf16(name);
        w.u16(0);
    }
    w.into_bytes().to_vec()
}

/// An IPADDR_INFO_LIST of addresses, each with the flag of its state.
fn address_list(addresses: impl ExactSizeIterator<Item = (IpAddr, u32)>) -> Vec<u8> {
    let mut w = Writer::with_capacity(64);
    w.u32((12 + 24 * addresses.len()) as u32);
    w.u32(0);
    w.u32(addresses.len() as u32);
    for (address, state) in addresses {
        let (v4, v6, family) = both_forms(address);
        w.u32(family | state);
        w.bytes(&v4);
        w.bytes(&v6);
    }
    w.into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_both_versions() {
        let mut w = NdrWriter::new();
        w.u32(VERSION_2);
        for text in [Some("files"), None, Some("192.0.2.1"), Some("client")] {
            w.pointer(text.is_some());
            text.into_iter().for_each(|text| w.string(text));
        }
        w.u32(1);
        w.u32(120);
        let stub = w.finish();
        let expected = RegisterRequest {
            version: VERSION_2,
            net_name: Some("files".to_owned()),
            share_name: None,
            ip_address: Some("192.0.2.1".to_owned()),
            client_name: Some("client".to_owned()),
            flags: RegisterFlags::IP_NOTIFICATION,
            keep_alive_seconds: 120,
        };
        assert_eq!(Request::decode(4, &stub), Ok(Request::RegisterEx(expected)));
        for length in 0..stub.len() {
            assert!(Request::decode(4, &stub[..length]).is_err(), "{length}");
        }
        let handle = [[0; 4].as_slice(), &[7; 16]].concat();
        assert_eq!(Request::decode(3, &handle), Ok(Request::AsyncNotify(Guid([7; 16]))));
        assert_eq!(Request::decode(6, &[]), Ok(Request::Unknown(Opnum(6))));
    }

    /// The response in [MS-SWN] 4.1.
    #[test]
    fn a_lost_resource_is_named() {
        let change = Notification::ResourceChange(vec![("GENERALFS".to_owned(), false)]);
        let stub = notified(Ok(&change));
        let mut r = NdrReader::new(&stub);
        let head: Vec<u32> = (0..8).map(|_| r.u32().unwrap()).collect();
        assert_eq!(head, [0x20000, 1, 28, 1, 0x20004, 28, 28, 255]);
        assert_eq!(stub.len(), 4 * 8 + 20 + 4);
        let failed = notified(Err(NetStatus::TIMEOUT));
        assert_eq!(failed, [0, 0, 0, 0, 0xB4, 5, 0, 0]);
    }

    #[test]
    fn addresses_are_listed_with_their_nodes() {
        let interface = |address: &str, witness| InterfaceInfo {
            group: "node".to_owned(),
            available: witness,
            address: address.parse().unwrap(),
            witness,
        };
        let stub = interface_list(&[interface("192.0.2.1", true), interface("2001:db8::1", false)]);
        assert_eq!(stub.len(), 16 + 2 * 552 + 4);
        assert_eq!(stub[16 + 520..16 + 532], [0, 0, 2, 0, 1, 0, 0, 0, 192, 0, 2, 1]);
        assert_eq!(stub[16 + 548], 5);
        assert_eq!(stub[568 + 524..568 + 526], [255, 0]);
        assert_eq!(stub[568 + 548], 2);
        assert_eq!(interface_list(&[])[4..], [3, 1, 0, 0]);
        let moved = notified(Ok(&Notification::ClientMove(vec!["192.0.2.1".parse().unwrap()])));
        assert_eq!(moved[24..44], [36, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 9, 0, 0, 0, 192, 0, 2, 1]);
    }
}
