//! The framing of the unary gRPC calls that the proxy makes itself. A flag for compression and a length precede the
//! message.

use bytes::Bytes;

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
