//! Encodes and decodes the messages of `tunnel.proto`: stream headers, HTTP heads, trailers, proofs and refusals. HTTP
//! heads are written and read field by field, to avoid allocations and copies for each header.

use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, request};
use meshgate_core::sanitize::{Inspection, UnverifiedProxyHeaders, expects_continue, parse_header_name};
use meshgate_core::snapshot::{AppProtocol, Key, Kind, SnapshotId};
use meshgate_http::relay::Interim;
use meshgate_http::{HeaderCase, RawTarget, ReasonPhrase};
use meshgate_proto::tunnel as wire;
use prost::Message as _;
use prost::encoding::encoded_len_varint;
use rustls_pki_types::CertificateDer;

use self::wire::stream_header::App;
use super::protobuf::{next_field, put_always, put_bytes, put_ip, put_length, put_number};
use crate::{ClientConnection, StreamHeader, StreamPrincipal, StreamRefusal, UpstreamTlsTarget};

/// The values of the option `unverified_proxy_headers` of a request head.
const UNINSPECTED: u64 = 1;
const INSPECTED: u64 = 2;

/// A message or frame that violates the protocol.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Malformed(pub &'static str);

/// Encodes a stream header. `speaker` is the principal's number on this connection.
pub(crate) fn encode_header(header: &StreamHeader, speaker: u32, buffer: &mut BytesMut) {
    let app = match header.app {
        None => App::Unsaid,
        Some(AppProtocol::Http1) => App::Http1,
        Some(AppProtocol::H2c) => App::H2c,
    };
    put_ip(1, header.endpoint.ip(), buffer);
    put_number(2, header.endpoint.port(), buffer);
    put_ip(3, header.client.ip(), buffer);
    put_number(4, header.client.port(), buffer);
    put_number(5, header.chosen_by.epoch, buffer);
    put_number(6, header.chosen_by.rev, buffer);
    put_number(7, app as u32, buffer);
    if let Some(target) = header.secure.as_deref() {
        prost::encoding::message::encode(8, &secure(target), buffer);
    }
    put_number(9, speaker, buffer);
    put_number(10, header.connection.map_or(0, |connection| connection.id.get()), buffer);
}

/// Decodes a stream header and its principal number.
pub(crate) fn decode_header(bytes: Bytes) -> Result<(StreamHeader, u32), Malformed> {
    let [mut endpoint_ip, mut client_ip] = [&[][..]; 2];
    let [mut endpoint_port, mut client_port, mut app, mut speaker] = [0; 4];
    let mut chosen_by = SnapshotId::default();
    let mut secure = None;
    let mut connection = None;
    let mut rest = &bytes[..];
    while let Some((tag, value)) = next_field(&mut rest)? {
        match tag {
            1 => endpoint_ip = value.bytes()?,
            2 => endpoint_port = value.small_number()?,
            3 => client_ip = value.bytes()?,
            4 => client_port = value.small_number()?,
            5 => chosen_by.epoch = value.number()?,
            6 => chosen_by.rev = value.number()?,
            7 => app = value.small_number()?,
            8 => secure = Some(Box::new(secure_target(value.bytes()?)?)),
            9 => speaker = value.small_number()?,
            10 => connection = NonZeroU64::new(value.number()?),
            _ => {}
        }
    }
    let header = StreamHeader {
        app: match App::try_from(app.cast_signed()) {
            Ok(App::Http1) => Some(AppProtocol::Http1),
            Ok(App::H2c) => Some(AppProtocol::H2c),
            Ok(App::Unsaid) | Err(_) => None,
        },
        secure,
        proxied: None,
        endpoint: address(endpoint_ip, endpoint_port)?,
        client: address(client_ip, client_port)?,
        chosen_by,
        speaker: StreamPrincipal::Unsaid,
        connection: connection.map(|id| ClientConnection { id, login: false }),
        carriage: None,
    };
    Ok((header, speaker))
}

/// Proof that the sender may act for a service account on one connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    pub number: u32,
    pub chain: Vec<CertificateDer<'static>>,
    pub signature: Vec<u8>,
}

pub(crate) fn encode_proof(proof: &Proof) -> Vec<u8> {
    let chain = proof.chain.iter().map(|one| Bytes::copy_from_slice(one)).collect();
    wire::Proof { number: proof.number, chain, signature: proof.signature.clone().into() }.encode_to_vec()
}

