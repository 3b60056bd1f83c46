//! Runs the program itself, as users do.

#![allow(clippy::disallowed_methods, reason = "it waits for real processes")]

mod common;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use holdfast_proto::types::{Guid, VolumeId};
use holdfast_vfs::local::VolumeIdFile;
use tempfile::TempDir;

use common::{PROGRAM, holdfast};

struct TestDirectory(TempDir);

impl TestDirectory {
    fn new() -> TestDirectory {
        TestDirectory(TempDir::new().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write_config(&self, id: u64) -> PathBuf {
        let file = self.path().join(format!("node{id}.toml"));
        let text = format!(
            "[node]\nid = {id}\nfolder = \"n{id}\"\n[smb]\nlisten = [\"127.0.0.{id}:4999\"]\n\
             [cluster]\nlisten = \"127.0.0.{id}:14999\"\n\
             [[cluster.peer]]\nid = 1\naddress = \"127.0.0.1:14999\"\n\
             [[cluster.peer]]\nid = 2\naddress = \"127.0.0.2:14999\"\n\
             [[volume]]\nid = 1\npath = \"volume\"\n"
        );
        fs::write(&file, text).unwrap();
        file
    }
}

#[track_caller]
fn assert_failure(output: &Output, cause: &str) {
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "it was not refused");
    assert!(printed.contains(cause), "\"{cause}\" is not in: {printed}");
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn wrong_settings_are_reported_with_file_line_and_remedy() {
    let scratch = TestDirectory::new();
    let file = scratch.write_config(1);
    assert!(holdfast(&["config", "check", path_str(&file)]).status.success());
    let wrong = fs::read_to_string(&file).unwrap().replace("folder", "flder");
    fs::write(&file, wrong).unwrap();
    let output = holdfast(&["config", "check", path_str(&file)]);
    assert_failure(&output, &format!("{}:3: node.flder: ", file.display()));
    assert_failure(&output, "did you mean \"folder\"?");

    let file = scratch.write_config(2);
    let text_before = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{text_before}[fence]\ncommand = [\"cut-off\"]\n")).unwrap();
    let output = holdfast(&["config", "check", path_str(&file)]);
    let line = text_before.lines().count() + 2;
    assert_failure(&output, &format!("{}:{line}: fence.command: ", file.display()));
    assert_failure(&output, "is not an absolute path such as /usr/local/sbin/cut-off");
    let output = holdfast(&["dev", "--nodes", "1", "--fence-command", "/nowhere/cut-off", "now"]);
    assert_failure(&output, "--fence-command: /nowhere/cut-off: No such file");
}

#[test]
fn a_data_directory_is_created_only_by_init_and_for_one_cluster() {
    let scratch = TestDirectory::new();
    let first = scratch.write_config(1);
    let second = scratch.write_config(2);
    let serve = holdfast(&["serve", "--config", path_str(&first)]);
    assert_failure(&serve, "there is no node in this data directory");
    assert!(!scratch.path().join("n1").exists(), "a refused start leaves nothing behind");

    let init = holdfast(&["cluster", "init", "--config", path_str(&first)]);
    assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
    let printed = String::from_utf8_lossy(&init.stdout).into_owned();
    let id = printed.split("--cluster-id ").nth(1).unwrap().split_whitespace().next().unwrap();
    let other_id = "5b0c9a52-7d1e-4c36-9f08-3e6a41d2b7c4";
    assert_failure(
        &holdfast(&["cluster", "init", "--config", path_str(&first), "--cluster-id", other_id]),
        "the data directory is not empty",
    );
    let joined = holdfast(&["cluster", "init", "--config", path_str(&second), "--cluster-id", id]);
    assert!(joined.status.success(), "{}", String::from_utf8_lossy(&joined.stderr));

    // The data directory of node 2 with the configuration of node 1.
    let mixed = fs::read_to_string(&first).unwrap().replace("\"n1\"", "\"n2\"");
    fs::write(&first, mixed).unwrap();
    assert_failure(&holdfast(&["serve", "--config", path_str(&first)]), "node");
}

/// A dev cluster of one node, on a port of its own.
struct DevCluster {
    child: Child,
    root: PathBuf,
    _scratch: TestDirectory,
}

impl DevCluster {
    fn start() -> DevCluster {
        let scratch = TestDirectory::new();
        let root = scratch.path().join("dev");
        let ready = scratch.path().join("ready");
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let child = Command::new(PROGRAM)
            .args(["dev", "--nodes", "1", "--smb-port", &port.to_string()])
            .args(["--dir", path_str(&root), "--ready-file", path_str(&ready)])
            .args(["--user", "jane", "--password", "right horse"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut dev = DevCluster { child, root, _scratch: scratch };
        dev.wait_until("it is ready", |_| ready.exists());
        dev
    }

    fn node_dir(&self) -> PathBuf {
        self.root.join("node1")
    }

    fn pid(&self) -> Option<u32> {
        fs::read_to_string(self.node_dir().join("pid")).ok()?.trim().parse().ok()
    }

    fn run(&self, arguments: &[&str]) -> Output {
        holdfast(&[arguments, &["--node-dir", path_str(&self.node_dir())]].concat())
    }

    #[track_caller]
    fn wait_until(&mut self, what: &str, condition: impl Fn(&DevCluster) -> bool) {
        let started_at = Instant::now();
        while !condition(self) {
            assert!(started_at.elapsed() < Duration::from_secs(30), "not in time: {what}");
            assert!(self.child.try_wait().unwrap().is_none(), "dev ended before: {what}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // The test may have ended the process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn is_running(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_dev_cluster_is_administered_and_its_node_comes_back() {
    let mut dev = DevCluster::start();
    let users = dev.run(&["user", "list"]);
    let list = String::from_utf8_lossy(&users.stdout);
    assert!(list.starts_with("jane  S-1-5-21-") && list.lines().count() == 1, "{list}");
    assert!(String::from_utf8_lossy(&dev.run(&["share", "list"]).stdout).starts_with("demo  "));
    assert_failure(&dev.run(&["user", "remove", "nobody"]), "there is no user \"nobody\"");

    let mut add = Command::new(PROGRAM)
        .args(["user", "add", "joe", "--node-dir", path_str(&dev.node_dir())])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    add.stdin.take().unwrap().write_all(b"wrong horse\n").unwrap();
    assert!(add.wait().unwrap().success());
    assert_failure(&dev.run(&["share", "add", "demo"]), "share \"demo\" already exists");

    let first = dev.pid().unwrap();
    Command::new("kill").args(["-9", &first.to_string()]).status().unwrap();
    dev.wait_until("the node is started again", |dev| {
        dev.pid().is_some_and(|pid| pid != first) && dev.run(&["user", "list"]).status.success()
    });
    let users = dev.run(&["user", "list"]);
    let list = String::from_utf8_lossy(&users.stdout);
    let names: Vec<&str> = list.lines().filter_map(|line| line.split(" ").next()).collect();
    assert_eq!(names, ["jane", "joe"]);

    let lines = BufReader::new(dev.child.stdout.take().unwrap()).lines();
    Command::new("kill").args(["-INT", &dev.child.id().to_string()]).status().unwrap();
    assert!(dev.child.wait().unwrap().success());
    let screen = lines.map(Result::unwrap).collect::<Vec<_>>().join("\n");
    assert!(screen.contains(&format!("node 1 (pid {first}) ended: killed (signal 9)")), "{screen}");
    assert!(screen.contains("smbclient //127.0.0.100/demo"), "{screen}");
}

#[test]
fn a_node_is_drained_resumed_and_never_fences_itself() {
    let dev = DevCluster::start();
    let printed = |output: &Output| String::from_utf8_lossy(&output.stdout).into_owned();
    assert_failure(&dev.run(&["node", "fence", "1"]), "To confirm this, add --yes");
    assert_failure(&dev.run(&["node", "fence", "1", "--yes"]), "a node does not fence itself");
    assert_failure(&dev.run(&["node", "fence", "7", "--yes"]), "there is no node 7");
    assert_failure(&dev.run(&["node", "status", "7"]), "there is no such node");
    assert_failure(&dev.run(&["node", "drain", "1"]), "node 1 is the only live node");

    let drained = dev.run(&["node", "drain", "1", "--force"]);
    assert!(drained.status.success() && printed(&drained).contains("is drained after"));
    assert!(printed(&dev.run(&["status"])).contains("DRAINED"));
    assert!(dev.run(&["node", "resume", "1"]).status.success());
    assert!(printed(&dev.run(&["status"])).contains(", serving,"));
    assert!(printed(&dev.run(&["node", "status", "1"])).starts_with("node 1   live"));
}

#[test]
fn nodes_end_with_the_dev_that_started_them() {
    let mut dev = DevCluster::start();
    let node = dev.pid().unwrap();
    assert!(is_running(node));
    dev.child.kill().unwrap();
    dev.child.wait().unwrap();
    let started_at = Instant::now();
    while is_running(node) {
        assert!(started_at.elapsed() < Duration::from_secs(5), "the node outlives dev");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Stores the file `f` in a new directory, with a resource fork of 2,000 bytes in the AppleDouble file `._f`.
fn store_file_of_mac(directory: &Path) -> PathBuf {
    fs::create_dir_all(directory).unwrap();
    fs::write(directory.join("f"), "").unwrap();
    let magic_and_version = [0x0005_1607_u32, 0x0002_0000].map(u32::to_be_bytes).concat();
    let fork_entry = [2_u32, 38, 2000].map(u32::to_be_bytes).concat();
    let content = [&magic_and_version[..], &[0; 16], &[0, 1], &fork_entry, &[7; 2000]].concat();
    fs::write(directory.join("._f"), content).unwrap();
    directory.join("._f")
}

#[test]
fn metadata_of_macs_is_only_converted_from_the_root_of_its_own_volume() {
    let scratch = TestDirectory::new();
    let volume = scratch.path().canonicalize().unwrap();
    let share = volume.join("share");
    let nested = share.join("nested");
    let [own, foreign] = [&share, &nested].map(|directory| store_file_of_mac(directory));
    let import = |folder: &Path, path: &str| {
        holdfast(&["import-mac-metadata", path_str(folder), "--path", path])
    };
    assert_failure(&import(&volume, ""), "is not a volume");

    for (id, root) in [(1, &volume), (2, &nested)] {
        VolumeIdFile::create(root, Guid([1; 16]), VolumeId(id), Guid([2; 16])).unwrap();
    }
    assert_failure(&import(&share, ""), &format!("{volume:?} --path \"share\""));
    assert_failure(&import(&volume, "share/nested"), &format!("{nested:?} --path \"\""));
    assert!(own.exists() && foreign.exists() && !share.join(".holdfast").exists());

    assert!(import(&volume, "share").status.success());
    assert!(!own.exists() && foreign.exists());
}
