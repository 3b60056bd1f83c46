//! Mounts, syncs, shuts down and unmounts a file system, with system calls only.

use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use holdfast_device::{AttachError, DeviceError};
use holdfast_system::evictable_lock::EvictableLock;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::{FsOpenFlags, MountFlags, UnmountFlags};

use super::mount_table::{self, AutomaticMount, Mount, MountTable};
use super::{BlockDevices, Context, FileSystems, LocalHost, ioctl, processes, retry_briefly};

/// The options of mount(8) that are flags of the system call: the flag, the option that sets it, and the one that clears it.
const FLAG_OPTIONS: [(MountFlags, &str, &str); 12] = [
    (MountFlags::RDONLY, "ro", "rw"),
    (MountFlags::NOATIME, "noatime", "atime"),
    (MountFlags::NODIRATIME, "nodiratime", "diratime"),
    (MountFlags::RELATIME, "relatime", "norelatime"),
    (MountFlags::STRICTATIME, "strictatime", "nostrictatime"),
    (MountFlags::LAZYTIME, "lazytime", "nolazytime"),
    (MountFlags::NODEV, "nodev", "dev"),
    (MountFlags::NOEXEC, "noexec", "exec"),
    (MountFlags::NOSUID, "nosuid", "suid"),
    (MountFlags::NOSYMFOLLOW, "nosymfollow", "symfollow"),
    (MountFlags::SYNCHRONOUS, "sync", "async"),
    (MountFlags::DIRSYNC, "dirsync", "nodirsync"),
];
/// The options that mount(8) does not pass to the kernel.
const FSTAB_OPTIONS: [&str; 7] = ["", "defaults", "auto", "noauto", "nofail", "nouser", "_netdev"];
const ABSENT_ATTRIBUTE: &str = "user.holdfast.probe";
/// A regular file that every volume has, once a node has served it.
const ID_FILE: &str = ".holdfast/volume";
const KERNEL_LOG: &str = "/dev/kmsg";
const KERNEL_MESSAGES_MAX: usize = 4;
/// The programs of a cancelled scrub or backup get this many rounds of [`retry_briefly`] to exit.
const ROUNDS_AFTER_CANCEL: usize = 15;

impl FileSystems for LocalHost {
    fn mount_table(&self) -> Result<MountTable, DeviceError> {
        MountTable::read()
    }

    fn automatic_mounts(&self) -> Result<Vec<AutomaticMount>, DeviceError> {
        mount_table::automatic_mounts()
    }

    fn load_modules(&self) {
        for fs_type in ["xfs", "ext4", "btrfs"] {
            // If the volume needs this module, the mount reports the failure.
            if let Err(error) = rustix::mount::fsopen(fs_type, FsOpenFlags::FSOPEN_CLOEXEC) {
                tracing::debug!(fs_type, %error, "cannot load the module of a file system");
            }
        }
    }

    fn mount(
        &self,
        device: &Path,
        mount_point: &Path,
        fs_type: &str,
        options: Option<&str>,
    ) -> Result<(), AttachError> {
        // Without this option, a node that is not root could delete no snapshot.
        let required = if fs_type == "btrfs" { "user_subvol_rm_allowed" } else { "" };
        let (flags, data) =
            split_options(Some(&format!("{required},{}", options.unwrap_or_default())));
        let data = CString::new(data).cannot("use the mount options of", mount_point)?;
        let kernel_log = open_kernel_log();
        let Err(error) = rustix::mount::mount(device, mount_point, fs_type, flags, data.as_c_str())
        else {
            return Ok(());
        };
        let failure = format!(
            "Cannot mount {} ({fs_type}) at {}: {error}.",
            device.display(),
            mount_point.display()
        );
        let is_of_this_host = matches!(
            error,
            Errno::NODEV
                | Errno::NOENT
                | Errno::NOTDIR
                | Errno::BUSY
                | Errno::PERM
                | Errno::ACCESS
                | Errno::NOMEM
        );
        if is_of_this_host {
            let remedy =
                format!("Check the mount point, and that this host's kernel has {fs_type}.");
            return Err(DeviceError(format!("{failure} {remedy}")).into());
        }
        let name = self.device_number(device).map(|number| self.kernel_name(number)).transpose()?;
        let messages = match kernel_log.and_then(read_kernel_log) {
            Ok(records) => messages_about(&records, &name.unwrap_or_default(), fs_type),
            Err(error) => format!("(cannot read {KERNEL_LOG}: {error})"),
        };
        Err(AttachError::FileSystem(format!(
            "{failure} Check the mount options, and check the file system with xfs_repair, e2fsck or btrfs check: \
             Holdfast never repairs one. Kernel messages: {messages}"
        )))
    }

