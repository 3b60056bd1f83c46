//! Evaluates a file system by its type and options.

use holdfast_system::mounts::MountEntry;
use holdfast_vfs::MountReport;

use super::finding::DoctorFinding;

/// Groups of file systems that are evaluated alike.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FileSystemClass {
    /// On a disk of this host.
    Disk,
    /// In memory.
    Memory,
    /// Layer of a container, which is lost with the container.
    ContainerLayer,
    /// Operations are carried out by another machine, or by another process. That may happen after
    /// the process that requested them has ended.
    Remote,
}

fn classify(kind: &str) -> FileSystemClass {
    const MEMORY: [&str; 3] = ["tmpfs", "ramfs", "rootfs"];
    const LAYER: [&str; 3] = ["overlay", "aufs", "unionfs"];
    const REMOTE: [&str; 14] = [
        "nfs",
        "nfs4",
        "cifs",
        "smb3",
        "smbfs",
        "9p",
        "virtiofs",
        "ceph",
        "glusterfs",
        "lustre",
        "gpfs",
        "beegfs",
        "afs",
        "vboxsf",
    ];
    match kind {
        kind if MEMORY.contains(&kind) => FileSystemClass::Memory,
        kind if LAYER.contains(&kind) => FileSystemClass::ContainerLayer,
        // FUSE uses fuseblk for drivers of local disks, but they run in a process, too.
        kind if REMOTE.contains(&kind) || kind.starts_with("fuse") => FileSystemClass::Remote,
        _ => FileSystemClass::Disk,
    }
}

/// An option with which a mount claims durability that the medium does not have.
fn unsafe_sync_option(mount: &MountEntry) -> Option<&str> {
    const UNSAFE_OPTIONS: [&str; 3] = ["nobarrier", "barrier=0", "volatile"];
    mount.options.iter().map(String::as_str).find(|option| UNSAFE_OPTIONS.contains(option))
}

/// An option with which a shared file system breaks what nodes rely on.
struct HarmfulOption {
    option: &'static str,
    kinds: &'static [&'static str],
    consequence: &'static str,
}

const LOCAL_LOCKS: &str = "locks do not reach the other nodes: two nodes that append to one file, \
     or change its streams, overwrite each other's data";

const HARMFUL_OPTIONS: [HarmfulOption; 8] = [
    HarmfulOption {
        option: "recover_session=clean",
        kinds: &["ceph"],
        consequence: "a fenced node reconnects to this storage by itself, and continues to write",
    },
    HarmfulOption {
        option: "soft",
        kinds: &["nfs", "nfs4"],
        consequence: "if the server does not answer for a while, writes fail that the node has \
            already confirmed",
    },
    HarmfulOption {
        option: "softerr",
        kinds: &["nfs", "nfs4"],
        consequence: "if the server does not answer for a while, writes fail that the node has \
            already confirmed",
    },
    HarmfulOption { option: "nolock", kinds: &["nfs"], consequence: LOCAL_LOCKS },
    HarmfulOption { option: "local_lock=all", kinds: &["nfs", "nfs4"], consequence: LOCAL_LOCKS },
    HarmfulOption { option: "local_lock=flock", kinds: &["nfs", "nfs4"], consequence: LOCAL_LOCKS },
    HarmfulOption { option: "localflock", kinds: &["lustre"], consequence: LOCAL_LOCKS },
    HarmfulOption { option: "localflocks", kinds: &["gfs2", "ocfs2"], consequence: LOCAL_LOCKS },
];

fn harmful_option(mount: &MountEntry) -> Option<&'static HarmfulOption> {
    let is_set = |harmful: &&HarmfulOption| {
        harmful.kinds.contains(&mount.fs_type.as_str())
            && mount.options.iter().any(|option| option == harmful.option)
    };
    HARMFUL_OPTIONS.iter().find(is_set)
}

/// True for file systems that keep writes on the host's disk, and may send them after the host has
/// booted again.
fn has_persistent_write_back(kind: &str) -> bool {
    const KINDS: [&str; 4] = ["fuse.rclone", "fuse.juicefs", "fuse.s3fs", "fuse.goofys"];
    KINDS.contains(&kind.to_ascii_lowercase().as_str())
}

