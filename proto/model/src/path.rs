//! Paths in the directory of a history. Each name is one letter, so that operations collide.

use std::fmt;
use std::str::FromStr;

/// The name of a file, directory or stream.
pub type NameLetter = char;

/// The form in which names are compared ([MS-FSA] 2.1.5.1, IsCaseInsensitive).
pub fn fold(name: NameLetter) -> NameLetter {
    name.to_ascii_lowercase()
}

/// A path such as `d/a:s`. The directory of the history itself is `.`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ModelPath {
    pub names: Vec<NameLetter>,
    pub stream: Option<NameLetter>,
}

impl ModelPath {
    /// The path of an entry of this directory.
    pub fn join(&self, name: NameLetter) -> ModelPath {
        ModelPath { names: [&self.names[..], &[name]].concat(), stream: None }
    }

    /// The directory that has this entry. None for the directory of the history.
    pub fn parent(&self) -> Option<ModelPath> {
        let (_, names) = self.names.split_last()?;
        Some(ModelPath { names: names.to_vec(), stream: None })
    }

    pub fn folded(&self) -> ModelPath {
        ModelPath {
            names: self.names.iter().copied().map(fold).collect(),
            stream: self.stream.map(fold),
        }
    }
}

impl fmt::Display for ModelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.names.iter().map(NameLetter::to_string).collect();
        f.write_str(&if names.is_empty() { ".".to_owned() } else { names.join("/") })?;
        self.stream.map_or(Ok(()), |stream| write!(f, ":{stream}"))
    }
}

/// A text that is no [`ModelPath`].
#[derive(Debug, thiserror::Error)]
#[error("each name of a path is one letter")]
pub struct InvalidPath;

/// The name that `text` consists of.
pub fn parse_name(text: &str) -> Result<NameLetter, InvalidPath> {
    text.parse().ok().filter(NameLetter::is_ascii_alphabetic).ok_or(InvalidPath)
}

impl FromStr for ModelPath {
    type Err = InvalidPath;

    fn from_str(text: &str) -> Result<ModelPath, InvalidPath> {
        if text == "." {
            return Ok(ModelPath::default());
        }
        let (names, stream) = match text.split_once(':') {
            Some((names, stream)) => (names, Some(parse_name(stream)?)),
            None => (text, None),
        };
        Ok(ModelPath { names: names.split('/').map(parse_name).collect::<Result<_, _>>()?, stream })
    }
}