pub(crate) fn decode_proof(bytes: Bytes) -> Result<Proof, Malformed> {
    let proof = wire::Proof::decode(bytes).map_err(|_| Malformed("invalid workload identity proof"))?;
    let chain = proof.chain.iter().map(|one| CertificateDer::from(one.to_vec())).collect();
    Ok(Proof { number: proof.number, chain, signature: proof.signature.to_vec() })
}

pub(crate) fn encode_proxied(dialled: SocketAddr) -> Vec<u8> {
    wire::Proxied { dialled_ip: ip_bytes(dialled.ip()), dialled_port: u32::from(dialled.port()) }.encode_to_vec()
}

pub(crate) fn decode_proxied(bytes: Bytes) -> Result<SocketAddr, Malformed> {
    let proxied = wire::Proxied::decode(bytes).map_err(|_| Malformed("invalid IP address"))?;
    address(&proxied.dialled_ip, proxied.dialled_port)
}

fn secure(target: &UpstreamTlsTarget) -> wire::Secure {
    wire::Secure {
        namespace: target.service.namespace.as_ref().to_owned(),
        service: target.service.name.as_ref().to_owned(),
        port: u32::from(target.port),
        gateway_namespace: target.gateway.namespace.as_ref().to_owned(),
        gateway: target.gateway.name.as_ref().to_owned(),
    }
}

fn secure_target(bytes: &[u8]) -> Result<UpstreamTlsTarget, Malformed> {
    let message = wire::Secure::decode(bytes).map_err(|_| Malformed("invalid stream header"))?;
    Ok(UpstreamTlsTarget {
        service: Key::new(Kind::Service, &message.namespace, &message.service),
        port: u16::try_from(message.port).map_err(|_| Malformed("a port is out of range"))?,
        gateway: Key::new(Kind::Gateway, &message.gateway_namespace, &message.gateway),
    })
}

fn ip_bytes(ip: IpAddr) -> Bytes {
    match ip {
        IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
        IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
    }
}

fn address(ip: &[u8], port: u32) -> Result<SocketAddr, Malformed> {
    let malformed = Malformed("invalid IP address");
    let port = u16::try_from(port).map_err(|_| Malformed("invalid port"))?;
    let ip = match ip.len() {
        4 => IpAddr::from(<[u8; 4]>::try_from(ip).map_err(|_| malformed)?),
        16 => IpAddr::from(<[u8; 16]>::try_from(ip).map_err(|_| malformed)?),
        _ => return Err(malformed),
    };
    Ok(SocketAddr::new(ip, port))
}

pub(crate) fn encode_request(head: &request::Parts, end: bool, interim: bool, buffer: &mut BytesMut) {
    put_bytes(1, head.method.as_str().as_bytes(), buffer);
    put_bytes(2, head.uri.path_and_query().map_or("", PathAndQuery::as_str).as_bytes(), buffer);
    put_bytes(3, head.uri.authority().map_or("", Authority::as_str).as_bytes(), buffer);
    put_bytes(4, head.uri.scheme_str().unwrap_or_default().as_bytes(), buffer);
    put_fields(5, &head.headers, buffer);
    put_number(6, end, buffer);
    put_number(7, interim, buffer);
    put_bytes(8, head.extensions.get().map_or(&[], RawTarget::as_bytes), buffer);
    if let Some(case) = head.extensions.get::<HeaderCase>() {
        put_always(9, case.as_bytes(), buffer);
    }
    if let Some(mark) = head.extensions.get::<UnverifiedProxyHeaders>() {
        put_number(100, if mark.inspection == Inspection::Nothing { UNINSPECTED } else { INSPECTED }, buffer);
    }
}

