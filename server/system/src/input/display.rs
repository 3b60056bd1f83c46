//! Shows text that other people chose, such as names of files, without letting it act on the display.

/// True for characters that act on a terminal, break the line, or reorder the text around them:
/// controls, separators of lines and paragraphs, and Unicode's Bidi_Control.
pub fn acts_on_display(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// The text with U+FFFD in place of each character that [`acts_on_display`].
pub fn printable(text: &str) -> String {
    text.replace(acts_on_display, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direction_controls_are_replaced_and_right_to_left_scripts_stay() {
        assert_eq!(printable("a\u{202e}fdp.exe\u{2066}\n"), "a\u{fffd}fdp.exe\u{fffd}\u{fffd}");
        assert_eq!(printable("علی\u{200c}رضا.txt"), "علی\u{200c}رضا.txt");
    }
}
