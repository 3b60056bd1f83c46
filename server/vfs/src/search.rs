//! Fallback search of a directory for a requested name that has no exact match.

use holdfast_proto::types::FoldedName;

use super::is_stream;
use super::short_names::{is_short_name_of, may_be_short_name};
use crate::name_translation;

/// True if `requested` matches the stored `name`: case-insensitively, after translation, or as its short name.
pub fn name_matches(requested: &str, name: &str) -> bool {
    let mut search = NameSearch::new(requested);
    search.consider(name);
    search.into_match().is_some()
}

/// A search for one name. The caller passes it every name of the directory; the result does not depend on their order.
#[derive(Debug)]
pub(super) struct NameSearch<'a> {
    requested: &'a str,
    is_ascii: bool,
    /// `requested`, case-folded.
    folded: FoldedName,
    /// `requested`, translated to a name of the storage ([`name_translation`]) and case-folded.
    folded_storage_name: Option<FoldedName>,
    may_be_short: bool,
    case_match: Option<String>,
    translated_match: Option<String>,
    short_name_match: Option<String>,
    /// Several names have `requested` as their short name, so that it denotes none of them.
    is_ambiguous: bool,
}

impl<'a> NameSearch<'a> {
    pub(super) fn new(requested: &'a str) -> NameSearch<'a> {
        NameSearch {
            requested,
            is_ascii: requested.is_ascii(),
            folded: FoldedName::new(requested),
            folded_storage_name: name_translation::to_storage_name(requested)
                .map(|storage_name| FoldedName::new(&storage_name)),
            may_be_short: may_be_short_name(requested),
            case_match: None,
            translated_match: None,
            short_name_match: None,
            is_ambiguous: false,
        }
    }

    /// The folded names that match, the preferred one first.
    pub(super) fn folded(&self) -> impl Iterator<Item = &FoldedName> {
        [Some(&self.folded), self.folded_storage_name.as_ref()].into_iter().flatten()
    }

    /// True if `requested` may be a short name. A miss is then certain only after all names of the directory were
    /// compared.
    pub(super) fn may_be_short(&self) -> bool {
        self.may_be_short
    }

    /// Compares one name of the directory.
    pub(super) fn consider(&mut self, name: &str) {
        // Fast path: ASCII names need no folding.
        if self.is_ascii && name.is_ascii() {
            if name.eq_ignore_ascii_case(self.requested) {
                keep_smallest(&mut self.case_match, name);
            }
        } else {
            let folded = FoldedName::new(name);
            if folded == self.folded {
                keep_smallest(&mut self.case_match, name);
            } else if self.folded_storage_name.as_ref() == Some(&folded) {
                keep_smallest(&mut self.translated_match, name);
            }
        }
        if self.may_be_short && !is_stream(name) && is_short_name_of(self.requested, name) {
            self.is_ambiguous |= self.short_name_match.is_some();
            self.short_name_match = Some(name.to_owned());
        }
    }

    /// The name that matches. A name that differs only in case comes first, then one with replaced characters, then one
    /// with this short name.
    pub(super) fn into_match(self) -> Option<String> {
        let short = self.short_name_match.filter(|_| !self.is_ambiguous);
        self.case_match.or(self.translated_match).or(short)
    }
}

/// Of several names that differ only in case, keeps the first in order, so that all nodes choose the same. Only
/// programs other than Holdfast can create such names.
fn keep_smallest(found: &mut Option<String>, name: &str) {
    if found.as_deref().is_none_or(|other| name < other) {
        *found = Some(name.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::short_names::short_name;

    fn find(requested: &str, names: &[&str]) -> Option<String> {
        let mut search = NameSearch::new(requested);
        names.iter().for_each(|name| search.consider(name));
        search.into_match()
    }

    #[test]
    fn a_case_insensitive_match_precedes_a_translated_one() {
        assert_eq!(find("FOO", &["Foo", "fOO", "bar"]).as_deref(), Some("Foo"));
        assert_eq!(find("STRASSE", &["Straße"]), None);
        assert_eq!(find("1\u{F022}A", &["1:a", "1:b"]).as_deref(), Some("1:a"));
        assert_eq!(find("1\u{F022}A", &["1:a", "1\u{F022}a"]).as_deref(), Some("1\u{F022}a"));
    }

    #[test]
    fn a_short_name_denotes_one_file_or_none() {
        let long = "Annual report.docx";
        let short = short_name(long).expect("a short name");
        assert_eq!(find(&short.to_lowercase(), &["a", long, ".", ".."]).as_deref(), Some(long));
        assert_eq!(find(&short, &[long, &short]), Some(short.clone()), "a name of its own");
        assert_eq!(find(&short, &[long, "ANNUAL report.docx"]), None, "of two");
        assert_eq!(find(&short, &["Annual repost.docx"]), None);
    }
}
