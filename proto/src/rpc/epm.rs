//! The endpoint mapper, epmapper (C706 appendices I and O, [MS-RPCE] 2.2.1.2): ept_map, by which a
//! client finds the TCP port of an interface.

use core::net::{IpAddr, Ipv4Addr};

use super::SyntaxId;
use super::ndr::{NdrReader, NdrWriter};
use crate::types::Guid;
use crate::wire::{DecodeError, Reader, Writer, open_enum};

/// e1af8308-5d1f-11c9-91a4-08002b14a0fa version 3.0.
pub const INTERFACE: SyntaxId = SyntaxId {
    uuid: Guid([
        0x08, 0x83, 0xAF, 0xE1, 0x1F, 0x5D, 0xC9, 0x11, 0x91, 0xA4, 0x08, 0x00, 0x2B, 0x14, 0xA0,
        0xFA,
    ]),
    major: 3,
    minor: 0,
};

/// The port of endpoint mappers.
pub const PORT: u16 = 135;

/// The most floors of a tower. That of a TCP endpoint has five.
const FLOORS_MAX: u16 = 16;
/// The largest valid `max_towers` ([MS-RPCE] 2.2.1.2.5).
const TOWERS_MAX: u32 = 500;
/// EPT_S_NOT_REGISTERED.
const NOT_REGISTERED: u32 = 0x16C9_A0D6;

open_enum! {
    /// Protocol identifiers of floors (C706 appendix I).
    Protocol: u8 {
        TCP = 0x07;
        IP = 0x09;
        CONNECTION_ORIENTED = 0x0B;
        UUID = 0x0D;
    }
}

/// The supported method, ept_map.
pub const EPT_MAP: u16 = 3;

/// Arguments of ept_map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MapRequest {
    /// The interface that the client looks for. `None` if the client's tower names none.
    pub interface: Option<SyntaxId>,
    /// The client wants to connect over TCP.
    pub over_tcp: bool,
    /// Size of the client's array for the towers of the response.
    pub max_towers: u32,
    /// Referent ids of the object and of the tower; 0 for a null pointer.
    pub referents: [u32; 2],
}

impl MapRequest {
    /// Decodes the stub.
    pub fn decode(stub: &[u8]) -> Result<MapRequest, DecodeError> {
        let mut r = NdrReader::new(stub);
        let object_referent = r.u32()?;
        if object_referent != 0 {
            r.bytes::<16>()?;
        }
        let tower_referent = r.u32()?;
        let mut request = MapRequest {
            interface: None,
            over_tcp: false,
            max_towers: 0,
            referents: [object_referent, tower_referent],
        };
        if tower_referent != 0 {
            let size = r.u32()?;
            if r.u32()? != size {
                return Err(DecodeError::Length);
            }
            read_tower(r.octets(size as usize)?, &mut request)?;
        }
        // The handle that continues an earlier call. No response hands one out.
        r.bytes::<20>()?;
        request.max_towers = r.u32()?;
        if request.max_towers > TOWERS_MAX {
            return Err(DecodeError::TooManyEntries);
        }
        Ok(request)
    }

    /// A referent id for the tower of the response. The pointers of ept_map are full pointers, so
    /// an id that the request has used would denote the request's data (C706 14.3.11).
    fn unused_referent(&self) -> u32 {
        let mut referent = 1;
        while self.referents.contains(&referent) {
            referent += 1;
        }
        referent
    }
}

/// Reads the floors of a tower into `request`.
fn read_tower(octets: &[u8], request: &mut MapRequest) -> Result<(), DecodeError> {
    let mut r = Reader::new(octets);
    let floors = r.u16()?;
    if floors > FLOORS_MAX {
        return Err(DecodeError::TooManyEntries);
    }
    for floor in 0..floors {
        let length = usize::from(r.u16()?);
        let mut left = r.sub(length)?;
        let length = usize::from(r.u16()?);
        let mut right = r.sub(length)?;
        match Protocol(left.u8()?) {
            // The transfer syntax has the same form, and comes second.
            Protocol::UUID if floor == 0 => {
                let uuid = left.guid()?;
                let major = left.u16()?;
                let minor = right.u16()?;
                request.interface = Some(SyntaxId { uuid, major, minor });
            }
            Protocol::TCP => request.over_tcp = true,
            _ => {}
        }
    }
    Ok(())
}

/// Results of ept_map: where an interface is reached, or that it is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MapResponse {
    /// The interface, with the address and port of its server.
    pub found: Option<(SyntaxId, IpAddr, u16)>,
}

