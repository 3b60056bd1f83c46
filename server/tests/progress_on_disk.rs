//! The marks of progress on real file systems, as a standby finds them on its disk without a mount.

#[path = "../../tests/as_root/trial.rs"]
mod trial;

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use holdfast_cluster::command::ProgressMark;
use holdfast_device::DiskMark;
use holdfast_server::serve::progress_file;
use holdfast_vfs::name_rules::STAGING_DIRECTORY;
use libtest_mimic::Arguments;
use rustix::process::Uid;

use crate::trial::trial;

/// XFS needs 300 MiB.
const IMAGE_BYTES: u64 = 320 << 20;
const NODE_USER: u32 = 4711;

fn main() -> ExitCode {
    let trials = vec![
        trial(an_older_disk_with_xfs_is_below_the_mark, can_mount("xfs")),
        trial(an_older_disk_with_btrfs_is_below_the_mark, can_mount("btrfs")),
        trial(an_older_disk_with_ext4_is_below_the_mark, can_mount("ext4")),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn can_mount(fs_type: &str) -> bool {
    let is_in_kernel = fs::read_to_string("/proc/filesystems").unwrap().contains(fs_type);
    rustix::process::geteuid().is_root()
        && is_in_kernel
        && File::open("/dev/loop-control").is_ok()
        && Command::new(format!("mkfs.{fs_type}")).arg("-V").output().is_ok()
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// An image on a loop device, which the unmount frees.
struct Mount(PathBuf);

impl Mount {
    fn new(image: &Path) -> Mount {
        let root = image.with_extension("mount");
        fs::create_dir(&root).unwrap();
        run(Command::new("mount").args(["-o", "loop"]).arg(image).arg(&root));
        Mount(root)
    }

    /// Runs as the node does, without root.
    fn advance(&self) -> ProgressMark {
        let advance = || {
            rustix::thread::set_thread_uid(Uid::from_raw(NODE_USER)).unwrap();
            progress_file::advance(&self.0, true).unwrap()
        };
        std::thread::scope(|scope| scope.spawn(advance).join().unwrap())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        run(Command::new("umount").arg(&self.0));
    }
}

fn has_reached(image: &Path, mark: ProgressMark) -> bool {
    let mark = DiskMark { offset: mark.disk_offset.unwrap(), value: mark.disk_value };
    let mut block = [0; 4096];
    File::open(image).unwrap().read_exact_at(&mut block, mark.block_offset()).unwrap();
    mark.is_reached_in(&block)
}

/// Each snapshot is taken of the mounted disk, and must have the marks before it and no later one.
fn check_snapshots(fs_type: &str) {
    let scratch = tempfile::tempdir().unwrap();
    chown(scratch.path(), Some(NODE_USER), None).unwrap();
    let image = scratch.path().join("disk");
    File::create(&image).unwrap().set_len(IMAGE_BYTES).unwrap();
    run(Command::new(format!("mkfs.{fs_type}")).arg("-q").arg(&image));
    let mount = Mount::new(&image);
    fs::create_dir(mount.0.join(STAGING_DIRECTORY)).unwrap();
    chown(mount.0.join(STAGING_DIRECTORY), Some(NODE_USER), None).unwrap();
    assert_eq!(progress_file::read(&mount.0).unwrap(), 0);

    let mut snapshots = Vec::new();
    let mut marks = Vec::new();
    for round in 0..4 {
        let snapshot = scratch.path().join(format!("snapshot-{round}"));
        run(Command::new("cp").arg("--sparse=always").arg(&image).arg(&snapshot));
        snapshots.push(snapshot);
        fs::write(mount.0.join(format!("file-{round}")), vec![1; 100_000]).unwrap();
        marks.push(mount.advance());
        assert!(has_reached(&image, marks[round]), "mark {round} is not on the disk");
    }
    drop(mount);

    assert!(marks.iter().all(|mark| has_reached(&image, *mark)));
    for (round, snapshot) in snapshots.iter().enumerate() {
        for (number, mark) in marks.iter().enumerate() {
            assert_eq!(has_reached(snapshot, *mark), number < round, "{snapshot:?}, {mark:?}");
        }
        assert_eq!(progress_file::read(&Mount::new(snapshot).0).unwrap(), round as u64);
    }
}

fn an_older_disk_with_xfs_is_below_the_mark() {
    check_snapshots("xfs");
}

fn an_older_disk_with_btrfs_is_below_the_mark() {
    check_snapshots("btrfs");
}

fn an_older_disk_with_ext4_is_below_the_mark() {
    check_snapshots("ext4");
}
