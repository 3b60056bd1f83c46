//! Accepts the word order of other programs, and adds remedies to the errors of the command line.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

const PASSWORD_HINT: &str = "leave the password out: holdfast asks for it, or reads it as one line from standard \
    input. Every user of this host can read the arguments of a program";
const SHARE_USERS_HINT: &str = "`holdfast share allow SHARE NAME` sets who may use a share. Access control lists and modes \
    of the files decide what each user may do there";
const GROUP_MEMBERS_HINT: &str =
    "`holdfast group members GROUP --add USER` changes who is in a group";
const ADDRESS_INTERFACE_HINT: &str =
    "the configuration file of each node names the interface: [addresses] interface = \"eth0\"";

/// Moves arguments to where the commands expect them: `--config FILE status` becomes
/// `status --config FILE`, and `cluster status` becomes `status`. The first word is the program.
pub fn reorder_arguments(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let is_one_of = |argument: Option<&OsString>, candidates: &[&str]| {
        argument
            .and_then(|argument| argument.to_str())
            .is_some_and(|argument| candidates.contains(&argument))
    };
    let separate = is_one_of(arguments.get(1), &["-c", "--config", "--node-dir"]);
    let joined = arguments
        .get(1)
        .is_some_and(|argument| argument.as_encoded_bytes().starts_with(b"--config="));
    let leading = if separate { 2 } else { usize::from(joined) };
    if leading > 0 && arguments.len() > 1 + leading {
        let moved: Vec<OsString> = arguments.drain(1..=leading).collect();
        let end = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
        arguments.splice(end..end, moved);
    }
    if is_one_of(arguments.get(1), &["cluster"]) && is_one_of(arguments.get(2), &["status"]) {
        arguments.remove(1);
    }
    arguments
}

/// Adds to an error what to write instead. `arguments` are the command line that `root` has
/// refused.
pub fn add_hint(mut error: clap::Error, root: &Command, arguments: &[OsString]) -> clap::Error {
    let (path, command) = find_subcommand(root, arguments);
    let text = |error: &clap::Error, kind| match error.get(kind) {
        Some(ContextValue::String(rejected)) => rejected.clone(),
        _ => String::new(),
    };
    let (specific, suggestion_kind, general) = match error.kind() {
        ErrorKind::UnknownArgument => {
            let rejected = text(&error, ContextKind::InvalidArg);
            let specific = hint_for_option(&path, command, &rejected)
                .or_else(|| hint_for_positional(&path, &rejected));
            (specific, ContextKind::SuggestedArg, list_options(command))
        }
        ErrorKind::InvalidSubcommand => {
            let specific =
                hint_for_subcommand(&path, &text(&error, ContextKind::InvalidSubcommand));
            (
                specific.map(str::to_owned),
                ContextKind::SuggestedSubcommand,
                list_subcommands(command),
            )
        }
        _ => return error,
    };
    let is_near_an_option =
        suggestion_kind == ContextKind::SuggestedArg && error.get(suggestion_kind).is_some();
    let hint = match specific {
        Some(specific) => {
            // The nearest name is not what is meant.
            error.remove(suggestion_kind);
            specific
        }
        None if is_near_an_option => return error,
        None => general,
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    error
}

/// The subcommand that the arguments select, and the path of names to it.
fn find_subcommand<'r>(root: &'r Command, arguments: &[OsString]) -> (Vec<&'r str>, &'r Command) {
    let mut path = Vec::new();
    let mut command = root;
    for argument in arguments.iter().skip(1) {
        let Some(inner) = command.find_subcommand(argument) else { break };
        path.push(inner.get_name());
        command = inner;
    }
    (path, command)
}

/// What to do instead of a command that people know from other programs.
fn hint_for_subcommand(path: &[&str], rejected: &str) -> Option<&'static str> {
    let hint = match (path, rejected) {
        ([] | ["node"], "start") => {
            "`systemctl start holdfast` starts the node of this host; without systemd, `holdfast serve` does"
        }
        ([] | ["node"], "stop" | "restart" | "reload") => {
            "`systemctl restart holdfast` on the host of a node drains it first; `holdfast node drain` only drains it"
        }
        ([], "log" | "logs") => "`journalctl -u holdfast` shows the log of this host's node",
        ([], "version") => {
            "`holdfast --version` shows it; `holdfast status` shows the versions of all nodes"
        }
        (["cluster"], "join") | ([] | ["cluster"], "add-node") => {
            "prepare the new node with `holdfast cluster init --join`; then `holdfast node add` adds it"
        }
        ([] | ["cluster"], "leave" | "remove-node") => {
            "`holdfast node remove` removes a node for good"
        }
        (["config"], "show" | "init" | "new" | "example") => {
            "`holdfast config check --help` shows a complete configuration file"
        }
        (["group"], "add-user" | "add-member" | "remove-user" | "remove-member") => {
            GROUP_MEMBERS_HINT
        }
        (["audit"], "on" | "enable" | "off" | "disable") => {
            "`holdfast audit set logons` records logons; `holdfast audit set none` records nothing"
        }
        _ => return None,
    };
    Some(hint)
}

