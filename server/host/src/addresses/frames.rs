//! Frames that announce to a network where an address is now, and that show a client that its connection is lost.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An Ethernet address.
pub type HardwareAddress = [u8; 6];

const BROADCAST: HardwareAddress = [0xff; 6];
const TYPE_ARP: u16 = 0x0806;
const TYPE_IPV6: u16 = 0x86dd;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Type of the option with the target's hardware address, and its length in units of 8 bytes.
const TARGET_HARDWARE: [u8; 2] = [2, 1];
const TCP_HEADER_SIZE: u16 = 20;

/// Frames that announce that `address` is at `hardware`. For IPv4, these are ARP announcements as a
/// request and as a reply, because some hosts accept only one of them (RFC 5227, 3; RFC 826). For
/// IPv6, this is an unsolicited neighbour advertisement that overrides earlier ones (RFC 4861, 7.2.6).
pub fn announcements(hardware: HardwareAddress, address: IpAddr) -> Vec<Vec<u8>> {
    match address {
        IpAddr::V4(address) => [1, 2].map(|it| announcement(hardware, address, it)).into(),
        IpAddr::V6(address) => vec![advertisement(hardware, address)],
    }
}

fn ethernet_header(to: HardwareAddress, from: HardwareAddress, kind: u16) -> Vec<u8> {
    [&to[..], &from, &kind.to_be_bytes()].concat()
}

/// A frame that asks which host has `address`, without claiming it. For IPv4, this is an ARP probe (RFC
/// 5227, 1.1), for IPv6 a neighbour solicitation as in duplicate address detection (RFC 4862, 5.4.2).
pub fn address_probe(hardware: HardwareAddress, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => {
            let endpoints = [(hardware, Ipv4Addr::UNSPECIFIED), ([0; 6], address)];
            arp(hardware, 1, endpoints)
        }
        IpAddr::V6(address) => solicitation(hardware, address),
    }
}

/// Hardware address of the host that has `address`, if it is the sender of this ARP frame.
pub fn arp_sender(frame: &[u8], address: Ipv4Addr) -> Option<HardwareAddress> {
    let is_arp = frame.get(12..14)? == TYPE_ARP.to_be_bytes();
    let matches_address = frame.get(28..32)? == address.octets();
    frame.get(22..28)?.try_into().ok().filter(|_| is_arp && matches_address)
}

/// Hardware address of the host that has `address`, if this ICMPv6 message advertises it.
pub fn advertised_hardware_address(message: &[u8], address: Ipv6Addr) -> Option<HardwareAddress> {
    let is_advertisement = *message.first()? == ADVERTISEMENT;
    let matches_address = message.get(8..24)? == address.octets();
    let has_hardware_option = message.get(24..26)? == TARGET_HARDWARE;
    message
        .get(26..32)?
        .try_into()
        .ok()
        .filter(|_| is_advertisement && matches_address && has_hardware_option)
}

fn announcement(hardware: HardwareAddress, address: Ipv4Addr, operation: u16) -> Vec<u8> {
    // A request has no target hardware address. A reply has the announced one (RFC 5944, 4.6).
    let target = if operation == 1 { [0; 6] } else { hardware };
    arp(hardware, operation, [(hardware, address), (target, address)])
}

/// Creates an ARP frame. `endpoints` are the addresses of the sender and of the target.
fn arp(
    hardware: HardwareAddress,
    operation: u16,
    endpoints: [(HardwareAddress, Ipv4Addr); 2],
) -> Vec<u8> {
    let mut frame = ethernet_header(BROADCAST, hardware, TYPE_ARP);
    // Ethernet, IPv4, and the lengths of their addresses.
    frame.extend_from_slice(&[0, 1, 8, 0, 6, 4]);
    frame.extend_from_slice(&operation.to_be_bytes());
    for (hardware, address) in endpoints {
        frame.extend_from_slice(&hardware);
        frame.extend_from_slice(&address.octets());
    }
    frame
}

