//! Plain values and commands, which cases vary.

use holdfast_cluster::command::{
    ClusterCommand, ClusterTimers, Command, FenceProof, NodeIdentity, NodeIncarnation,
    OpenDurability, OpenRef, OpenTerms, ShareSettings, UserSettings,
};
use holdfast_proto::types::{
    AccessMask, ClientGuid, CompletionFilter, CreateDisposition, CreateOptions, FileAttributes,
    Guid, NodeId, SessionId, ShareAccess, ShareId, Sid, VolumeId,
};

pub const USER: &str = "user";
pub const DIALECT: u16 = 0x311;
pub const SHARE_ALL: ShareAccess =
    ShareAccess::READ.union(ShareAccess::WRITE).union(ShareAccess::DELETE);

pub fn guid(number: u128) -> Guid {
    Guid(number.to_le_bytes())
}

pub fn sid(number: usize) -> Sid {
    Sid::new(5, &[21, 9, 9, 9, number as u32])
}

pub fn bootstrap(name: String, timers: ClusterTimers) -> Command {
    Command::Cluster(ClusterCommand::BootstrapCluster {
        cluster_id: guid(1),
        server_guid: guid(2),
        name,
        timers,
    })
}

pub fn join(node: NodeId, machine_version: u32) -> Command {
    let identity = NodeIdentity { machine_version, ..NodeIdentity::default() };
    Command::Cluster(ClusterCommand::JoinNode { node, identity, proof: FenceProof::Rejoined })
}

pub fn user(name: impl ToString) -> UserSettings {
    UserSettings { name: name.to_string(), ..UserSettings::default() }
}

pub fn share(name: impl ToString, volume: VolumeId) -> ShareSettings {
    ShareSettings { name: name.to_string(), volume, ..ShareSettings::default() }
}

pub fn log_on(
    incarnation: NodeIncarnation,
    session: SessionId,
    client_guid: ClientGuid,
) -> Command {
    Command::LogOn {
        incarnation,
        session,
        user: USER.to_owned(),
        client_guid,
        dialect: DIALECT,
        path: None,
        domain_sid: None,
    }
}

/// Opens an existing file, shares everything, and asks for neither caching nor durability.
pub fn terms(
    session: SessionId,
    client_guid: ClientGuid,
    share: ShareId,
    access: AccessMask,
) -> OpenTerms {
    OpenTerms {
        session,
        client_guid,
        owner: sid(0),
        share,
        desired_access_raw: access,
        access,
        share_access: SHARE_ALL,
        disposition: CreateDisposition::OPEN,
        create_options_raw: CreateOptions::NONE,
        create_options: CreateOptions::NONE,
        file_attributes: FileAttributes::NORMAL,
        durability: OpenDurability::None,
        create_guid: None,
        replay: false,
        lease: None,
        oplock: 0,
        channel_sequence: 0,
        continuously_available: false,
        app_instance: None,
        may_read: true,
        has_hard_links: false,
        is_apple_client: false,
        looked_up_at: None,
    }
}

pub fn close(open: OpenRef) -> Command {
    let changed = CompletionFilter::NONE;
    Command::CloseOpen { open, abandoned: false, empty_at: None, unchanged: true, changed }
}
