//! Lists the commands in `holdfast --help` by task. clap itself has only one list.

use clap::Command;

/// The headings with their commands. What administrators do every day comes first.
const GROUPS: &[(&str, &[&str])] = &[
    ("Every day", &["status", "share", "user", "group", "file", "session"]),
    ("Keep and get back files", &["snapshot", "backup", "restore", "replaced"]),
    ("Access", &["why", "acl", "privilege", "domain", "audit", "console"]),
    (
        "Keep a cluster running",
        &["node", "volume", "address", "cluster", "apply", "doctor", "drill"],
    ),
    (
        "Set up",
        &["setup", "join", "invite", "config", "from-samba", "import-mac-metadata", "completions"],
    ),
    ("Try and test", &["dev", "fault", "chaos", "bench", "verify"]),
    ("Services", &["serve", "mount-helper", "maintenance", "drbd-fence-peer"]),
];

/// Gives `program` the grouped list. Without a `width`, it fits the terminal.
pub fn with_groups(program: Command, width: Option<usize>) -> Command {
    let style = *program.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let mut group =
            Command::new("group").disable_help_subcommand(true).help_template("{subcommands}");
        for (position, name) in names.iter().enumerate() {
            let about = program.find_subcommand(name).and_then(Command::get_about).cloned();
            group = group.subcommand(
                Command::new(name).about(about.unwrap_or_default()).display_order(position),
            );
        }
        if let Some(width) = width {
            group = group.term_width(width);
        }
        template += &format!("{style}{heading}:{style:#}\n{}\n", group.render_help().ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::CommandLine;

    #[test]
    fn each_visible_command_is_in_exactly_one_group() {
        let program = CommandLine::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
