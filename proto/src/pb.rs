//! Protobuf messages of the log, of snapshots, and of the communication between nodes and with administrators.
//! They are generated from `proto/holdfast`. Their services are in the crates that implement them.

/// Messages between nodes while an administrator has the cluster examined.
pub mod doctor {
    include!(concat!(env!("OUT_DIR"), "/holdfast.doctor.rs"));
}

/// The state of client connections that one node hands over to another.
pub mod handover {
    include!(concat!(env!("OUT_DIR"), "/holdfast.handover.rs"));
}

/// Log entries: the commands that nodes submit to the cluster.
pub mod log {
    include!(concat!(env!("OUT_DIR"), "/holdfast.log.rs"));
}

/// Data that a node stores on its disk for Raft's log.
pub mod raft_log {
    include!(concat!(env!("OUT_DIR"), "/holdfast.raft_log.rs"));
}

/// Snapshots of the replicated state.
pub mod snapshot {
    include!(concat!(env!("OUT_DIR"), "/holdfast.snapshot.rs"));
}
