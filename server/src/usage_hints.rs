//! Accepts the word order of other programs, and adds remedies to the errors of the command line.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

const ASKS_FOR_PASSWORD: &str = "leave the password out: holdfast asks for it, or reads it as one line from standard \
    input. Every user of this host can read the arguments of a program";
const USERS_OF_SHARES: &str = "`holdfast share allow SHARE NAME` sets who may use a share. Access control lists and modes \
    of the files decide what each user may do there";
const MEMBERS_OF_GROUPS: &str =
    "`holdfast group members GROUP --add USER` changes who is in a group";
const INTERFACE_OF_ADDRESSES: &str =
    "the configuration file of each node names the interface: [addresses] interface = \"eth0\"";

/// Moves arguments to where the commands expect them: `--config FILE status` becomes
/// `status --config FILE`, and `cluster status` becomes `status`. The first word is the program.
pub fn reordered(mut words: Vec<OsString>) -> Vec<OsString> {
    let is = |word: Option<&OsString>, what: &[&str]| {
        word.and_then(|word| word.to_str()).is_some_and(|word| what.contains(&word))
    };
    let separate = is(words.get(1), &["-c", "--config", "--node-dir"]);
    let joined = words.get(1).is_some_and(|word| word.as_encoded_bytes().starts_with(b"--config="));
    let leading = if separate { 2 } else { usize::from(joined) };
    if leading > 0 && words.len() > 1 + leading {
        let moved: Vec<OsString> = words.drain(1..=leading).collect();
        let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
        words.splice(end..end, moved);
    }
    if is(words.get(1), &["cluster"]) && is(words.get(2), &["status"]) {
        words.remove(1);
    }
    words
}

/// Adds to an error what to write instead. `words` are the command line that `root` has refused.
pub fn with_remedy(mut error: clap::Error, root: &Command, words: &[OsString]) -> clap::Error {
    let (path, command) = innermost(root, words);
    let text = |error: &clap::Error, kind| match error.get(kind) {
        Some(ContextValue::String(refused)) => refused.clone(),
        _ => String::new(),
    };
    let (known, similar, general) = match error.kind() {
        ErrorKind::UnknownArgument => {
            let refused = text(&error, ContextKind::InvalidArg);
            let known =
                known_option(&path, command, &refused).or_else(|| known_word(&path, &refused));
            (known, ContextKind::SuggestedArg, options_of(command))
        }
        ErrorKind::InvalidSubcommand => {
            let known = known_command(&path, &text(&error, ContextKind::InvalidSubcommand));
            (known.map(str::to_owned), ContextKind::SuggestedSubcommand, commands_of(command))
        }
        _ => return error,
    };
    let is_near_an_option = similar == ContextKind::SuggestedArg && error.get(similar).is_some();
    let remedy = match known {
        Some(known) => {
            // The nearest name is not what is meant.
            error.remove(similar);
            known
        }
        None if is_near_an_option => return error,
        None => general,
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![remedy.into()]));
    error
}

/// The command that the words name, and the names on the way to it.
fn innermost<'r>(root: &'r Command, words: &[OsString]) -> (Vec<&'r str>, &'r Command) {
    let mut path = Vec::new();
    let mut command = root;
    for word in words.iter().skip(1) {
        let Some(inner) = command.find_subcommand(word) else { break };
        path.push(inner.get_name());
        command = inner;
    }
    (path, command)
}

