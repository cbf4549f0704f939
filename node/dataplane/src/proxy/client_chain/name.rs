//! Formats a distinguished name as nginx does in `$ssl_client_s_dn`: by RFC 2253, with OpenSSL's attribute names.

use std::fmt::Write as _;

use x509_parser::asn1_rs::{Tag, ToDer as _};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const ATTRIBUTES: [(&str, &str); 20] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.97", "organizationIdentifier"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// Formats a name, with its last part first. The result is printable ASCII.
pub(crate) fn rfc2253(name: &X509Name<'_>) -> String {
    let reversed = |mut parts: Vec<String>, separator: &str| {
        parts.reverse();
        parts.join(separator)
    };
    reversed(name.iter().map(|part| reversed(part.iter().map(attribute).collect(), "+")).collect(), ",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (id, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let name = ATTRIBUTES.iter().find(|(known, _)| *known == id).map(|(_, name)| *name);
    let text = match value.tag() {
        Tag::BmpString => {
            let units = value.data.chunks(2).map(|pair| pair.iter().fold(0, |unit, byte| unit << 8 | u16::from(*byte)));
            String::from_utf16(&units.collect::<Vec<_>>()).ok()
        }
        Tag::TeletexString => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        _ => attribute.as_str().ok().map(str::to_owned),
    };
    match (name, text) {
        (Some(name), Some(text)) => format!("{name}={}", escaped(&text)),
        _ => {
            let der = value.to_der_vec().unwrap_or_default();
            format!("{}=#{}", name.unwrap_or(&id), der.iter().map(|byte| format!("{byte:02X}")).collect::<String>())
        }
    }
}

fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, byte) in text.bytes().enumerate() {
        let at_edge = at == 0 && matches!(byte, b'#' | b' ') || at + 1 == text.len() && byte == b' ';
        if !(b' '..=b'~').contains(&byte) {
            let _ = write!(out, "\\{byte:02X}");
            continue;
        }
        if at_edge || b",+\"\\<>;".contains(&byte) {
            out.push('\\');
        }
        out.push(char::from(byte));
    }
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_cannot_add_an_attribute_or_a_line() {
        assert_eq!(super::escaped("a,CN=admin+x"), r"a\,CN=admin\+x");
        assert_eq!(super::escaped("#ü\r\n "), r"\#\C3\BC\0D\0A\ ");
    }
}