fn advertisement(hardware: HardwareAddress, address: Ipv6Addr) -> Vec<u8> {
    const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    const OVERRIDE: u32 = 0x2000_0000;
    let mut body = vec![ADVERTISEMENT, 0, 0, 0];
    body.extend_from_slice(&OVERRIDE.to_be_bytes());
    body.extend_from_slice(&address.octets());
    body.extend_from_slice(&TARGET_HARDWARE);
    body.extend_from_slice(&hardware);
    neighbour_message(hardware, address, ALL_NODES, body)
}

fn solicitation(hardware: HardwareAddress, address: Ipv6Addr) -> Vec<u8> {
    let mut body = vec![SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    body.extend_from_slice(&address.octets());
    let mut group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).octets();
    group[13..].copy_from_slice(&address.octets()[13..]);
    neighbour_message(hardware, Ipv6Addr::UNSPECIFIED, group.into(), body)
}

/// Creates an ICMPv6 message to a multicast group of the link. `body` has zeros in place of its checksum.
fn neighbour_message(
    hardware: HardwareAddress,
    from: Ipv6Addr,
    to: Ipv6Addr,
    mut body: Vec<u8>,
) -> Vec<u8> {
    let sum = checksum(from.into(), to.into(), ICMPV6, &body);
    body[2..4].copy_from_slice(&sum.to_be_bytes());
    let [.., a, b, c, d] = to.octets();
    let mut frame = ethernet_header([0x33, 0x33, a, b, c, d], hardware, TYPE_IPV6);
    frame.extend_from_slice(&[0x60, 0, 0, 0]);
    frame.extend_from_slice(&(body.len() as u16).to_be_bytes());
    // A hop limit of 255 shows that the packet has passed no router.
    frame.extend_from_slice(&[ICMPV6, 255]);
    frame.extend_from_slice(&from.octets());
    frame.extend_from_slice(&to.octets());
    frame.extend_from_slice(&body);
    frame
}

/// Creates a TCP segment with the flag ACK and sequence numbers of 0. A client that still has the connection finds
/// the segment outside its window. It answers with the sequence numbers that it expects (RFC 9293, 3.10.7.4).
pub fn tickle_ack(from: (IpAddr, u16), to: (IpAddr, u16)) -> Vec<u8> {
    const ACK: u8 = 0x10;
    const WINDOW: u16 = 1_024;
    let mut segment = Vec::with_capacity(usize::from(TCP_HEADER_SIZE));
    segment.extend_from_slice(&from.1.to_be_bytes());
    segment.extend_from_slice(&to.1.to_be_bytes());
    segment.extend_from_slice(&[0; 8]);
    // The header's length in units of 4 bytes.
    segment.extend_from_slice(&[(TCP_HEADER_SIZE as u8 / 4) << 4, ACK]);
    segment.extend_from_slice(&WINDOW.to_be_bytes());
    segment.extend_from_slice(&[0; 4]);
    let sum = checksum(from.0, to.0, TCP, &segment);
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    segment
}

/// Creates a UDP datagram (RFC 768) with a payload that fits into one packet.
pub fn udp_datagram(from: (IpAddr, u16), to: (IpAddr, u16), payload: &[u8]) -> Vec<u8> {
    const HEADER_SIZE: u16 = 8;
    let header = [from.1, to.1, HEADER_SIZE + payload.len() as u16, 0];
    let mut datagram = header.map(u16::to_be_bytes).concat();
    datagram.extend_from_slice(payload);
    let sum = match checksum(from.0, to.0, UDP, &datagram) {
        // Zero would mean that there is no checksum.
        0 => u16::MAX,
        sum => sum,
    };
    datagram[6..8].copy_from_slice(&sum.to_be_bytes());
    datagram
}

