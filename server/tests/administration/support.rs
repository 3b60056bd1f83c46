//! A cluster of one node in a temporary directory, and files as people save them.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// The user and group of nodes that do not run as root.
pub const NODE_USER: u32 = 4_711;

/// The program under test: that of this build, unless `HOLDFAST_BIN` names another.
pub fn program() -> String {
    std::env::var("HOLDFAST_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_holdfast").to_owned())
}

/// The standard output of a command that must have succeeded.
#[track_caller]
pub fn assert_success(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The message of a command that must have been refused for a cause, and not have crashed.
#[track_caller]
pub fn assert_failure(output: Output, cause: &str) -> String {
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(matches!(output.status.code(), Some(1 | 2)), "{}: {message}", output.status);
    assert!(message.contains(cause), "\"{cause}\" is not in: {message}");
    message
}

#[track_caller]
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(120), "not in time: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A port that is free now may be given to another test before the node binds it, unless each node has its own address.
fn unique_loopback_address() -> Ipv4Addr {
    static HOSTS: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, HOSTS.fetch_add(1, Ordering::Relaxed), high, low)
}

/// A text as editors save it, with the name of each form.
pub fn encoding_variants(clean: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    vec![
        ("BOM", format!("\u{feff}{clean}").into_bytes()),
        ("CRLF", clean.replace('\n', "\r\n").into_bytes()),
        ("CR", clean.replace('\n', "\r").into_bytes()),
        ("trailing blanks", (clean.replace('\n', " \t\n") + "  \n  ").into_bytes()),
        ("UTF-16LE", windows.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        ("UTF-16BE", windows.encode_utf16().flat_map(u16::to_be_bytes).collect()),
    ]
}

/// A directory with the configuration file of a node. Commands run in it.
pub struct TestHost {
    directory: TempDir,
    pub address: Ipv4Addr,
    node: Option<Child>,
    /// None if the node runs as the user of the test.
    node_user: Option<u32>,
}

impl TestHost {
    pub fn new() -> TestHost {
        let host = TestHost {
            directory: TempDir::new().unwrap(),
            address: unique_loopback_address(),
            node: None,
            node_user: None,
        };
        fs::create_dir(host.path("volume")).unwrap();
        host.configure();
        host
    }

    /// A host on which the data directory belongs to [`NODE_USER`], as after the installation of the package. Needs root.
    #[allow(dead_code, reason = "only the tests in node_user.rs have a harness that can skip")]
    pub fn of_another_user() -> TestHost {
        let mut host = TestHost::new();
        host.node_user = Some(NODE_USER);
        fs::set_permissions(host.directory.path(), Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(host.path("node")).unwrap();
        chown(host.path("node"), Some(NODE_USER), Some(NODE_USER)).unwrap();
        // The build directory may be closed to other users.
        let copy = host.command("cp").args([&program(), "holdfast"]).output();
        assert_success(copy.unwrap());
        host
    }

    /// A host whose node serves.
    pub fn serving() -> TestHost {
        let mut host = TestHost::new();
        host.start();
        host.wait_for_status(", serving,");
        host
    }

    fn configure(&self) {
        let volume = self.path("volume");
        let listeners = [(); 2].map(|()| TcpListener::bind((self.address, 0)).unwrap());
        let [smb, peer] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let text = format!(
            "[node]\nid = 1\nname = \"Zürich\"\nfolder = \"node\"\n[smb]\nlisten = [\"{smb}\"]\n\
             [cluster]\nlisten = \"{peer}\"\n[[cluster.peer]]\nid = 1\naddress = \"{peer}\"\n\
             [[volume]]\nid = 1\npath = {volume:?}\n"
        );
        self.write("node.toml", text);
    }

    pub fn start(&mut self) {
        assert_success(self.run("cluster init"));
        self.restart();
    }

    /// Kills the node if it runs, and starts it.
    pub fn restart(&mut self) {
        self.kill();
        let log = File::create(self.path("node.log")).unwrap();
        let mut command = self.command(&program());
        if let Some(user) = self.node_user {
            command = self.command("./holdfast");
            command.uid(user).gid(user);
        }
        self.node = Some(command.arg("serve").stderr(log).spawn().unwrap());
    }

    fn kill(&mut self) {
        if let Some(node) = &mut self.node {
            // The node may have ended by itself.
            let _ = node.kill();
            let _ = node.wait();
        }
    }

    #[track_caller]
    pub fn wait_for_status(&self, text: &str) {
        wait_until(text, || String::from_utf8_lossy(&self.run("status").stdout).contains(text));
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(name), content).unwrap();
    }

    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.directory.path()).stdin(Stdio::null());
        command.env("HOLDFAST_CONFIG", self.path("node.toml"));
        command
    }

    /// Runs the program. Spaces separate the arguments.
    pub fn run(&self, arguments: &str) -> Output {
        self.command(&program()).args(arguments.split(' ')).output().unwrap()
    }

    pub fn run_with_input(&self, arguments: &str, input: impl AsRef<[u8]>) -> Output {
        self.write("input", input);
        let input = File::open(self.path("input")).unwrap();
        self.command(&program()).args(arguments.split(' ')).stdin(input).output().unwrap()
    }

    /// The CPU time that the node has used, in clock ticks.
    pub fn cpu_ticks(&self) -> u64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.node.as_ref().unwrap().id()));
        let stat = stat.unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    }

    /// The lines of the audit log, once it has the event `last`.
    pub fn audit_log(&self, last: &str) -> Vec<serde_json::Value> {
        let text = || fs::read_to_string(self.path("node/audit/audit.jsonl")).unwrap_or_default();
        wait_until(last, || {
            let text = text();
            text.contains(&format!("\"event\": \"{last}\"")) && text.ends_with('\n')
        });
        text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl Drop for TestHost {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the node's log:\n{}",
                fs::read_to_string(self.path("node.log")).unwrap_or_default()
            );
        }
        self.kill();
    }
}