/// What to do instead of a command that people know from other programs.
fn known_command(path: &[&str], refused: &str) -> Option<&'static str> {
    let remedy = match (path, refused) {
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
        ([], "backup") => {
            "`holdfast cluster export FILE` writes users, shares and settings to a file"
        }
        ([], "restore") => {
            "`holdfast cluster import FILE` reads the file of `holdfast cluster export`"
        }
        ([] | ["cluster"], "join" | "add-node") => {
            "prepare the new node with `holdfast cluster init --join`; then `holdfast node add` adds it"
        }
        ([] | ["cluster"], "leave" | "remove-node") => {
            "`holdfast node remove` removes a node for good"
        }
        (["config"], "show" | "init" | "new" | "example") => {
            "`holdfast config check --help` shows a complete configuration file"
        }
        (["group"], "add-user" | "add-member" | "remove-user" | "remove-member") => {
            MEMBERS_OF_GROUPS
        }
        (["audit"], "on" | "enable" | "off" | "disable") => {
            "`holdfast audit set logons` records logons; `holdfast audit set none` records nothing"
        }
        _ => return None,
    };
    Some(remedy)
}

/// What to write instead of an option that people know from other programs.
fn known_option(path: &[&str], command: &Command, refused: &str) -> Option<String> {
    let takes_json = command.get_arguments().any(|known| known.get_long() == Some("json"));
    let remedy = match (path, refused) {
        ([], "-c" | "--config" | "--node-dir") => {
            "a command is missing: for example `holdfast status --config FILE`"
        }
        ([], option) if option.starts_with('-') => {
            "options come after a command; `holdfast --help` lists the commands"
        }
        (["user", _] | ["bench"] | ["domain", "join"], "--password" | "--pass" | "-p") => {
            ASKS_FOR_PASSWORD
        }
        (["user", _], "--uid" | "--gid") => {
            "the Unix ids are those of the host's user with the same name: `getent passwd NAME`"
        }
        (
            ["share", _],
            "--allow" | "--users" | "--user" | "--valid-users" | "--group" | "--guest-ok",
        ) => USERS_OF_SHARES,
        (["serve"], "--port" | "--listen" | "--address") => {
            "the configuration file sets the addresses: listen in [smb] and in [cluster]"
        }
        (["serve"], "-d" | "--daemon" | "--background" | "--foreground") => {
            "the program stays in the foreground; `systemctl start holdfast` runs it as a service"
        }
        (["address", "add"], "--node") => "`holdfast address move ADDRESS NODE` chooses the node",
        (["address", "add"], "--interface") => INTERFACE_OF_ADDRESSES,
        (["status"], "-w" | "--watch") => "`watch holdfast status` repeats the command",
        (_, "--format" | "--output" | "-o") if takes_json => "--json prints JSON",
        _ => return None,
    };
    Some(remedy.to_owned())
}

/// What to write instead of a word at a place where a command takes none.
fn known_word(path: &[&str], refused: &str) -> Option<String> {
    if refused.starts_with('-') {
        return None;
    }
    let remedy = match (path, refused) {
        (["user", "add" | "passwd"], _) => ASKS_FOR_PASSWORD.to_owned(),
        (_, "yes" | "no" | "true" | "false" | "on" | "off") => {
            "write the value after an equals sign, such as --read-only=yes".to_owned()
        }
        _ if Path::new(refused).extension() == Some(OsStr::new("toml")) => {
            format!("name the configuration file with --config {refused}")
        }
        (["share", "add"], _) => format!("name the folder within the volume with --path {refused}"),
        (["address", "add"], _) => INTERFACE_OF_ADDRESSES.to_owned(),
        (["group", "add" | "remove"], _) => MEMBERS_OF_GROUPS.to_owned(),
        (["node", "add"], _) => {
            format!("name the address of the new node with --address {refused}")
        }
        (["node", _], _) => "name one node at a time".to_owned(),
        _ => return None,
    };
    Some(remedy)
}

fn commands_of(command: &Command) -> String {
    let known = command.get_subcommands().filter(|known| !known.is_hide_set());
    format!("the commands are {}", known.map(Command::get_name).collect::<Vec<_>>().join(", "))
}

fn options_of(command: &Command) -> String {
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
            let words = super::reordered(line.split(' ').map(OsString::from).collect());
            words.join(OsStr::new(" ")).into_string().unwrap()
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
