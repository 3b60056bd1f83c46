//! The command that does what a change does, as a line for a shell.

use std::fmt::{self, Display};

use holdfast_system::input::acts_on_display;
use holdfast_system::shell::shell_quote;

pub(in crate::console) struct CommandLine {
    subcommand: &'static str,
    arguments: Vec<String>,
    /// Each with its value, and quoted already.
    options: Vec<String>,
}

impl CommandLine {
    pub fn new(subcommand: &'static str) -> CommandLine {
        CommandLine { subcommand, arguments: Vec::new(), options: Vec::new() }
    }

    pub fn argument(self, argument: impl Display) -> CommandLine {
        self.arguments([argument])
    }

    pub fn arguments(mut self, arguments: impl IntoIterator<Item = impl Display>) -> CommandLine {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.to_string()));
        self
    }

    pub fn flag(mut self, name: &str, is_set: bool) -> CommandLine {
        self.options.extend(is_set.then(|| format!("--{name}")));
        self
    }

    /// Repeats the option for each value. An `Option` gives it at most once.
    pub fn option(
        mut self,
        name: &str,
        values: impl IntoIterator<Item = impl Display>,
    ) -> CommandLine {
        self.options.extend(values.into_iter().map(|value| {
            let value = value.to_string();
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            format!("--{name}{separator}{}", quote(&value))
        }));
        self
    }

    /// Some commands take the value of such an option only after an equals sign.
    pub fn yes_or_no(mut self, name: &str, value: Option<bool>) -> CommandLine {
        self.options
            .extend(value.map(|value| format!("--{name}={}", if value { "yes" } else { "no" })));
        self
    }

    /// Leaves out the default.
    pub fn volume(self, volume: u64) -> CommandLine {
        self.option("volume", (volume != 1).then_some(volume))
    }
}

impl Display for CommandLine {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments = Vec::from_iter(self.arguments.iter().map(|argument| quote(argument)));
        let words = match self.arguments.iter().any(|argument| argument.starts_with('-')) {
            true => [self.options.as_slice(), &["--".to_owned()], &arguments].concat(),
            false => [arguments.as_slice(), &self.options].concat(),
        };
        write!(formatter, "holdfast {}", self.subcommand)?;
        words.iter().try_for_each(|word| write!(formatter, " {word}"))
    }
}

/// The page cannot show every character, and a terminal would act on some. A word with those has all its bytes escaped.
fn quote(word: &str) -> String {
    match word.contains(acts_on_display) {
        true => format!("$'{}'", word.as_bytes().escape_ascii()),
        false => shell_quote(word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_reach_the_program_as_they_are() {
        let set = |name: &str, comment: &str| {
            CommandLine::new("share set").argument(name).option("comment", [comment]).to_string()
        };
        assert_eq!(set("R&D", ""), "holdfast share set 'R&D' --comment ''");
        assert_eq!(set("-a", "-b"), "holdfast share set --comment=-b -- -a");
        assert_eq!(set("a", "'\n\u{202e}"), r"holdfast share set a --comment $'\'\n\xe2\x80\xae'");
    }
}
