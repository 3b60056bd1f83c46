//! The section `[witness]`: where the service listens that notifies clients of the loss of other nodes.

use std::net::SocketAddr;

use holdfast_proto::rpc::epm;

use super::reader::{ConfigSection, OptionalSection};

/// Where the witness service listens.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WitnessSettings {
    pub listen: SocketAddr,
    /// Port of the endpoint mapper, at the same address. None: another program of the host is the endpoint mapper.
    pub endpoint_mapper_port: Option<u16>,
}

impl WitnessSettings {
    /// Reads the section. `None` if it is invalid, which is recorded in the document.
    pub(super) fn read(section: &ConfigSection<'_>) -> Option<OptionalSection<WitnessSettings>> {
        if section.is_absent("listen") && section.is_absent("endpoint_mapper_port") {
            section.reject_unknown_keys();
            return Some(OptionalSection::Absent);
        }
        let listen = section.required("listen", |value| value.address());
        let read = section.optional("endpoint_mapper_port", |value| value.number(0..=65_535));
        let is_invalid = read.is_none() && !section.is_absent("endpoint_mapper_port");
        section.reject_unknown_keys();
        let port = read.map_or(epm::PORT, |port| port as u16);
        let endpoint_mapper_port = Some(port).filter(|port| *port != 0);
        let listen = listen.filter(|_| !is_invalid)?;
        if endpoint_mapper_port == Some(listen.port()) {
            section.reject(
                "listen",
                "this is the port of the endpoint mapper: choose another one, such as 14452",
            );
            return None;
        }
        Some(OptionalSection::Valid(WitnessSettings { listen, endpoint_mapper_port }))
    }

    pub(super) fn to_toml(self) -> String {
        let port = self.endpoint_mapper_port.unwrap_or_default();
        format!("\n[witness]\nlisten = \"{}\"\nendpoint_mapper_port = {port}\n", self.listen)
    }
}