    fn is_alive(&self, mount: &Mount) -> Result<bool, DeviceError> {
        let path = &mount.mount_point;
        let probe = match mount.fs_type.as_str() {
            // Some kernels do not show an aborted journal in the mount table. Only a transaction reveals it, which can wait
            // for other writers, and so is not tried without cause.
            "ext4" if has_ext4_errors(mount.device) => {
                rustix::fs::removexattr(path, ABSENT_ATTRIBUTE)
            }
            "ext4" => rustix::fs::getxattr(path, ABSENT_ATTRIBUTE, &mut [0_u8; 0]).map(drop),
            "btrfs" => open_id_file(path),
            // XFS fails even this after a shutdown.
            _ => rustix::fs::stat(path).map(drop),
        };
        match probe {
            Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(true),
            Err(
                Errno::IO
                | Errno::ROFS
                | Errno::NOTCONN
                | Errno::STALE
                | Errno::SHUTDOWN
                | Errno::UCLEAN,
            ) => Ok(false),
            Err(error) => Err(error).cannot("examine", path),
        }
    }

    fn sync(&self, mount_point: &Path) -> Result<(), DeviceError> {
        let directory = File::open(mount_point).cannot("open", mount_point)?;
        rustix::fs::syncfs(directory).cannot("write back", mount_point)
    }

    fn shut_down(&self, mount: &Mount) -> Result<(), DeviceError> {
        // XFS cannot be opened again after the shutdown.
        let outcome = control(mount, |directory| {
            let stopped = ioctl::shut_down(directory);
            thaw_if_frozen(directory).and(stopped)
        });
        outcome.cannot("shut down the file system at", &mount.mount_point)
    }

    fn thaw(&self, mount: &Mount) -> Result<(), DeviceError> {
        control(mount, thaw_if_frozen).cannot("thaw the file system at", &mount.mount_point)
    }

    fn unmount(&self, mount_point: &Path) -> Result<(), DeviceError> {
        let rounds = if cancel_jobs(mount_point) { ROUNDS_AFTER_CANCEL } else { 1 };
        let attempt =
            || retry_briefly(self, || rustix::mount::unmount(mount_point, UnmountFlags::NOFOLLOW));
        let mut results = (0..rounds).map(|_| attempt());
        match results.find(|result| *result != Err(Errno::BUSY)).unwrap_or(Err(Errno::BUSY)) {
            Err(Errno::BUSY) => {
                let users = fs::metadata(mount_point).map(|root| processes::name_users(root.dev()));
                Err(DeviceError(format!(
                    "Cannot unmount {}, because it is in use{}. End the programs that have files of the volume open.",
                    mount_point.display(),
                    users.unwrap_or_default()
                )))
            }
            result => result.cannot("unmount", mount_point),
        }
    }

    fn unmount_lazily(&self, mount_point: &Path) -> Result<(), DeviceError> {
        cancel_jobs(mount_point);
        let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
        rustix::mount::unmount(mount_point, flags).cannot("unmount", mount_point)
    }
}

/// Splits options as for `mount -o` into flags and the file system's own options.
fn split_options(options: Option<&str>) -> (MountFlags, String) {
    // Clients write the files, so none may give a user of this host more rights.
    let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
    let mut others = Vec::new();
    for option in options.unwrap_or_default().split(',') {
        match FLAG_OPTIONS.iter().find(|(_, sets, clears)| option == *sets || option == *clears) {
            Some((flag, sets, _)) => flags.set(*flag, option == *sets),
            None if FSTAB_OPTIONS.contains(&option) || option.starts_with("x-") => {}
            None => others.push(option),
        }
    }
    (flags, others.join(","))
}

/// A read-only mount would be taken for a file system that has stopped after an error.
pub fn check_options(options: Option<&str>) -> Option<String> {
    let problem = "The volume must be writable. Remove `ro` from its mount options.";
    split_options(options).0.contains(MountFlags::RDONLY).then(|| problem.to_owned())
}

fn open_kernel_log() -> io::Result<File> {
    let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
    let mut log = File::options().read(true).custom_flags(nonblocking).open(KERNEL_LOG)?;
    log.seek(SeekFrom::End(0))?;
    Ok(log)
}