/// Checksum of a body, which has zeros in place of it, and of the pseudo-header (RFC 9293, 3.1; RFC 8200, 8.1).
fn checksum(from: IpAddr, to: IpAddr, protocol: u8, body: &[u8]) -> u16 {
    let octets = |address: IpAddr| match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    let mut bytes = [octets(from), octets(to)].concat();
    bytes.extend_from_slice(&[0, protocol]);
    bytes.extend_from_slice(&(body.len() as u16).to_be_bytes());
    bytes.extend_from_slice(body);
    let words = bytes
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | pair.get(1).copied().map_or(0, u32::from));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARDWARE: HardwareAddress = [2, 0x48, 0x46, 0, 1, 3];

    #[test]
    fn arp_announcements_name_the_address_twice() {
        let frames = announcements(HARDWARE, "198.18.1.77".parse().unwrap());
        let [request, reply] = &frames[..] else { panic!("{frames:?}") };
        let address = [198, 18, 1, 77];
        let beginning = [&BROADCAST[..], &HARDWARE, &[8, 6, 0, 1, 8, 0, 6, 4, 0]].concat();
        let expected = |operation: u8, target: HardwareAddress| {
            let endpoints = [&HARDWARE[..], &address, &target, &address].concat();
            [&beginning[..], &[operation], &endpoints].concat()
        };
        assert_eq!(*request, expected(1, [0; 6]));
        assert_eq!(*reply, expected(2, HARDWARE));
    }

    /// True if the checksum in `body` is right. The sum over everything, including the checksum, is then all ones.
    fn has_valid_checksum(from: &str, to: &str, protocol: u8, body: &[u8]) -> bool {
        checksum(from.parse().unwrap(), to.parse().unwrap(), protocol, body) == 0
    }

    #[test]
    fn an_announcement_is_an_unsolicited_neighbour_advertisement() {
        let frames = announcements(HARDWARE, "2001:db8::77".parse().unwrap());
        let [frame] = &frames[..] else { panic!("{frames:?}") };
        assert_eq!(frame.len(), 14 + 40 + 32);
        assert_eq!(frame[..6], [0x33, 0x33, 0, 0, 0, 1]);
        assert_eq!(frame[14 + 7], 255);
        let body = &frame[54..];
        assert_eq!(body[..2], [136, 0]);
        assert_eq!(body[4..8], [0x20, 0, 0, 0], "override alone");
        assert_eq!(body[24..], [&[2, 1][..], &HARDWARE].concat());
        assert!(has_valid_checksum("2001:db8::77", "ff02::1", ICMPV6, body));
    }

    #[test]
    fn an_address_probe_claims_nothing_and_its_reply_is_recognised() {
        let four: Ipv4Addr = "198.18.1.77".parse().unwrap();
        let frame = address_probe(HARDWARE, four.into());
        assert_eq!(frame[20..], [&[0, 1], &HARDWARE[..], &[0; 10], &four.octets()].concat());
        assert_eq!(arp_sender(&frame, four), None);
        for announced in announcements(HARDWARE, four.into()) {
            assert_eq!(arp_sender(&announced, four), Some(HARDWARE));
            assert_eq!(arp_sender(&announced, Ipv4Addr::new(198, 18, 1, 78)), None);
        }

        let six: Ipv6Addr = "2001:db8::12:3477".parse().unwrap();
        let frame = address_probe(HARDWARE, six.into());
        assert_eq!(frame[..6], [0x33, 0x33, 0xff, 0x12, 0x34, 0x77]);
        assert!(has_valid_checksum("::", "ff02::1:ff12:3477", ICMPV6, &frame[54..]));
        assert_eq!(advertised_hardware_address(&frame[54..], six), None);
        let advertised = &announcements(HARDWARE, six.into())[0][54..];
        assert_eq!(advertised_hardware_address(advertised, six), Some(HARDWARE));
        assert_eq!(advertised_hardware_address(advertised, "2001:db8::1".parse().unwrap()), None);
        assert_eq!((arp_sender(&[], four), advertised_hardware_address(&[], six)), (None, None));
    }

    #[test]
    fn a_tickle_is_a_tcp_ack_without_data() {
        for (server, client) in [("10.0.0.1", "10.0.0.2"), ("2001:db8::1", "2001:db8::2")] {
            let endpoints = |address: &str, port| (address.parse().unwrap(), port);
            let segment = tickle_ack(endpoints(server, 445), endpoints(client, 50_001));
            assert_eq!(segment[..4], [1, 189, 0xc3, 0x51]);
            assert_eq!(segment[4..14], [0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10]);
            assert!(has_valid_checksum(server, client, TCP, &segment));
        }
    }
}
