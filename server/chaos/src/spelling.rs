//! Suggestions for misspelt words.

/// From this similarity on, a word is probably the one that was meant.
const SIMILARITY_MIN: f64 = 0.7;

/// The word that is most like `word`, if any is like it.
pub fn nearest<'w>(word: &str, known: &[&'w str]) -> Option<&'w str> {
    let similarity = |known: &str| strsim::normalized_damerau_levenshtein(word, known);
    let nearest = known.iter().copied().max_by(|a, b| similarity(a).total_cmp(&similarity(b)));
    nearest.filter(|nearest| similarity(nearest) >= SIMILARITY_MIN)
}

/// What to write instead of a wrong word.
pub fn suggestion(word: &str, known: &[&str]) -> String {
    match nearest(word, known) {
        Some(nearest) => format!("did you mean \"{nearest}\"?"),
        None => format!("there are {}", known.join(", ")),
    }
}
