//! Encoding of the types that commands and the state are made of.

use holdfast_proto::pb::log as pb;
use holdfast_proto::types::Sid;

use super::EncodingError;
use super::record::{choice, record};
use super::value::ProtobufCodec;
use crate::command::{
    AppInstance, AppInstanceVersion, ChangedOpen, ClusterTimers, DomainInfo, DomainSettings,
    FenceProof, FileLocation, LeaseRequest, LockRange, LockSequence, MachineAccountUpdate,
    NodeIdentity, NodeIncarnation, OpenDurability, OpenRef, OpenTerms, ShareEntry, ShareSettings,
    StorageClient, SubmitId, UserSettings,
};
use crate::command::{ConsoleToken, Credentials, DfsLink, NameVersion, SharePolicy};

record!(NodeIncarnation => pb::NodeIncarnation { node: bare, number: bare });
record!(SubmitId => pb::SubmitId { node: bare, incarnation: bare, sequence: bare });
record!(OpenRef => pb::OpenRef { open: bare, generation: bare });
record!(ChangedOpen => pb::ChangedOpen { open: msg, changed: bare });
record!(FileLocation => pb::FileLocation { parent: msg, ancestors: many, path: bare });
record!(Sid => pb::Sid { authority: bare, sub_authorities: many });
record!(LeaseRequest => pb::LeaseRequest {
    key: bare, state: bare, parent_key: opt, epoch: bare, version: bare
});
record!(LockRange => pb::LockRange { offset: bare, length: bare, exclusive: bare });
record!(LockSequence => pb::LockSequence { index: bare, number: bare });
record!(NodeIdentity => pb::NodeIdentity {
    name: bare, smb_address: bare, peer_address: bare, boot_id: bare, pid: bare,
    process_start: bare, lock_path: bare, machine_version: bare, data_directory_id: opt,
    requires_fence_command: bare, fence_command_volumes: many, storage_clients: many,
    watchdog_seconds: bare, dns_name: bare
});
record!(StorageClient => pb::StorageClient {
    volume: bare, file_system: bare, id: bare, address: bare
});
record!(ShareSettings => pb::ShareSettings {
    name: bare, comment: bare, volume: bare, path: bare, continuously_available: bare,
    encrypt: bare, read_only: bare, ca_timeout_millis: bare, timed: bare,
    accept_unsigned: bare, follow_links: bare, record_durable_first: bare, hide_unreadable: bare,
    file_mode: opt, directory_mode: opt, directory_leases: bare, policy: default
});
record!(SharePolicy => pb::SharePolicy {
    size_limit: opt, home_directories: bare, allowed_networks: many, denied_networks: many,
    recycle_days: opt, recycle_exclude: many, hidden_names: many, forbidden_names: many,
    unlisted: bare, strict_permissions: bare, acl_xattr_rules: bare, min_dialect: opt,
    scale_out: bare, dfs_links: many, time_machine_limit: opt, by_user_name: opt, home_domain: opt,
    unix_owners: bare, delete_forbidden_names: bare, keep_acls_after_chmod: bare, home_limit: opt,
    allow_overlap: bare
});
record!(DfsLink => pb::DfsLink { name: bare, targets: many });
record!(Credentials => pb::Credentials { nt_hash: bare, kerberos_keys: bare });
record!(ConsoleToken => pb::ConsoleToken { name: bare, digest: bare, read_only: bare, administers: bare });
record!(ShareEntry => pb::ShareEntry { sid: msg, access: bare, denied: bare });
record!(UserSettings => pb::UserSettings {
    name: bare, nt_hash: bare, disabled: bare, sid: opt, groups: many, kerberos_keys: bare
});
record!(DomainSettings => pb::DomainSettings {
    realm: bare, keytab: bare, maps_names: bare, ntlm: bare, administrators: many,
    short_name: bare, password_days: bare, key_generation: bare
});
record!(DomainInfo => pb::DomainInfo {
    netbios_name: bare, dns_name: bare, forest_name: bare, sid: msg, guid: bare
});
choice!(MachineAccountUpdate => pb::MachineAccountUpdate, pb::machine_account_update::Kind {
    RecordDomain(pb::machine_account_update::RecordDomain) { info: msg },
    RequestChange(pb::machine_account_update::RequestChange) {},
    BeginChange(pb::machine_account_update::BeginChange) { previous: bare, keytab: bare, password: bare },
    FinishChange(pb::machine_account_update::FinishChange) { previous: bare, keytab: bare },
    RecordFailure(pb::machine_account_update::RecordFailure) { key_generation: bare, reason: bare },
});
record!(ClusterTimers => pb::Timers {
    break_ack_millis: bare, break_ack_persistent_millis: bare, contender_wait_millis: bare,
    persistent_millis: bare, durable_millis: bare, durable_max_millis: bare, lost_opens_per_entry: bare
});
record!(OpenTerms => pb::OpenTerms {
    session: bare, client_guid: bare, owner: msg, share: bare, desired_access_raw: bare,
    access: bare, share_access: bare, disposition: bare, create_options_raw: bare,
    create_options: bare, file_attributes: bare, durability: msg, create_guid: opt, replay: bare,
    lease: opt, oplock: bare, channel_sequence: bare, continuously_available: bare,
    app_instance: opt, may_read: bare, has_hard_links: bare, looked_up_at: opt, is_apple_client: bare
});
record!(NameVersion => pb::NameVersion { replicated: bare, delegated: bare, reservation: opt });
record!(AppInstance => pb::AppInstance { id: bare, version: opt });
record!(AppInstanceVersion => pb::AppInstanceVersion { high: bare, low: bare });
choice!(OpenDurability => pb::Durability, pb::durability::Kind {
    None(pb::durability::None) {},
    Durable(pb::durability::Durable) { timeout_millis: bare },
    Persistent(pb::durability::Persistent) { timeout_millis: bare },
    Resilient(pb::durability::Resilient) { timeout_millis: bare },
});
choice!(FenceProof => pb::FenceProof, pb::fence_proof::Kind {
    ProcessEnded(pb::fence_proof::ProcessEnded) { pid: bare, lock_dropped: bare },
    Rejoined(pb::fence_proof::Rejoined) {},
    HostRebooted(pb::fence_proof::HostRebooted) {},
    Command(pb::fence_proof::Command) { exit_status: bare },
    LeaseExpired(pb::fence_proof::LeaseExpired) {},
});
