//! Valid configuration files, and the problems that are reported for others.

use super::*;

pub(super) const VALID_CONFIG: &str = r#"
[node]
id = 1
folder = "node1"

[smb]
listen = ["127.0.0.1:4451"]

[cluster]
listen = "127.0.0.1:14451"

[[cluster.peer]]
id = 1
address = "127.0.0.1:14451"

[[cluster.peer]]
id = 2
address = "127.0.0.2:14451"

[[volume]]
id = 1
path = "/srv/volume"
"#;

pub(super) fn problems(text: &str) -> Vec<String> {
    match NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), text) {
        Ok(_) => Vec::new(),
        Err(ConfigError::Invalid { problems, .. }) => {
            problems.iter().map(|p| format!("{}: {}: {}", p.line, p.setting, p.message)).collect()
        }
        Err(error) => vec![error.to_string()],
    }
}

#[track_caller]
pub(super) fn assert_refused(text: &str, prefix: &str) {
    let found = problems(text);
    assert!(found.iter().any(|p| p.starts_with(prefix)), "no \"{prefix}\" in {found:#?}");
}

#[test]
fn a_good_file_is_read_and_written_back() {
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), VALID_CONFIG).unwrap();
    assert_eq!(config.id, NodeId(1));
    assert_eq!(config.name, "node1");
    assert_eq!(config.data_directory, Path::new("/etc/holdfast/node1"));
    assert_eq!(config.peers.len(), 2);
    assert_eq!(config.timers, NodeTimers::default());
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
}

#[test]
fn public_addresses_and_proxies_are_addresses_of_single_hosts() {
    let with = |line: &str| VALID_CONFIG.replace("[smb]", &format!("[smb]\n{line}"));
    let path = Path::new("/etc/holdfast/node.toml");
    let text = with("public_addresses = [\"2001:db8::7\"]\nproxies = [\"::ffff:192.0.2.8\"]");
    let config = NodeConfig::parse(path, &text).unwrap();
    assert_eq!(config.forwarding.public_addresses[0].to_string(), "2001:db8::7");
    assert_eq!(config.forwarding.proxies[0].to_string(), "192.0.2.8");
    assert_eq!(NodeConfig::parse(path, &config.to_toml()).unwrap(), config);
    for wrong in ["\"192.0.2.8\"", "[\"192.0.2.8:445\"]", "[\"0.0.0.0\"]", "[\"files\"]", "[7]"] {
        assert_refused(&with(&format!("public_addresses = {wrong}")), "7: smb.public_addresses");
    }
}

#[test]
fn delegation_is_on_unless_it_is_switched_off() {
    let path = Path::new("/etc/holdfast/node.toml");
    assert!(NodeConfig::parse(path, VALID_CONFIG).unwrap().delegation);
    let text = VALID_CONFIG.replace("[cluster]", "[cluster]\ndelegation = false");
    let config = NodeConfig::parse(path, &text).unwrap();
    assert!(!config.delegation);
    assert_eq!(NodeConfig::parse(path, &config.to_toml()).unwrap(), config);
}

#[test]
fn data_directory_and_volumes_must_not_contain_each_other() {
    let inside = VALID_CONFIG.replace("folder = \"node1\"", "folder = \"/srv/volume/node1\"");
    assert_refused(&inside, "20: volume: node.folder (/srv/volume/node1) lies in volume 1");
    let second = format!("{VALID_CONFIG}\n[[volume]]\nid = 2\npath = \"/srv/volume/b\"\n");
    assert_refused(&second, "20: volume: volume 2 (/srv/volume/b) lies in volume 1");
    let beside = format!("{VALID_CONFIG}\n[[volume]]\nid = 2\npath = \"/srv/volume2\"\n");
    assert_eq!(problems(&beside), [""; 0]);
}

#[test]
fn a_volume_may_have_snapshots() {
    let with = |pattern: &str| {
        let path = "path = \"/srv/volume\"";
        VALID_CONFIG.replace(path, &format!("{path}\nsnapshots = \"{pattern}\""))
    };
    let good = with(".snapshots/%Y-%m-%dT%H%M%SZ");
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &good).unwrap();
    assert_eq!(config.snapshots[&VolumeId(1)].pattern.hidden_directory(), ".snapshots");
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
    assert_refused(&with(".snapshots/daily"), "23: volume.snapshots: exactly one directory");
}

