//! Placeholders for the cluster's address and credentials in a command's arguments:
//! `//{address}/{share}`.

use std::ffi::{OsStr, OsString};

use super::spelling;

/// What a command gets: each value in `{name}` and in the environment variable `HOLDFAST_NAME`.
pub struct PlaceholderValues {
    pub address: String,
    pub port: u16,
    pub share: String,
    pub user: String,
    pub password: String,
    /// The mount point, with `--mount`.
    pub mount: Option<String>,
}

/// The names of all values.
pub const NAMES: [&str; 7] = ["address", "port", "share", "user", "password", "round", "mount"];

impl PlaceholderValues {
    fn values(&self, round: u32) -> Vec<(&'static str, String)> {
        let values = [
            self.address.clone(),
            self.port.to_string(),
            self.share.clone(),
            self.user.clone(),
            self.password.clone(),
            round.to_string(),
        ];
        NAMES.into_iter().zip(values.into_iter().chain(self.mount.clone())).collect()
    }

    /// The environment variables of a round.
    pub fn environment(&self, round: u32) -> impl Iterator<Item = (String, String)> {
        let values = self.values(round).into_iter();
        values.map(|(name, value)| (format!("HOLDFAST_{}", name.to_ascii_uppercase()), value))
    }

    /// Replaces the placeholders in a word. Everything else in braces stays, because it may be
    /// code.
    pub fn substitute(&self, word: &OsStr, round: u32) -> OsString {
        // A word that is not UTF-8 may be the name of a file.
        let Some(text) = word.to_str() else { return word.to_owned() };
        let values = self.values(round);
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        // One pass: a value that looks like a placeholder is not replaced again.
        while let Some(at) = rest.find('{') {
            filled.push_str(&rest[..at]);
            rest = &rest[at..];
            let value = values.iter().find_map(|(name, value)| {
                let after = rest[1..].strip_prefix(name)?.strip_prefix('}')?;
                Some((value, after))
            });
            match value {
                Some((value, after)) => {
                    filled.push_str(value);
                    rest = after;
                }
                None => {
                    filled.push('{');
                    rest = &rest[1..];
                }
            }
        }
        filled.push_str(rest);
        filled.into()
    }
}

/// Warnings about words in braces that are almost placeholders.
pub fn misspelling_warnings(words: &[OsString]) -> Vec<String> {
    let mut warnings = Vec::new();
    for word in words.iter().filter_map(|word| word.to_str()) {
        for part in word.split('{').skip(1) {
            let Some((name, _)) = part.split_once('}') else { continue };
            if !NAMES.contains(&name)
                && let Some(nearest) = spelling::nearest(name, &NAMES)
            {
                warnings.push(format!("{{{name}}} stays as it is; did you mean {{{nearest}}}?"));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values() -> PlaceholderValues {
        PlaceholderValues {
            mount: Some("/mnt".into()),
            address: "127.0.0.1".to_owned(),
            port: 4455,
            share: "demo".to_owned(),
            user: "{port}".to_owned(),
            password: "secret".to_owned(),
        }
    }

    #[test]
    fn placeholders_are_filled_once_and_code_stays() {
        for (word, filled) in [
            ("//{address}/{share}", "//127.0.0.1/demo"),
            ("{user}%{password}", "{port}%secret"),
            ("{print $1} {", "{print $1} {"),
            ("{{port}}", "{4455}"),
            ("{adress}", "{adress}"),
            ("put ä{round}", "put ä7"),
        ] {
            assert_eq!(values().substitute(OsStr::new(word), 7), OsString::from(filled), "{word}");
        }
    }

    #[test]
    fn the_environment_has_every_value() {
        let environment: Vec<(String, String)> = values().environment(3).collect();
        assert_eq!(environment.len(), NAMES.len());
        assert!(environment.contains(&("HOLDFAST_PORT".to_owned(), "4455".to_owned())));
        assert!(environment.contains(&("HOLDFAST_ROUND".to_owned(), "3".to_owned())));
    }

    #[test]
    fn almost_placeholders_are_reported() {
        let words = ["//{adress}/x".into(), "{print $1}".into(), "{port}".into()];
        let warnings = misspelling_warnings(&words);
        assert_eq!(warnings, ["{adress} stays as it is; did you mean {address}?"]);
    }
}
