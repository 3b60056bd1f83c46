//! Configuration of fencing: the fence commands of the site, if it has any.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_proto::types::VolumeId;

use super::quoted;
use super::reader::Section;

/// Timeout of a fence command, if none is configured.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_SECONDS: std::ops::RangeInclusive<u64> = 1..=600;

/// A program of the site that cuts a node off.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FenceCommand {
    /// Absolute path. The program is run without a shell.
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// After this time the program is killed, and has proved nothing.
    pub timeout: Duration,
}

impl FenceCommand {
    /// A command with the default timeout: the program, then its arguments.
    ///
    /// # Errors
    /// What is wrong with the words or the program, and what would be right.
    pub fn of_words(mut words: Vec<String>) -> Result<FenceCommand, String> {
        if words.is_empty() {
            return Err("the list is empty; name a program and its arguments: \
                        [\"/usr/local/sbin/cut-off\", \"now\"]"
                .to_owned());
        }
        let program = PathBuf::from(words.remove(0));
        check_program(&program)?;
        Ok(FenceCommand { program, arguments: words, timeout: TIMEOUT_DEFAULT })
    }
}

/// How a node is ended if this host can observe its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FenceUse {
    /// SIGKILL to processes of this host; the command for nodes of other hosts.
    #[default]
    Process,
    /// The command for every node.
    Command,
}

/// How nodes are cut off from a volume that has a fence command of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeFence {
    pub command: FenceCommand,
    pub used: FenceUse,
}

/// Content of the section `[fence]`, and of the sections `[volume.fence]`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FenceSettings {
    /// `None`: only nodes of this host can be fenced.
    pub command: Option<FenceCommand>,
    pub used: FenceUse,
    /// Volumes with a fence command of their own.
    pub apart: BTreeMap<VolumeId, VolumeFence>,
}

impl FenceSettings {
    /// True if only a command can prove that a node has no access to the volume any more.
    pub fn demands_command(&self, volume: VolumeId) -> bool {
        let used = self.apart.get(&volume).map_or(self.used, |own| own.used);
        used == FenceUse::Command
    }

    /// Reads the section `[fence]`. Missing settings have their default.
    pub(super) fn read(section: &Section<'_>) -> Option<FenceSettings> {
        let Read { left_out, command, used } = read(section)?;
        if left_out {
            let needs = "there is no command that it could be about: add command = \
                         [\"/usr/local/sbin/cut-off\"], or leave it out";
            if !section.absent("timeout_seconds") {
                section.wrong("timeout_seconds", needs);
            }
            if used == Some(FenceUse::Command) {
                section.wrong("use", needs);
            }
        }
        Some(FenceSettings { command, used: used.unwrap_or_default(), apart: BTreeMap::new() })
    }

    /// Reads the section `[volume.fence]` of a volume. If `use` is missing, that of `[fence]` applies.
    pub(super) fn read_volume(&mut self, volume: VolumeId, section: &Section<'_>) {
        let Some(Read { left_out, command, used }) = read(section) else { return };
        if left_out {
            section.wrong(
                "command",
                "name what cuts a node off from this volume, such as \
                 [\"/usr/local/sbin/cut-off\"], or leave the section out",
            );
        }
        let used = used.unwrap_or(self.used);
        self.apart.extend(command.map(|command| (volume, VolumeFence { command, used })));
    }

    /// The section `[fence]`. Empty if there is no command.
    pub(super) fn to_toml(&self) -> String {
        let Some(command) = &self.command else { return String::new() };
        format!("\n[fence]\n{}", lines(command, self.used))
    }

    /// The section `[volume.fence]` of a volume. Empty if the volume has none.
    pub(super) fn volume_to_toml(&self, volume: VolumeId) -> String {
        let Some(own) = self.apart.get(&volume) else { return String::new() };
        format!("[volume.fence]\n{}", lines(&own.command, own.used))
    }
}

/// Content of one section.
struct Read {
    left_out: bool,
    command: Option<FenceCommand>,
    used: Option<FenceUse>,
}

