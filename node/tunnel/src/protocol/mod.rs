//! What a stream carries: its header, frames, messages, datagrams and unframed bytes.

pub(crate) mod byte_stream;
pub(crate) mod codec;
pub(crate) mod flow;
pub(crate) mod frame;
pub(crate) mod header;
pub(crate) mod options;
mod protobuf;
pub(crate) mod resume;
