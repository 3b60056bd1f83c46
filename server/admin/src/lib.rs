//! The admin service: gRPC over a Unix socket in the node's data directory, which only the node's
//! owner may open. A process that may open it can administer the whole cluster; there is no other
//! login.
//!
//! Changes are log entries, so any node accepts them.

mod access_explanation;
mod acl;
mod addresses;
mod audit;
mod backup;
mod built_in_names;
mod client;
pub mod connection_slots;
pub mod console;
mod contacts;
pub mod directory_access;
mod doctor;
mod domain;
pub mod drill;
mod exceeded_limits;
mod faults;
mod file_use;
mod files;
mod forwarding;
pub mod health;
mod hosts;
mod http;
mod jobs;
mod maintenance;
mod members;
pub mod monitoring;
pub mod moving_volumes;
mod names;
mod nodes;
mod old_homes;
pub mod overlaps;
mod passwords;
mod peer_responder;
pub mod policy_values;
mod privileges;
mod refusals;
mod restores;
pub mod scrub;
mod service;
mod sessions;
mod settings;
mod share_access;
mod share_revision;
mod share_storage;
mod snapshot_records;
mod socket;
mod state_view;
mod status;
mod users;
mod volumes;
mod watched_channel;

pub use audit::{ActionOutcome, AdminAction, AuditActor, access_name};
pub use client::{AdminClient, AdminError};
pub use contacts::{MemberContacts, monitor_members};
pub use doctor::finding_from_proto as finding_from_wire;
pub use http::HttpTroubles;
pub use jobs::JobTable;
pub use maintenance::LatestMaintenanceReport;
pub use names::{
    InvalidName, check_group_name, check_share_name, check_stored_user_name, check_user_name,
};
pub use passwords::{InvalidPassword, check_password};
pub use peer_responder::AdminPeerResponder;
pub use restores::{BESIDE_REMEDY, home_directory_name};
pub use service::{AdminService, AdoptError, JoinedNode, NodeView, VolumesView};
pub use share_revision::CHANGED_MEANWHILE;
pub use share_storage::observation::monitor_shares;
pub use share_storage::watch::LimitWatch;
pub use socket::{AdminSocket, ServeError, serve};
pub use state_view::{PreJoinState, format_timestamp};
pub use users::is_administrators;

/// The service's messages and stubs, generated from `proto/holdfast/admin.proto`.
#[allow(clippy::too_many_lines, reason = "generated")]
pub mod pb {
    tonic::include_proto!("holdfast.admin");
}
