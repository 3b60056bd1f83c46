//! Whether the files of a volume can be brought back, and whether its mirror can be read on its way.

use std::net::IpAddr;
use std::os::unix::net::UnixDatagram;

use anyhow::Context;
use holdfast_admin::pb;
use holdfast_doctor::DoctorFinding;
use holdfast_host::addresses::InterfaceSource;
use holdfast_host::addresses::linux::HostInterfaces;
use holdfast_host::config::NodeConfig;
use holdfast_host::own_address;
use holdfast_maintenance::tunnel;
use holdfast_mounter::drbd::{DrbdResource, is_tunnel_address};
use holdfast_proto::types::VolumeId;
use rustix::net::netdevice;

/// A snapshot that was taken once by hand does not count: it has none of the later files.
pub(super) fn evaluate_copies(
    config: &NodeConfig,
    volume: VolumeId,
    schedules: &[pb::SnapshotSchedule],
    status: &pb::StatusReply,
) -> DoctorFinding {
    let finding =
        |figure| DoctorFinding::ok(format!("volume {}: earlier copies", volume.0), figure);
    // A pattern without a command names the snapshots that another program takes.
    let has_snapshots = schedules.iter().any(|schedule| schedule.volume == volume.0)
        || config.snapshots.get(&volume).is_some_and(|settings| settings.command.is_none());
    let has_backup = status
        .latest_backups()
        .any(|backup| backup.volume == volume.0 && backup.interval_seconds > 0);
    match (has_snapshots, has_backup) {
        (true, true) => finding("snapshots and a backup"),
        (false, true) => finding("a backup"),
        (true, false) => finding("snapshots").note("they are lost with their storage, and Holdfast makes no backup"),
        (false, false) => finding("neither snapshots nor a backup").warn(
            "a file that is deleted, overwritten or encrypted by malware is lost, unless another program has a copy",
            "run `holdfast snapshot schedule --every 1d --keep 30` on btrfs or CephFS, and see `holdfast backup set --help`",
        ),
    }
}

/// None for a server without a peer.
pub(super) fn examine_mirror_link(
    config: &NodeConfig,
    volume: u64,
    resource: &str,
) -> Option<DoctorFinding> {
    let finding = |figure: &str| DoctorFinding::ok(format!("volume {volume}: mirror link"), figure);
    let examined = || -> anyhow::Result<Option<DoctorFinding>> {
        let Some(ends) = DrbdResource::named(resource).peer_addresses()? else { return Ok(None) };
        let addresses = HostInterfaces.all()?;
        let socket = UnixDatagram::unbound()?;
        if ends.iter().copied().any(is_tunnel_address) {
            return Ok(Some(match netdevice::name_to_index(&socket, tunnel::INTERFACE) {
                Ok(_) => finding("encrypted by WireGuard"),
                Err(_) => finding("no tunnel").fail(
                    format!(
                        "the mirror cannot connect without the interface {}",
                        tunnel::INTERFACE
                    ),
                    "`journalctl -u holdfast-mount` says why it is missing",
                ),
            }));
        }
        let own = addresses.iter().find(|own| ends.contains(&own.address));
        let own = own.context("this host has neither address of the DRBD resource")?;
        let name = netdevice::index_to_name(&socket, own.index)?;
        let is_shared = match &config.address_interface {
            Some(interface) => *interface == name,
            None => {
                let node_address: IpAddr = own_address::of_node(config, None)?.ip();
                addresses
                    .iter()
                    .any(|other| other.index == own.index && other.address == node_address)
            }
        };
        Ok(Some(match is_shared {
            true => finding(&format!("in clear on {name}")).warn(
                "whoever can read the clients' network can read and change the files, also those of encrypted shares",
                "give the mirror a link of its own: see \"The mirror's link\" in docs/drbd.md",
            ),
            false => finding(&format!("its own, on {name}")),
        }))
    };
    examined().unwrap_or_else(|error| {
        Some(
            finding("not checked").unknown(error.to_string(), "correct this, and run doctor again"),
        )
    })
}
