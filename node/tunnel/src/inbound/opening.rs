//! Reads the frames that open an inbound stream.

use bytes::Bytes;
use http::Request;
use meshgate_http::h1::WholeRequest;

use crate::protocol::codec;
use crate::protocol::frame::{FrameReader, Incoming, Kind, StreamError};
use crate::protocol::options::{Framing, StreamOptions};
use crate::protocol::resume::ResumeRequest;
use crate::{ClientConnection, StreamHeader};

/// The kind of traffic that a stream carries.
pub(super) enum Opened {
    /// An HTTP request.
    Request(InboundRequest),
    /// An HTTP request that is sent once the stream is resumable.
    Deferred(StreamOptions),
    /// A TCP connection.
    Connection(StreamOptions),
    /// A UDP flow.
    Flow(StreamOptions),
}

/// An HTTP request, in the form in which it has come.
pub(super) enum InboundRequest {
    Map(Box<OpenedRequest>),
    Whole(WholeRequest),
}

pub(super) struct OpenedRequest {
    pub request: Request<()>,
    /// It has no body.
    pub end: bool,
    /// Set if it asks for an upgrade.
    pub upgrade: Option<Framing>,
}

/// The opening frames of a stream, decoded.
pub(super) enum Opening {
    /// A data stream, with its header and principal number.
    Stream(StreamHeader, u32, Opened),
    /// A workload identity proof.
    Proof(Bytes),
    /// A call from the peer itself.
    Call(Bytes),
    /// A request to resume a stream.
    Resume(ResumeRequest),
    /// The question whether this node may still resume streams.
    Presence,
}

pub(super) async fn opening(reader: &mut FrameReader) -> Result<Opening, StreamError> {
    let (mut proxied, mut first) = (None, reader.next().await?);
    let login = matches!(first, Incoming::Frame(Kind::Login, _));
    if login {
        first = reader.next().await?;
    }
    if let Incoming::Frame(Kind::Proxied, content) = first {
        proxied = Some(codec::decode_proxied(content)?);
        first = reader.next().await?;
    }
    let Incoming::Frame(kind, content) = first else {
        return Err(codec::Malformed("a stream must open with a header").into());
    };
    if kind == Kind::Prove && proxied.is_none() {
        return Ok(Opening::Proof(content));
    }
    // A stream that says anything about a client is not the peer's own.
    match kind {
        _ if proxied.is_some() || login => {}
        Kind::Call => return Ok(Opening::Call(content)),
        Kind::Resume => return Ok(Opening::Resume(ResumeRequest::decode(&content)?)),
        Kind::Presence => return Ok(Opening::Presence),
        _ => {}
    }
    let secure = matches!(kind, Kind::OpenSecure | Kind::ConnectSecure);
    if !secure && !matches!(kind, Kind::Open | Kind::Connect | Kind::Flow) {
        return Err(codec::Malformed("a stream must open with a header").into());
    }
    let (header, speaker) = codec::decode_header(content.clone())?;
    let offer = || StreamOptions::read(&content);
    let connection = header.connection.map(|connection| ClientConnection { login, ..connection });
    let header = StreamHeader { proxied, connection, ..header };
    if header.secure.is_some() != secure {
        return Err(codec::Malformed("the frame kind and the stream header disagree about TLS").into());
    }
    match kind {
        Kind::Connect | Kind::ConnectSecure => {
            return Ok(Opening::Stream(header, speaker, Opened::Connection(offer())));
        }
        Kind::Flow => return Ok(Opening::Stream(header, speaker, Opened::Flow(offer()))),
        _ => {}
    }
    let opened = match reader.next().await? {
        Incoming::Frame(Kind::Deferred, _) => Opened::Deferred(offer()),
        Incoming::Frame(Kind::Whole, message) => Opened::Request(InboundRequest::Whole(message.into())),
        head => request(head, || offer().framing())?,
    };
    Ok(Opening::Stream(header, speaker, opened))
}

/// Decodes the first frame of a request that was deferred. Only requests on implicit routes are.
pub(super) fn deferred_request(first: Incoming) -> Result<Opened, StreamError> {
    match first {
        Incoming::Frame(Kind::Whole, message) => {
            Ok(Opened::Request(InboundRequest::Whole(WholeRequest::implicit(message))))
        }
        head => request(head, || Framing::Framed),
    }
}

/// Decodes the head of a request. `framing` applies if it asks for an upgrade.
fn request(head: Incoming, framing: impl FnOnce() -> Framing) -> Result<Opened, StreamError> {
    let Incoming::Frame(Kind::Head, content) = head else {
        return Err(codec::Malformed("expected a request head after the stream header").into());
    };
    let (request, end) = codec::decode_request(content)?;
    let upgrade = request.headers().contains_key(http::header::UPGRADE).then(framing);
    Ok(Opened::Request(InboundRequest::Map(Box::new(OpenedRequest { request, end, upgrade }))))
}
