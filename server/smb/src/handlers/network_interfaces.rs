//! FSCTL_QUERY_NETWORK_INTERFACE_INFO ([MS-SMB2] 3.3.5.15.11): where the client may open further
//! connections of its session.

use holdfast_host::addresses::InterfaceAddress;
use holdfast_node::request::{ConnectionContext, HandlerResponse, HandlerResult};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::network_interface_info::InterfaceCapability;
use holdfast_proto::fsctl::{FsctlPayload, NetworkInterface, NetworkInterfaceInfo};
use holdfast_proto::msg::FileId;
use holdfast_proto::msg::ioctl::{IoctlRequest, IoctlResponse};
use holdfast_proto::msg::negotiate::GlobalCapabilities;

/// Returns this node's own addresses.
pub async fn handle(context: ConnectionContext, request: IoctlRequest) -> HandlerResult {
    let negotiated = context.connection.negotiated();
    let multi_channel = GlobalCapabilities::MULTI_CHANNEL;
    if !negotiated.is_some_and(|negotiated| negotiated.capabilities.contains(multi_channel)) {
        return Err(NtStatus::NOT_SUPPORTED.into());
    }
    let mut interfaces = context.node.multichannel_addresses(&context.connection);
    if context.connection.is_quic() {
        // The first is the address that the client has reached. The others may serve only TCP.
        interfaces.truncate(1);
    }
    let output = encode(interfaces, request.max_output_response as usize)?;
    Ok(HandlerResponse::success(IoctlResponse {
        ctl_code: request.ctl_code,
        file_id: FileId::ANY,
        output,
        ..IoctlResponse::default()
    }))
}

/// Encodes as many addresses as the client's buffer has room for, but at least one.
fn encode(interfaces: Vec<InterfaceAddress>, capacity: usize) -> Result<bytes::Bytes, NtStatus> {
    let mut interfaces: Vec<NetworkInterface> = interfaces.iter().map(entry).collect();
    while !interfaces.is_empty() {
        let bytes = NetworkInterfaceInfo { interfaces: interfaces.clone() }.to_bytes();
        if bytes.len() <= capacity {
            return Ok(bytes);
        }
        interfaces.pop();
    }
    Err(NtStatus::BUFFER_TOO_SMALL)
}

fn entry(interface: &InterfaceAddress) -> NetworkInterface {
    NetworkInterface {
        if_index: interface.index,
        capability: match interface.is_rss_capable {
            true => InterfaceCapability::RSS_CAPABLE,
            false => InterfaceCapability::NONE,
        },
        link_speed: interface.bits_per_second,
        address: interface.address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_needs_space_for_one_interface() {
        let two = || vec![InterfaceAddress::UNKNOWN; 2];
        let count = |capacity| {
            encode(two(), capacity)
                .map(|bytes| NetworkInterfaceInfo::decode(&bytes).unwrap().interfaces.len())
        };
        assert_eq!((count(304), count(303), count(152)), (Ok(2), Ok(1), Ok(1)));
        assert_eq!(count(151), Err(NtStatus::BUFFER_TOO_SMALL));
    }
}
