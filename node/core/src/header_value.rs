//! Makes header values from text.

use http::HeaderValue;

/// Returns `None` if the text has a control character other than a tab.
///
/// Use it for all text that a user can choose, because the `http` crate's conversions from a string accept only ASCII.
pub fn from_text(text: impl Into<Vec<u8>>) -> Option<HeaderValue> {
    HeaderValue::try_from(text.into()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_accent_is_accepted_and_a_line_break_is_not() {
        assert_eq!(from_text("zoë").unwrap().as_bytes(), "zoë".as_bytes());
        assert_eq!(from_text("a\r\nb: c"), None);
    }
}
