//! Translates gRPC-Web, which browsers use because they cannot read trailers. If the pod speaks HTTP/2, the request
//! becomes a native gRPC call, and the response trailers become the last frame of the body (gRPC's `PROTOCOL-WEB.md`).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, TE, TRAILER};
use http::{HeaderMap, HeaderValue, Response, request};
use http_body::{Body, Frame};
use meshgate_http::BodyError;

use super::{GRPC_MESSAGE, GRPC_STATUS, GrpcVariant, parse_content_type, status_fields};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::response_body::ResponseBody;

/// Flag of a frame that holds trailers.
const TRAILERS: u8 = 0x80;

/// The length of a base64 group, which encodes three bytes.
const GROUP: usize = 4;

/// The encodings that a gRPC-Web client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GrpcWeb {
    /// The request body is base64.
    sends_text: bool,
    /// The response body must be base64.
    accepts_text: bool,
}

impl GrpcWeb {
    /// Reads the encodings from the request headers. Returns `None` if the request is not gRPC-Web.
    pub(crate) fn of(headers: &HeaderMap) -> Option<GrpcWeb> {
        let (sent, _) = parse_content_type(headers.get(CONTENT_TYPE)?)?;
        let sends_text = match sent {
            GrpcVariant::Grpc => return None,
            GrpcVariant::Web => false,
            GrpcVariant::WebText => true,
        };
        let accepted = headers.get(ACCEPT).and_then(parse_content_type).map(|(accepted, _)| accepted);
        let wants_text = match accepted {
            Some(GrpcVariant::WebText) => true,
            Some(GrpcVariant::Web) => false,
            _ => sends_text,
        };
        Some(GrpcWeb { sends_text, accepts_text: wants_text })
    }

    /// Converts the request into a native gRPC call.
    pub(crate) fn translate_request(self, parts: &mut request::Parts, body: ClientBody) -> ClientBody {
        let format = format_of(&parts.headers);
        parts.headers.insert(CONTENT_TYPE, join_content_type(b"application/grpc", &format));
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
        if !self.sends_text {
            return body;
        }
        parts.headers.remove(CONTENT_LENGTH);
        ClientBody::Text(Box::new(Decoded { inner: body, partial_group: BytesMut::new() }))
    }

    /// Converts a pod's gRPC response into gRPC-Web. Any other response is returned unchanged.
    pub(crate) fn translate_response(self, response: Response<ResponseBody>) -> Response<ResponseBody> {
        let variant = response.headers().get(CONTENT_TYPE).and_then(parse_content_type);
        if !matches!(variant, Some((GrpcVariant::Grpc, _))) {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let format = format_of(&parts.headers);
        parts.headers.insert(CONTENT_TYPE, self.content_type(&format));
        parts.headers.remove(CONTENT_LENGTH);
        parts.headers.remove(TRAILER);
        // A response without messages has its status in the headers. Move it into the body, because a browser hides
        // headers from a cross-origin page unless CORS exposes them.
        let mut status = HeaderMap::new();
        for name in status_fields() {
            if let Some(value) = parts.headers.remove(&name) {
                status.insert(name, value);
            }
        }
        Response::from_parts(parts, body.into_grpc_web(Encoder { web: self, status, ended: false }))
    }

    pub(super) fn content_type(self, format: &[u8]) -> HeaderValue {
        join_content_type(
            if self.accepts_text { b"application/grpc-web-text" } else { b"application/grpc-web" },
            format,
        )
    }

    /// Encodes body bytes in base64 if the client expects that.
    fn encode_bytes(self, bytes: Bytes) -> Bytes {
        // Each chunk is padded, so the client can decode it before the next one arrives.
        if self.accepts_text { Bytes::from(STANDARD.encode(&bytes)) } else { bytes }
    }

    /// Builds the frame that carries the trailers.
    pub(super) fn trailers(self, trailers: &HeaderMap) -> Bytes {
        let length = trailers.iter().map(|(name, value)| name.as_str().len() + value.len() + 3).sum::<usize>();
        let mut frame = BytesMut::with_capacity(5 + length);
        frame.put_u8(TRAILERS);
        frame.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
        for (name, value) in trailers {
            frame.put_slice(name.as_str().as_bytes());
            frame.put_u8(b':');
            frame.put_slice(value.as_bytes());
            frame.put_slice(b"\r\n");
        }
        self.encode_bytes(frame.freeze())
    }
}

/// Returns the suffix of the content type, such as `+proto`.
fn format_of(headers: &HeaderMap) -> Vec<u8> {
    let kind = headers.get(CONTENT_TYPE).and_then(parse_content_type);
    kind.map(|(_, format)| format.to_vec()).unwrap_or_default()
}

fn join_content_type(family: &[u8], format: &[u8]) -> HeaderValue {
    let name = [family, format].concat();
    // Both parts come from valid header values.
    HeaderValue::from_bytes(&name).unwrap_or_else(|_| HeaderValue::from_static("application/grpc"))
}

/// Encodes a gRPC response body as gRPC-Web.
#[derive(Debug)]
pub(crate) struct Encoder {
    web: GrpcWeb,
    /// The status fields that were taken from the response headers.
    status: HeaderMap,
    ended: bool,
}

impl Encoder {
    /// Whether the last frame has been produced.
    pub(crate) fn ended(&self) -> bool {
        self.ended
    }

