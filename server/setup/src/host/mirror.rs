//! Makes a DRBD mirror with a file system of two empty disks, one host at a time.
//!
//! Both hosts give their copy the same generation, with no block out of sync. The first host then creates the file system
//! alone, so that DRBD later copies only those blocks instead of the whole disk.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::chown;
use std::path::Path;
use std::{fmt, io};

use anyhow::{Context, bail};
use clap::ValueEnum;
use holdfast_admin::drill::MIRROR_PORT;
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::program::Program;
use holdfast_system::size::format_bytes;
use holdfast_terminal::CommandResult;
use holdfast_terminal::confirmation::ask;
use holdfast_terminal::node_account::NodeAccount;
use serde::{Deserialize, Serialize};

use super::plan::{ClusterPlan, host_name};
use super::record::SetupRecord;
use crate::drbd_resource::{DrbdResource, RESOURCE_DIRECTORY, disk_bytes_for, drbd, host_line};
use crate::empty_disk::{Disk, Signature};

pub const RESOURCE: &str = "r0";
const RESOURCE_FILE: &str = "/etc/drbd.d/r0.res";
const MINOR: &str = "0";
const DEVICE: &str = "/dev/drbd0";
/// DRBD needs a peer, so a server that has none yet connects to this port of its own, where nothing listens.
const NO_PEER_PORT: u16 = 7788;
/// A limit of DRBD.
const SECRET_BYTES_MAX: usize = 63;
const MEBIBYTE: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum FileSystem {
    /// For databases and virtual disks, whose writes are faster there
    Xfs,
    /// For people's files: with snapshots, scrubs and a copy at another site
    Btrfs,
}

impl FileSystem {
    fn name(self) -> &'static str {
        match self {
            FileSystem::Xfs => "xfs",
            FileSystem::Btrfs => "btrfs",
        }
    }

    /// -K: a discard would mark the whole disk as out of sync.
    fn mkfs(self, uuid: &str) -> anyhow::Result<Program> {
        let program = match self {
            FileSystem::Xfs => {
                let uuid = format!("uuid={uuid}");
                Program::system("mkfs.xfs", "xfsprogs", &["-q", "-f", "-K", "-m", &uuid, DEVICE])
            }
            FileSystem::Btrfs => Program::system(
                "mkfs.btrfs",
                "btrfs-progs",
                &["-q", "-f", "-K", "-U", uuid, DEVICE],
            ),
        };
        Ok(program?.time_limit(None))
    }
}

/// What both servers must agree on.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorPlan {
    file_system: FileSystem,
    /// The disk of the first host, as the administrator has named it.
    pub first_disk: String,
    first_disk_bytes: u64,
    secret: String,
    /// DRBD's current UUID of both empty copies.
    generation: u64,
}

impl fmt::Debug for MirrorPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorPlan").field("first_disk", &self.first_disk).finish_non_exhaustive()
    }
}

impl MirrorPlan {
    pub fn new(first_disk: String, file_system: FileSystem) -> anyhow::Result<MirrorPlan> {
        Ok(MirrorPlan {
            file_system,
            first_disk_bytes: Disk::at(&first_disk)?.size,
            first_disk,
            secret: (0..3).map(|_| format!("{:016x}", HostRandom.next_u64())).collect(),
            // The lowest bit says that the copy is a primary's. Small values have a meaning of their own.
            generation: HostRandom.next_u64() & !1 | 1 << 62,
        })
    }

    /// The plan for a server that joins later. Its disk must hold the device, which may have grown. `new_node` is None
    /// if that server is a member already, and so may have the secret of this host's file.
    pub fn for_later_server(&self, new_node: Option<u64>) -> anyhow::Result<MirrorPlan> {
        let resource = DrbdResource::named(RESOURCE);
        let text = resource.read_file()?;
        let present = secret_in(&text)?;
        let secret = new_node.map_or_else(|| present.to_owned(), |node| secret_for(present, node));
        Ok(MirrorPlan {
            first_disk_bytes: disk_bytes_for(resource.size()?),
            secret,
            ..self.clone()
        })
    }