impl MapResponse {
    /// Encodes the stub of the response to `request`.
    pub fn encode(&self, request: &MapRequest) -> Vec<u8> {
        let mut w = NdrWriter::new();
        // The handle for further results. There are none.
        w.bytes(&[0; 20]);
        let found = self.found.filter(|_| request.max_towers > 0);
        let tower = found.map(|(interface, ip, port)| tcp_tower(interface, ip, port));
        let count = u32::from(tower.is_some());
        w.u32(count);
        // The array is `size_is(max_towers), length_is(*num_towers)`, and clients check both.
        w.u32(request.max_towers);
        w.u32(0);
        w.u32(count);
        if let Some(tower) = &tower {
            w.u32(request.unused_referent());
            w.u32(tower.len() as u32);
            w.u32(tower.len() as u32);
            w.bytes(tower);
        }
        w.u32(if tower.is_some() { 0 } else { NOT_REGISTERED });
        w.finish()
    }
}

/// The tower of an interface over TCP ([MS-RPCE] 2.2.1.2.1 and its examples).
fn tcp_tower(interface: SyntaxId, ip: IpAddr, port: u16) -> Vec<u8> {
    let ip = match ip {
        IpAddr::V4(ip) => ip,
        // There is no floor for IPv6: clients use the address that they know.
        IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
    };
    let mut w = Writer::with_capacity(80);
    w.u16(5);
    for syntax in [interface, SyntaxId::NDR32] {
        w.u16(19);
        w.u8(Protocol::UUID.0);
        w.guid(syntax.uuid);
        w.u16(syntax.major);
        w.u16(2);
        w.u16(syntax.minor);
    }
    let floors: [(Protocol, &[u8]); 3] = [
        (Protocol::CONNECTION_ORIENTED, &[0, 0]),
        (Protocol::TCP, &port.to_be_bytes()),
        (Protocol::IP, &ip.octets()),
    ];
    for (protocol, value) in floors {
        w.u16(1);
        w.u8(protocol.0);
        w.u16(value.len() as u16);
        w.bytes(value);
    }
    w.into_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: SyntaxId = SyntaxId { uuid: Guid([7; 16]), major: 1, minor: 1 };
    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    fn request(tower: &[u8], max_towers: u32) -> Vec<u8> {
        let mut w = NdrWriter::new();
        w.u32(1);
        w.bytes(&[0; 16]);
        w.u32(2);
        w.u32(tower.len() as u32);
        w.u32(tower.len() as u32);
        w.bytes(tower);
        w.bytes(&[0; 20]);
        w.u32(max_towers);
        w.finish()
    }

    #[test]
    fn towers_both_ways() {
        let tower = tcp_tower(WANTED, ADDRESS, 14_452);
        assert_eq!(tower.len(), 75);
        assert_eq!(tower[61..66], [0x07, 2, 0, 0x38, 0x74]);
        assert_eq!(tower[71..], [192, 0, 2, 1]);
        let stub = request(&tower, 4);
        let expected = MapRequest {
            interface: Some(WANTED),
            over_tcp: true,
            max_towers: 4,
            referents: [1, 2],
        };
        assert_eq!(MapRequest::decode(&stub), Ok(expected));
        for length in 0..stub.len() {
            assert!(MapRequest::decode(&stub[..length]).is_err(), "{length}");
        }
        let found = MapResponse { found: Some((WANTED, ADDRESS, 14_452)) }.encode(&expected);
        assert_eq!(found[48..48 + 75], tower);
        assert_eq!(found[124..], [0; 4]);
    }

    #[test]
    fn the_array_of_towers_has_the_size_that_the_client_gave() {
        let tower = tcp_tower(WANTED, ADDRESS, 14_452);
        // Number of towers; size, offset and length of their array; the first pointer or the status.
        let counts = |found, max_towers| {
            let request = MapRequest::decode(&request(&tower, max_towers)).unwrap();
            let stub = MapResponse { found }.encode(&request);
            let mut r = NdrReader::new(&stub[20..]);
            [(); 5].map(|()| r.u32().unwrap())
        };
        let found = Some((WANTED, ADDRESS, 14_452));
        assert_eq!(counts(found, 1), [1, 1, 0, 1, 3]);
        assert_eq!(counts(found, 4), [1, 4, 0, 1, 3]);
        assert_eq!(counts(found, 0), [0, 0, 0, 0, NOT_REGISTERED]);
        assert_eq!(counts(None, 500), [0, 500, 0, 0, NOT_REGISTERED]);
        assert_eq!(MapRequest::decode(&request(&tower, 501)), Err(DecodeError::TooManyEntries));
    }
}
