//! The agent fencer with a shell script that behaves like an agent.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use holdfast_proto::types::Incarnation;
use holdfast_system::program::ExternalCommand;
use rustix::fs::{Mode, chmod};
use tempfile::TempDir;

use super::metadata::AgentMetadata;
use super::*;
use crate::config::AgentParameters;

const INCARNATION: NodeIncarnation = NodeIncarnation { node: NodeId(2), number: Incarnation(7) };
const SECRET: &str = "hunter2's";

const METADATA: &str = r#"<?xml version="1.0" ?>
<resource-agent name="fence_test"><parameters>
<parameter name="action" required="1"><content type="string" default="reboot"/></parameter>
<parameter name="plug" required="1" obsoletes="port"><content type="string"/></parameter>
<parameter name="port" required="1" deprecated="1"><content type="string"/></parameter>
<parameter name="password" required="0"><content type="string"/></parameter>
<parameter name="delay" required="0"><content type="second" default="0"/></parameter>
<parameter name="ssl" required="0"><content type="boolean"/></parameter>
<parameter name="auth"><content type="select"><option value="md5"/><option value="none"/></content></parameter>
</parameters><actions>
<action name="on"/><action name="off"/><action name="reboot"/><action name="status"/>
</actions></resource-agent>"#;

/// Files in its directory are its state. `before-ACTION` is run first, if it exists.
const AGENT: &str = r#"#!/bin/sh
cd "${0%/*}"
[ "$*" != "-o metadata" ] || { echo "a <warning" >&2; exec cat metadata; }
input=$(cat)
printf '%s\n' "$input" >input
action=$(printf '%s\n' "$input" | sed -n 's/^action=//p')
echo "$action" >>actions
[ ! -e "before-$action" ] || . "./before-$action"
case $action in
off) [ ! -e off ] || echo "Success: Already OFF"; touch off ;;
on) rm -f off ;;
status) [ ! -e off ] || exit 2 ;;
esac
"#;

/// The hosts 192.0.2.1, which is this one, and 192.0.2.2.
struct TestSite {
    directory: TempDir,
    agent: FenceAgent,
}