    /// Project quotas enforce the size limits of shares on XFS.
    pub fn mount_options(&self) -> Option<&'static str> {
        (self.file_system == FileSystem::Xfs).then_some("prjquota")
    }

    /// The size that both copies begin with. DRBD's metadata takes one bit for each 4 KiB, and less than 1 MiB more.
    fn initial_bytes(&self) -> u64 {
        let without_bitmap = self.first_disk_bytes - self.first_disk_bytes / (8 * 4096);
        (without_bitmap / MEBIBYTE - 1) * MEBIBYTE
    }
}

/// DRBD accepts any address that knows the secret, so a replaced server that still runs would take the new one's place. The
/// secret is not drawn anew, because a repeated command must arrive at the one that the new server has received.
fn secret_for(present: &str, new_node: u64) -> String {
    let is_node = |number: &str| number.parse().is_ok_and(|node: u64| node <= new_node);
    let earlier = present.rsplit_once('-').filter(|(_, number)| is_node(number));
    let stem = earlier.map_or(present, |(stem, _)| stem);
    let suffix = format!("-{new_node}");
    stem.chars().take(SECRET_BYTES_MAX - suffix.len()).chain(suffix.chars()).collect()
}

/// The secret in the text of a resource's file, which an administrator may have replaced.
fn secret_in(text: &str) -> anyhow::Result<&str> {
    let secret = text.split_once("shared-secret \"").and_then(|(_, rest)| rest.split('"').next());
    secret.filter(|it| it.is_ascii() && !it.contains('\\')).with_context(|| {
        format!(
            "{RESOURCE_FILE} needs a shared-secret in quotes, of ASCII characters without a backslash: see docs/drbd.md"
        )
    })
}

fn with_secret(text: &str, secret: &str) -> anyhow::Result<String> {
    let setting = |secret: &str| format!("shared-secret \"{secret}\"");
    Ok(text.replace(&setting(secret_in(text)?), &setting(secret)))
}

/// Asks for an empty disk of this host. None without a terminal.
pub fn ask_for_disk() -> anyhow::Result<Option<String>> {
    let empty = Disk::find_empty()?;
    let listing: String = empty.iter().map(|disk| format!("  {disk}\n")).collect();
    let proposal = empty.first().filter(|_| empty.len() == 1).map(Disk::path);
    let question = format!("{listing}Empty disk of this host, which will be formatted");
    ask(&question, proposal, |path| {
        let disk = Disk::at(path)?;
        disk.check_unused()?;
        disk.check_blank(|_| false).map(|()| path.to_owned())
    })
}