fn describe_mount(mount: &MountEntry) -> String {
    format!("{} ({})", mount.fs_type, mount.source)
}

fn unsafe_sync_finding(finding: DoctorFinding, option: &str) -> DoctorFinding {
    finding.fail(
        format!(
            "it is mounted with \"{option}\": synced data may still be in a volatile cache, and a \
             power cut loses them"
        ),
        format!("mount it without \"{option}\""),
    )
}

/// Evaluates the file system that contains a node's log.
pub fn evaluate_log(mount: &MountEntry) -> DoctorFinding {
    let finding = DoctorFinding::ok("log: file system", describe_mount(mount));
    const REMEDY: &str = "put the data directory ([node] folder) on a disk of this host";
    match classify(&mount.fs_type) {
        FileSystemClass::Memory => finding.fail(
            "the data directory is in memory: a reboot deletes it, and the node can never use its \
             id again",
            REMEDY,
        ),
        FileSystemClass::ContainerLayer => finding.fail(
            "the data directory is deleted with its container, and the node can then never use its \
             id again",
            "put the data directory ([node] folder) on a volume that outlives the container",
        ),
        FileSystemClass::Remote => finding.warn(
            "every open and lock waits for this storage, and the node cannot work without it",
            REMEDY,
        ),
        FileSystemClass::Disk => match unsafe_sync_option(mount) {
            Some(option) => unsafe_sync_finding(finding, option),
            None => finding,
        },
    }
}

/// Evaluates the file system of a volume. `subject` names the volume, such as "volume 1".
/// `is_fenced_by_command` is set if the site's fence command fences every node.
pub fn evaluate_volume(
    subject: &str,
    mount: &MountEntry,
    is_fenced_by_command: bool,
) -> DoctorFinding {
    let finding = DoctorFinding::ok(format!("{subject}: file system"), describe_mount(mount));
    if mount.options.iter().any(|option| option == "ro") {
        return finding.fail("it is mounted read-only", "mount it for writing");
    }
    if let Some(HarmfulOption { option, consequence, .. }) = harmful_option(mount) {
        return finding.warn(
            format!("it is mounted with \"{option}\": {consequence}"),
            format!("mount it without \"{option}\" on every host"),
        );
    }
    if has_persistent_write_back(&mount.fs_type) {
        return finding.warn(
            "writes may wait on this host's disk and reach the storage after a reboot, when other \
             nodes have changed the same files",
            "mount it without a write-back cache, or put the volume on storage such as CephFS or NFS",
        );
    }
    match classify(&mount.fs_type) {
        FileSystemClass::Memory => finding.fail(
            "the volume is in memory: a reboot deletes everything that clients have stored",
            "put the volume on a disk",
        ),
        FileSystemClass::Remote if !is_fenced_by_command => finding.warn(
            "the storage may still carry out writes of a node whose process was killed, although a \
             killed process counts as fenced",
            "set [fence] command to a program that cuts nodes off from this storage, without \
             use = \"process\"",
        ),
        FileSystemClass::ContainerLayer => finding.warn(
            "the volume is deleted with its container",
            "put the volume on storage that outlives the container",
        ),
        FileSystemClass::Disk | FileSystemClass::Remote => match unsafe_sync_option(mount) {
            Some(option) => unsafe_sync_finding(finding, option),
            None => finding,
        },
    }
}

/// Warns of a mount with which this host would miss changes of other hosts. Nodes on one host can
/// use it.
pub fn evaluate_caches(subject: &str, report: MountReport) -> Option<DoctorFinding> {
    let finding =
        DoctorFinding::ok(format!("{subject}: caches"), "this host misses changes of other hosts");
    (!report.problems.is_empty()).then(|| finding.warn(report.problems.join(", "), report.remedy))
}

