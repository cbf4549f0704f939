//! The bytes that 0.3.0 wrote for each field that no `.proto` file declares. See `testdata/v3/README.md`.
//!
//! Any two fields of a message differ in at least one example, so swapped tags fail too.

/// The default of a `#[non_exhaustive]` struct, with the given fields set.
macro_rules! with {
    ($type:ty { $($($field:ident).+: $value:expr),+ $(,)? }) => {{
        let mut built = <$type>::default();
        $(built.$($field).+ = $value;)+
        built
    }};
}

mod messages;
mod policies;
mod resources;

use std::fmt::Debug;
use std::fs;
use std::str::FromStr;

use bytes::Bytes;
use meshgate_core::snapshot::{ExtendedResource, Extensions, Kind, Resource};
use meshgate_wire::{decode_extended, encode_extended};

use crate::testdata;

/// The bytes that 0.3.0 wrote for the example `name`.
fn golden(name: &str) -> Bytes {
    let text = fs::read_to_string(testdata("v3/encodings.hex")).unwrap();
    let digits = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name).trim();
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

/// Checks that `current` equals the golden bytes, and returns them.
#[track_caller]
fn assert_bytes(name: &str, current: &[u8]) -> Bytes {
    let released = golden(name);
    assert_eq!(Bytes::copy_from_slice(current), released, "{name} is not encoded as in 0.3.0");
    released
}

/// Checks both directions between a resource and its golden bytes.
#[track_caller]
fn assert_resource(name: &str, kind: Kind, resource: Resource, extensions: Extensions) {
    let example = ExtendedResource::new(resource, extensions);
    let released = assert_bytes(name, &encode_extended(&example));
    assert_eq!(decode_extended(kind, &released).unwrap(), example, "{name} is not decoded as in 0.3.0");
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

/// Parses the words of a text into a collection.
fn list<T: FromStr<Err: Debug>, C: FromIterator<T> + IntoIterator<Item = T>>(words: &str) -> C {
    words.split(' ').map(|word| word.parse().unwrap()).collect()
}