/// What to write instead of an option that people know from other programs.
fn hint_for_option(path: &[&str], command: &Command, rejected: &str) -> Option<String> {
    let takes_json = command.get_arguments().any(|known| known.get_long() == Some("json"));
    let hint = match (path, rejected) {
        ([], "-c" | "--config" | "--node-dir") => {
            "a command is missing: for example `holdfast status --config FILE`"
        }
        ([], option) if option.starts_with('-') => {
            "options come after a command; `holdfast --help` lists the commands"
        }
        (["user", _] | ["bench"] | ["domain", "join"], "--password" | "--pass" | "-p") => {
            PASSWORD_HINT
        }
        (["user", _], "--uid" | "--gid") => {
            "the Unix ids are those of the host's user with the same name: `getent passwd NAME`"
        }
        (
            ["share", _],
            "--allow" | "--users" | "--user" | "--valid-users" | "--group" | "--guest-ok",
        ) => SHARE_USERS_HINT,
        (["serve"], "--port" | "--listen" | "--address") => {
            "the configuration file sets the addresses: listen in [smb] and in [cluster]"
        }
        (["serve"], "-d" | "--daemon" | "--background" | "--foreground") => {
            "the program stays in the foreground; `systemctl start holdfast` runs it as a service"
        }
        (["address", "add"], "--node") => "`holdfast address move ADDRESS NODE` chooses the node",
        (["address", "add"], "--interface") => ADDRESS_INTERFACE_HINT,
        (["status"], "-w" | "--watch") => "`watch holdfast status` repeats the command",
        (_, "--format" | "--output" | "-o") if takes_json => "--json prints JSON",
        _ => return None,
    };
    Some(hint.to_owned())
}

/// The hint for an unexpected positional argument.
fn hint_for_positional(path: &[&str], rejected: &str) -> Option<String> {
    if rejected.starts_with('-') {
        return None;
    }
    let hint = match (path, rejected) {
        (["user", "add" | "passwd"], _) => PASSWORD_HINT.to_owned(),
        (_, "yes" | "no" | "true" | "false" | "on" | "off") => {
            "write the value after an equals sign, such as --read-only=yes".to_owned()
        }
        _ if Path::new(rejected).extension() == Some(OsStr::new("toml")) => {
            format!("name the configuration file with --config {rejected}")
        }
        (["share", "add"], _) => {
            format!("name the directory within the volume with --path {rejected}")
        }
        (["address", "add"], _) => ADDRESS_INTERFACE_HINT.to_owned(),
        (["group", "add" | "remove"], _) => GROUP_MEMBERS_HINT.to_owned(),
        (["node", "add"], _) => {
            format!("name the address of the new node with --address {rejected}")
        }
        (["node", _], _) => "name one node at a time".to_owned(),
        _ => return None,
    };
    Some(hint)
}

fn list_subcommands(command: &Command) -> String {
    let known = command.get_subcommands().filter(|known| !known.is_hide_set());
    format!("the commands are {}", known.map(Command::get_name).collect::<Vec<_>>().join(", "))
}

fn list_options(command: &Command) -> String {
    let known = command.get_arguments().filter(|known| !known.is_hide_set());
    let known: Vec<String> =
        known.filter_map(|known| Some(format!("--{}", known.get_long()?))).collect();
    match known.as_slice() {
        [] => "the command takes no options".to_owned(),
        known => format!("the options are {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_file_may_come_first() {
        let reordered = |line: &str| {
            let arguments = super::reorder_arguments(line.split(' ').map(OsString::from).collect());
            arguments.join(OsStr::new(" ")).into_string().unwrap()
        };
        assert_eq!(reordered("holdfast --config F status"), "holdfast status --config F");
        assert_eq!(reordered("holdfast --config=F user list"), "holdfast user list --config=F");
        assert_eq!(reordered("holdfast -c F cluster status --json"), "holdfast status --json -c F");
        assert_eq!(reordered("holdfast -c F user add -- -x"), "holdfast user add -c F -- -x");
        for same in
            ["holdfast", "holdfast --config", "holdfast --config F", "holdfast cluster init"]
        {
            assert_eq!(reordered(same), same);
        }
    }
}
