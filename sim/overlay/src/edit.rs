//! Puts wrong code, behind a switch, beside the code that it replaces.
//!
//! Invariant: an edit only inserts text, and no line break. A line of the copy therefore has the number of its original, also in
//! the message of a panic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use serde::Deserialize;

use crate::PlantedBug;

/// One place where a planted bug changes a file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Edit {
    pub bug: PlantedBug,
    /// A quotation that occurs once in the file. `«` and `»` enclose an expression, some statements, or nothing.
    code: String,
    /// What runs instead of the enclosed code while the bug is planted.
    wrong: String,
}

impl Edit {
    /// The bytes of the source that the marks enclose.
    fn locate(&self, source: &CompactSource) -> Result<Range<usize>, String> {
        let bug = format!("{:?}", self.bug);
        let code = CompactSource::new(&self.code).text;
        let parts =
            code.split_once('«').and_then(|(head, rest)| Some((head, rest.split_once('»')?)));
        let Some((before, (marked, after))) = parts else {
            return Err(format!("the `code` of {bug} lacks « or »"));
        };
        if self.wrong.contains("//") {
            return Err(format!("a comment in the `wrong` code of {bug} belongs above its entry"));
        }
        let quotation = [before, marked, after].concat();
        let Some(found) = source.text.find(&quotation) else {
            return Err(format!("the `code` of {bug} matches nowhere"));
        };
        if source.text.rfind(&quotation) != Some(found) {
            return Err(format!("the `code` of {bug} matches more than once"));
        }
        let start = found + before.len();
        let end = start + marked.len();
        let after_last = |end: usize| source.offsets[end - 1] + 1;
        Ok(match (marked.is_empty(), after.is_empty()) {
            (false, _) => source.offsets[start]..after_last(end),
            (true, false) => source.offsets[start]..source.offsets[start],
            (true, true) => after_last(end)..after_last(end),
        })
    }

    /// The text that goes before `marked`, and the text that goes behind it.
    fn switch_around(&self, marked: &str, module: &str) -> (String, String) {
        // With parentheses the macro can be an operand, and with braces a statement.
        let is_statement = marked.is_empty() || marked.ends_with([';', '}']);
        let (open, close) = if is_statement { ('{', '}') } else { ('(', ')') };
        let wrong = self.wrong.replace('\n', " ");
        (
            format!(" {module}::switch!{open}{:?}, {{ {wrong} }}, {{ ", self.bug.name()),
            format!(" }}{close} "),
        )
    }
}

/// Source code without white space and lines of comment, so that formatting and rewording break no edit.
struct CompactSource {
    text: String,
    /// For each byte of `text`, its offset in the original.
    offsets: Vec<usize>,
}

impl CompactSource {
    fn new(source: &str) -> CompactSource {
        let mut text = String::new();
        let mut offsets = Vec::new();
        let mut line_start = 0;
        for line in source.split_inclusive('\n') {
            if !line.trim_start().starts_with("//") {
                for (at, character) in line.char_indices().filter(|(_, it)| !it.is_whitespace()) {
                    text.push(character);
                    offsets.extend((line_start + at..).take(character.len_utf8()));
                }
            }
            line_start += line.len();
        }
        CompactSource { text, offsets }
    }
}

/// Returns `source` with its edits, or what is wrong with each edit that does not fit. `module` is the path by which the file
/// reaches the module `planted`. The marked code of one edit may contain that of others.
pub fn apply(source: &str, edits: &[Edit], module: &str) -> Result<String, Vec<String>> {
    let compact = CompactSource::new(source);
    let mut located = Vec::new();
    let mut problems = Vec::new();
    for edit in edits {
        match edit.locate(&compact) {
            Ok(range) => located.push((range, edit)),
            Err(problem) => problems.push(problem),
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    // Where several edits begin, those that enclose nothing come first, then the others from the outermost.
    located.sort_by_key(|(range, _)| (range.start, !range.is_empty(), Reverse(range.end)));
    let mut insertions = BTreeMap::<usize, String>::new();
    for (range, edit) in located {
        let (opening, closing) = edit.switch_around(&source[range.clone()], module);
        insertions.entry(range.start).or_default().push_str(&opening);
        let at_end = insertions.entry(range.end).or_default();
        // An inner switch ends before the outer ones, which were added earlier.
        at_end.insert_str(if range.is_empty() { at_end.len() } else { 0 }, &closing);
    }
    let mut edited = source.to_owned();
    for (offset, text) in insertions.iter().rev() {
        edited.insert_str(*offset, text);
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LETTERS: [&str; 4] = ["A", "B", "C", "D"];

    /// The letters stand for the first bugs of the catalogue.
    fn edit(letter: &str, code: &str, wrong: &str) -> Edit {
        let bug = PlantedBug::ALL[LETTERS.iter().position(|known| *known == letter).unwrap()];
        Edit { bug, code: code.to_owned(), wrong: wrong.to_owned() }
    }

    fn with_letters(text: &str) -> String {
        LETTERS.iter().zip(PlantedBug::ALL).fold(text.to_owned(), |text, (letter, bug)| {
            text.replace(&format!("{:?}", bug.name()), letter).replace(&format!("{bug:?}"), letter)
        })
    }

    fn assert_edited(source: &str, edits: &[Edit], expected: &str) {
        let edited = with_letters(&apply(source, edits, "p").unwrap());
        assert_eq!(edited.replace(' ', ""), expected.replace(' ', ""));
    }

    #[test]
    fn an_expression_gets_a_switch_that_is_an_operand() {
        assert_edited("a && b", &[edit("A", "«a» &&", "true")], "p::switch!(A, {true}, {a}) && b");
    }

    #[test]
    fn statements_are_replaced_and_inserted() {
        let edits = [
            edit("A", "«sync();»", ""),
            edit("B", "«»sync", "b();"),
            edit("C", "sync();«»", "c();"),
        ];
        let expected =
            "p::switch!{B, {b();}, {}} p::switch!{A, {}, {sync();}} p::switch!{C, {c();}, {}}";
        assert_edited("sync();", &edits, expected);
    }

    #[test]
    fn switches_nest() {
        let edits = [edit("A", "«a»", "1"), edit("B", "«b»", "2"), edit("C", "«a + b»", "3")];
        let expected = "p::switch!(C, {3}, {p::switch!(A, {1}, {a}) + p::switch!(B, {2}, {b})})";
        assert_edited("a + b", &edits, expected);
    }

    #[test]
    fn formatting_and_comments_do_not_matter_and_lines_keep_their_numbers() {
        let edits = [edit("A", "«a.b»", "x;\ny")];
        assert_edited(
            "// a.b, ä\na\n    .b\n",
            &edits,
            "// a.b, ä\np::switch!(A, {x; y}, {a\n.b})\n",
        );
    }

    #[test]
    fn each_edit_that_does_not_fit_is_reported() {
        let edits = [
            edit("A", "«b»", ""),
            edit("B", "«a + a»", ""),
            edit("C", "a", ""),
            edit("D", "«a + a + a»", "// why"),
        ];
        let problems = [
            "the `code` of A matches nowhere",
            "the `code` of B matches more than once",
            "the `code` of C lacks « or »",
            "a comment in the `wrong` code of D belongs above its entry",
        ];
        let found = apply("a + a + a", &edits, "p").unwrap_err();
        assert_eq!(found.iter().map(|problem| with_letters(problem)).collect::<Vec<_>>(), problems);
    }
}
