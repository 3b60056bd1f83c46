//! A quick test of names against a search pattern, so that a listing need not read the attributes of
//! every file.
//!
//! The test may accept a name that the pattern does not match, but never rejects one that it
//! matches. Its cost is linear in the length of the name whatever the pattern is, because it runs
//! for a whole directory in one call that cannot be cancelled.

use holdfast_proto::types::fold_char;

use super::short_names::short_name;
use crate::name_translation;

/// The wildcards of [MS-FSA] 2.1.4.4.
const WILDCARDS: [char; 5] = ['*', '?', '<', '>', '"'];

/// Necessary conditions for a name to match a pattern. The default accepts all names.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NameFilter {
    /// The folded text before the first wildcard.
    prefix: String,
    /// The folded texts between wildcards, in order.
    infixes: Vec<String>,
    /// The folded text after the last wildcard.
    suffix: String,
    /// Maximum number of characters of a name. None if the pattern has a star.
    length_max: Option<usize>,
    /// The pattern may also match the short name.
    includes_short_names: bool,
}

impl NameFilter {
    /// The filter for a search pattern of a client.
    pub fn from_pattern(pattern: &str) -> NameFilter {
        // This pattern also matches names without a dot.
        if pattern == "*.*" {
            return NameFilter::default();
        }
        // The replacement of a trailing dot or space matches two characters, so it is no literal.
        let is_variable =
            |c| WILDCARDS.contains(&c) || name_translation::is_trailing_replacement(c);
        let mut literals = pattern.split(is_variable).map(fold_case);
        NameFilter {
            prefix: literals.next().unwrap_or_default(),
            suffix: literals.next_back().unwrap_or_default(),
            infixes: literals.filter(|literal| !literal.is_empty()).collect(),
            length_max: (!pattern.contains(['*', '<'])).then(|| pattern.chars().count()),
            includes_short_names: pattern.contains('~'),
        }
    }

    /// False if the pattern cannot match the file that has `name` on the storage.
    pub fn accepts(&self, name: &str) -> bool {
        if *self == NameFilter::default() {
            return true;
        }
        let client_name = name_translation::to_client_name(name);
        self.matches_literals(name)
            || client_name != name && self.matches_literals(&client_name)
            || self.includes_short_names
                && short_name(name).is_some_and(|short| self.matches_literals(&short))
    }

    fn matches_literals(&self, name: &str) -> bool {
        if self.length_max.is_some_and(|length_max| name.chars().count() > length_max) {
            return false;
        }
        let name = fold_case(name);
        let middle =
            name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(&self.suffix));
        let Some(middle) = middle else { return false };
        let mut infixes = self.infixes.iter();
        infixes.try_fold(middle, |rest, infix| Some(rest.split_once(infix)?.1)).is_some()
    }
}

fn fold_case(text: &str) -> String {
    match text.is_ascii() {
        true => text.to_ascii_uppercase(),
        false => text.chars().map(fold_char).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_without_the_literal_parts_of_a_pattern_are_rejected() {
        for (pattern, accepted, rejected) in [
            ("invoice-12*", "Invoice-123.xml", "Invoice-132.xml"),
            ("<.XML", "a.b.xml", "a.xml.bak"),
            ("*may*2026*", "1 May 2026.txt", "2026 May.txt"),
            ("ab*ba", "abba", "aba"),
            ("???.txt", "abc.txt", "abcd.txt"),
            ("äö*", "ÄÖÜ", "AOU"),
            ("12\u{F022}*", "12:30", "12-30"),
        ] {
            let filter = NameFilter::from_pattern(pattern);
            assert!(filter.accepts(accepted), "{pattern} {accepted}");
            assert!(!filter.accepts(rejected), "{pattern} {rejected}");
        }
    }
}
