//! Helpers that the integration tests share.

#![allow(dead_code, reason = "each test binary uses only some of the helpers")]

pub mod replica;
pub mod two_nodes;

use holdfast_machine::command::{
    ClusterCommand, ClusterTimers, Command, FenceProof, LeaseRequest, NodeIdentity,
    NodeIncarnation, OpenDurability, OpenTerms, SubmitId,
};
use holdfast_machine::encoding::{decode_entry, decode_snapshot, encode_entry, encode_snapshot};
use holdfast_machine::outcome::Outcome;
use holdfast_machine::state::{ClusterState, CommandEntry};
use holdfast_machine::version::NEWEST;
use holdfast_proto::types::*;

/// The first command of a cluster.
pub fn bootstrap() -> Command {
    bootstrap_named("holdfast")
}

pub fn bootstrap_named(name: &str) -> Command {
    Command::Cluster(ClusterCommand::BootstrapCluster {
        cluster_id: Guid([1; 16]),
        server_guid: Guid([2; 16]),
        name: name.to_owned(),
        timers: ClusterTimers::default(),
    })
}

/// The join of a node that supports the newest version.
pub fn join_command(node: u64) -> Command {
    let identity = NodeIdentity { machine_version: NEWEST, ..NodeIdentity::default() };
    Command::Cluster(ClusterCommand::JoinNode {
        node: NodeId(node),
        identity,
        proof: FenceProof::Rejoined,
    })
}

/// The latest incarnation of a node. Its number is 0 if the node has not joined.
pub fn incarnation_of(state: &ClusterState, node: u64) -> NodeIncarnation {
    let node = NodeId(node);
    let number = state.node(node).map_or(Incarnation(0), |record| record.incarnation);
    NodeIncarnation { node, number }
}

/// Applies a command of the latest incarnation of `node`, as [`apply_encoded`] does. `index` is also its sequence.
pub fn apply_as(state: &mut ClusterState, index: u64, node: u64, command: Command) -> Outcome {
    let NodeIncarnation { node, number } = incarnation_of(state, node);
    let submit = SubmitId { node, incarnation: number, sequence: index };
    apply_encoded(state, index, &CommandEntry { elapsed_nanos: 0, submit, command })
}

/// Checks that an entry survives encoding and decoding, and applies the decoded entry.
pub fn apply_encoded(state: &mut ClusterState, index: u64, entry: &CommandEntry) -> Outcome {
    let decoded = decode_entry(&encode_entry(entry)).unwrap();
    assert_eq!(decoded, *entry);
    state.apply(index, &decoded).outcome
}

/// The state that a snapshot of `state` restores.
pub fn through_snapshot(state: &ClusterState) -> ClusterState {
    decode_snapshot(&encode_snapshot(state)).unwrap()
}

/// The key of a file on volume 1.
pub fn key(file: u128) -> FileKey {
    FileKey { volume: VolumeId(1), file }
}

/// A CREATE on share 1 that opens a file for reading, shares reading, and requests neither a lease nor durability.
pub fn read_terms(session: SessionId, client_guid: ClientGuid) -> OpenTerms {
    OpenTerms {
        session,
        client_guid,
        owner: Sid::new(5, &[18]),
        share: ShareId(1),
        desired_access_raw: AccessMask::READ_DATA,
        access: AccessMask::READ_DATA,
        share_access: ShareAccess::READ,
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

pub fn lease_request(key: LeaseKey, state: LeaseState) -> LeaseRequest {
    LeaseRequest { key, state, parent_key: None, epoch: 0, version: 2 }
}
