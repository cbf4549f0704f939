//! Reads single values out of JSON text, and quotes strings. The static program cannot link a library for that.
//!
//! It checks only that strings and brackets are closed. Whatever is missing or malformed reads as `null`.

use std::fmt::Write as _;

/// The text of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Json<'t>(&'t str);

impl<'t> Json<'t> {
    pub(super) const NULL: Json<'static> = Json("null");

    /// Returns `None` unless the text is a whole object.
    pub(super) fn object(text: &'t str) -> Option<Json<'t>> {
        let (value, rest) = split_value(text)?;
        (value.is_object() && rest.trim().is_empty()).then_some(value)
    }

    pub(super) fn text(self) -> &'t str {
        self.0
    }

    pub(super) fn is_object(self) -> bool {
        self.0.starts_with('{')
    }

    /// The elements of an array, or the keys and values of an object in turn.
    pub(super) fn items(self) -> impl Iterator<Item = Json<'t>> {
        let mut rest = self.0.strip_prefix(['[', '{']).unwrap_or_default();
        std::iter::from_fn(move || {
            let value;
            (value, rest) = split_value(rest)?;
            Some(value)
        })
    }

    /// The last member with this key.
    pub(super) fn get(self, key: &str) -> Json<'t> {
        let mut items = self.items().filter(|_| self.is_object());
        let members = std::iter::from_fn(|| items.next().zip(items.next()));
        members.filter(|(name, _)| name.string().as_deref() == Some(key)).last().map_or(Json::NULL, |(_, value)| value)
    }

    pub(super) fn string(self) -> Option<String> {
        let mut characters = self.0.strip_prefix('"')?.strip_suffix('"')?.chars();
        let mut units = Vec::new();
        while let Some(character) = characters.next() {
            if character != '\\' {
                units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
                continue;
            }
            units.push(match characters.next()? {
                'b' => 0x08,
                't' => 0x09,
                'n' => 0x0a,
                'f' => 0x0c,
                'r' => 0x0d,
                'u' => u16::from_str_radix(&String::from_iter(characters.by_ref().take(4)), 16).ok()?,
                other => other as u16,
            });
        }
        Some(String::from_utf16_lossy(&units))
    }
}

/// Splits off the next value, after any separators. Returns `None` at the end of the enclosing array or object.
fn split_value(text: &str) -> Option<(Json<'_>, &str)> {
    let text = text.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
    let (mut depth, mut is_in_string, mut is_escaped) = (0_usize, false, false);
    for (index, byte) in text.bytes().enumerate() {
        let end = match byte {
            _ if std::mem::take(&mut is_escaped) => continue,
            b'"' if is_in_string => {
                is_in_string = false;
                index + 1
            }
            _ if is_in_string => {
                is_escaped = byte == b'\\';
                continue;
            }
            b'}' | b']' if depth > 0 => {
                depth -= 1;
                index + 1
            }
            b'}' | b']' | b',' | b' ' | b'\t' | b'\r' | b'\n' => index,
            _ => {
                is_in_string = byte == b'"';
                depth += usize::from(byte == b'{' || byte == b'[');
                continue;
            }
        };
        if depth == 0 {
            let (value, rest) = text.split_at(end);
            return (end > 0).then_some((Json(value), rest));
        }
    }
    None
}

/// `text` as a JSON string.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        if matches!(character, '"' | '\\' | '\0'..' ') {
            let _ = write!(quoted, "\\u{:04x}", u32::from(character));
        } else {
            quoted.push(character);
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const AWKWARD: &str = "a\"]}\\ ,:\n\t\u{8}\u{c}\r\0/é😀\\";

    #[test]
    fn values_are_read_as_serde_wrote_them() {
        let value = json!({AWKWARD: {"list": [1.5e3, AWKWARD, [], {"a": [{}]}, true, null]}, "z": -1});
        for text in [value.to_string(), format!("\r\n{value:#}\n")] {
            let root = Json::object(&text).unwrap();
            let items = Vec::from_iter(root.get(AWKWARD).get("list").items());
            let parsed = items.iter().map(|item| serde_json::from_str::<Value>(item.text()).unwrap());
            assert_eq!(Value::from_iter(parsed), value[AWKWARD]["list"]);
            assert_eq!(items[1].string().unwrap(), AWKWARD);
            assert_eq!(
                [root.get("z").text(), root.get("list").text(), root.get("z").get("z").text()],
                ["-1", "null", "null"]
            );
        }
    }

    #[test]
    fn escapes_are_undone_and_made() {
        assert_eq!(Json(r#""\u003c\/\ud83d\ude00""#).string().unwrap(), "</😀");
        assert_eq!(serde_json::from_str::<String>(&quote(AWKWARD)).unwrap(), AWKWARD);
    }

    #[test]
    fn a_part_of_an_object_is_none() {
        let text = json!({"a": [AWKWARD, {"b": 1}]}).to_string();
        assert!(text.char_indices().all(|(end, _)| Json::object(&text[..end]).is_none()));
        assert!(["[]", "{} {}", "null"].into_iter().all(|text| Json::object(text).is_none()));
    }
}
