//! Counts of things in messages.

/// A number of things, such as "1 session" or "2 sessions".
pub fn pluralize(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
