//! The messages of Envoy's `ext_proc`, version 3, as far as endpoint pickers use them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use http::HeaderMap;
use meshgate_core::picker::DESTINATION;
use meshgate_proto::ext_authz::{BoolValue, Header, HttpStatus};
use prost::{Message, Oneof};

use crate::proxy::exchange::grpc::messages::frame;

/// The namespace of the metadata about endpoints.
const NAMESPACE: &str = "envoy.lb";
/// The key of the endpoint that has responded.
const SERVED: &str = "x-gateway-destination-endpoint-served";
/// The value of `BodySendMode`.
const FULL_DUPLEX_STREAMED: i32 = 4;

#[derive(Message)]
struct ProcessingRequest {
    #[prost(oneof = "Part", tags = "2, 3, 4, 5")]
    part: Option<Part>,
    #[prost(message, optional, tag = "8")]
    metadata_context: Option<Metadata>,
    #[prost(message, optional, tag = "11")]
    protocol_config: Option<ProtocolConfiguration>,
}

#[derive(Oneof)]
enum Part {
    #[prost(message, tag = "2")]
    RequestHeaders(HttpHeaders),
    #[prost(message, tag = "3")]
    ResponseHeaders(HttpHeaders),
    #[prost(message, tag = "4")]
    RequestBody(Chunk),
    #[prost(message, tag = "5")]
    ResponseBody(Chunk),
}

#[derive(Message)]
struct ProtocolConfiguration {
    #[prost(int32, tag = "1")]
    request_body_mode: i32,
    #[prost(int32, tag = "2")]
    response_body_mode: i32,
}

#[derive(Message)]
struct HttpHeaders {
    #[prost(message, optional, tag = "1")]
    headers: Option<HeaderList>,
    #[prost(bool, tag = "3")]
    end_of_stream: bool,
}

#[derive(Message)]
struct HeaderList {
    #[prost(message, repeated, tag = "1")]
    headers: Vec<Header>,
}

/// An `HttpBody` or a `StreamedBodyResponse`, which have the same fields.
#[derive(Message)]
pub(crate) struct Chunk {
    #[prost(bytes = "bytes", tag = "1")]
    pub body: Bytes,
    #[prost(bool, tag = "2")]
    pub end_of_stream: bool,
}

#[derive(Message)]
struct Metadata {
    #[prost(btree_map = "string, message", tag = "1")]
    filter_metadata: BTreeMap<String, Struct>,
}

#[derive(Clone, PartialEq, Message)]
struct Struct {
    #[prost(btree_map = "string, message", tag = "1")]
    fields: BTreeMap<String, Value>,
}

#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(string, optional, tag = "3")]
    text: Option<String>,
    #[prost(message, optional, tag = "5")]
    nested: Option<Struct>,
}

#[derive(Message)]
pub(super) struct ProcessingResponse {
    /// `None` also for the replies that no picker has to give, such as that to trailers.
    #[prost(oneof = "Reply", tags = "1, 2, 3, 4, 7")]
    pub reply: Option<Reply>,
    #[prost(message, optional, tag = "8")]
    dynamic_metadata: Option<Struct>,
}

#[derive(Oneof)]
pub(super) enum Reply {
    #[prost(message, tag = "1")]
    RequestHeaders(PartReply),
    #[prost(message, tag = "2")]
    ResponseHeaders(PartReply),
    #[prost(message, tag = "3")]
    RequestBody(PartReply),
    #[prost(message, tag = "4")]
    ResponseBody(PartReply),
    #[prost(message, tag = "7")]
    Immediate(ImmediateResponse),
}

/// A `HeadersResponse` or a `BodyResponse`.
#[derive(Message)]
pub(super) struct PartReply {
    #[prost(message, optional, tag = "1")]
    response: Option<CommonResponse>,
}

#[derive(Message)]
struct CommonResponse {
    /// Zero is `CONTINUE`. The other value replaces a message as a whole, which this mode does not allow.
    #[prost(int32, tag = "1")]
    status: i32,
    #[prost(message, optional, tag = "2")]
    header_mutation: Option<HeaderMutation>,
    #[prost(message, optional, tag = "3")]
    body_mutation: Option<BodyMutation>,
}

#[derive(Message)]
struct BodyMutation {
    #[prost(message, optional, tag = "3")]
    streamed_response: Option<Chunk>,
}

