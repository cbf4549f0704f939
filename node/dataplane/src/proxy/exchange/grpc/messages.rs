//! The framing of the gRPC calls that the proxy makes itself. A flag for compression and a length precede each
//! message.

use bytes::{Buf as _, Bytes, BytesMut};

const UNCOMPRESSED: &[u8] = &[0];

/// The body that carries an encoded message. Returns `None` if the message is too long for gRPC.
pub(crate) fn frame(message: &[u8]) -> Option<Bytes> {
    let length = u32::try_from(message.len()).ok()?.to_be_bytes();
    Some([UNCOMPRESSED, length.as_slice(), message].concat().into())
}

/// The encoded message in a body. Returns `None` unless the body is exactly one uncompressed message.
pub(crate) fn message(body: &[u8]) -> Option<&[u8]> {
    let (length, message) = body.strip_prefix(UNCOMPRESSED)?.split_first_chunk::<4>()?;
    (u32::from_be_bytes(*length) as usize == message.len()).then_some(message)
}

/// Takes the first encoded message from the received part of a stream. Returns `None` until it is whole.
///
/// # Errors
/// The message is compressed, or longer than `max_bytes`.
pub(crate) fn take_message(received: &mut BytesMut, max_bytes: usize) -> Result<Option<Bytes>, &'static str> {
    let Some((&[flag, a, b, c, d], rest)) = received.split_first_chunk::<5>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if [flag] != UNCOMPRESSED {
        return Err("a message is compressed");
    }
    if length > max_bytes {
        return Err("a message is too long");
    }
    if rest.len() < length {
        return Ok(None);
    }
    received.advance(5);
    Ok(Some(received.split_to(length).freeze()))
}
