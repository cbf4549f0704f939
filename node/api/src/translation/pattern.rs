//! The validation patterns of the CRDs, written as functions to avoid depending on a regex engine.

use crate::types::{MAX_HEADER_NAME, MAX_HEADER_VALUE, MAX_LABEL, MAX_NAME};

/// The constraints on a string field.
pub(super) struct StringConstraints {
    /// Tests a non-empty value.
    pub(super) test: fn(&str) -> bool,
    /// Maximum length in characters.
    pub(super) max: usize,
    /// Describes the allowed values, for messages.
    pub(super) allowed: &'static str,
}

/// A DNS label.
pub(super) const LABEL: StringConstraints =
    StringConstraints { test: label, max: MAX_LABEL, allowed: "lower-case letters, digits and '-' are allowed" };

/// A DNS subdomain.
pub(super) const SUBDOMAIN: StringConstraints = StringConstraints {
    test: subdomain,
    max: MAX_NAME,
    allowed: "lower-case letters, digits, '-' and '.' are allowed",
};

/// The name of a ClusterTrustBundle. It starts with the name of its signer, if it has one, with `:` in place of `/`.
pub(super) const TRUST_BUNDLE_NAME: StringConstraints = StringConstraints {
    test: |text| text.split(':').all(subdomain),
    // A signer's name has up to 571 characters.
    max: 571 + 1 + MAX_NAME,
    allowed: "lower-case letters, digits, '-', '.' and ':' are allowed",
};

/// A host, which may start with `*.`.
pub(super) const HOSTNAME: StringConstraints = StringConstraints {
    test: |text| subdomain(text.strip_prefix("*.").unwrap_or(text)),
    max: 253,
    allowed: "a lower-case DNS name is allowed, with an optional '*.' prefix",
};

/// A host without a wildcard.
pub(super) const PRECISE_HOSTNAME: StringConstraints =
    StringConstraints { test: subdomain, max: MAX_NAME, allowed: "a lower-case DNS name without wildcard is allowed" };

/// The name of another object.
pub(super) const OBJECT_NAME: StringConstraints =
    StringConstraints { test: |_| true, max: MAX_NAME, allowed: "1 to 253 characters" };

/// A kind.
pub(super) const KIND: StringConstraints =
    StringConstraints { test: kind, max: 63, allowed: "a kind of letters, digits and '-' is allowed" };

/// `domain/path`.
pub(super) const CONTROLLER: StringConstraints = StringConstraints {
    test: controller,
    max: 253,
    allowed: "a domain and a path are allowed, such as example.com/controller",
};

/// A name with an optional domain prefix.
pub(super) const QUALIFIED_NAME: StringConstraints = StringConstraints {
    test: |text| {
        let (domain, name) = text.split_once('/').map_or((None, text), |(domain, name)| (Some(domain), name));
        domain.is_none_or(subdomain) && subdomain(&name.to_ascii_lowercase())
    },
    max: 253,
    allowed: "a name is allowed, with an optional domain prefix, such as example.com/internal",
};

/// The name of a Service (RFC 1035).
pub(super) const SERVICE_NAME: StringConstraints = StringConstraints {
    test: |text| label(text) && text.starts_with(|first: char| first.is_ascii_lowercase()),
    max: 63,
    allowed: "lower-case letters, digits and '-' are allowed, starting with a letter",
};

/// The key of a label or an annotation.
pub(super) const METADATA_KEY: StringConstraints = StringConstraints {
    test: |text| {
        let (domain, name) = text.split_once('/').map_or((None, text), |(domain, name)| (Some(domain), name));
        domain.is_none_or(subdomain) && name.len() <= LABEL_VALUE.max && (LABEL_VALUE.test)(name)
    },
    max: 317,
    allowed: "up to 63 letters, digits, '-', '_' and '.' are allowed, with an optional domain prefix",
};

/// The value of a label.
pub(super) const LABEL_VALUE: StringConstraints = StringConstraints {
    test: |text| {
        let plain = |c: char| c.is_ascii_alphanumeric();
        text.starts_with(plain) && text.ends_with(plain) && text.chars().all(|c| plain(c) || "-_.".contains(c))
    },
    max: 63,
    allowed: "letters and digits are allowed, with '-', '_' and '.' between them",
};

/// The value of an annotation.
pub(super) const ANNOTATION_VALUE: StringConstraints =
    StringConstraints { test: |_| true, max: 4096, allowed: "any text is allowed" };

/// A listener's protocol.
pub(super) const PROTOCOL: StringConstraints = StringConstraints {
    test: protocol,
    max: 255,
    allowed: "HTTP, HTTPS, TLS, TCP, UDP, or a domain-prefixed protocol",
};

/// A CORS origin.
pub(super) const ORIGIN: StringConstraints = StringConstraints {
    test: origin,
    max: 253,
    allowed: "*, or http:// or https:// with a host (*, or a name with an optional '*.' prefix) and an optional port",
};

/// A header's (or query parameter's) name.
pub(super) const HEADER_NAME: StringConstraints = StringConstraints {
    test: header_name,
    max: MAX_HEADER_NAME,
    allowed: "letters, digits and !#$%&'*+-.^_`|~ are allowed",
};

/// A gRPC service name, including its package.
pub(super) const RPC_SERVICE: StringConstraints = StringConstraints {
    test: |text| text.strip_prefix('.').unwrap_or(text).split('.').all(identifier),
    max: 1024,
    allowed: "names of letters, digits and '_' with '.' between them are allowed",
};

/// A gRPC method name.
pub(super) const RPC_METHOD: StringConstraints = StringConstraints {
    test: identifier,
    max: 1024,
    allowed: "letters, digits and '_' are allowed, no digit at the start",
};

