//! Properties of the server that must be identical on all nodes: names, sizes, capabilities,
//! security mode. A client disconnects from a server that differs from the one it saw first. They
//! do not change during a rolling update, because all of them follow from the replicated state and
//! this file.

use holdfast_auth::ServerNames;
use holdfast_cluster::command::{DomainSettings, NtlmRule};
use holdfast_cluster::state::ClusterState;
use holdfast_proto::msg::negotiate::{GlobalCapabilities, SecurityMode};
use holdfast_proto::types::{Dialect, Guid};

/// The server requires signing. Only shares with `--accept-unsigned` are open to clients that
/// cannot sign.
pub const SECURITY_MODE: SecurityMode =
    SecurityMode(SecurityMode::SIGNING_ENABLED.0 | SecurityMode::SIGNING_REQUIRED.0);

/// Capabilities that a client of this dialect gets, depending on those that it offered ([MS-SMB2]
/// 3.3.5.4). In 3.1.1, encryption is negotiated by a context instead.
pub fn capabilities(dialect: Dialect, offered: GlobalCapabilities) -> GlobalCapabilities {
    if dialect < Dialect::SMB_2_1 {
        return GlobalCapabilities::NONE;
    }
    let always = GlobalCapabilities::LEASING | GlobalCapabilities::LARGE_MTU;
    let if_offered = match dialect {
        Dialect::SMB_3_0 | Dialect::SMB_3_0_2 => {
            GlobalCapabilities::PERSISTENT_HANDLES
                | GlobalCapabilities::MULTI_CHANNEL
                | GlobalCapabilities::DIRECTORY_LEASING
                | GlobalCapabilities::ENCRYPTION
        }
        Dialect::SMB_3_1_1 => {
            GlobalCapabilities::PERSISTENT_HANDLES
                | GlobalCapabilities::MULTI_CHANNEL
                | GlobalCapabilities::DIRECTORY_LEASING
        }
        // 2.1, and the wildcard dialect in responses to SMB1.
        _ => GlobalCapabilities::NONE,
    };
    always | (offered & if_offered)
}

/// The longest NetBIOS name.
const NETBIOS_MAX: usize = 15;

/// Identity of the cluster as its clients see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerIdentity {
    pub cluster_id: Guid,
    pub server_guid: Guid,
    pub names: ServerNames,
}

impl ServerIdentity {
    /// Reads the identity from the replicated state. `None` before the cluster is bootstrapped.
    pub fn from_state(state: &ClusterState) -> Option<ServerIdentity> {
        let cluster = state.cluster()?;
        Some(ServerIdentity {
            cluster_id: cluster.cluster_id,
            server_guid: cluster.server_guid,
            names: server_names(&cluster.name, state.domain()),
        })
    }
}

fn server_names(cluster: &str, domain: Option<&DomainSettings>) -> ServerNames {
    let dns: String = cluster.chars().map(|c| c.to_ascii_lowercase()).collect();
    let label = cluster.split('.').next().unwrap_or_default();
    let netbios: String = label.chars().take(NETBIOS_MAX).map(|c| c.to_ascii_uppercase()).collect();
    let verifies_passwords = |domain: &&DomainSettings| {
        domain.ntlm == NtlmRule::AllUsers && !domain.short_name.is_empty()
    };
    let domain = domain.filter(verifies_passwords).map(|domain| domain.short_name.clone());
    let domain = domain.unwrap_or_else(|| netbios.clone());
    ServerNames { netbios, dns, domain }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dialect_gets_only_its_own_capabilities() {
        let all = GlobalCapabilities(u32::MAX);
        let granted = |dialect, offered| capabilities(dialect, offered).0;
        assert_eq!(granted(Dialect::SMB_2_0_2, all), 0);
        assert_eq!(granted(Dialect::SMB_2_WILDCARD, all), 0x06);
        assert_eq!(granted(Dialect::SMB_2_1, all), 0x06);
        assert_eq!([Dialect::SMB_3_0, Dialect::SMB_3_0_2].map(|d| granted(d, all)), [0x7E; 2]);
        assert_eq!(granted(Dialect::SMB_3_1_1, all), 0x3E);
        assert_eq!(granted(Dialect::SMB_3_1_1, GlobalCapabilities::NONE), 0x06);
    }

    #[test]
    fn server_names_are_derived_from_the_cluster_name() {
        let mut settings =
            DomainSettings { short_name: "EXAMPLE".to_owned(), ..DomainSettings::default() };
        let name = "Files-of-the-whole-house.example.org";
        let names = server_names(name, Some(&settings));
        assert_eq!((&*names.netbios, &*names.domain), ("FILES-OF-THE-WH", "FILES-OF-THE-WH"));
        assert_eq!(names.dns, "files-of-the-whole-house.example.org");
        settings.ntlm = NtlmRule::AllUsers;
        assert_eq!(server_names(name, Some(&settings)).domain, "EXAMPLE");
    }
}