#[test]
fn problems_name_line_setting_and_remedy() {
    assert_refused(&VALID_CONFIG.replace("id = 1\nfolder", "id = 0\nfolder"), "3: node.id: ");
    assert_refused(
        &VALID_CONFIG.replace("folder", "foldr"),
        "4: node.foldr: there is no such setting; did you mean \"folder\"?",
    );
    assert_refused(
        &VALID_CONFIG.replace("listen = [\"127.0.0.1:4451\"]", "listen = [\"here\"]"),
        "7: smb.listen: ",
    );
    assert_refused(
        &VALID_CONFIG.replace("127.0.0.2:14451", "10.0.0.2:14451"),
        "18: cluster.peer.address: without certificates",
    );
    assert_refused(
        &VALID_CONFIG.replace("listen = \"127.0.0.1:14451\"", "listen = \"127.0.0.1:9\""),
        "10: cluster.listen: ",
    );
    assert_refused(
        &VALID_CONFIG.replace("[node]", "[nod]"),
        "2: nod: there is no such setting; did you mean \"node\"?",
    );
    assert_refused("[node", "1: ");
    assert_refused("", "1: node.id: ");
    assert_refused(
        &format!("{VALID_CONFIG}\n[timers]\nelection_max_ms = 900\n"),
        "25: timers.election_max_ms: ",
    );
    assert_refused(
        &format!("{VALID_CONFIG}\n[timers]\nheartbeat_ms = 200\n"),
        "25: timers.heartbeat_ms: ",
    );
    assert_refused(
        &format!("{VALID_CONFIG}\n[timers]\nstorage_failover_ms = 5000\n"),
        "25: timers.storage_failover_ms: ",
    );
}

#[test]
fn the_peer_address_must_be_specific_and_the_client_address_need_not() {
    let listen = VALID_CONFIG.replace("listen = \"127.0.0.1:14451\"", "listen = \"0.0.0.0:14451\"");
    assert_refused(&listen, "10: cluster.listen: 0.0.0.0:14451 means every address of a host");
    for every in ["0.0.0.0:14451", "[::]:14451", "[::ffff:0.0.0.0]:14451"] {
        let prefix = "18: cluster.peer.address: ";
        assert_refused(
            &VALID_CONFIG.replace("127.0.0.2:14451", every),
            &format!("{prefix}{every} means every"),
        );
    }
    assert_eq!(problems(&VALID_CONFIG.replace("127.0.0.1:4451", "0.0.0.0:4451")), [""; 0]);
}

#[test]
fn nodes_with_certificates_may_have_names() {
    let text = VALID_CONFIG
        .replace("127.0.0.1:14451", "Host1.example.org:14451")
        .replace("[cluster]\n", "[cluster]\ncertificates = \"tls\"\n");
    let parse = |text: &str| NodeConfig::parse(Path::new("/etc/n.toml"), text).unwrap();
    let config = parse(&text);
    assert_eq!(config.peer_listen.to_string(), "host1.example.org:14451");
    assert_eq!(parse(&config.to_toml()), config);
    assert_refused(
        &text.replace("127.0.0.2", "HOST1.example.org"),
        "19: cluster.peer.address: host1.example.org:14451 is used by two nodes",
    );
    assert_refused(
        &text.replace("127.0.0.2", "192.0.2.300"),
        "19: cluster.peer.address: \"192.0.2.300:14451\" is not an address with a port",
    );
}

#[test]
fn nodes_with_certificates_may_be_on_other_hosts() {
    let text = VALID_CONFIG
        .replace("127.0.0.2:14451", "10.0.0.2:14451")
        .replace("[cluster]\n", "[cluster]\ncertificates = \"tls\"\n");
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &text).unwrap();
    assert_eq!(config.certificates.as_deref(), Some(Path::new("/etc/holdfast/tls")));
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
    assert_refused(&text.replace("\"tls\"", "\"\""), "10: cluster.certificates: ");
}

#[test]
fn an_interface_for_floating_addresses_is_read_and_written_back() {
    let text = format!("{VALID_CONFIG}\n[addresses]\ninterface = \"bond0.7\"\n");
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &text).unwrap();
    assert_eq!(config.address_interface.as_deref(), Some("bond0.7"));
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
    assert_refused(&text.replace("bond0.7", "a/b"), "25: addresses.interface: \"a/b\" names no");
    assert_refused(&text.replace("interface", "device"), "25: addresses.device: there is no such");
}

#[test]
fn metrics_need_an_address_and_a_token() {
    let text = format!(
        "{VALID_CONFIG}\n[metrics]\nlisten = \"127.0.0.1:9445\"\ntoken = \"0123456789abcdef\"\n"
    );
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &text).unwrap();
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
    assert!(!format!("{config:?}").contains("0123456789abcdef"), "the token is secret");
    assert_refused(&text.replace("89abcdef", ""), "26: metrics.token: a token has at least 16");
    assert_refused(
        &text.replace("token", "password"),
        "24: metrics.token: this setting is required",
    );
}

#[test]
fn the_witness_service_has_an_endpoint_mapper_unless_told_otherwise() {
    let text = format!("{VALID_CONFIG}\n[witness]\nlisten = \"0.0.0.0:14452\"\n");
    let mapper = |text: &str| {
        let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), text).unwrap();
        let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
        assert_eq!(again, config);
        config.witness.expect("a witness service").endpoint_mapper_port
    };
    assert_eq!(mapper(&text), Some(135));
    assert_eq!(mapper(&format!("{text}endpoint_mapper_port = 0\n")), None);
    assert_refused(
        &text.replace("14452", "135"),
        "25: witness.listen: this is the port of the endpoint",
    );
    assert_refused(&text.replace("listen", "port"), "25: witness.port: there is no such setting");
}