/// Reads one section. `None` if something is wrong, which is recorded.
fn read(section: &Section<'_>) -> Option<Read> {
    let left_out = section.absent("command");
    let command = section.optional("command", |v| v.words().and_then(FenceCommand::of_words));
    let timed = !section.absent("timeout_seconds");
    let timeout =
        section.optional("timeout_seconds", |v| v.number(TIMEOUT_SECONDS)).map(Duration::from_secs);
    let chosen = !section.absent("use");
    let used = section.optional("use", |v| match v.text()?.as_str() {
        "process" => Ok(FenceUse::Process),
        "command" => Ok(FenceUse::Command),
        other => Err(format!(
            "\"{other}\" is neither \"process\" (SIGKILL for nodes of this host, the command for \
             others) nor \"command\" (the command for every node)"
        )),
    });
    section.finish();
    let wrong = (!left_out && command.is_none())
        || (timed && timeout.is_none())
        || (chosen && used.is_none());
    let command = command
        .map(|command| FenceCommand { timeout: timeout.unwrap_or(command.timeout), ..command });
    (!wrong).then_some(Read { left_out, command, used })
}

fn lines(command: &FenceCommand, used: FenceUse) -> String {
    let mut words = vec![quoted(&command.program.to_string_lossy())];
    words.extend(command.arguments.iter().map(|argument| quoted(argument)));
    let used = match used {
        FenceUse::Process => "process",
        FenceUse::Command => "command",
    };
    format!(
        "command = [{}]\ntimeout_seconds = {}\nuse = \"{used}\"\n",
        words.join(", "),
        command.timeout.as_secs()
    )
}