/// This host's half of a new mirror, whose checks have passed.
pub struct MirrorHalf {
    plan: MirrorPlan,
    disk: Disk,
    /// The name of the disk in the resource and in the record.
    pub stable_path: String,
    /// An interrupted run has begun with this disk.
    is_resumed: bool,
    /// The first host creates the file system.
    is_first: bool,
    /// The volume exists already, and DRBD fills this copy from the other one.
    is_late: bool,
    /// The file system gets the cluster's id as its UUID, by which a repetition recognizes it.
    uuid: String,
    resource_text: String,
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
        let half = MirrorHalf {
            resource_text: resource_text(&stable_path, &MirrorEnds::of(&record.plan, record.node)?),
            is_resumed: record.disk.as_ref() == Some(&stable_path),
            uuid: record.plan.cluster_id().to_string(),
            plan,
            disk,
            stable_path,
            is_first,
            is_late: record.joins_later,
        };
        half.check(record.disk.is_some())?;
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
        self.plan.file_system.mkfs(&self.uuid)?;
        drbd("drbdmeta", &[])?;
        Program::system("modprobe", "kmod", &["drbd"])?.run()?;
        let by_hand = "Create the mirror by hand, and pass --drbd: see docs/drbd.md";
        if !fs::read_to_string("/proc/drbd")?.starts_with("version: 8.") {
            bail!("--disk needs the kernel's own DRBD 8.4, and this host has another. {by_hand}");
        }
        if !owns_resource && (has_resource_files()? || Path::new(DEVICE).exists()) {
            bail!(
                "this host has a DRBD resource already, in {RESOURCE_DIRECTORY} or as {DEVICE}. {by_hand}"
            );
        }
        Ok(())
    }

    fn check_blank(&self) -> CommandResult {
        let is_own = |it: &Signature| it.kind == "drbd" || it.uuid.as_ref() == Some(&self.uuid);
        self.disk.check_blank(|signature| self.is_resumed && is_own(signature))
    }

    /// The lines for the list of what Holdfast will do.
    pub fn describe(&self) -> String {
        format!(
            "  - FORMAT {} as one copy of a mirror with {}\n  \
             - write {RESOURCE_FILE}; the two servers need TCP port {MIRROR_PORT} for it\n",
            self.disk,
            self.plan.file_system.name()
        )
    }

    /// The record must name the disk, and no node may have run: a repetition formats the disk anew.
    pub fn create(&self, mount_point: &Path, owner: &NodeAccount) -> CommandResult {
        println!("Formatting {}", self.disk);
        if Path::new(DEVICE).exists() {
            drbd("drbdsetup", &["down", RESOURCE])?.run()?;
        }
        // The question may have waited for a long time.
        Disk::at(&self.stable_path)?.check_unused()?;
        self.check_blank()?;
        self.change_metadata(&["create-md"])?;
        if !self.is_late {
            self.begin_in_sync(mount_point, owner)?;
        }
        let file = Path::new(RESOURCE_FILE);
        write_atomically(file, self.resource_text.as_bytes(), 0o640)
            .and_then(|()| chown(file, None, Some(owner.group_id())))
            .map_err(|error| with_path(file, &error).into())
    }

    fn begin_in_sync(&self, mount_point: &Path, owner: &NodeAccount) -> CommandResult {
        drbd("drbdsetup", &["new-resource", RESOURCE])?.run()?;
        drbd("drbdsetup", &["new-minor", RESOURCE, MINOR, "0"])?.run()?;
        self.attach()?;
        drbd("drbdsetup", &["new-current-uuid", MINOR, "--clear-bitmap"])?.run()?;
        drbd("drbdsetup", &["detach", MINOR])?.run()?;
        // The last two fields say that the copy is consistent and up to date.
        self.change_metadata(&["set-gi", &format!("{:016X}:0:0:0:1:1", self.plan.generation)])?;
        if self.is_first {
            self.create_file_system(mount_point, owner)?;
        }
        DrbdResource::named(RESOURCE).take_down()
    }

    fn change_metadata(&self, command: &[&str]) -> CommandResult {
        let target = ["--force", MINOR, "v08", &self.stable_path, "internal"];
        drbd("drbdmeta", &[&target, command].concat())?.run()?;
        Ok(())
    }

    /// Without the options of the resource file, so that this host can be promoted before a cluster exists.
    fn attach(&self) -> CommandResult {
        self.change_metadata(&["apply-al"])?;
        let disk = self.stable_path.as_str();
        let size = format!("--size={}M", self.plan.initial_bytes() / MEBIBYTE);
        drbd("drbdsetup", &["attach", MINOR, disk, disk, "internal", &size])?.run()?;
        Ok(())
    }

    fn create_file_system(&self, mount_point: &Path, owner: &NodeAccount) -> CommandResult {
        self.attach()?;
        drbd("drbdsetup", &["primary", MINOR])?.run()?;
        wait_for_udev()?;
        // mkfs.btrfs would take the file system of an earlier attempt, which has the same UUID, for a second device.
        Program::system("wipefs", "util-linux", &["--all", DEVICE])?.time_limit(None).run()?;
        self.plan.file_system.mkfs(&self.uuid)?.run()?;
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

fn has_resource_files() -> io::Result<bool> {
    let directory = Path::new(RESOURCE_DIRECTORY);
    let mut entries = fs::read_dir(directory).map_err(|error| with_path(directory, &error))?;
    Ok(entries.any(|it| it.is_ok_and(|it| it.path().extension().is_some_and(|it| it == "res"))))
}

/// The two ends of the mirror, as the server on which this process runs sees them.
pub struct MirrorEnds {
    own_name: String,
    own: SocketAddr,
    peer: SocketAddr,
    secret: String,
}

impl MirrorEnds {
    pub fn of(plan: &ClusterPlan, own_node: u64) -> anyhow::Result<MirrorEnds> {
        let servers = plan.hosts().filter(|host| !host.is_arbiter);
        let own =
            servers.clone().find(|host| host.node == own_node).context("this host is no server")?;
        let own = SocketAddr::new(plan.listen_address(own)?.ip(), MIRROR_PORT);
        let peer = match servers.clone().find(|host| host.node != own_node) {
            Some(host) => SocketAddr::new(host.resolve()?.ip(), MIRROR_PORT),
            None => SocketAddr::new(own.ip(), NO_PEER_PORT),
        };
        let secret = plan.mirror.as_ref().context("the cluster has no mirror")?.secret.clone();
        Ok(MirrorEnds { own_name: host_name()?, own, peer, secret })
    }

    /// DRBD finds its own section by the host's name. The other section's name means nothing to it.
    fn lines(&self) -> String {
        host_line(&self.own_name, self.own)
            + &host_line(&format!("peer-of-{}", self.own_name), self.peer)
    }

    /// The text of the resource's file with these ends. Fails if an administrator has given the mirror a network of their own.
    pub fn edited_file(&self) -> anyhow::Result<String> {
        let text = DrbdResource::named(RESOURCE).read_file()?;
        let is_host = |line: &&str| line.trim_start().starts_with("on ");
        let present: String =
            text.lines().filter(is_host).map(|line| format!("{line}\n")).collect();
        let has_no_peer = present.contains(&format!(":{NO_PEER_PORT};"));
        let is_own = has_no_peer || present.starts_with(&host_line(&self.own_name, self.own));
        if !is_own || !text.contains(&present) {
            bail!(
                "the hosts in {RESOURCE_FILE} have been edited. Set the new server up by hand: see docs/drbd.md"
            );
        }
        with_secret(&text.replace(&present, &self.lines()), &self.secret)
    }

    /// Has this host's running resource connect to the peer.
    pub fn apply(&self) -> CommandResult {
        let resource = DrbdResource::named(RESOURCE);
        resource.write_file(&self.edited_file()?)?;
        resource.disconnect_unless(self.own, self.peer)
    }
}

fn resource_text(disk: &str, ends: &MirrorEnds) -> String {
    let hosts = ends.lines();
    let secret = &ends.secret;
    format!(
        r#"# Written by Holdfast for this host. docs/drbd.md explains the settings.
resource {RESOURCE} {{
    device {DEVICE};
    disk "{disk}";
    meta-disk internal;
    net {{
        protocol C; ping-int 1; connect-int 2; timeout 9; ko-count 6;
        cram-hmac-alg sha256; shared-secret "{secret}";
        verify-alg sha256;
    }}
    disk {{ fencing resource-and-stonith; c-fill-target 1M; c-min-rate 20M; }}
    handlers {{ fence-peer "/usr/bin/holdfast drbd-fence-peer"; }}
{hosts}}}
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_later_server_gets_another_secret_and_a_repetition_the_same() {
        let longest = "x".repeat(SECRET_BYTES_MAX);
        let shortened = format!("{}-4", &longest[2..]);
        for (present, expected) in [
            ("9f3a", "9f3a-4"),
            ("9f3a-3", "9f3a-4"),
            ("by-hand-20270105", "by-hand-20270105-4"),
            (&longest, &shortened),
        ] {
            assert_eq!(secret_for(present, 4), expected);
            assert_eq!(secret_for(expected, 4), expected);
        }
    }

    #[test]
    fn only_the_secret_is_replaced_and_one_with_escapes_is_refused() {
        let file = |secret: &str| format!("net {{ shared-secret \"{secret}\"; }}\ndisk \"sdb\";\n");
        assert_eq!(with_secret(&file("sdb"), "sdb-4").unwrap(), file("sdb-4"));
        assert!(with_secret(&file(r#"a\"b"#), "a-4").is_err());
        assert!(with_secret("net { }", "a-4").is_err());
    }

    #[test]
    fn the_initial_size_leaves_room_for_the_metadata_and_wastes_little() {
        for first_disk_bytes in [512 << 20, (512 << 20) + 512, 4_000_787_030_016, 1 << 50] {
            let plan = MirrorPlan {
                file_system: FileSystem::Xfs,
                first_disk: String::new(),
                first_disk_bytes,
                secret: "hidden".to_owned(),
                generation: 0,
            };
            let spare = first_disk_bytes - disk_bytes_for(plan.initial_bytes());
            assert!(spare < 2 * MEBIBYTE, "{first_disk_bytes}");
            assert!(!format!("{plan:?}").contains("hidden"));
        }
    }
}
