//! Everything that is wrong with a settings file, collected so that one attempt reports all of it.

use std::collections::BTreeMap;
use std::fmt;

/// The problems of a file, as messages for the administrator.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SettingsProblems(Vec<String>);

impl SettingsProblems {
    pub fn push(&mut self, problem: String) {
        self.0.push(problem);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The problems that fit into `bytes_max`, followed by a line that counts the others.
    pub fn into_lines(self, bytes_max: usize) -> Vec<String> {
        let total = self.0.len();
        let mut budget = bytes_max;
        let mut lines = Vec::new();
        for mut problem in self.0 {
            if lines.is_empty() {
                problem.truncate(problem.floor_char_boundary(budget));
            }
            let Some(remaining) = budget.checked_sub(problem.len()) else { break };
            budget = remaining;
            lines.push(problem);
        }
        if lines.len() < total {
            lines.push(format!("and {} more problems", total - lines.len()));
        }
        lines
    }
}

impl From<String> for SettingsProblems {
    fn from(problem: String) -> SettingsProblems {
        SettingsProblems(vec![problem])
    }
}

impl fmt::Display for SettingsProblems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

/// The line numbers of a section's header and keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SectionLines {
    pub header: usize,
    pub keys: Vec<(String, usize)>,
}

impl SectionLines {
    /// The line of a key, or that of the header if the section lacks it.
    pub fn of(&self, key: &str) -> usize {
        self.keys.iter().find(|(name, _)| name == key).map_or(self.header, |(_, line)| *line)
    }
}

/// Where the sections of a file are, by their name and in their order.
#[derive(Debug, Default, PartialEq)]
pub struct FileLines(pub BTreeMap<String, Vec<SectionLines>>);

impl FileLines {
    pub fn section(&self, name: &str, index: usize) -> Option<&SectionLines> {
        self.0.get(name)?.get(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_that_do_not_fit_are_counted() {
        let problems = || SettingsProblems(vec!["ää".to_owned(); 3]);
        assert_eq!(problems().into_lines(12), ["ää"; 3]);
        assert_eq!(problems().into_lines(11), ["ää", "ää", "and 1 more problems"]);
        assert_eq!(problems().into_lines(3), ["ä", "and 2 more problems"]);
    }
}
