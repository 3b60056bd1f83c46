//! Search patterns of directory listings ([MS-FSA] 2.1.4.4). Names are compared without case.
//! Besides `*` and `?` there are the three wildcards of DOS.

use holdfast_proto::types::fold_char;
use holdfast_vfs::name_translation::trailing_replacement;

/// DOS_STAR: any number of characters. If it reaches the name's last dot, it ends with that.
const DOS_STAR: char = '<';
/// DOS_QM: any character except a dot; nothing before a dot or at the end.
const DOS_QM: char = '>';
/// DOS_DOT: a dot; nothing at the end.
const DOS_DOT: char = '"';

/// True if `name` matches `pattern`.
pub fn matches(pattern: &str, name: &str) -> bool {
    matches!(pattern, "*" | "*.*") || matches_literally(pattern, name)
}

/// True if `name` matches one of the patterns in a share's settings. There, `*.*` needs a dot.
pub fn matches_any(patterns: &[String], name: &str) -> bool {
    // The common pattern `.*` is not meant for the server's own entries.
    if matches!(name, "" | "." | ".." | crate::recycle_bin::DIRECTORY_NAME) {
        return false;
    }
    // Most patterns differ from most names in their first or last character, which needs no allocation to find out.
    let may_match = |wanted: Option<char>, found: Option<char>| {
        matches!(wanted, Some('*' | '?')) || wanted.map(fold_char) == found.map(fold_char)
    };
    patterns.iter().any(|pattern| {
        may_match(pattern.chars().next(), name.chars().next())
            && may_match(pattern.chars().next_back(), name.chars().next_back())
            && matches_literally(pattern, name)
    })
}

fn matches_literally(pattern: &str, name: &str) -> bool {
    let mut pattern: Vec<char> = pattern.chars().map(fold_char).collect();
    // Repeated stars mean the same as one.
    pattern.dedup_by(|b, a| a == b && *a == '*');
    let name: Vec<char> = name.chars().map(fold_char).collect();
    let last_dot = name.iter().rposition(|c| *c == '.');
    // Reached states, as positions in the pattern. Their number limits the work, whatever the
    // pattern is.
    let mut reached = vec![false; pattern.len() + 1];
    let mut next = vec![false; pattern.len() + 1];
    reached[0] = true;
    skip_empty(&pattern, &mut reached, &name, 0);
    for (index, c) in name.iter().enumerate() {
        next.fill(false);
        // Linux and macOS spell a dot or space at the end of a name with another character.
        let replacement = if index + 1 == name.len() { trailing_replacement(*c) } else { None };
        for (p, _) in reached.iter().enumerate().filter(|(_, on)| **on) {
            match pattern.get(p) {
                None => {}
                Some('*') => next[p] = true,
                Some(&DOS_STAR) if Some(index) == last_dot => next[p + 1] = true,
                Some(&DOS_STAR) => next[p] = true,
                Some('?') => next[p + 1] = true,
                Some(&DOS_QM) if *c != '.' => next[p + 1] = true,
                Some(&DOS_QM) => {}
                Some(&DOS_DOT) if *c == '.' => next[p + 1] = true,
                Some(&DOS_DOT) => {}
                Some(literal) if literal == c || Some(*literal) == replacement => {
                    next[p + 1] = true
                }
                Some(_) => {}
            }
        }
        skip_empty(&pattern, &mut next, &name, index + 1);
        std::mem::swap(&mut reached, &mut next);
    }
    reached[pattern.len()]
}

/// Adds the states that are reached at position `index` of the name without consuming a character.
fn skip_empty(pattern: &[char], reached: &mut [bool], name: &[char], index: usize) {
    let at_end = index == name.len();
    let before_dot = name.get(index) == Some(&'.');
    for p in 0..pattern.len() {
        if !reached[p] {
            continue;
        }
        let empty = match pattern[p] {
            '*' | DOS_STAR => true,
            DOS_QM => at_end || before_dot,
            DOS_DOT => at_end,
            _ => false,
        };
        if empty {
            reached[p + 1] = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns() {
        for (pattern, name, expected) in [
            ("*", "anything", true),
            ("*.txt", "A.TXT", true),
            ("*.txt", "a.txt.bak", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*a*b*", "xxbxxaxx", false),
            ("<.txt", "a.b.txt", true),
            // Clients translate `*.`, `*.???` and `a*.` into such patterns.
            ("<", "a.txt", false),
            ("<", "a", true),
            ("<", "a.", true),
            ("<<", "a.txt", true),
            ("<\">>>", "page.html", false),
            ("<\">>>", "page.htm", true),
            ("a<", "ab.c", false),
            ("a<b.txt", "axxb.txt", true),
            ("*.*", "noextension", true),
            ("<\"*", "noextension", true),
            ("<\"*", "with.ext", true),
            ("a>>", "a", true),
            ("a>>", "abc", true),
            ("a>>", "abcd", false),
            ("name\"", "name", true),
            ("name\"", "name.", true),
            ("ÄÖ*", "äöü", true),
            ("a***b**", "axxb", true),
            ("a**b", "axxc", false),
            ("", "a", false),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern:?} {name:?}");
        }
    }

    #[test]
    fn a_hostile_pattern_costs_little() {
        let pattern = "*a".repeat(120);
        let name = "a".repeat(250) + "b";
        assert!(!matches(&pattern, &name));
    }
}