#[derive(Message)]
pub(crate) struct HeaderMutation {
    #[prost(message, repeated, tag = "1")]
    pub(super) set_headers: Vec<HeaderOption>,
    #[prost(string, repeated, tag = "2")]
    pub(super) remove_headers: Vec<String>,
}

#[derive(Message)]
pub(super) struct HeaderOption {
    #[prost(message, optional, tag = "1")]
    pub header: Option<Header>,
    #[prost(message, optional, tag = "2")]
    pub append: Option<BoolValue>,
    #[prost(int32, tag = "3")]
    pub append_action: i32,
}

#[derive(Message)]
pub(super) struct ImmediateResponse {
    #[prost(message, optional, tag = "1")]
    pub status: Option<HttpStatus>,
    #[prost(message, optional, tag = "2")]
    pub headers: Option<HeaderMutation>,
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
}

/// The pseudo-headers of a request or response, each with its value.
pub(crate) type PseudoHeaders<'a> = &'a [(&'static str, &'a str)];

impl ProcessingResponse {
    /// The list of chosen endpoints, if the metadata has one.
    pub(super) fn destination(&mut self) -> Option<String> {
        let mut about_endpoints = self.dynamic_metadata.take()?.fields.remove(NAMESPACE)?.nested?;
        about_endpoints.fields.remove(DESTINATION)?.text
    }
}

impl PartReply {
    /// The changes in a reply to headers. Returns `None` if the reply asks for anything else.
    pub(super) fn into_changes(self) -> Option<HeaderMutation> {
        let response = self.response.unwrap_or_default();
        (response.status == 0).then(|| response.header_mutation.unwrap_or_default())
    }

    /// The chunk in a reply to a body. Returns `None` if the picker replies as in another mode.
    pub(super) fn into_chunk(self) -> Option<Chunk> {
        self.response?.body_mutation?.streamed_response
    }
}

impl ProcessingRequest {
    fn of(part: Part) -> Self {
        ProcessingRequest { part: Some(part), ..ProcessingRequest::default() }
    }

    /// Heads and chunks are far below the 4 GiB at which the framing fails.
    fn framed(&self) -> Bytes {
        frame(&self.encode_to_vec()).unwrap_or_default()
    }
}

fn http_headers(pseudo: PseudoHeaders<'_>, headers: &HeaderMap, has_body: bool) -> HttpHeaders {
    let pseudo = pseudo.iter().map(|(name, value)| (*name, value.as_bytes()));
    // The pseudo-header `:authority` stands for `Host`.
    let regular = headers.iter().filter(|(name, _)| *name != http::header::HOST);
    let all = pseudo.chain(regular.map(|(name, value)| (name.as_str(), value.as_bytes())));
    let header = |(name, value): (&str, &[u8])| Header {
        key: name.to_owned(),
        value: String::new(),
        raw_value: Bytes::copy_from_slice(value),
    };
    HttpHeaders { headers: Some(HeaderList { headers: all.map(header).collect() }), end_of_stream: !has_body }
}

pub(super) fn request_headers(pseudo: PseudoHeaders<'_>, headers: &HeaderMap, has_body: bool) -> Bytes {
    let mode = FULL_DUPLEX_STREAMED;
    let protocol_config = Some(ProtocolConfiguration { request_body_mode: mode, response_body_mode: mode });
    let part = Part::RequestHeaders(http_headers(pseudo, headers, has_body));
    ProcessingRequest { protocol_config, ..ProcessingRequest::of(part) }.framed()
}

pub(super) fn request_body(body: Bytes, end_of_stream: bool) -> Bytes {
    ProcessingRequest::of(Part::RequestBody(Chunk { body, end_of_stream })).framed()
}

pub(super) fn response_headers(
    served: SocketAddr,
    pseudo: PseudoHeaders<'_>,
    headers: &HeaderMap,
    has_body: bool,
) -> Bytes {
    let fields = BTreeMap::from([(SERVED.to_owned(), Value { text: Some(served.to_string()), nested: None })]);
    let metadata_context = Some(Metadata { filter_metadata: [(NAMESPACE.to_owned(), Struct { fields })].into() });
    let part = Part::ResponseHeaders(http_headers(pseudo, headers, has_body));
    ProcessingRequest { metadata_context, ..ProcessingRequest::of(part) }.framed()
}

pub(super) fn response_body(body: Bytes, end_of_stream: bool) -> Bytes {
    ProcessingRequest::of(Part::ResponseBody(Chunk { body, end_of_stream })).framed()
}
