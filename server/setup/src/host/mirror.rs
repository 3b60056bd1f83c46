//! Makes a DRBD mirror with a file system of two empty disks, one host at a time.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_mounter::drbd::creation::{self, DEVICE, NewCopy, RESOURCE};
use holdfast_mounter::drbd::{MirrorEnds, SIGNATURE_KIND};
use holdfast_system::program::{Program, locate};
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_account::NodeAccount;

use super::mirror_plan::{MirrorPlan, ask_for_disk};
use super::plan::{ClusterPlan, host_name};
use super::record::SetupRecord;
use crate::empty_disk::{Disk, Signature};

/// This host's half of a new mirror, whose checks have passed.
pub struct MirrorHalf {
    plan: MirrorPlan,
    disk: Disk,
    /// The name of the disk in the resource and in the record.
    pub stable_path: String,
    /// An interrupted run has begun with this disk.
    is_resumed: bool,
    content_warning: Option<String>,
    /// The first host creates the file system.
    is_first: bool,
    /// The volume exists already, and DRBD fills this copy from the other one.
    is_late: bool,
    /// The file system gets the cluster's id as its UUID, by which a repetition recognizes it.
    uuid: String,
    ends: MirrorEnds,
}

impl MirrorHalf {
    /// None unless this host is to format a disk. Changes nothing, except that it loads DRBD's module.
    pub fn prepare(record: &SetupRecord, named: Option<String>) -> anyhow::Result<Option<Self>> {
        let Some(plan) = record.plan.mirror.clone().filter(|_| record.serves_clients()) else {
            if named.is_some() {
                bail!("this host needs no disk for this cluster: leave --disk out");
            }
            return Ok(None);
        };
        let is_first = record.node == record.plan.first_host.node;
        let known = named.or(record.disk.clone()).or(is_first.then(|| plan.first_disk.clone()));
        let path = match known {
            Some(path) => path,
            None => ask_for_disk()?
                .context("name this host's empty disk: `holdfast join --disk DEVICE`")?,
        };
        let disk = Disk::at(&path)?;
        let stable_path = disk.stable_path();
        let mut half = MirrorHalf {
            content_warning: None,
            ends: mirror_ends(&record.plan, record.node)?,
            is_resumed: record.disk.as_ref() == Some(&stable_path),
            uuid: record.plan.cluster_id().to_string(),
            plan,
            disk,
            stable_path,
            is_first,
            is_late: record.joins_later,
        };
        half.check(record.disk.is_some())?;
        if !half.is_resumed {
            half.content_warning = half.disk.content_warning()?;
        }
        Ok(Some(half))
    }

    fn check(&self, owns_resource: bool) -> CommandResult {
        // The DRBD device of an interrupted run may still hold the disk.
        if !self.is_resumed {
            self.disk.check_unused()?;
        }
        self.check_blank()?;
        if self.disk.size < self.plan.first_disk_bytes {
            bail!(
                "{} is too small for the copy of the other server, which needs {} bytes ({}). Name a larger one, or start \
                 over on the host with the smaller disk",
                self.disk,
                self.plan.first_disk_bytes,
                format_bytes(self.plan.first_disk_bytes)
            );
        }
        let (mkfs, package) = self.plan.file_system.mkfs_and_package();
        locate(mkfs, package)?;
        Ok(creation::check_host(owns_resource)?)
    }

    fn check_blank(&self) -> CommandResult {
        let is_own = |found: &Signature| {
            found.kind == SIGNATURE_KIND || found.uuid.as_ref() == Some(&self.uuid)
        };
        self.disk.check_blank(|signature| self.is_resumed && is_own(signature))
    }

    /// The lines for the list of what Holdfast will do.
    pub fn describe(&self) -> String {
        let warning = self.content_warning.as_ref().map(|warning| format!(". {warning}"));
        format!(
            "  - FORMAT {} as one copy of a mirror with {}{}\n  \
             - write {}; the two servers need TCP port {MIRROR_PORT} for it\n",
            self.disk,
            self.plan.file_system.name(),
            warning.unwrap_or_default(),
            RESOURCE.file().display()
        )
    }

    /// The record must name the disk, and no node may have run: a repetition formats the disk anew.
    pub fn create(&self, mount_point: &Path, owner: &NodeAccount) -> CommandResult {
        println!("Formatting {}", self.disk);
        creation::take_down_leftover()?;
        // The question may have waited for a long time.
        Disk::at(&self.stable_path)?.check_unused()?;
        self.check_blank()?;
        let copy =
            NewCopy { disk: &self.stable_path, first_disk_bytes: self.plan.first_disk_bytes };
        copy.create_metadata()?;
        if !self.is_late {
            copy.declare_in_sync(self.plan.generation)?;
            if self.is_first {
                copy.promote()?;
                self.create_file_system(mount_point, owner)?;
            }
            RESOURCE.take_down()?;
        }
        Ok(copy.write_resource_file(&self.ends, owner.group_id())?)
    }

    fn create_file_system(&self, mount_point: &Path, owner: &NodeAccount) -> CommandResult {
        wait_for_udev()?;
        // mkfs.btrfs would take the file system of an earlier attempt, which has the same UUID, for a second device.
        Program::system("wipefs", "util-linux", &["--all", DEVICE])?.time_limit(None).run()?;
        self.plan.file_system.create(&self.uuid)?;
        // A mount in a namespace of its own does not outlast an interruption.
        let script = r#"mount -t "$1" -o "$5" "$2" "$3"; chown "$4" "$3"; umount "$3""#;
        let ids = format!("{}:{}", owner.user_id(), owner.group_id());
        let name = self.plan.file_system.name();
        let directory = mount_point.to_string_lossy();
        let options = self.plan.mount_options().unwrap_or("defaults");
        let arguments =
            ["--mount", "sh", "-ec", script, "sh", name, DEVICE, &directory, &ids, options];
        Program::system("unshare", "util-linux", &arguments)?.time_limit(None).run()?;
        wait_for_udev()
    }
}

/// While udev examines a changed device, that can be neither formatted nor demoted.
fn wait_for_udev() -> CommandResult {
    if let Ok(settle) = Program::system("udevadm", "udev", &["settle"]) {
        settle.time_limit(None).run()?;
    }
    Ok(())
}

/// The two ends of the mirror, as the server on which this process runs sees them.
pub fn mirror_ends(plan: &ClusterPlan, own_node: u64) -> anyhow::Result<MirrorEnds> {
    let servers = plan.hosts().filter(|host| !host.is_arbiter);
    let own =
        servers.clone().find(|host| host.node == own_node).context("this host is no server")?;
    let own = SocketAddr::new(plan.listen_address(own)?.ip(), MIRROR_PORT);
    let peer = servers
        .clone()
        .find(|host| host.node != own_node)
        .map(|host| host.resolve())
        .transpose()?;
    let peer = peer.map(|address| SocketAddr::new(address.ip(), MIRROR_PORT));
    let secret = plan.mirror.as_ref().context("the cluster has no mirror")?.secret.clone();
    Ok(MirrorEnds { own_name: host_name()?, own, peer, secret })
}
