//! Draws commands about nodes, their sessions and their delegations.

use std::net::Ipv4Addr;

use holdfast_cluster::command::{
    ClientPath, ClusterCommand, Command, FenceProof, LocatedDirectory, NodeIdentity,
    SessionEndReason, StorageClient, VolumeTrouble, VolumeTroubleKind,
};
use holdfast_cluster::state::limits;
use holdfast_cluster::version;
use holdfast_proto::types::{NodeId, SessionId};

use super::{CommandSource, NODES, VOLUMES};
use crate::random::RandomChoice;
use crate::samples;
use crate::since;

/// A node that never joins.
const UNKNOWN_NODE: NodeId = NodeId(9);

fn proof(source: &mut CommandSource<'_>) -> FenceProof {
    match source.random.u8(..6) {
        0 => FenceProof::ProcessEnded { pid: 1, lock_dropped: source.percent(80) },
        1 => FenceProof::Rejoined,
        2 => FenceProof::HostRebooted,
        3 => FenceProof::LeaseExpired,
        _ => FenceProof::Command { exit_status: source.vary(0, 20, &[1]) },
    }
}

pub fn join(source: &mut CommandSource<'_>) -> Command {
    let active_version = source.view.version();
    let address = "x".repeat(source.size_up_to(1, limits::TEXT_BYTES));
    let client = StorageClient { volume: VOLUMES[0], file_system: String::new(), id: 1, address };
    let clients = if client.address.len() > 1 {
        1
    } else {
        source.size_up_to(1, limits::FENCE_PROOF_VOLUMES)
    };
    let command_volumes = source.vary(0, 30, &[1]);
    let identity = NodeIdentity {
        name: "x".repeat(source.size_up_to(1, limits::TEXT_BYTES)),
        boot_id: source.pick(&["", "other"]).to_owned(),
        machine_version: source.vary(version::NEWEST, 20, &[active_version, active_version - 1]),
        data_directory_id: source.vary(Some(samples::guid(1)), 10, &[None]),
        requires_fence_command: source.percent(20),
        fence_command_volumes: vec![
            source.volume();
            source.size_up_to(command_volumes, limits::FENCE_PROOF_VOLUMES)
        ],
        storage_clients: vec![client; clients],
        ..NodeIdentity::default()
    };
    Command::Cluster(ClusterCommand::JoinNode {
        node: source.own_incarnation().node,
        identity,
        proof: proof(source),
    })
}

pub fn suspect(source: &mut CommandSource<'_>) -> Option<Command> {
    let incarnation = source.any_incarnation();
    let fencer = source.vary(UNKNOWN_NODE, 95, &NODES[1..]);
    Some(match source.random.u8(..4) {
        0 => Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer }),
        1 => Command::Cluster(ClusterCommand::RecordFencing {
            incarnation,
            fencer,
            in_progress: source.percent(40),
        }),
        _ => Command::Cluster(ClusterCommand::ClearSuspicion { incarnation }),
    })
}

pub fn end_incarnation(source: &mut CommandSource<'_>) -> Option<Command> {
    Some(match source.random.u8(..14) {
        0..2 => {
            Command::Cluster(ClusterCommand::LeaveNode { incarnation: source.own_incarnation() })
        }
        2 => Command::Cluster(ClusterCommand::RemoveNode {
            node: source.pick(&[NODES[2], UNKNOWN_NODE]),
        }),
        3..6 => join(source),
        _ => {
            let count = source.random.usize(..2);
            let volumes =
                vec![source.pick(&VOLUMES); source.size_up_to(count, limits::FENCE_PROOF_VOLUMES)];
            Command::Cluster(ClusterCommand::FenceNode {
                incarnation: source.any_incarnation(),
                proof: proof(source),
                volumes,
            })
        }
    })
}

pub fn report_volumes(source: &mut CommandSource<'_>) -> Option<Command> {
    let trouble = VolumeTrouble {
        volume: source.volume(),
        kind: source.vary(
            VolumeTroubleKind::Stalled,
            40,
            &[VolumeTroubleKind::Missing, VolumeTroubleKind::Withheld],
        ),
        reason: "x".repeat(source.size_up_to(1, limits::TROUBLE_REASON_BYTES)),
    };
    let count = source.vary(1, 15, &[0]);
    Some(Command::Cluster(ClusterCommand::ReportVolumes {
        troubles: vec![trouble; source.size_up_to(count, limits::VOLUME_TROUBLES)],
    }))
}

pub fn log_on(source: &mut CommandSource<'_>) -> Option<Command> {
    let prefix = source.view.node(source.own_incarnation().node)?.session_prefix;
    let is_full = source.view.node_sessions(source.node).count() >= 2;
    let existing = source.session().filter(|_| is_full);
    let is_of_domain = source.view.domain().is_some() && source.percent(30) || source.has_defect();
    let address = source.any_of(source.view.addresses().iter()).map(|(address, _)| address);
    Some(Command::LogOn {
        incarnation: source.own_incarnation(),
        session: existing.map_or(SessionId::new(prefix, source.random.u32(..)), |(id, _)| id),
        user: match is_of_domain || source.has_defect() {
            true => "x".repeat(source.pick(&[0, 1, 2, limits::TEXT_BYTES, limits::TEXT_BYTES + 1])),
            false => samples::USER.to_owned(),
        },
        // A node never gives the id of a session to a second client.
        client_guid: existing.map_or(samples::guid(source.random.u128(1..4)), |(_, guid)| guid),
        dialect: samples::DIALECT - u16::from(source.has_defect()),
        path: address.map(|address| ClientPath {
            address,
            port: 445,
            client: Ipv4Addr::new(192, 0, 2, 99).into(),
            client_port: source.random.u16(..),
        }),
        domain_sid: is_of_domain.then(|| samples::sid(source.random.usize(..3))),
    })
}

pub fn end_session(source: &mut CommandSource<'_>) -> Option<Command> {
    let reason = source.vary(
        SessionEndReason::ConnectionLost,
        30,
        &[SessionEndReason::LogOff, SessionEndReason::Closed],
    );
    Some(Command::EndSession { session: source.session()?.0, reason })
}

pub fn change_delegation(source: &mut CommandSource<'_>) -> Option<Command> {
    if source.profile.has_delegation {
        return None;
    }
    let held = source.any_of(source.view.delegations()).map(|(dir, _)| dir);
    if held.is_some() && source.percent(70) {
        if source.percent(30) && source.may_use(since::WIDE_DELEGATION) {
            let directories = source.view.delegations().map(|(dir, _)| dir);
            return Some(Command::ReturnDelegations { directories: directories.collect() });
        }
        return Some(Command::RecordFiles { files: Vec::new(), returned_directory: held });
    }
    let volume = source.volume();
    let (dir, location) = source.directory(volume);
    if source.percent(source.profile.tree_percent) && source.may_use(since::WIDE_DELEGATION) {
        if source.percent(75) {
            return Some(Command::DelegateTree { dir, location });
        }
        let both = [(dir, location), source.directory(volume)];
        let directories = both.map(|(dir, location)| LocatedDirectory { dir, location });
        return Some(Command::DelegateDirectories { directories: directories.into() });
    }
    Some(match source.percent(70) {
        true => Command::Delegate { dir, location },
        false => Command::DelegateShared { dir, location },
    })
}