    /// Encodes one frame of the backend's body. Trailers, or the end of the body, become the trailers frame.
    pub(crate) fn encode(
        &mut self,
        frame: Option<Result<Frame<Bytes>, BodyError>>,
    ) -> Option<Result<Frame<Bytes>, BodyError>> {
        let trailers = match frame.transpose() {
            Err(error) => {
                self.ended = true;
                return Some(Err(error));
            }
            Ok(None) => HeaderMap::new(),
            Ok(Some(frame)) => match frame.into_data() {
                Ok(data) => return Some(Ok(Frame::data(self.web.encode_bytes(data)))),
                Err(frame) => frame.into_trailers().unwrap_or_default(),
            },
        };
        self.ended = true;
        let mut last = std::mem::take(&mut self.status);
        last.extend(trailers);
        if !last.contains_key(GRPC_STATUS) {
            // A gRPC client treats a missing status as UNKNOWN.
            last.insert(GRPC_STATUS, HeaderValue::from_static("2"));
            last.insert(GRPC_MESSAGE, HeaderValue::from_static("the backend ended the call without a status"));
        }
        Some(Ok(Frame::data(self.web.trailers(&last))))
    }
}

/// Decodes a base64 request body. Any group may be padded, not only the last.
#[derive(Debug)]
pub struct Decoded {
    inner: ClientBody,
    /// An incomplete base64 group, kept until more data arrives.
    partial_group: BytesMut,
}

impl Decoded {
    /// Polls for the next decoded frame.
    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            let data = match ready!(Pin::new(&mut self.inner).poll_frame(cx)?) {
                None if self.partial_group.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err("request body ends in an incomplete base64 group".into()))),
                Some(frame) => match frame.into_data() {
                    Ok(data) => data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
            };
            let decoded = self.decode(&data)?;
            if !decoded.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(decoded))));
            }
        }
    }

    fn decode(&mut self, data: &[u8]) -> Result<Bytes, BodyError> {
        self.partial_group.extend_from_slice(data);
        let groups = self.partial_group.split_to(self.partial_group.len() / GROUP * GROUP);
        let mut decoded = Vec::with_capacity(groups.len() / GROUP * 3);
        let mut left = &groups[..];
        while !left.is_empty() {
            let padded = memchr::memchr(b'=', left).map_or(left.len(), |at| at / GROUP * GROUP + GROUP);
            let (part, after) = left.split_at(padded);
            STANDARD.decode_vec(part, &mut decoded).map_err(|_| "request body is not valid base64")?;
            left = after;
        }
        Ok(decoded.into())
    }

    /// Whether the whole body has been read.
    pub(crate) fn is_end_stream(&self) -> bool {
        self.partial_group.is_empty() && self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    fn of(sent: &'static str, accepted: Option<&'static str>) -> Option<(bool, bool)> {
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(sent))]);
        headers.extend(accepted.map(|accepted| (ACCEPT, HeaderValue::from_static(accepted))));
        GrpcWeb::of(&headers).map(|web| (web.sends_text, web.accepts_text))
    }

    #[test]
    fn the_types_say_who_reads_and_writes_base64() {
        for (sent, accepted, expected) in [
            ("application/grpc-web", None, Some((false, false))),
            ("application/grpc-web+proto", Some("*/*"), Some((false, false))),
            ("application/grpc-web-text", None, Some((true, true))),
            ("Application/GRPC-Web-Text+proto; x=y", Some("application/grpc-web-text"), Some((true, true))),
            ("application/grpc-web-text", Some("application/grpc-web+proto"), Some((true, false))),
            ("application/grpc-web", Some("application/grpc-web-text"), Some((false, true))),
            ("application/grpc", None, None),
            ("application/grpc+proto", None, None),
            ("application/grpc-webs", None, None),
            ("application/json", None, None),
        ] {
            assert_eq!(of(sent, accepted), expected, "{sent} {accepted:?}");
        }
    }

    #[test]
    fn base64_is_read_however_it_is_cut_and_padded() {
        let text = [STANDARD.encode("a"), STANDARD.encode("bcd"), STANDARD.encode("efghi")].concat();
        for cut in 1..=text.len() {
            let mut body =
                Decoded { inner: ClientBody::H1(meshgate_http::h1::Body::empty()), partial_group: BytesMut::new() };
            let decoded: Vec<u8> =
                text.as_bytes().chunks(cut).flat_map(|part| body.decode(part).unwrap().to_vec()).collect();
            assert_eq!((decoded.as_slice(), body.partial_group.len()), (b"abcdefghi".as_slice(), 0), "{cut}");
        }
    }

    #[tokio::test]
    async fn what_is_no_base64_breaks_the_request() {
        let body = |rest: &[u8]| Decoded {
            inner: ClientBody::H1(meshgate_http::h1::Body::empty()),
            partial_group: rest.into(),
        };
        assert!(body(b"").decode(b"a*bc").is_err() && body(b"").decode(b"=abc").is_err());
        assert!(ClientBody::Text(Box::new(body(b"YW"))).collect().await.is_err(), "it ends within a group");
    }
}
