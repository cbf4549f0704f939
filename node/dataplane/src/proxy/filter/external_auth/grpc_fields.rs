//! The fields of `ext_authz` that the released messages lack.
//!
//! Each message here has the position of a released one. Protobuf merges the two when one follows the other, and both can
//! be decoded from the same bytes.

use prost::Message;

/// A `CheckRequest`.
#[derive(Message)]
pub(super) struct CheckRequest {
    #[prost(message, optional, tag = "1")]
    attributes: Option<Attributes>,
}

#[derive(Message)]
struct Attributes {
    #[prost(message, optional, tag = "1")]
    source: Option<Peer>,
    #[prost(message, optional, tag = "4")]
    request: Option<Request>,
}

#[derive(Message)]
struct Peer {
    #[prost(string, tag = "4")]
    principal: String,
}

#[derive(Message)]
struct Request {
    #[prost(message, optional, tag = "2")]
    http: Option<HttpRequest>,
}

#[derive(Message)]
struct HttpRequest {
    #[prost(string, tag = "1")]
    id: String,
}

impl CheckRequest {
    pub(super) fn new(principal: String, id: String) -> Self {
        let request = Some(Request { http: Some(HttpRequest { id }) });
        CheckRequest { attributes: Some(Attributes { source: Some(Peer { principal }), request }) }
    }
}

/// A `CheckResponse`.
#[derive(Message)]
pub(super) struct CheckResponse {
    #[prost(message, optional, tag = "3")]
    pub ok_response: Option<OkResponse>,
}

/// Its lists of headers have the same length as those of the released message.
#[derive(Message)]
pub(super) struct OkResponse {
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<HeaderOption>,
    #[prost(message, repeated, tag = "6")]
    pub response_headers_to_add: Vec<HeaderOption>,
    #[prost(message, repeated, tag = "7")]
    pub query_parameters_to_set: Vec<QueryParameter>,
}

#[derive(Message)]
pub(super) struct HeaderOption {
    #[prost(int32, tag = "3")]
    pub append_action: i32,
}

#[derive(Message)]
pub(super) struct QueryParameter {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}
