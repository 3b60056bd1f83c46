//! Finds the processes that keep a file system or a device busy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxFlags, major, makedev, minor};
use rustix::io::Errno;

use super::mount_table::MountTable;

const NAMED_MAX: usize = 5;

pub fn exists(pid: i32) -> bool {
    Path::new("/proc").join(pid.to_string()).exists()
}

/// Names the users of the file system or block device with that number, as in " by process 7 (sh)". Empty if none is found.
pub fn name_users(device: u64) -> String {
    let mut namespaces = BTreeSet::from_iter(fs::read_link("/proc/self/ns/mnt"));
    // Other namespaces follow an unmount of this one, so their copies of a mount matter only afterwards.
    let is_unmounted = !has_mounted(Path::new("/proc/self"), device);
    let mut users = Vec::new();
    // A process that ends meanwhile, or that cannot be examined, is left out.
    for process in entries(Path::new("/proc")) {
        let Some(pid) = process.file_name().and_then(|it| it.to_str()?.parse::<u32>().ok()) else {
            continue;
        };
        let is_first_in_namespace =
            fs::read_link(process.join("ns/mnt")).is_ok_and(|it| namespaces.insert(it));
        let remark = if has_open(&process, device) || has_mapped(&process, device) {
            ""
        } else if is_unmounted && is_first_in_namespace && has_mounted(&process, device) {
            ", through a mount in its namespace"
        } else {
            continue;
        };
        let command = text_of(&process.join("comm"));
        users.push(format!("{pid} ({}{remark})", command.trim_end().escape_default()));
    }
    phrase(&users)
}

fn phrase(users: &[String]) -> String {
    let named = users[..users.len().min(NAMED_MAX)].join(", ");
    match users.len() {
        0 => String::new(),
        1 => format!(" by process {named}"),
        2..=NAMED_MAX => format!(" by the processes {named}"),
        count => format!(" by the processes {named} and {} more", count - NAMED_MAX),
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn text_of(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn has_open(process: &Path, device: u64) -> bool {
    let directories = ["cwd", "root"].map(|name| process.join(name));
    directories.into_iter().chain(entries(&process.join("fd"))).any(|link| {
        // The flag keeps a network file system from asking a server that may be away.
        match rustix::fs::statx(CWD, &link, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE) {
            Ok(file) => {
                let is_block_device = rustix::fs::FileType::from_raw_mode(file.stx_mode.into())
                    == rustix::fs::FileType::BlockDevice;
                makedev(file.stx_dev_major, file.stx_dev_minor) == device
                    || (is_block_device
                        && makedev(file.stx_rdev_major, file.stx_rdev_minor) == device)
            }
            // XFS gives no other answer after a shutdown.
            Err(error) => error == Errno::IO,
        }
    })
}

fn has_mapped(process: &Path, device: u64) -> bool {
    let number = format!("{:02x}:{:02x}", major(device), minor(device));
    text_of(&process.join("maps")).lines().any(|line| line.split(' ').nth(3) == Some(&number))
}

fn has_mounted(process: &Path, device: u64) -> bool {
    let table = MountTable::parse(&text_of(&process.join("mountinfo")));
    table.0.iter().any(|mount| mount.device == device)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn an_open_file_makes_a_process_a_user_of_its_file_system() {
        let file = tempfile::tempfile().unwrap();
        let own = Path::new("/proc/self");
        assert!(has_open(own, file.metadata().unwrap().dev()));
        assert!(!has_open(own, makedev(4000, 1)));
        assert!(name_users(file.metadata().unwrap().dev()).starts_with(" by "));
    }

    #[test]
    fn only_the_first_users_are_named() {
        let users: Vec<String> = (1..=7).map(|pid| format!("{pid} (sh)")).collect();
        assert_eq!(phrase(&[]), "");
        assert_eq!(phrase(&users[..1]), " by process 1 (sh)");
        assert!(phrase(&users).ends_with("5 (sh) and 2 more"));
    }
}