impl TestSite {
    fn new() -> TestSite {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name);
        // A file that this process has written may still be open in a child of another test, and cannot be run then.
        fs::write(path("source"), AGENT).unwrap();
        let mut install = std::process::Command::new("install");
        assert!(install.args([path("source"), path("agent")]).status().unwrap().success());
        fs::write(path("metadata"), METADATA).unwrap();
        fs::write(path("secret"), format!("{SECRET}\n")).unwrap();
        chmod(path("secret"), Mode::RUSR).unwrap();
        let host = |number: u8| {
            let values = BTreeMap::from([("plug".to_owned(), number.to_string())]);
            let secret_files = BTreeMap::from([("password".to_owned(), path("secret"))]);
            (PeerHost::Ip([192, 0, 2, number].into()), AgentParameters { values, secret_files })
        };
        let timeout = Duration::from_secs(60);
        let command = ExternalCommand { program: path("agent"), arguments: Vec::new(), timeout };
        let agent = FenceAgent { command, power_on: true, hosts: [host(1), host(2)].into() };
        TestSite { directory, agent }
    }

    fn fencer(&self) -> AgentFencer {
        let context = FenceContext {
            own_host: PeerHost::Ip([192, 0, 2, 1].into()),
            ..FenceContext::for_tests()
        };
        let pause = Duration::ZERO;
        let delays =
            PowerOnDelays { after_proof: pause, after_failure: pause, between_attempts: pause };
        AgentFencer::with_delays(&self.agent, context, delays)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn run_before(&self, action: &str, script: &str) {
        fs::write(self.path(&format!("before-{action}")), script).unwrap();
    }

    fn actions(&self) -> String {
        let lines = fs::read_to_string(self.path("actions")).unwrap_or_default();
        lines.trim_end().replace('\n', " ")
    }

    async fn await_actions(&self, expected: &str) {
        let seen = async {
            while self.actions() != expected {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let seen = tokio::time::timeout(Duration::from_secs(60), seen).await;
        assert!(seen.is_ok(), "\"{}\" instead of \"{expected}\"", self.actions());
    }
}

fn identity(host: u8) -> NodeIdentity {
    let peer_address = format!("192.0.2.{host}:14451");
    NodeIdentity { peer_address, boot_id: "elsewhere".to_owned(), ..NodeIdentity::default() }
}

#[tokio::test]
async fn a_host_with_a_name_is_found_by_that_name_and_not_by_its_address() {
    let mut site = TestSite::new();
    let named = |host| NodeIdentity { dns_name: "host2".to_owned(), ..identity(host) };
    let refused = site.fencer().fence(INCARNATION, &named(2)).await.unwrap_err();
    assert!(refused.to_string().contains("no parameters for the host of host2"), "{refused}");
    assert_eq!(site.actions(), "");

    let parameters = site.agent.hosts.remove(&"192.0.2.2".parse().unwrap()).unwrap();
    site.agent.hosts.insert("host2".parse().unwrap(), parameters);
    let fencer = site.fencer();
    fencer.fence(INCARNATION, &named(9)).await.unwrap();
    site.await_actions("status off status on").await;
}

#[tokio::test]
async fn a_host_is_turned_off_and_on_once_for_each_incarnation() {
    let site = TestSite::new();
    let fencer = site.fencer();
    fencer.fence(INCARNATION, &identity(2)).await.unwrap();
    site.await_actions("status off status on").await;
    let input = fs::read_to_string(site.path("input")).unwrap();
    assert_eq!(input, format!("action=on\nplug=2\npassword={SECRET}\n"));
    assert_eq!(fencer.context.history.records().len(), 1);

    fencer.fence(INCARNATION, &identity(2)).await.unwrap();
    assert_eq!(site.actions(), "status off status on");
    fencer
        .fence(NodeIncarnation { number: Incarnation(8), ..INCARNATION }, &identity(2))
        .await
        .unwrap();
    site.await_actions("status off status on status off status on").await;
}

#[tokio::test]
async fn only_a_host_that_is_seen_to_be_off_is_fenced() {
    for (action, script, expected) in [
        ("off", "exit 0", "but the host is on"),
        ("off", "touch off; exit 1", "action \"off\": exit status 1"),
        ("status", "echo no answer; exit 1", "action \"status\": exit status 1: no answer"),
        ("status", "kill -9 $$", "ended by signal 9"),
    ] {
        let mut site = TestSite::new();
        site.agent.power_on = false;
        site.run_before(action, script);
        let fencer = site.fencer();
        let error = fencer.fence(INCARNATION, &identity(2)).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(fencer.context.history.records().is_empty());
    }
}

#[tokio::test]
async fn a_host_is_turned_on_although_nobody_waits_for_the_proof_any_more() {
    let site = TestSite::new();
    site.run_before("off", "until [ -e go ]; do sleep 0.01; done");
    site.run_before("on", "rm before-on; exit 1");
    let fencer = site.fencer();
    let identity = identity(2);
    tokio::select! {
        result = fencer.fence(INCARNATION, &identity) => panic!("{result:?}"),
        () = site.await_actions("status off") => {}
    }
    fs::write(site.path("go"), "").unwrap();
    site.await_actions("status off status on on").await;
}

#[tokio::test]
async fn a_host_is_turned_on_although_the_confirmation_has_failed() {
    let site = TestSite::new();
    site.run_before("status", "[ ! -e off ] || exit 1");
    site.fencer().fence(INCARNATION, &identity(2)).await.unwrap_err();
    site.await_actions("status off status on").await;
}

/// Waits until the power cycles of the fencer have ended, with whatever they turn on.
async fn await_power_cycles(fencer: &AgentFencer) {
    while fencer.switches.values().any(|switch| Arc::strong_count(switch) > 1) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// The agents for vSphere, vCloud, Oracle VM and Nutanix report such a machine as off, and resume it for `on`.
#[tokio::test]
async fn a_suspended_machine_is_never_resumed() {
    for (action, suspension, expected) in [
        ("status", "touch off", "status"),
        ("off", "touch off", "status off status"),
        ("off", "touch off; echo another task is in progress; exit 1", "status off status"),
    ] {
        let site = TestSite::new();
        site.run_before(action, suspension);
        let fencer = site.fencer();
        if fencer.fence(INCARNATION, &identity(2)).await.is_err() {
            fencer.fence(INCARNATION, &identity(2)).await.unwrap();
        }
        await_power_cycles(&fencer).await;
        assert_eq!(site.actions(), expected, "{suspension}");
    }
}

#[tokio::test]
async fn the_power_stays_on_if_the_node_returns_while_its_controller_is_asked() {
    let site = TestSite::new();
    site.run_before("status", "until [ -e go ]; do sleep 0.01; done");
    let fencer = site.fencer();
    let identity = identity(2);
    tokio::select! {
        result = fencer.fence(INCARNATION, &identity) => panic!("{result:?}"),
        () = site.await_actions("status") => {}
    }
    fs::write(site.path("go"), "").unwrap();
    await_power_cycles(&fencer).await;
    assert_eq!(site.actions(), "status");
}

#[tokio::test]
async fn an_agent_that_switches_no_power_is_reported_and_never_run() {
    for (metadata, expected) in [
        (METADATA.replace("fence_test", "fence_aws_vpc_net"), "only blocks the network"),
        (METADATA.replace("<action name=\"reboot\"/>", ""), "no action \"reboot\""),
    ] {
        let site = TestSite::new();
        fs::write(site.path("metadata"), metadata).unwrap();
        let fencer = site.fencer();
        assert!(fencer.check().await.unwrap_err().to_string().contains(expected));
        let error = fencer.fence(INCARNATION, &identity(2)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(site.actions(), "");
    }
}

#[tokio::test]
async fn neither_this_host_nor_an_unknown_one_is_turned_off() {
    let site = TestSite::new();
    let fencer = site.fencer();
    let same_boot = NodeIdentity { boot_id: fencer.context.process.boot_id.clone(), ..identity(2) };
    for (identity, expected) in
        [(identity(1), "own host"), (same_boot, "own host"), (identity(3), "no parameters")]
    {
        let error = fencer.fence(INCARNATION, &identity).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(site.actions(), "");
}

#[tokio::test]
async fn secrets_are_removed_from_the_output_of_an_agent() {
    let site = TestSite::new();
    site.run_before("status", "cat input; sed \"s/'/'\\\"'\\\"'/\" input; exit 1");
    let problem = site.fencer().check().await.unwrap_err().to_string();
    assert!(problem.contains("word=***") && !problem.contains("hunter"), "{problem}");
}

#[tokio::test]
async fn the_check_reports_what_would_make_fencing_fail() {
    let site = TestSite::new();
    let fencer = site.fencer();
    assert_eq!(fencer.check().await, Ok(()));
    assert_eq!(site.actions(), "status", "of the other host alone");
    let reports = async |expected: &str| {
        let problem = fencer.check().await.unwrap_err().to_string();
        assert!(problem.contains(expected), "{problem}");
    };
    site.run_before("status", "exit 1");
    reports("host 192.0.2.2: action \"status\": exit status 1").await;
    chmod(site.path("secret"), Mode::RUSR | Mode::ROTH).unwrap();
    reports("chmod o=").await;
    fencer.prepare(INCARNATION, &identity(3));
    reports("no parameters for the host of 192.0.2.3").await;
    fs::write(site.path("metadata"), METADATA.replace("<action name=\"reboot\"/>", "")).unwrap();
    reports("no action \"reboot\"").await;
    fs::write(site.path("metadata"), "usage: cut-off HOST").unwrap();
    reports("describes no fence agent").await;
}

#[test]
fn parameters_are_compared_with_the_metadata() {
    let metadata = AgentMetadata::parse(METADATA).unwrap();
    let problems = |pairs: &[(&str, &str)]| {
        let values = pairs.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let given = AgentParameters { values: values.collect(), ..AgentParameters::default() };
        metadata.parameter_problems(&given)
    };
    assert_eq!(problems(&[("plug", "1"), ("ssl", "1"), ("auth", "MD5"), ("delay", "3")]), [""; 0]);
    assert_eq!(problems(&[("port", "1")]), [""; 0], "the deprecated name");
    assert_eq!(
        problems(&[("plugg", "1"), ("ssl", "maybe"), ("auth", "sha"), ("delay", "soon")]),
        [
            "there is no parameter \"plugg\"; did you mean \"plug\"?",
            "parameter \"auth\": \"sha\" is not one of md5, none",
            "parameter \"delay\": \"soon\" is not a whole number",
            "parameter \"plug\" is required: add it",
            "parameter \"ssl\": \"maybe\" is not true or false",
        ]
    );
}