fn identifier(text: &str) -> bool {
    !text.starts_with(|c: char| c.is_ascii_digit())
        && !text.is_empty()
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// A header's value.
pub(super) const HEADER_VALUE: StringConstraints =
    StringConstraints { test: header_value, max: MAX_HEADER_VALUE, allowed: "control characters are not allowed" };

/// A query parameter's value.
pub(super) const QUERY_VALUE: StringConstraints =
    StringConstraints { test: |_| true, max: 1024, allowed: "1 to 1024 characters" };

fn alphanumeric(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn label(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.first().is_some_and(|byte| alphanumeric(*byte))
        && bytes.last().is_some_and(|byte| alphanumeric(*byte))
        && bytes.iter().all(|byte| alphanumeric(*byte) || *byte == b'-')
}

/// The `Path` of a cookie.
pub(super) fn cookie_path(text: &str) -> bool {
    text.starts_with('/') && text.bytes().all(|byte| byte != b';' && (b' '..=b'~').contains(&byte))
}

/// The CRDs limit the whole name, not each label.
pub(super) fn subdomain(text: &str) -> bool {
    text.split('.').all(label)
}

fn origin(text: &str) -> bool {
    let Some(authority) = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")) else {
        return text == "*";
    };
    let (host, port) = authority.split_once(':').unwrap_or((authority, "80"));
    let label =
        |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    (host == "*" || host.strip_prefix("*.").unwrap_or(host).split('.').all(label))
        && (1..=5).contains(&port.len())
        && port.bytes().all(|byte| byte.is_ascii_digit())
}

fn kind(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphabetic)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
}

fn controller(text: &str) -> bool {
    let Some((domain, path)) = text.split_once('/') else { return false };
    subdomain(domain)
        && !path.is_empty()
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte))
}

fn protocol(text: &str) -> bool {
    let word = |word: &str| {
        let bytes = word.as_bytes();
        bytes.first().is_some_and(u8::is_ascii_alphanumeric)
            && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
            && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
    };
    match text.split_once('/') {
        None => word(text),
        Some((domain, name)) => {
            subdomain(domain) && !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
        }
    }
}

fn header_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

fn header_value(text: &str) -> bool {
    // RFC 9110 5.5. The experimental channel is stricter, which the API server enforces itself.
    text.bytes().all(|byte| byte == b'\t' || !byte.is_ascii_control())
}

/// Checks an exact or prefix path against the rules of HTTPPathMatch, and describes the first violation.
pub(super) fn path_problem(path: &str) -> Option<String> {
    if !path.starts_with('/') {
        return Some("must start with '/'".to_owned());
    }
    if let Some(bad) = ["//", "/./", "/../", "%2f", "%2F", "#"].into_iter().find(|bad| path.contains(bad)) {
        return Some(format!("must not contain '{bad}'"));
    }
    if let Some(bad) = ["/..", "/."].into_iter().find(|bad| path.ends_with(bad)) {
        return Some(format!("must not end with '{bad}'"));
    }
    None
}

/// Whether a path has only the characters that RFC 3986 allows, and only complete percent escapes.
pub(super) fn path_characters(path: &str) -> bool {
    let mut bytes = path.bytes();
    while let Some(byte) = bytes.next() {
        let allowed = match byte {
            b'%' => [bytes.next(), bytes.next()].iter().all(|digit| digit.is_some_and(|d| d.is_ascii_hexdigit())),
            _ => byte.is_ascii_alphanumeric() || b"-/._~!$&'()*+,;=:@".contains(&byte),
        };
        if !allowed {
            return false;
        }
    }
    true
}

/// The advice for the prefix `/` where it is probably meant as the home page.
pub(super) const ROOT_PREFIX: &str =
    "is a prefix of every path; for the home page alone, write {type: Exact, value: /}";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts() {
        for good in ["a", "shop.example", "*.shop.example", "1.a-b.c"] {
            assert!((HOSTNAME.test)(good), "{good}");
        }
        for bad in ["*", "*.", "a.*.b", "Shop.example", "a..b", "-a", "a-", "a.", "a_b", "a:80", "**.a"] {
            assert!(!(HOSTNAME.test)(bad), "{bad}");
        }
        assert!(!(PRECISE_HOSTNAME.test)("*.a"));
    }

    #[test]
    fn header_values() {
        for good in ["a", "a b", "a\tb", "default-src 'self';  img-src *", "ü"] {
            assert!(header_value(good), "{good:?}");
        }
        for bad in ["a\nb", "a\rb", "a\0", "\x7f"] {
            assert!(!header_value(bad), "{bad:?}");
        }
    }

    #[test]
    fn paths() {
        for good in ["/", "/a", "/a/", "/a%20b", "/...", "/a..b", "/.a"] {
            assert_eq!(path_problem(good), None, "{good}");
            assert!(path_characters(good), "{good}");
        }
        for bad in ["", "a", "//", "/a//b", "/./a", "/a/../b", "/a%2Fb", "/a%2fb", "/a#b", "/a/..", "/a/."] {
            assert!(path_problem(bad).is_some(), "{bad}");
        }
        for bad in ["/a b", "/%", "/%2", "/%zz", "/a?b", "/ü", "/a\"b"] {
            assert!(!path_characters(bad), "{bad}");
        }
    }

    #[test]
    fn controllers_and_protocols() {
        assert!(controller("meshgate.dev/gateway-controller"));
        assert!(!controller("meshgate.dev"));
        assert!(!controller("meshgate.dev/"));
        assert!(!controller("/x"));
        assert!(protocol("HTTPS") && protocol("example.com/bar"));
        assert!(!protocol("-x") && !protocol("example.com/") && !protocol("a b"));
    }
}
