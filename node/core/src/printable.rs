//! Identifies characters that change how the text around them is displayed, so that output can escape them.

/// Whether a terminal, log viewer or page would act on this character instead of showing it: control characters, line
/// and paragraph separators, and the marks that set the direction of text.
pub fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_and_direction_marks_are_escaped_but_letters_are_not() {
        assert!("\n\x1b\x7f\u{9b}\u{2028}\u{202e}\u{2066}\u{200f}".chars().all(needs_escape));
        assert!(!"a é<\"\u{5d0}\u{4e16}".chars().any(needs_escape));
    }
}
