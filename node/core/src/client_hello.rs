//! Extracts the SNI from a TLS ClientHello (RFC 8446 4.1.2, RFC 6066 3) without terminating TLS. The message may span
//! several records (RFC 8446 5.1). Only the parts that lead to the name are validated.

#[doc(hidden)]
pub use crate::compat::client_hello::*;

/// The maximum size of a ClientHello in bytes: several times what current clients send.
pub const MAX_HELLO: usize = 16 * 1024;

/// The result of scanning the first bytes of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelloScan {
    /// The server name in lower case; empty if the client sent none.
    Name(String),
    /// The message is incomplete. Try again once at least this many bytes have arrived in total.
    More(usize),
    /// The bytes are not a ClientHello, or it exceeds [`MAX_HELLO`].
    Not,
}

const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const RECORD_HEADER: usize = 5;
const MESSAGE_HEADER: usize = 4;
const SERVER_NAME: u16 = 0;
const HOST_NAME: u8 = 0;

/// Scans all bytes received so far for the server name.
pub fn read(bytes: &[u8]) -> HelloScan {
    let mut message = Vec::new();
    let mut rest = bytes;
    loop {
        if let Some(length) = length(&message)
            && let Some(whole) = message.get(MESSAGE_HEADER..MESSAGE_HEADER + length)
        {
            return name(whole).map_or(HelloScan::Not, HelloScan::Name);
        }
        let consumed = bytes.len() - rest.len();
        if rest.first().is_some_and(|kind| *kind != HANDSHAKE) || consumed > MAX_HELLO {
            return HelloScan::Not;
        }
        let Some((header, after)) = rest.split_at_checked(RECORD_HEADER) else {
            return HelloScan::More(consumed + RECORD_HEADER);
        };
        let [_, 3, _, high, low] = header else { return HelloScan::Not };
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        // Empty handshake records are forbidden (RFC 8446 5.1).
        if length == 0 || consumed + length > MAX_HELLO {
            return HelloScan::Not;
        }
        let Some((content, next)) = after.split_at_checked(length) else {
            return HelloScan::More(consumed + RECORD_HEADER + length);
        };
        message.extend_from_slice(content);
        if message.first() != Some(&CLIENT_HELLO) || self::length(&message).is_some_and(|length| length > MAX_HELLO) {
            return HelloScan::Not;
        }
        rest = next;
    }
}

/// The length field of a handshake message header.
fn length(message: &[u8]) -> Option<usize> {
    let [_, a, b, c] = *message.first_chunk::<MESSAGE_HEADER>()?;
    usize::try_from(u32::from_be_bytes([0, a, b, c])).ok()
}

/// The server name in a complete message; `None` if the message is malformed.
fn name(message: &[u8]) -> Option<String> {
    // Version and random.
    let (_, rest) = message.split_at_checked(2 + 32)?;
    let (_session, rest) = list8(rest)?;
    let (_suites, rest) = list16(rest)?;
    let (_compressions, rest) = list8(rest)?;
    if rest.is_empty() {
        return Some(String::new());
    }
    let (mut extensions, _) = list16(rest)?;
    while !extensions.is_empty() {
        let (kind, rest) = number(extensions)?;
        let (content, rest) = list16(rest)?;
        if kind == SERVER_NAME {
            let (names, _) = list16(content)?;
            let (kind, rest) = names.split_first()?;
            let (name, _) = list16(rest)?;
            let name = std::str::from_utf8(name).ok().filter(|name| *kind == HOST_NAME && name.is_ascii())?;
            return Some(name.to_ascii_lowercase());
        }
        extensions = rest;
    }
    Some(String::new())
}

fn number(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<2>()?;
    Some((u16::from_be_bytes(*number), rest))
}

/// Splits off a vector with a one-byte length prefix.
fn list8(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

/// Splits off a vector with a two-byte length prefix.
fn list16(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = number(bytes)?;
    rest.split_at_checked(usize::from(length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn extension(kind: u16, content: &[u8]) -> Vec<u8> {
        [&kind.to_be_bytes()[..], &(content.len() as u16).to_be_bytes(), content].concat()
    }

    /// A ClientHello with a server name among other extensions.
    fn message(name: Option<&str>) -> Vec<u8> {
        let mut extensions = extension(43, &[2, 3, 4]);
        if let Some(name) = name {
            let entry = [&[0][..], &(name.len() as u16).to_be_bytes(), name.as_bytes()].concat();
            extensions.extend(extension(0, &[&(entry.len() as u16).to_be_bytes()[..], &entry].concat()));
        }
        extensions.extend(extension(51, &[7; 1200]));
        let mut body = vec![3, 3];
        body.extend([9; 32]);
        body.extend([2, 1, 1]);
        body.extend([0, 2, 0x13, 0x01]);
        body.extend([1, 0]);
        body.extend((extensions.len() as u16).to_be_bytes());
        body.extend(extensions);
        let length = (body.len() as u32).to_be_bytes();
        [&[1][..], &length[1..], &body].concat()
    }

    /// Splits the message into records of `size` bytes.
    fn records(message: &[u8], size: usize) -> Vec<u8> {
        let record = |part: &[u8]| [&[22, 3, 1][..], &(part.len() as u16).to_be_bytes(), part].concat();
        message.chunks(size).flat_map(record).collect()
    }

    #[test]
    fn the_name_is_found_however_the_message_is_cut() {
        for (name, expected) in [(Some("Shop.Example"), "shop.example"), (None, "")] {
            for size in [1, 3, 4, 5, 700, 16_000] {
                let bytes = records(&message(name), size);
                assert_eq!(read(&bytes), HelloScan::Name(expected.into()), "records of {size}");
                let mut have = 0;
                let mut looks = 0;
                while let HelloScan::More(need) = read(&bytes[..have]) {
                    assert!(need > have && need <= bytes.len(), "{need} of {}", bytes.len());
                    have = need;
                    looks += 1;
                }
                assert!(looks <= 2 * bytes.len() / size + 2, "{looks} looks for records of {size}");
            }
        }
    }

    #[test]
    fn what_is_not_tls_or_too_long_is_told() {
        for bytes in [&b"GET / HTTP/1.1\r\n"[..], &[21, 3, 3, 0, 2, 2, 40], &[22, 2, 0, 0, 9], &[22, 3, 1, 0, 0]] {
            assert_eq!(read(bytes), HelloScan::Not, "{bytes:?}");
        }
        assert_eq!(read(&[22, 3, 1, 0, 4, 2, 0, 0, 0]), HelloScan::Not, "another message");
        assert_eq!(read(&[22, 3, 1, 0, 4, 1, 0xff, 0, 0]), HelloScan::Not, "a message of 16 MB");
        assert_eq!(read(&[22, 3, 1, 0x7f, 0]), HelloScan::Not, "a record of 32 kB");
        assert_eq!(read(&[]), HelloScan::More(5));
    }

    proptest! {
        #[test]
        fn any_bytes_are_total(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = read(&bytes);
        }

        #[test]
        fn damaged_hellos_are_total(at in any::<prop::sample::Index>(), to in any::<u8>(), size in 1..2000_usize) {
            let mut bytes = records(&message(Some("a.b")), size);
            let at = at.index(bytes.len());
            bytes[at] = to;
            let _ = read(&bytes);
        }
    }
}