/// Decodes a request head, and whether the request has no body. If the sender wants 1xx responses, the request gets an
/// [`Interim`] extension.
pub(crate) fn decode_request(bytes: Bytes) -> Result<(Request<()>, bool), Malformed> {
    let mut request = Request::new(());
    *request.headers_mut() = header_map_for(&bytes);
    let [mut method, mut path, mut authority, mut scheme, mut raw_target] = [&[][..]; 5];
    let (mut rest, mut end, mut interim, mut header_case) = (&bytes[..], false, false, None);
    while let Some((tag, value)) = next_field(&mut rest)? {
        match tag {
            1 => method = value.bytes()?,
            2 => path = value.bytes()?,
            3 => authority = value.bytes()?,
            4 => scheme = value.bytes()?,
            5 => append_field(request.headers_mut(), &bytes, value.bytes()?)?,
            6 => end = value.number()? != 0,
            7 => interim = value.number()? != 0,
            8 => raw_target = value.bytes()?,
            9 => header_case = Some(value.bytes()?),
            100 => {
                let inspection = if value.number()? == INSPECTED { Inspection::Requests } else { Inspection::Nothing };
                request.extensions_mut().insert(UnverifiedProxyHeaders::new(inspection));
            }
            _ => {}
        }
    }
    *request.method_mut() = Method::from_bytes(method).map_err(|_| Malformed("invalid request method"))?;
    *request.uri_mut() = uri(bytes.slice_ref(path), bytes.slice_ref(authority), scheme)?;
    if interim {
        let interim = Interim::default();
        if request.extensions().get::<UnverifiedProxyHeaders>().is_some() {
            interim.keep_end_to_end_headers();
            if expects_continue(request.headers()) {
                interim.relay_continue();
            }
        }
        request.extensions_mut().insert(interim);
    }
    if !raw_target.is_empty() {
        // Policies inspect the URI, so the pod must not get anything else.
        let raw = RawTarget::new(bytes.slice_ref(raw_target)).filter(|raw| raw.spells(request.uri()));
        request.extensions_mut().insert(raw.ok_or(Malformed("the raw target differs from the request URI"))?);
    }
    if let Some(names) = header_case {
        request.extensions_mut().insert(HeaderCase::new(bytes.slice_ref(names)));
    }
    Ok((request, end))
}

fn uri(path: Bytes, authority: Bytes, scheme: &[u8]) -> Result<Uri, Malformed> {
    let malformed = |_| Malformed("invalid request URI");
    let mut parts = http::uri::Parts::default();
    if !path.is_empty() {
        parts.path_and_query = Some(PathAndQuery::from_maybe_shared(path).map_err(malformed)?);
    }
    if !authority.is_empty() {
        parts.authority = Some(Authority::from_maybe_shared(authority).map_err(malformed)?);
    }
    if !scheme.is_empty() {
        parts.scheme = Some(Scheme::try_from(scheme).map_err(malformed)?);
    }
    Uri::from_parts(parts).map_err(|_| Malformed("invalid request URI"))
}

pub(crate) fn encode_response<B>(response: &Response<B>, end: bool, buffer: &mut BytesMut) {
    put_number(1, response.status().as_u16(), buffer);
    put_fields(2, response.headers(), buffer);
    put_number(3, end, buffer);
    put_bytes(4, response.extensions().get().map_or(&[], ReasonPhrase::as_bytes), buffer);
    if let Some(case) = response.extensions().get::<HeaderCase>() {
        put_always(5, case.as_bytes(), buffer);
    }
}

