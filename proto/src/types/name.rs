//! Names of files, which preserve case and are compared without it.
//!
//! All nodes must fold names in the same way, whatever they were built with. The table is therefore
//! a versioned file of this crate, and not the toolchain's.

use core::fmt;
use std::sync::Arc;

/// Version of the fold table. The meaning of every reservation depends on it, so that it can only
/// change for the whole cluster at once.
pub const FOLD_VERSION: u32 = 1;

/// A name in folded case, for reservations and comparisons. Clones share the text, because each change of a persistent map
/// clones the neighbouring keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct FoldedName(Arc<str>);

impl FoldedName {
    /// Folds `name`, character by character.
    pub fn new(name: &str) -> FoldedName {
        if !name.is_ascii() {
            return FoldedName::from_folded(name.chars().map(fold_char).collect());
        }
        let mut folded = Arc::<str>::from(name);
        Arc::make_mut(&mut folded).make_ascii_uppercase();
        FoldedName(folded)
    }

    /// Creates a folded name from text that was folded before, as in the log and in snapshots.
    pub fn from_folded(folded: String) -> FoldedName {
        FoldedName(folded.into())
    }

    /// The folded text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for FoldedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

mod fold_table_v1;

/// Folds one character to its upper case, according to version [`FOLD_VERSION`] of the table.
pub fn fold_char(c: char) -> char {
    if c.is_ascii() {
        return c.to_ascii_uppercase();
    }
    let code = c as u32;
    match fold_table_v1::PAIRS.binary_search_by_key(&code, |pair| pair.0) {
        Ok(at) => char::from_u32(fold_table_v1::PAIRS[at].1).unwrap_or(c),
        Err(_) => c,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_and_without_non_ascii_characters_fold_alike() {
        let ascii: String = ('\0'..='\x7f').collect();
        let expected = format!("{}Ä", FoldedName::new(&ascii).as_str());
        assert_eq!(FoldedName::new(&format!("{ascii}ä")).as_str(), expected);
    }
}
