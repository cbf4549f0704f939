//! Parses the query string of an API request, as `URLSearchParams` encodes it.

/// The decoded parameters, in order.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the text after `?`. An invalid escape stays as it is.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    /// All values of a parameter.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The first value of a parameter, or an empty string.
    pub(crate) fn get(&self, name: &str) -> String {
        self.all(name).next().unwrap_or_default().to_owned()
    }
}

fn decode(text: &str) -> String {
    let digit = |at: usize| char::from(*text.as_bytes().get(at)?).to_digit(16);
    let escaped = |at: usize| u8::try_from(digit(at + 1)? * 16 + digit(at + 2)?).ok();
    let (mut bytes, mut at) = (Vec::new(), 0);
    while let Some(&byte) = text.as_bytes().get(at) {
        let (decoded, length) = match (byte, escaped(at)) {
            (b'%', Some(decoded)) => (decoded, 3),
            (b'+', _) => (b' ', 1),
            _ => (byte, 1),
        };
        bytes.push(decoded);
        at += length;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_once() {
        let query = Query::parse("url=a%2Fb%2520+%C3%A9&header=x&header=y&odd=%zz%4");
        assert_eq!(query.get("url"), "a/b%20 é");
        assert_eq!(query.all("header").collect::<Vec<_>>(), ["x", "y"]);
        assert_eq!(query.get("odd"), "%zz%4");
        assert_eq!(query.get("absent"), "");
    }
}
