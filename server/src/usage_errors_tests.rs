//! Common usage errors. Each message must name the cause and a remedy.

use std::ffi::OsString;

use super::*;

/// A command line, then the cause and the remedy that its message must contain.
const INVALID_COMMAND_LINES: &[(&str, &str, &str)] = &[
    // Commands.
    ("stauts", "unrecognized subcommand 'stauts'", "'status'"),
    ("begin", "unrecognized subcommand 'begin'", "the commands are dev, setup, join"),
    ("start", "unrecognized subcommand 'start'", "`holdfast serve`"),
    ("stop", "unrecognized subcommand 'stop'", "`holdfast node drain`"),
    ("restart", "unrecognized subcommand 'restart'", "`systemctl restart holdfast`"),
    ("logs", "unrecognized subcommand 'logs'", "`journalctl -u holdfast`"),
    ("version", "unrecognized subcommand 'version'", "`holdfast --version`"),
    ("backup", "Copy a volume to another site", "holdfast cluster export FILE"),
    ("restore f", "required arguments", "--snapshot <NAME>|--backup <NAME>"),
    ("cluster join", "unrecognized subcommand 'join'", "`holdfast cluster init --join`"),
    ("-v", "unexpected argument '-v'", "`holdfast --help`"),
    ("completions csh", "invalid value 'csh'", "bash, elvish, fish"),
    ("users list", "unrecognized subcommand 'users'", "'user'"),
    ("user rename jane", "unrecognized subcommand 'rename'", "the commands are add, passwd"),
    ("share move a b", "unrecognized subcommand 'move'", "the commands are add, set"),
    ("node start 2", "unrecognized subcommand 'start'", "`systemctl start holdfast`"),
    ("node restart 2", "unrecognized subcommand 'restart'", "drains it first"),
    ("node reboot 2", "unrecognized subcommand 'reboot'", "the commands are status, fence"),
    ("cluster create", "unrecognized subcommand 'create'", "the commands are init"),
    ("cluster certificates renew", "unrecognized subcommand 'renew'", "init, issue, token"),
    ("config validate n.toml", "unrecognized subcommand 'validate'", "the commands are check"),
    ("file unlock 3", "unrecognized subcommand 'unlock'", "the commands are list, why, close"),
    ("address assign 192.0.2.1", "unrecognized subcommand 'assign'", "the commands are add, list"),
    ("cluster join", "unrecognized subcommand 'join'", "`holdfast node add`"),
    ("cluster remove-node 3", "unrecognized subcommand 'remove-node'", "`holdfast node remove`"),
    ("group add-user a jane", "unrecognized subcommand 'add-user'", "`holdfast group members"),
    ("audit on", "unrecognized subcommand 'on'", "`holdfast audit set logons`"),
    ("session kill 5", "unrecognized subcommand 'kill'", "the commands are list, close"),
    ("config show", "unrecognized subcommand 'show'", "`holdfast config check --help`"),
    // Configuration files.
    ("--config f", "unexpected argument '--config'", "a command is missing"),
    ("serve --port 445", "unexpected argument '--port'", "listen in [smb]"),
    ("serve --daemon", "unexpected argument '--daemon'", "`systemctl start holdfast`"),
    ("serve n.toml", "unexpected argument 'n.toml'", "--config n.toml"),
    ("status n.toml", "unexpected argument 'n.toml'", "--config n.toml"),
    ("doctor n.toml", "unexpected argument 'n.toml'", "--config n.toml"),
    ("cluster init n.toml", "unexpected argument 'n.toml'", "--config n.toml"),
    ("status --node-dir d --config f", "cannot be used with", "--node-dir <DIR>"),
    ("config check a.toml b.toml", "unexpected argument 'b.toml'", "--config b.toml"),
    // Passwords and users.
    ("user add jim --password x", "unexpected argument '--password'", "holdfast asks for it"),
    ("user add jim x", "unexpected argument 'x'", "holdfast asks for it"),
    ("user passwd jim x", "unexpected argument 'x'", "holdfast asks for it"),
    ("user passwd jim -p x", "unexpected argument '-p'", "holdfast asks for it"),
    ("user add", "required arguments were not provided", "<NAME>"),
    ("user add jim --admin", "unexpected argument '--admin'", "the options are --sid, --group"),
    ("user list jim", "unexpected argument 'jim'", "Usage: holdfast user list"),
    ("user add jim --uid 1000", "unexpected argument '--uid'", "`getent passwd NAME`"),
    ("user lock jim", "unrecognized subcommand 'lock'", "disable, enable"),
    ("user import", "required arguments were not provided", "<FILE>"),
    ("group add staff jane", "unexpected argument 'jane'", "`holdfast group members"),
    ("domain join example.org --password x", "unexpected argument '--password'", "asks for it"),
    ("domain set --ntlm off", "invalid value 'off'", "cluster-users, all-users, nobody"),
    // Shares.
    ("share add a --path", "a value is required for '--path", "--path <"),
    ("share add a /srv/a", "unexpected argument '/srv/a'", "--path /srv/a"),
    ("share add a --allow jane", "unexpected argument '--allow'", "holdfast share allow"),
    ("share add a --guest-ok yes", "unexpected argument '--guest-ok'", "Access control lists"),
    ("share set a --valid-users jane", "unexpected argument '--valid-users'", "share allow"),
    ("share add a --encrypt=maybe", "invalid value 'maybe' for '--encrypt", "write yes or no"),
    ("share set a --encrypt maybe", "invalid value 'maybe' for '--encrypt", "write yes or no"),
    ("share add a --read-only yes", "unexpected argument 'yes'", "equals sign"),
    ("share add a --readonly", "unexpected argument '--readonly'", "'--read-only'"),
    ("share set a", "required arguments were not provided", "--comment"),
    ("share set a --path b", "unexpected argument '--path'", "the options are --comment"),
    ("share add a --ca-timeout 1d", "invalid value '1d'", "90s, 5m or 1h"),
    ("share add a --ca-timeout 10m", "invalid value '10m'", "from 1 to 300 seconds"),
    ("share add a --volume /srv", "invalid value '/srv'", "the number of the volume"),
    ("share add a --fencing none", "invalid value 'none'", "proof, timed"),
    ("share allow a", "required arguments were not provided", "<NAME>..."),
    ("share allow a jane --write", "unexpected argument '--write'", "the options are --read"),
    ("share remove", "required arguments were not provided", "<NAME>"),
    ("share announce", "required arguments were not provided", "--host <NAME>"),
    // Nodes.
    ("node drain", "required arguments were not provided", "<NODE>"),
    ("node drain host2", "invalid value 'host2'", "the number of a node, such as 2"),
    ("node fence 2 --wait soon", "invalid value 'soon'", "90s, 5m or 1h"),
    ("node fence 2 --now", "unexpected argument '--now'", "the options are --yes"),
    ("node remove 3 --force", "unexpected argument '--force'", "the options are --wait"),
    ("node add 4", "required arguments were not provided", "--address <HOST:PORT>"),
    (
        "node add 4 --address 192.0.2.300:1",
        "invalid value '192.0.2.300:1'",
        "DNS name with its port",
    ),
    ("node add 4 --address 192.0.2.4", "invalid value '192.0.2.4'", "DNS name with its port"),
    ("node add --address 192.0.2.4:1", "required arguments were not provided", "<NODE>"),
    ("node replace 3 --address 192.0.2.5:1", "required arguments were not provided", "<NEW>"),
    ("node add 4 192.0.2.4:1", "unexpected argument '192.0.2.4:1'", "--address 192.0.2.4:1"),
    ("node add 0 --address 192.0.2.4:1", "invalid value '0'", "a number from 1 to 65535"),
    ("node drain 1 2", "unexpected argument '2'", "one node at a time"),
    // The cluster.
    ("cluster export", "required arguments were not provided", "<FILE>"),
    ("cluster import f --force", "unexpected argument '--force'", "the options are --replace"),
    ("cluster import f --yes --dry-run", "cannot be used with", "--dry-run"),
    ("cluster init --cluster-id 5", "invalid value '5'", "it looks like 01234567-"),
    ("cluster init --name my_files", "invalid value 'my_files'", "letters, digits and hyphens"),
    ("cluster init --token --authority a", "cannot be used with", "--authority <DIR>"),
    ("cluster set", "required arguments were not provided", "--encryption"),
    ("cluster set --encryption on", "invalid value 'on'", "required, desired, marked-shares"),
    ("cluster adopt-volume /srv", "invalid value '/srv'", "the number of the volume"),
    ("cluster certificates issue --node host2", "invalid value 'host2'", "node.id in"),
    ("cluster certificates init --days 1y", "invalid value '1y'", "a number of days from 1"),
    ("cluster certificates token --hours 2d", "invalid value '2d'", "a number of hours from 1"),
    // Addresses, files, and the rest.
    ("address add 192.0.2.1 eth0", "unexpected argument 'eth0'", "[addresses] interface"),
    ("address add 192.0.2.1/24", "invalid value '192.0.2.1/24'", "write 192.0.2.1"),
    ("address add files.example.org", "invalid value 'files.example.org'", "an IP address"),
    ("address add 192.0.2.1 --node 2", "unexpected argument '--node'", "`holdfast address move"),
    ("address add 192.0.2.1 --interface eth0", "argument '--interface'", "[addresses] interface"),
    ("address move 192.0.2.1 eth1", "invalid value 'eth1'", "the number of a node"),
    ("address move 192.0.2.1", "required arguments were not provided", "<NODE>"),
    ("file close", "required arguments were not provided", "<NUMBER|PATH>"),
    ("file list --all", "unexpected argument '--all'", "the options are --user"),
    ("session close jane", "invalid value 'jane'", "`holdfast session list`"),
    ("why jane", "required arguments were not provided", "<PATH>"),
    ("audit set everything", "invalid value 'everything'", "possible values"),
    ("status --watch", "unexpected argument '--watch'", "`watch holdfast status`"),
    ("user list --format json", "unexpected argument '--format'", "--json prints JSON"),
    ("dev --nodes 0", "invalid value '0'", "1..=9"),
    ("status --details", "unexpected argument '--details'", "the options are --node-dir"),
    ("bench files/x --user jane", "invalid value 'files/x'", "//SERVER/SHARE"),
    ("bench //files/x", "required arguments were not provided", "--user <NAME>"),
    ("bench //files/x --user jane --password x", "unexpected argument '--password'", "asks for it"),
    ("bench //files/x --user jane%x", "invalid value 'jane%x'", "write the name alone"),
    ("bench //files/x --user jane --only writes", "invalid value 'writes'", "values: write, read"),
    ("import-mac-metadata", "required arguments were not provided", "<FOLDER>"),
];