/// Reports what watching clients do not notice, if other hosts can mount the file system, too.
pub fn evaluate_watches(subject: &str, mount: &MountEntry) -> Option<DoctorFinding> {
    const SHARED_DISKS: [&str; 2] = ["gfs2", "ocfs2"];
    let is_shared = classify(&mount.fs_type) == FileSystemClass::Remote
        || SHARED_DISKS.contains(&mount.fs_type.as_str());
    let finding = DoctorFinding::ok(format!("{subject}: watched folders"), describe_mount(mount));
    is_shared.then(|| {
        finding.note(
            "if a program on another host changes files directly, and not through Holdfast, \
             clients that watch the directory are not notified",
        )
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_system::mounts::MountTable;

    use super::super::finding::Severity;
    use super::*;

    const MOUNTS: &str = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,errors=remount-ro
30 22 0:25 / /tmp rw,nosuid - tmpfs tmpfs rw,size=1024k
31 22 0:40 / /srv/a\\040b rw,relatime - nfs4 files:/export rw,vers=4.2,sync
32 22 254:1 / /srv/fast rw - xfs /dev/vdb rw,nobarrier
33 22 0:41 / /srv/layer rw - overlay overlay rw,lowerdir=/l,upperdir=/u,volatile
34 22 254:2 / /srv/read ro,relatime - ext4 /dev/vdc rw
35 22 0:50 / /srv/far rw - fuse.sshfs host:/ rw
";

    fn mount_of(mountinfo: &str, path: &str) -> MountEntry {
        MountTable::parse_mountinfo(mountinfo).entry_containing(Path::new(path)).unwrap().clone()
    }

    fn at(path: &str) -> MountEntry {
        mount_of(MOUNTS, path)
    }

    #[test]
    fn a_log_needs_a_disk() {
        let memory = at("/tmp");
        assert_eq!(evaluate_log(&at("/etc")).level, Severity::Ok);
        assert_eq!(evaluate_log(&memory).level, Severity::Fail);
        assert_eq!(evaluate_log(&at("/srv/layer")).level, Severity::Fail);
        assert_eq!(evaluate_log(&at("/srv/fast")).level, Severity::Fail);
        assert_eq!(evaluate_log(&at("/srv/a b")).level, Severity::Warn);
        assert_eq!(evaluate_log(&at("/srv/far")).level, Severity::Warn);
        assert_eq!(evaluate_volume("v", &memory, false).level, Severity::Fail);
    }

    #[test]
    fn mount_options_that_break_fences_or_locks_are_reported() {
        let evaluate = |kind: &str, options: &str| {
            let line = format!("31 22 0:40 / /srv rw,relatime - {kind} source rw,{options}");
            evaluate_volume("v", &mount_of(&line, "/srv"), true)
        };
        for (kind, option) in [
            ("ceph", "recover_session=clean"),
            ("nfs4", "soft"),
            ("nfs", "local_lock=all"),
            ("lustre", "localflock"),
            ("ocfs2", "localflocks"),
        ] {
            let found = evaluate(kind, &format!("acl,{option}"));
            assert_eq!(found.level, Severity::Warn, "{kind}");
            assert!(found.reason.contains(option) && found.remedy.contains(option), "{found:?}");
        }
        assert_eq!(evaluate("ceph", "recover_session=no").level, Severity::Ok);
        // As the kernel shows "actimeo=0", and also "noac".
        let none = "lookupcache=none,acregmin=0,acregmax=0,acdirmin=0,acdirmax=0";
        assert_eq!(evaluate("nfs4", &format!("hard,{none},local_lock=none")).level, Severity::Ok);
        assert_eq!(evaluate("fuse.rclone", "user_id=0").level, Severity::Warn);
    }

    #[test]
    fn cluster_file_systems_are_reported_to_miss_changes_of_other_hosts() {
        let evaluate = |path| evaluate_watches("v", &at(path));
        assert_eq!(evaluate("/etc"), None);
        let finding = evaluate("/srv/a b").unwrap();
        assert_eq!(finding.level, Severity::Ok);
        assert!(finding.reason.contains("another host"));
    }

    #[test]
    fn a_shared_volume_needs_a_fence_command() {
        assert_eq!(evaluate_volume("v", &at("/etc"), false).level, Severity::Ok);
        assert_eq!(evaluate_volume("v", &at("/srv/far"), false).level, Severity::Warn);
        assert_eq!(evaluate_volume("v", &at("/srv/far"), true).level, Severity::Ok);
        assert_eq!(evaluate_volume("v", &at("/srv/layer"), false).level, Severity::Warn);
        assert_eq!(evaluate_volume("v", &at("/srv/fast"), true).level, Severity::Fail);
        assert_eq!(evaluate_volume("v", &at("/srv/read"), true).level, Severity::Fail);
    }
}
