//! Reads and writes single protobuf fields. Every request passes through here, so nothing is allocated or copied twice.

use std::net::IpAddr;

use bytes::{BufMut as _, BytesMut};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field};

use super::codec::Malformed;

const INVALID: Malformed = Malformed("invalid protobuf message");

/// The value of a field.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// Of a type that no field of the tunnel has.
    Other,
}

impl<'a> Value<'a> {
    pub(super) fn number(self) -> Result<u64, Malformed> {
        if let Value::Number(number) = self { Ok(number) } else { Err(INVALID) }
    }

    /// A `uint32` or an enum.
    pub(super) fn small_number(self) -> Result<u32, Malformed> {
        u32::try_from(self.number()?).map_err(|_| INVALID)
    }

    pub(super) fn bytes(self) -> Result<&'a [u8], Malformed> {
        if let Value::Bytes(bytes) = self { Ok(bytes) } else { Err(INVALID) }
    }
}

/// Takes the next field from a message. Returns its tag and value, or `None` at the end.
#[inline(always)]
pub(super) fn next_field<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, Value<'a>)>, Malformed> {
    let (tag, wire_type, number) = match **message {
        [] => return Ok(None),
        // The usual case: the key has one byte.
        [key @ 8..0x80, ref rest @ ..] if matches!(key & 7, 0 | 2) => {
            *message = rest;
            let wire_type = if key & 7 == 0 { WireType::Varint } else { WireType::LengthDelimited };
            (u32::from(key >> 3), wire_type, take_number(message)?)
        }
        _ => long_field(message).map_err(|_| INVALID)?,
    };
    let value = match wire_type {
        WireType::Varint => Value::Number(number),
        WireType::LengthDelimited => {
            Value::Bytes(usize::try_from(number).ok().and_then(|length| message.split_off(..length)).ok_or(INVALID)?)
        }
        _ => Value::Other,
    };
    Ok(Some((tag, value)))
}

/// Takes a varint. One of up to three bytes, such as a port, needs no call.
#[inline(always)]
fn take_number(message: &mut &[u8]) -> Result<u64, Malformed> {
    let bits = |byte: u8, position: u32| u64::from(byte & 0x7f) << (7 * position);
    let (number, rest) = match **message {
        [a @ ..0x80, ref rest @ ..] => (bits(a, 0), rest),
        [a, b @ ..0x80, ref rest @ ..] => (bits(a, 0) | bits(b, 1), rest),
        [a, b, c @ ..0x80, ref rest @ ..] => (bits(a, 0) | bits(b, 1) | bits(c, 2), rest),
        _ => return decode_varint(message).map_err(|_| INVALID),
    };
    *message = rest;
    Ok(number)
}

fn long_field(message: &mut &[u8]) -> Result<(u32, WireType, u64), prost::DecodeError> {
    let (tag, wire_type) = decode_key(message)?;
    let number = match wire_type {
        WireType::Varint | WireType::LengthDelimited => decode_varint(message)?,
        _ => skip_field(wire_type, tag, message, DecodeContext::default()).map(|()| 0)?,
    };
    Ok((tag, wire_type, number))
}

/// Writes a field's key, and its number or length.
#[inline]
fn put_start(tag: u32, wire_type: WireType, number: u64, buffer: &mut BytesMut) {
    if tag < 16 && number < 0x80 {
        return buffer.put_slice(&[(tag as u8) << 3 | wire_type as u8, number as u8]);
    }
    encode_key(tag, wire_type, buffer);
    encode_varint(number, buffer);
}

/// Begins a field whose content follows.
pub(super) fn put_length(tag: u32, length: usize, buffer: &mut BytesMut) {
    put_start(tag, WireType::LengthDelimited, length as u64, buffer);
}

pub(super) fn put_bytes(tag: u32, value: &[u8], buffer: &mut BytesMut) {
    if !value.is_empty() {
        put_always(tag, value, buffer);
    }
}

pub(super) fn put_always(tag: u32, value: &[u8], buffer: &mut BytesMut) {
    put_length(tag, value.len(), buffer);
    buffer.put_slice(value);
}

pub(super) fn put_ip(tag: u32, ip: IpAddr, buffer: &mut BytesMut) {
    match ip {
        IpAddr::V4(ip) => put_always(tag, &ip.octets(), buffer),
        IpAddr::V6(ip) => put_always(tag, &ip.octets(), buffer),
    }
}

pub(super) fn put_number(tag: u32, value: impl Into<u64>, buffer: &mut BytesMut) {
    let value = value.into();
    if value != 0 {
        put_start(tag, WireType::Varint, value, buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_of_any_size_are_read_as_prost_writes_them() {
        for (tag, length) in [(1, 0), (15, 127), (16, 127), (15, 128), (1, 16_383), (1, (1 << 21) - 1), (100, 20_000)] {
            let (value, mut ours, mut theirs) = (vec![7; length], BytesMut::new(), BytesMut::new());
            put_always(tag, &value, &mut ours);
            put_number(tag, length as u64 + 1, &mut ours);
            prost::encoding::bytes::encode(tag, &value, &mut theirs);
            prost::encoding::uint64::encode(tag, &(length as u64 + 1), &mut theirs);
            assert_eq!(ours, theirs);
            prost::encoding::fixed32::encode(tag, &1, &mut theirs);
            let mut rest = &theirs[..];
            assert!(matches!(next_field(&mut rest), Ok(Some((read, Value::Bytes(it)))) if read == tag && it == value));
            assert!(matches!(next_field(&mut rest), Ok(Some((_, Value::Number(it)))) if it == length as u64 + 1));
            assert!(matches!(next_field(&mut rest), Ok(Some((_, Value::Other)))));
            assert!(matches!(next_field(&mut rest), Ok(None)));
        }
    }

    #[test]
    fn a_field_that_is_cut_short_or_has_no_tag_is_malformed() {
        for mut message in [&[0x0a][..], &[0x0a, 2, 1], &[0x0a, 0x80], &[0x02, 0], &[0x0d, 1]] {
            assert!(next_field(&mut message).is_err(), "{message:?}");
        }
    }
}