/// Decodes a response head, and whether the response has no body.
pub(crate) fn decode_response(bytes: Bytes) -> Result<(Response<()>, bool), Malformed> {
    let mut response = Response::new(());
    *response.headers_mut() = header_map_for(&bytes);
    let (mut rest, mut status, mut end, mut phrase, mut header_case) = (&bytes[..], 0, false, &[][..], None);
    while let Some((tag, value)) = next_field(&mut rest)? {
        match tag {
            1 => status = value.number()?,
            2 => append_field(response.headers_mut(), &bytes, value.bytes()?)?,
            3 => end = value.number()? != 0,
            4 => phrase = value.bytes()?,
            5 => header_case = Some(value.bytes()?),
            _ => {}
        }
    }
    let status = u16::try_from(status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    *response.status_mut() = status.ok_or(Malformed("invalid response status"))?;
    if let Some(phrase) = ReasonPhrase::new(phrase) {
        response.extensions_mut().insert(phrase);
    }
    if let Some(names) = header_case {
        response.extensions_mut().insert(HeaderCase::new(bytes.slice_ref(names)));
    }
    Ok((response, end))
}

pub(crate) fn encode_trailers(trailers: &HeaderMap, buffer: &mut BytesMut) {
    put_fields(1, trailers, buffer);
}

pub(crate) fn decode_trailers(bytes: Bytes) -> Result<HeaderMap, Malformed> {
    let (mut rest, mut trailers) = (&bytes[..], HeaderMap::new());
    while let Some((tag, value)) = next_field(&mut rest)? {
        if tag == 1 {
            append_field(&mut trailers, &bytes, value.bytes()?)?;
        }
    }
    Ok(trailers)
}

pub(crate) fn encode_refusal(refusal: StreamRefusal) -> Vec<u8> {
    use wire::refused::Reason;
    let reason = match refusal {
        StreamRefusal::NotHere => Reason::NotHere,
        StreamRefusal::Terminating => Reason::Terminating,
        StreamRefusal::Denied => Reason::Denied,
        StreamRefusal::Overloaded => Reason::Overloaded,
        StreamRefusal::Draining => Reason::Draining,
        StreamRefusal::TlsFailed => Reason::TlsFailed,
    };
    wire::Refused { reason: reason.into() }.encode_to_vec()
}

/// Decodes a refusal. An unknown reason, from a newer version, is read as [`StreamRefusal::NotHere`].
pub(crate) fn decode_refusal(bytes: Bytes) -> Result<StreamRefusal, Malformed> {
    use wire::refused::Reason;
    let refused = wire::Refused::decode(bytes).map_err(|_| Malformed("invalid refusal"))?;
    Ok(match refused.reason() {
        Reason::Terminating => StreamRefusal::Terminating,
        Reason::Denied => StreamRefusal::Denied,
        Reason::Overloaded => StreamRefusal::Overloaded,
        Reason::Draining => StreamRefusal::Draining,
        Reason::TlsFailed => StreamRefusal::TlsFailed,
        Reason::NotHere | Reason::Unspecified => StreamRefusal::NotHere,
    })
}

fn put_fields(tag: u32, headers: &HeaderMap, buffer: &mut BytesMut) {
    for (name, value) in headers {
        let (name, value) = (name.as_str().as_bytes(), value.as_bytes());
        let length = |bytes: &[u8]| 1 + encoded_len_varint(bytes.len() as u64) + bytes.len();
        put_length(tag, length(name) + length(value), buffer);
        put_always(1, name, buffer);
        put_always(2, value, buffer);
    }
}

/// A map with room for the headers that a head of this length usually has.
fn header_map_for(head: &[u8]) -> HeaderMap {
    HeaderMap::with_capacity((head.len() / 24).clamp(4, 48))
}

/// Adds a `Field` message, which is a part of `head`. The value shares its memory.
fn append_field(headers: &mut HeaderMap, head: &Bytes, mut field: &[u8]) -> Result<(), Malformed> {
    if headers.len() >= MAX_FIELDS {
        return Err(Malformed("too many headers"));
    }
    let [mut name, mut value] = [&[][..]; 2];
    while let Some((tag, part)) = next_field(&mut field)? {
        match tag {
            1 => name = part.bytes()?,
            2 => value = part.bytes()?,
            _ => {}
        }
    }
    let name = parse_header_name(name).ok_or(Malformed("invalid header name"))?;
    headers.append(
        name,
        HeaderValue::from_maybe_shared(head.slice_ref(value)).map_err(|_| Malformed("invalid header value"))?,
    );
    Ok(())
}

/// Maximum number of headers or trailers in one message.
const MAX_FIELDS: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_survive_the_way_through_bytes() {
        let request = Request::builder()
            .method("PATCH")
            .uri("http://shop.example:8080/a%2fb?x=1")
            .header("b", "1")
            .header("a", "")
            .header("b", HeaderValue::from_bytes(b"\xff2").unwrap())
            .body(())
            .unwrap();
        let (parts, ()) = request.into_parts();
        let mut buffer = BytesMut::new();
        encode_request(&parts, true, false, &mut buffer);
        let (read, end) = decode_request(buffer.freeze()).unwrap();
        assert!(end);
        assert_eq!((read.method(), read.uri(), read.headers()), (&parts.method, &parts.uri, &parts.headers));

        let response = Response::builder().status(599).header("x", "y").body(()).unwrap();
        let mut buffer = BytesMut::new();
        encode_response(&response, false, &mut buffer);
        let (read, end) = decode_response(buffer.freeze()).unwrap();
        assert!(!end);
        assert_eq!((read.status(), read.headers()), (response.status(), response.headers()));
    }

    #[test]
    fn stream_headers_survive_the_way_through_bytes() {
        let cases = [
            ("10.0.0.1:80", "[fe80::1]:65535", None),
            ("[::1]:1", "1.2.3.4:0", Some(AppProtocol::Http1)),
            ("[::1]:1", "1.2.3.4:0", Some(AppProtocol::H2c)),
        ];
        let secure = |app: AppProtocol| UpstreamTlsTarget {
            service: Key::new(Kind::Service, "shop", "cart"),
            port: if app == AppProtocol::H2c { 443 } else { 1 },
            gateway: Key::new(Kind::Gateway, "", "class"),
        };
        for (endpoint, client, app) in cases {
            let header = StreamHeader {
                endpoint: endpoint.parse().unwrap(),
                client: client.parse().unwrap(),
                chosen_by: SnapshotId { epoch: 3, rev: u64::MAX },
                app,
                secure: app.map(|app| Box::new(secure(app))),
                proxied: None,
                speaker: StreamPrincipal::Unsaid,
                connection: app.map(|_| ClientConnection { id: NonZeroU64::MAX, login: false }),
                carriage: None,
            };
            let mut buffer = BytesMut::new();
            encode_header(&header, 7, &mut buffer);
            assert_eq!(decode_header(buffer.freeze()).unwrap(), (header.clone(), 7));
            assert_eq!(decode_proxied(encode_proxied(header.client).into()).unwrap(), header.client);
        }
    }

    #[test]
    fn frames_of_version_1_are_understood() {
        use crate::golden::frozen;
        let read = |name: &str, now: &[u8]| Bytes::from(frozen("tunnel", name, now));
        let header = StreamHeader {
            endpoint: "10.0.0.1:80".parse().unwrap(),
            client: "[fe80::1]:65535".parse().unwrap(),
            chosen_by: SnapshotId { epoch: 3, rev: 70 },
            app: Some(AppProtocol::H2c),
            secure: Some(Box::new(UpstreamTlsTarget {
                service: Key::new(Kind::Service, "shop", "cart"),
                port: 443,
                gateway: Key::new(Kind::Gateway, "shop", "web"),
            })),
            proxied: None,
            speaker: StreamPrincipal::Unsaid,
            connection: None,
            carriage: None,
        };
        let mut now = BytesMut::new();
        encode_header(&header, 0, &mut now);
        assert_eq!(decode_header(read("open", &now)).unwrap(), (header, 0));
        let proof = Proof { number: 2, chain: vec![CertificateDer::from(vec![1, 2])], signature: vec![3] };
        assert_eq!(decode_proof(read("proof", &encode_proof(&proof))).unwrap(), proof);

        let request = Request::post("http://shop.example:8080/a?x=1").header("a", "1").body(()).unwrap();
        let (parts, ()) = request.into_parts();
        let mut now = BytesMut::new();
        encode_request(&parts, true, true, &mut now);
        let (request, end) = decode_request(read("request", &now)).unwrap();
        assert!(end && request.extensions().get::<Interim>().is_some());
        assert_eq!((request.method(), request.uri(), request.headers()), (&parts.method, &parts.uri, &parts.headers));

        let mut now = BytesMut::new();
        encode_response(&Response::builder().status(503).header("a", "1").body(()).unwrap(), false, &mut now);
        let (response, end) = decode_response(read("response", &now)).unwrap();
        assert_eq!((response.status().as_u16(), response.headers(), end), (503, &parts.headers, false));

        let mut now = BytesMut::new();
        encode_trailers(&parts.headers, &mut now);
        assert_eq!(decode_trailers(read("trailers", &now)).unwrap(), parts.headers);
        use StreamRefusal::*;
        for refusal in [NotHere, Terminating, Denied, Overloaded, Draining] {
            let name = format!("refused-{refusal:?}");
            assert_eq!(decode_refusal(read(&name, &encode_refusal(refusal))).unwrap(), refusal);
        }
    }

    #[test]
    fn a_raw_target_cannot_name_another_path() {
        for (raw, is_valid) in [("/%70ublic", true), ("/admin", false), ("/public HTTP/1.1\r\n", false)] {
            let (method, path) = ("GET".into(), "/public".into());
            let head = wire::RequestHead { method, path, raw_target: raw.into(), ..Default::default() };
            assert_eq!(decode_request(head.encode_to_vec().into()).is_ok(), is_valid, "{raw:?}");
        }
    }

    #[test]
    fn a_head_with_a_bad_part_is_refused() {
        for (name, value) in [("a b", "x"), ("a", "x\ny"), ("", "x")] {
            let field = wire::Field { name: name.into(), value: value.into() };
            let head = wire::RequestHead {
                method: "GET".into(),
                path: "/".into(),
                headers: vec![field],
                ..Default::default()
            };
            assert!(decode_request(head.encode_to_vec().into()).is_err(), "{name:?}");
        }
    }
}
