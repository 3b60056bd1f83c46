//! Nodes that cannot reach the others, or that do not belong to the cluster, report the problem and
//! do no harm.

#![allow(clippy::disallowed_methods, reason = "it waits for real processes")]

mod common;

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use common::{PROGRAM, holdfast};

/// A directory with the configuration files of two nodes, on unused ports.
struct TestDirectory {
    directory: TempDir,
    ports: [u16; 2],
}

impl TestDirectory {
    fn new() -> TestDirectory {
        let directory = TempDir::new().unwrap();
        fs::create_dir(directory.path().join("volume")).unwrap();
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
        TestDirectory { directory, ports }
    }

    /// Writes the configuration of a node whose data directory is `directory`.
    fn write_config(&self, id: u64, directory: &str) -> PathBuf {
        let file = self.directory.path().join(format!("{directory}.toml"));
        let [smb, peers] = self.ports;
        let text = format!(
            "[node]\nid = {id}\nfolder = \"{directory}\"\n[smb]\nlisten = [\"127.0.0.{id}:{smb}\"]\n\
             [cluster]\nlisten = \"127.0.0.{id}:{peers}\"\n\
             [[cluster.peer]]\nid = 1\naddress = \"127.0.0.1:{peers}\"\n\
             [[cluster.peer]]\nid = 2\naddress = \"127.0.0.2:{peers}\"\n\
             [[volume]]\nid = 1\npath = \"volume\"\n"
        );
        fs::write(&file, text).unwrap();
        file
    }
}

/// Creates the data directory of a node, and returns the cluster's id.
fn init(settings: &Path, cluster: Option<&str>) -> String {
    let id: Vec<&str> = cluster.into_iter().flat_map(|id| ["--cluster-id", id]).collect();
    let settings = ["cluster", "init", "--config", settings.to_str().unwrap()];
    let init = holdfast(&[&settings[..], &id].concat());
    let output = String::from_utf8_lossy(&init.stdout).into_owned();
    assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
    let id = output.split("of cluster ").nth(1).unwrap().split([':', ' ']).next().unwrap();
    id.to_owned()
}

/// A running node and its log.
struct NodeProcess {
    child: Child,
    log: PathBuf,
}

impl NodeProcess {
    fn start(settings: &Path) -> NodeProcess {
        let log = settings.with_extension("log");
        let child = Command::new(PROGRAM)
            .args(["serve", "--config", settings.to_str().unwrap()])
            .stdin(Stdio::null())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        NodeProcess { child, log }
    }

    #[track_caller]
    fn wait_for_log(&self, expected: &str) {
        wait_for_text(expected, || fs::read_to_string(&self.log).unwrap());
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The test may have ended the process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
fn wait_for_text(expected: &str, output: impl Fn() -> String) {
    let started_at = Instant::now();
    while !output().contains(expected) {
        assert!(
            started_at.elapsed() < Duration::from_secs(30),
            "\"{expected}\" is not in: {}",
            output()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn nodes_report_a_missing_quorum_and_conflicting_data_directories() {
    let scratch = TestDirectory::new();
    let settings = scratch.write_config(1, "one");
    let cluster = init(&settings, None);
    let other = scratch.write_config(2, "two");
    init(&other, Some(&cluster));
    let copy = scratch.write_config(1, "copy");
    init(&copy, Some(&cluster));

    let status = || {
        let output = holdfast(&["status", "--config", settings.to_str().unwrap()]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let _one = NodeProcess::start(&settings);
    wait_for_text("it finds no quorum. Start more than half of the nodes", status);
    let two = NodeProcess::start(&other);
    wait_for_text(", serving,", status);

    // Two nodes with one id: first with the same data directory, then with separate ones.
    let again = holdfast(&["serve", "--config", settings.to_str().unwrap()]);
    let output = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(!again.status.success() && output.contains("uses this data directory"), "{output}");
    let copied = holdfast(&["serve", "--config", copy.to_str().unwrap()]);
    let output = String::from_utf8_lossy(&copied.stderr).into_owned();
    assert!(!copied.status.success() && output.contains("this node runs already"), "{output}");
    assert!(status().contains(", serving,"));

    // Half of the cluster is lost.
    drop(two);
    wait_for_text("QUORUM    1 of 2 voting nodes are reached, 2 are needed", status);
    assert!(status().contains(&format!("node 2 at 127.0.0.2:{}: ", scratch.ports[1])));
    assert!(status().contains("leader    none known"), "{}", status());
    let doctor = Command::new("timeout")
        .args(["60", PROGRAM, "doctor", "--trials", "--config", settings.to_str().unwrap()])
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&doctor.stdout);
    assert_eq!(doctor.status.code(), Some(1), "{report}");
    assert!(report.contains("no quorum: node 1 does not reach 2"), "{report}");

    // A node of another cluster takes the place of node 2. It waits if its volume is this
    // cluster's, and starts with a volume of its own.
    let foreign = scratch.write_config(2, "foreign");
    init(&foreign, None);
    NodeProcess::start(&foreign).wait_for_log(&format!("it belongs to cluster {cluster}"));
    fs::create_dir(scratch.directory.path().join("other")).unwrap();
    let own = fs::read_to_string(&foreign).unwrap().replace("\"volume\"", "\"other\"");
    fs::write(&foreign, own).unwrap();
    let foreign = NodeProcess::start(&foreign);
    foreign.wait_for_log(&format!("this is cluster {cluster}, and node 2 belongs to another one"));
    drop(foreign);
    let _two = NodeProcess::start(&other);
    wait_for_text(", serving,", status);
}
