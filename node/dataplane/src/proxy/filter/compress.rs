//! Compresses responses with gzip, Brotli or zstd.

use std::cmp::Reverse;

use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_body::Body as _;
use meshgate_core::filter::weaken_etag;
use meshgate_core::snapshot::Compression;

use super::request::FilteredRequest;
use crate::proxy::exchange::compressor::Compressor;
use crate::proxy::exchange::response_body::{Coder, ResponseBody};
use crate::proxy::reason::DIRECT_RESPONSE;

/// Checksums of the uncompressed bytes.
const DIGESTS: [&str; 4] = ["content-digest", "repr-digest", "digest", "content-md5"];

pub(super) fn apply<'a>(config: &'a Compression, request: &mut FilteredRequest<'a>) {
    // Read now: a later filter may remove `Accept-Encoding`, so that the pod's response can be edited.
    let has_body = request.parts.method != Method::HEAD;
    let quality = config.codings.iter().map(|settings| settings.coding.quality(&request.parts.headers));
    let qualities: Vec<u16> = if has_body { quality.collect() } else { Vec::new() };
    let validators = request.parts.headers.get(IF_NONE_MATCH).cloned();
    request.hooks.on_encoding(move |response| match response.status() {
        StatusCode::NOT_MODIFIED => describe_stored(config, validators.as_ref(), response.headers_mut()),
        _ => compress(config, &qualities, response),
    });
}

/// Gives a 304 the `Vary` and the `ETag` of the 200 that the client has (RFC 9110 15.4.5). It may not say its type.
fn describe_stored(config: &Compression, validators: Option<&HeaderValue>, headers: &mut HeaderMap) {
    let may_be_compressed = if headers.contains_key(CONTENT_TYPE) {
        config.suitable(StatusCode::OK, headers, None).next().is_some()
    } else {
        !config.codings.is_empty()
    };
    if !may_be_compressed {
        return;
    }
    add_vary(headers);
    let weak = headers.get(ETAG).and_then(|tag| Some(format!("W/{}", tag.to_str().ok()?)));
    if weak.zip(validators.and_then(|list| list.to_str().ok())).is_some_and(|(weak, list)| list.contains(&weak)) {
        weaken_etag(headers);
    }
}

/// `qualities` says how much the client wants each coding.
fn compress(config: &Compression, qualities: &[u16], response: &mut Response<ResponseBody>) {
    if response.body().local_reason() != Some(DIRECT_RESPONSE) && response.body_mut().local_text().is_some() {
        return;
    }
    let declared = meshgate_http::declared_length(response.headers());
    let length = declared.or(response.body().size_hint().exact());
    let suitable = config.suitable(response.status(), response.headers(), length);
    let ranked = suitable.map(|(index, it)| (qualities.get(index).copied().unwrap_or(0), it.coding, it.level));
    let Some((quality, coding, level)) = ranked.min_by_key(|(quality, ..)| Reverse(*quality)) else { return };
    add_vary(response.headers_mut());
    if quality == 0 || response.body().is_end_stream() {
        return;
    }
    let Some(compressor) = Compressor::new(coding, level, length) else { return };
    let headers = response.headers_mut();
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    for name in DIGESTS {
        headers.remove(name);
    }
    weaken_etag(headers);
    response.body_mut().recode(Coder::Compress(compressor));
}

fn add_vary(headers: &mut HeaderMap) {
    let covers = |name: &[u8]| name == b"*" || name.eq_ignore_ascii_case(b"accept-encoding");
    let names = headers.get_all(VARY).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    if !names.map(<[u8]>::trim_ascii).any(covers) {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}