fn parse_line(line: &str) -> Result<CommandLine, clap::Error> {
    parse_command_line(["holdfast"].into_iter().chain(line.split(' ')).map(OsString::from))
}

#[test]
fn every_wrong_usage_names_cause_and_remedy() {
    let mut failures = Vec::new();
    for (line, cause, remedy) in INVALID_COMMAND_LINES {
        let message =
            parse_line(line).err().map(|error| error.render().to_string()).unwrap_or_default();
        if !message.contains(cause) || !message.contains(remedy) {
            failures.push(format!("holdfast {line}: no \"{cause}\" or \"{remedy}\" in\n{message}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn words_of_other_tools_are_understood() {
    let mut refused = Vec::new();
    for line in [
        "-c f status",
        "--config f status",
        "--config=f user list",
        "status -c f",
        "cluster status --json",
        "node list",
        "share show",
        "share delete a",
        "user create jim",
        "user delete jim",
        "user show",
        "user show jim",
        "share allow a jim staff --read",
        "node drain node2 --wait 1m",
        "node fence 2 --yes --wait 90s",
        "node fence 2 --yes --confirmed",
        "node fence 2 --confirm-off",
        "share add a --read-only=yes --encrypt --ca-timeout 3m",
        "share add --encrypt a",
        "share set a --encrypt no --read-only=on",
        r"file list \\host\share\x",
        "file close plans/a 12",
        "serve",
        "doctor",
        "config check",
        "config check -c f",
        "cluster certificates status --dir d",
    ] {
        refused.extend(parse_line(line).err().map(|error| format!("{line}: {error}")));
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    let help = parse_line("help share").err().map(|help| help.kind());
    assert_eq!(help, Some(clap::error::ErrorKind::DisplayHelp));
}