/// Returns the records that were added since the log was opened.
fn read_kernel_log(mut log: File) -> io::Result<String> {
    let mut records = String::new();
    let mut record = [0; 8192];
    loop {
        match log.read(&mut record) {
            Ok(0) => return Ok(records),
            Ok(length) => records += &String::from_utf8_lossy(&record[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(records),
            Err(error) => return Err(error),
        }
    }
}

fn messages_about(records: &str, device_name: &str, fs_type: &str) -> String {
    let of_device = format!("{device_name})");
    let of_options = format!("{fs_type}:");
    let messages = records.lines().filter_map(|record| Some(record.split_once(';')?.1));
    let relevant =
        messages.filter(|text| text.contains(&of_device) || text.starts_with(&of_options));
    let quoted: Vec<&str> = relevant.take(KERNEL_MESSAGES_MAX).collect();
    if quoted.is_empty() { "none".to_owned() } else { quoted.join("; ") }
}

/// A btrfs that has shut down stays writable in the mount table, but opens no regular file.
fn open_id_file(mount_point: &Path) -> Result<(), Errno> {
    // The node's user could replace the file, and a lookup on the disk could wait for suspended I/O.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::CACHED;
    match rustix::fs::openat2(CWD, mount_point.join(ID_FILE), flags, Mode::empty(), resolve) {
        Err(Errno::IO) => Err(Errno::IO),
        _ => rustix::fs::stat(mount_point).map(drop),
    }
}

/// Also true if the counter cannot be read.
fn has_ext4_errors(device: u64) -> bool {
    let is_clean = |name| {
        fs::read(format!("/sys/fs/ext4/{name}/errors_count")).is_ok_and(|count| count == b"0\n")
    };
    !LocalHost.kernel_name(device).is_ok_and(is_clean)
}

fn thaw_if_frozen(directory: &File) -> Result<(), Errno> {
    match ioctl::thaw(directory) {
        Ok(()) => tracing::warn!("thawed the frozen file system of a volume, to unmount it"),
        Err(Errno::INVAL) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

fn control(mount: &Mount, ioctl: impl FnOnce(&File) -> Result<(), Errno>) -> io::Result<()> {
    let attempt = || {
        let directory = File::open(&mount.mount_point)?;
        // After a concurrent unmount, the path leads to the host's own file system, which must not be touched. The files
        // of Btrfs have other numbers than its mount.
        let is_own = directory.metadata()?.dev() == mount.device
            || (mount.fs_type == "btrfs" && is_on_top(mount));
        if is_own {
            ioctl(&directory)?;
        }
        io::Result::Ok(())
    };
    match attempt() {
        // EIO: it has shut down already. ENOTTY: it has no such call, and only the device's fence stops its writes.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::IO | Errno::NOTTY)) => {
            Ok(())
        }
        result => result,
    }
}

/// The mount was there before the caller opened its path, so if it still is, the caller has opened this mount.
fn is_on_top(mount: &Mount) -> bool {
    MountTable::read().is_ok_and(|table| table.top_at(&mount.mount_point) == Some(mount))
}

/// A scrub, backup or restoration would keep the file system and its device in use for hours. True if one was running.
fn cancel_jobs(mount_point: &Path) -> bool {
    let locks = [
        EvictableLock::path_for_volume(mount_point),
        EvictableLock::path_for_restores(mount_point),
    ];
    let evicted = locks.map(|lock| {
        let evicted = EvictableLock::evict(&lock);
        evicted
            .inspect_err(|error| tracing::warn!(%error, "cannot end a backup or restore"))
            .unwrap_or(false)
    });
    let was_searching = fs::remove_file(search_marker(mount_point)).is_ok();
    cancel_scrub(mount_point) | evicted.contains(&true) | was_searching
}

/// A scrub searches the trees of the volume only while this file exists.
pub fn search_marker(mount_point: &Path) -> PathBuf {
    EvictableLock::path_for_volume(mount_point).with_added_extension("search")
}

fn cancel_scrub(mount_point: &Path) -> bool {
    let table = MountTable::read().ok();
    let mount = table.as_ref().and_then(|table| table.top_at(mount_point));
    // The usual error says that no scrub runs. After any other one, the unmount names the program that is in its way.
    mount.is_some_and(|mount| mount.fs_type == "btrfs")
        && File::open(mount_point).is_ok_and(|root| ioctl::cancel_scrub(&root).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split_as_mount_does() {
        let (flags, data) =
            split_options(Some("defaults,noatime,nodev,dev,logbsize=256k,x-a,discard"));
        assert_eq!(
            (flags, data.as_str()),
            (MountFlags::NOATIME | MountFlags::NOSUID, "logbsize=256k,discard")
        );
        assert_eq!(split_options(None), (MountFlags::NOSUID | MountFlags::NODEV, String::new()));
        assert_eq!(split_options(Some("suid,dev")).0, MountFlags::empty());
        assert!(check_options(Some("noatime,ro")).is_some());
        assert_eq!(check_options(Some("errors=remount-ro")), None);
    }

    #[test]
    fn only_kernel_messages_about_the_mount_are_quoted() {
        let records = "4,1,2,-;XFS (sda): bad; very\n SUBSYSTEM=x\n6,2,3,-;XFS (sdab): fine\n\
                       3,3,4,-;xfs: Unknown parameter 'a'\n";
        let expected = "XFS (sda): bad; very; xfs: Unknown parameter 'a'";
        assert_eq!(messages_about(records, "sda", "xfs"), expected);
        assert_eq!(messages_about(records, "sdc", "ext4"), "none");
    }
}