/// Checks a fence program. A node runs it with its own rights and trusts its result. The program
/// must therefore exist, and no other user may be able to replace it.
fn check_program(program: &Path) -> Result<(), String> {
    let shown = program.display();
    if !program.is_absolute() {
        return Err(format!(
            "\"{shown}\" is not an absolute path such as /usr/local/sbin/cut-off; no search path \
             and no shell is used"
        ));
    }
    let wrong = |error| format!("{shown}: {error}; name a program that is on this host");
    let real = fs::canonicalize(program).map_err(wrong)?;
    let found = fs::metadata(&real).map_err(wrong)?;
    if !found.is_file() {
        return Err(format!("{shown} is not a file; name a program"));
    }
    if found.mode() & 0o111 == 0 {
        return Err(format!("{shown} is not executable: chmod 0755 {shown}"));
    }
    if found.mode() & 0o022 != 0 {
        return Err(format!(
            "{shown} may be written by others than its owner, who could then have anything run by \
             this node: chmod go-w {shown}"
        ));
    }
    let own = rustix::process::geteuid().as_raw();
    if found.uid() != 0 && found.uid() != own && own != 0 {
        return Err(format!(
            "{shown} belongs to user id {}; it must be root's, or belong to the user who runs this \
             node ({own})",
            found.uid()
        ));
    }
    // A user who may write in a folder above the program could replace it. Group-writable folders
    // are accepted, because some distributions ship /usr/local like that.
    let above = program.ancestors().skip(1).chain(real.ancestors().skip(1));
    for folder in above {
        let mode = fs::metadata(folder).map_err(wrong)?.mode();
        if mode & 0o002 != 0 && mode & 0o1000 == 0 {
            return Err(format!(
                "{shown}: everybody may write in {}, and put another program there: chmod o-w {}",
                folder.display(),
                folder.display()
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::super::tests::{GOOD, problems, refused};
    use super::super::{ConfigError, NodeConfig};
    use super::*;

    fn settings(section: &str) -> Result<FenceSettings, ConfigError> {
        NodeConfig::parse(Path::new("/etc/n.toml"), &format!("{GOOD}{section}"))
            .map(|config| config.fence)
    }

    /// The line of the first setting below `[fence]`.
    const FIRST: usize = 25;

    #[track_caller]
    fn wrong(settings: &str, setting: &str, what: &str) {
        let text = format!("{GOOD}\n[fence]\n{settings}\n");
        refused(&text, &format!("{FIRST}: fence.{setting}: "));
        let found = problems(&text);
        assert!(found.iter().any(|problem| problem.contains(what)), "no «{what}» in {found:#?}");
    }

    #[test]
    fn a_command_is_read_and_written_back() {
        let read = settings(
            "[fence]\ncommand = [\"/bin/sh\", \"-c\", \"exit \\\"0\\\"\"]\ntimeout_seconds = 7\n\
             use = \"command\"\n",
        )
        .unwrap();
        let command = read.command.as_ref().unwrap();
        assert_eq!(command.program, Path::new("/bin/sh"));
        assert_eq!(command.arguments, ["-c", "exit \"0\""]);
        assert_eq!(command.timeout, Duration::from_secs(7));
        assert_eq!(read.used, FenceUse::Command);
        assert_eq!(settings(&read.to_toml()).unwrap(), read);

        assert_eq!(settings("").unwrap(), FenceSettings::default());
        let plain = settings("[fence]\ncommand = [\"/bin/true\"]\n").unwrap();
        assert_eq!(plain.used, FenceUse::Process);
        assert_eq!(plain.command.unwrap().timeout, TIMEOUT_DEFAULT);
    }

    #[test]
    fn a_volume_may_have_its_own_fence_command() {
        let own = "[volume.fence]\ncommand = [\"/bin/true\", \"2\"]\n";
        let common = "[fence]\ncommand = [\"/bin/sh\"]\nuse = \"command\"\n";
        let text = format!("{GOOD}{own}[[volume]]\nid = 2\npath = \"/two\"\n{common}");
        let config = NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap();
        let [one, two] = [VolumeId(1), VolumeId(2)];
        assert_eq!(config.fence.apart.keys().collect::<Vec<_>>(), [&one]);
        assert_eq!(config.fence.apart[&one].command.arguments, ["2"]);
        assert!(config.fence.demands_command(one), "as the common one, unless it says otherwise");
        let again = NodeConfig::parse(Path::new("/etc/n.toml"), &config.to_toml()).unwrap();
        assert_eq!(again, config);

        let text = text.replace("\"2\"]\n", "\"2\"]\nuse = \"process\"\n");
        let config = NodeConfig::parse(Path::new("/etc/n.toml"), &text).unwrap();
        assert!(!config.fence.demands_command(one) && config.fence.demands_command(two));

        let wrong = format!("{GOOD}[volume.fence]\nuse = \"command\"\n");
        refused(&wrong, "23: volume.fence.command: name what cuts a node off from this volume");
        let wrong = format!("{GOOD}[volume.fence]\ncommand = [\"true\"]\n");
        refused(&wrong, "24: volume.fence.command: ");
    }

    #[test]
    fn wrong_fence_settings_are_reported_with_a_remedy() {
        wrong("command = []", "command", "name a program");
        wrong("command = \"/bin/true\"", "command", "[\"/usr/local/sbin/cut-off\"");
        wrong("command = [\"true\"]", "command", "absolute path");
        wrong("command = [\"/nowhere/cut-off\"]", "command", "on this host");
        wrong("command = [\"/bin\"]", "command", "not a file");
        wrong("command = [\"/etc/passwd\"]", "command", "chmod 0755");
        wrong("command = [\"/bin/true\", 3]", "command", "text in quotes");
        wrong("timeout_seconds = 9", "timeout_seconds", "no command");
        wrong("use = \"command\"", "use", "no command");
        wrong("use = \"sometimes\"", "use", "neither");
        wrong("timeout_seconds = 0\ncommand = [\"/bin/true\"]", "timeout_seconds", "1 to 600");
        wrong("comand = [\"/bin/true\"]", "comand", "did you mean «command»?");
    }

    #[test]
    fn a_fence_command_that_others_can_change_is_refused() {
        let folder = std::env::temp_dir().join(format!("holdfast-fence-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        let program = folder.join("cut-off");
        fs::write(&program, "#!/bin/sh\n").unwrap();
        let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
        let check = || check_program(&program);

        mode(&program, 0o755).unwrap();
        let good = check();
        mode(&program, 0o775).unwrap();
        let group = check();
        mode(&program, 0o755).unwrap();
        mode(&folder, 0o777).unwrap();
        let anybody = check();
        mode(&folder, 0o1777).unwrap();
        let sticky = check();
        fs::remove_dir_all(&folder).unwrap();

        assert_eq!((good, sticky), (Ok(()), Ok(())));
        assert!(group.unwrap_err().contains("chmod go-w"));
        assert!(anybody.unwrap_err().contains("chmod o-w"));
    }
}
