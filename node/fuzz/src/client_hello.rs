//! The server name in a TLS ClientHello.
//!
//! - Reading only as many bytes as the parser asks for gives the same result as reading everything at once.
//! - The parser always asks for more bytes than it has, and never for much more than `MAX_HELLO`.
//! - The result does not depend on how the message is fragmented into records.
//! - A name is lower-case ASCII, and a well-formed message yields the name that it contains.

use meshgate_core::client_hello::{HelloScan, MAX_HELLO, read};

use crate::stream::{Stream, seed};

const RECORD_HEADER: usize = 5;

/// Checks one input: as raw records, as the body of a ClientHello, and as a server name.
pub fn check(input: &[u8]) {
    let Some(stream) = Stream::from_input(input) else { return };
    check_records(&stream.bytes);
    // Small enough to fit the limit with the overhead of many records.
    if stream.bytes.len() > MAX_HELLO / 2 {
        return;
    }
    let record_size = stream.split().first().map_or(1, |read| read.len().max(1));
    let result = check_records(&records(&stream.bytes, MAX_HELLO));
    assert!(!matches!(result, HelloScan::More(_)), "the message is complete");
    assert_eq!(read(&records(&stream.bytes, record_size)), result);

    let name = str::from_utf8(&stream.bytes).ok().filter(|name| name.is_ascii());
    let expected = name.map_or(HelloScan::Not, |name| HelloScan::Name(name.to_ascii_lowercase()));
    assert_eq!(read(&records(&hello_body(&stream.bytes), record_size)), expected);
}

fn check_records(bytes: &[u8]) -> HelloScan {
    let result = read(bytes);
    if let HelloScan::Name(name) = &result {
        assert!(name.is_ascii() && *name == name.to_ascii_lowercase());
    }
    let mut available = 0;
    loop {
        let partial = read(&bytes[..available]);
        if let HelloScan::More(needed) = partial {
            assert!(needed > available && needed <= MAX_HELLO + RECORD_HEADER);
            if available < bytes.len() {
                available = needed.min(bytes.len());
                continue;
            }
        }
        assert_eq!(partial, result);
        return result;
    }
}

/// A ClientHello with this body, in records of at most `size` bytes.
fn records(body: &[u8], size: usize) -> Vec<u8> {
    let message = [&[1, 0][..], &with_length(body)].concat();
    message.chunks(size).flat_map(|part| [&[22, 3, 1][..], &with_length(part)].concat()).collect()
}

/// The body of a ClientHello that has the extensions `supported_versions` and `server_name`.
fn hello_body(name: &[u8]) -> Vec<u8> {
    let names = with_length(&[&[0][..], &with_length(name)].concat());
    let extensions = [&[0, 43, 0, 3, 2, 3, 4, 0, 0][..], &with_length(&names)].concat();
    let (version, random, session, suites, compression) = ([3, 3], [9; 32], [1, 7], [0, 2, 0x13, 1], [1, 0]);
    [&version[..], &random, &session, &suites, &compression, &with_length(&extensions)].concat()
}

fn with_length(content: &[u8]) -> Vec<u8> {
    [&u16::try_from(content.len()).expect("the length fits").to_be_bytes(), content].concat()
}

/// The initial corpus.
pub fn seeds() -> Vec<Vec<u8>> {
    let body = hello_body(b"Shop.Example");
    vec![seed(records(&body, MAX_HELLO)), seed(records(&body, 3)), seed(body)]
}
