//! Problems of a configuration file, as its author needs to see them.

use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;

/// Why the value of a setting cannot be used, with a remedy. The message does not name the setting.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSetting(pub(super) String);

/// Creates an [`InvalidSetting`] from the arguments of `format!`.
macro_rules! invalid_setting {
    ($($arguments:tt)*) => { $crate::config::InvalidSetting(format!($($arguments)*)) };
}
pub(super) use invalid_setting;

/// One problem that must be fixed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigProblem {
    /// Number of the line, from 1.
    pub line: usize,
    /// The setting, with its sections: `smb.listen`. Empty if the file is not TOML.
    pub setting: String,
    /// Description of the problem, with a remedy.
    pub message: String,
}

/// Reason why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {error}{}", file.display(), remedy(error))]
    Unreadable { file: PathBuf, error: std::io::Error },
    /// The file has problems that must be fixed.
    #[error("{}", ProblemList { file, problems })]
    Invalid {
        file: PathBuf,
        /// At least one, in the order of lines.
        problems: Vec<ConfigProblem>,
    },
}

/// What to do about a file that cannot be read.
fn remedy(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::NotFound => {
            "; `holdfast config check --help` shows a complete configuration file"
        }
        ErrorKind::PermissionDenied => "; run the command as root, or as the user of the node",
        _ => "",
    }
}

/// Prints one line for each problem, in a form that editors recognise.
struct ProblemList<'a> {
    file: &'a PathBuf,
    problems: &'a [ConfigProblem],
}

impl fmt::Display for ProblemList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "{}:{}: ", self.file.display(), problem.line)?;
            if !problem.setting.is_empty() {
                write!(f, "{}: ", problem.setting)?;
            }
            write!(f, "{}", problem.message)?;
        }
        Ok(())
    }
}