#[test]
fn faults_are_allowed_only_by_an_explicit_setting() {
    let allows = |testing: &str| {
        let text = format!("{VALID_CONFIG}\n{testing}");
        let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &text).unwrap();
        let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
        assert_eq!(again, config);
        config.allow_faults
    };
    assert!(!allows("") && !allows("[testing]\n") && !allows("[testing]\nallow_faults = false\n"));
    assert!(allows("[testing]\nallow_faults = true\n"));
    assert_refused(
        &format!("{VALID_CONFIG}\n[testing]\nallow_faults = \"yes\"\n"),
        "25: testing.allow_faults: ",
    );
    assert_refused(
        &format!("{VALID_CONFIG}\n[testing]\nallow_fault = true\n"),
        "25: testing.allow_fault: there is",
    );
}

#[test]
fn an_arbiter_has_neither_clients_nor_volumes() {
    let role = "address = \"127.0.0.1:14451\"\nrole = \"arbiter\"";
    let text = VALID_CONFIG.replace("address = \"127.0.0.1:14451\"", role);
    assert_refused(&text, "7: smb.listen: this node is an arbiter");
    let reported = problems(&text);
    assert!(
        reported.iter().any(|p| p.contains("volume: this node is an arbiter")),
        "{reported:#?}"
    );
    let text = text.replace("[smb]\nlisten = [\"127.0.0.1:4451\"]\n", "");
    let text = text.replace("[[volume]]\nid = 1\npath = \"/srv/volume\"\n", "");
    let config = NodeConfig::parse(Path::new("/etc/holdfast/node.toml"), &text).unwrap();
    assert!(config.is_arbiter() && config.smb_listen.is_empty() && config.volumes.is_empty());
    let again = NodeConfig::parse(Path::new("/elsewhere/x.toml"), &config.to_toml()).unwrap();
    assert_eq!(again, config);
    assert_refused(&text.replace("\"arbiter\"", "\"judge\""), "13: cluster.peer.role: write");
}

#[test]
fn all_problems_are_reported_at_once() {
    let text =
        VALID_CONFIG.replace("id = 1\nfolder", "id = \"one\"\nfolder").replace("/srv/volume", "");
    assert_eq!(problems(&text).len(), 2, "{:#?}", problems(&text));
}

/// What people write, its replacement in the good file, and what the answer must contain.
const MISTAKES: &[(&str, &str, &str)] = &[
    ("/srv/volume", "~/volume", "22: volume.path: \"~/volume\": only shells know"),
    ("\"node1\"", "\"~/node1\"", "4: node.folder: \"~/node1\": only shells know"),
    (
        "[[volume]]",
        "[[share]]\nname = \"a\"\n[[volume]]",
        "20: share: shares belong to the cluster",
    ),
    ("[[volume]]", "[[users]]\nname = \"a\"\n[[volume]]", "`holdfast user add NAME`"),
    (
        "[smb]",
        "[global]\nworkgroup = \"A\"\n[smb]",
        "6: global: this is a section of Samba's smb.conf",
    ),
    ("[[volume]]", "[volumes]", "write [[volume]] for each volume"),
    (
        "[\"127.0.0.1:4451\"]",
        "[\"files.example.org:445\"]",
        "7: smb.listen: \"files.example.org:445\" is a host name",
    ),
    ("[\"127.0.0.1:4451\"]", "[\"127.0.0.1\"]", "\"127.0.0.1\" is not an address with a port"),
    ("[\"127.0.0.1:4451\"]", "\"127.0.0.1:445\"", "is not a list of addresses"),
    (
        "\"127.0.0.2:14451\"",
        "\"localhost:14451\"",
        "18: cluster.peer.address: without certificates",
    ),
    (
        "[[cluster.peer]]",
        "[cluster.peer]",
        "16: : there may be several: write [[cluster.peer]], with two",
    ),
    (
        "[[volume]]",
        "[volume]",
        "20: volume: there may be several: write [[volume]], with two brackets",
    ),
    ("id = 2", "id = \"two\"", "is not a whole number from 1"),
    ("id = 2", "id = 1", "node 1 is listed twice"),
    ("path = ", "patth = ", "did you mean \"path\"?"),
    ("\"127.0.0.2:14451\"", "127.0.0.2:14451", "18: : "),
];

#[test]
fn common_mistakes_are_answered_with_a_remedy() {
    for (good, wrong, expected) in MISTAKES {
        let found = problems(&VALID_CONFIG.replace(good, wrong));
        assert!(
            found.iter().any(|problem| problem.contains(expected)),
            "no {expected} in {found:#?}"
        );
    }
}

#[test]
fn the_file_of_the_package_is_complete() {
    let text = include_str!("../../../../packaging/holdfast.toml");
    assert_eq!(problems(text), [""; 0]);
    let everything: String = text
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(setting) if !setting.is_empty() && !setting.starts_with(' ') => setting,
            _ => line,
        })
        .map(|line| format!("{}\n", line.replace("/usr/local/sbin/holdfast-fence", "/usr/bin/env")))
        .collect();
    assert!(everything.contains("\n[fence]\n") && everything.contains("\n[metrics]\n"));
    assert_eq!(problems(&everything), [""; 0]);
}
