//! The `directResponse`, `errorPages`, `hideErrors` and `compression` of a RoutePolicy.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue};
use meshgate_core::header_value;
use meshgate_core::intent::BackendRef;
use meshgate_core::snapshot::{CompressionSettings, DirectResponse, ErrorPage, Filter, HiddenErrors, PageContent};

use super::fields;
use crate::translation::check::Checker;
use crate::translation::code;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::route_policy::{self as types, Header, MAX_ERROR_PAGES, MAX_HEADERS, MAX_INLINE};

const CONTENT_TYPE_VALUE: StringConstraints = StringConstraints {
    test: |text| is_media_type(text.split(';').next().unwrap_or_default().trim()) && (pattern::HEADER_VALUE.test)(text),
    max: types::MAX_TEXT,
    allowed: "a media type with optional parameters is allowed, such as text/html; charset=utf-8",
};

pub(super) const MEDIA_TYPE: StringConstraints = StringConstraints {
    test: |text| text == "*" || is_media_type(text),
    max: types::MAX_TEXT,
    allowed: "a media type without parameters or wildcards, such as text/html, or * for all",
};

fn is_media_type(text: &str) -> bool {
    let is_token = |part: &str| !part.is_empty() && !part.contains('*') && (pattern::HEADER_NAME.test)(part);
    text.split_once('/').is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype))
}

pub(super) fn direct_response(item: types::DirectResponse, check: &mut Checker) -> Filter {
    const AT: &str = "spec.directResponse";
    let status = check.number(&format!("{AT}.status"), item.status, types::DIRECT_STATUS);
    let status = status.and_then(|status| u16::try_from(status).ok()).unwrap_or(200);
    if matches!(status, 204 | 205 | 304) && !item.body.is_empty() {
        check.refuse(code::CONFLICT, &format!("{AT}.body"), format!("is not allowed with the status {status}"));
    }
    let mut headers = headers(&format!("{AT}.headers"), &item.headers, check);
    if let Some(i) = item.headers.iter().position(|header| header.name.eq_ignore_ascii_case("content-type")) {
        check.refuse(code::CONFLICT, &format!("{AT}.headers[{i}].name"), "is not allowed here: use contentType");
    }
    let content_type = content(AT, item.content_type.as_deref(), &item.body, check);
    headers.extend(content_type.filter(|_| !item.body.is_empty()).map(|value| (CONTENT_TYPE, value)));
    Filter::DirectResponse(Arc::new(DirectResponse { status, headers, body: item.body }))
}

/// Validates a body, and returns its content type.
fn content(at: &str, content_type: Option<&str>, body: &str, check: &mut Checker) -> Option<HeaderValue> {
    if body.len() > MAX_INLINE {
        let message = format!("is {} bytes; at most {MAX_INLINE} are allowed", body.len());
        check.refuse(code::VALUE, &format!("{at}.body"), message);
    }
    check.optional(&format!("{at}.contentType"), content_type, &CONTENT_TYPE_VALUE);
    header_value::from_text(content_type.unwrap_or("text/plain; charset=utf-8").trim())
}

fn headers(at: &str, items: &[Header], check: &mut Checker) -> Vec<(HeaderName, HeaderValue)> {
    check.count(at, items.len(), 0, MAX_HEADERS);
    let header = |(i, item): (usize, &Header)| {
        let name = fields::writable_header(&format!("{at}[{i}].name"), &item.name, check);
        name.zip(fields::header_value(&format!("{at}[{i}].value"), &item.value, check))
    };
    items.iter().enumerate().filter_map(header).collect()
}

pub(super) fn error_pages(items: Vec<types::ErrorPage>, check: &mut Checker) -> Vec<(ErrorPage, Option<BackendRef>)> {
    check.count("spec.errorPages", items.len(), 0, MAX_ERROR_PAGES);
    items.into_iter().enumerate().map(|(i, item)| error_page(&format!("spec.errorPages[{i}]"), item, check)).collect()
}

fn error_page(at: &str, item: types::ErrorPage, check: &mut Checker) -> (ErrorPage, Option<BackendRef>) {
    let codes = fields::statuses(&format!("{at}.codes"), &item.codes, types::MIN_ERROR_STATUS, check);
    if item.bodies.is_empty() == item.backend_ref.is_none() {
        check.refuse(code::CONFLICT, at, "needs either bodies or backendRef, and not both");
    }
    check.count(&format!("{at}.bodies"), item.bodies.len(), 0, types::MAX_PAGE_BODIES);
    let body = |(i, page): (usize, types::PageBody)| {
        Some((content(&format!("{at}.bodies[{i}]"), page.content_type.as_deref(), &page.body, check)?, page.body))
    };
    let content = PageContent::Inline(item.bodies.into_iter().enumerate().filter_map(body).collect());
    let backend = item.backend_ref.map(|backend| fields::backend(&format!("{at}.backendRef"), backend, check));
    (ErrorPage { codes, intercept: item.intercept_backend, content }, backend)
}

pub(super) fn hidden_errors(item: &types::HiddenErrors, check: &mut Checker) -> HiddenErrors {
    let ranges = fields::statuses("spec.hideErrors.codes", &item.codes, types::MIN_ERROR_STATUS, check);
    let codes = BTreeSet::from_iter(ranges.into_iter().flatten());
    HiddenErrors::new(codes.into_iter().collect(), item.intercept_backend)
}

pub(super) fn compression(item: types::Compression, check: &mut Checker) -> CompressionSettings {
    const AT: &str = "spec.compression";
    let known = types::CODINGS.map(|coding| (coding.name(), coding));
    let codings = item.codings.map(|names| {
        check.count(&format!("{AT}.codings"), names.len(), 1, known.len());
        let coding = |(i, name): (usize, &String)| {
            let field = format!("{AT}.codings[{i}]");
            fields::check_unique(&field, name, names[..i].iter().map(String::as_str), check);
            check.choice(&field, Some(name.as_str()), &known)
        };
        names.iter().enumerate().take(known.len()).filter_map(coding).collect()
    });
    if let Some(types) = &item.types {
        check.count(&format!("{AT}.types"), types.len(), 1, types::MAX_MEDIA_TYPES);
        for (i, name) in types.iter().enumerate() {
            check.text(&format!("{AT}.types[{i}]"), name, &MEDIA_TYPE);
        }
    }
    CompressionSettings {
        enabled: Some(item.enabled.unwrap_or(true)),
        codings,
        min_size: item.min_size.and_then(|size| fields::size(&format!("{AT}.minSize"), &size, check)),
        types: item.types,
    }
}
