//! Translates the filters of rules, backends and listeners.

use std::collections::HashSet;

use meshgate_core::intent;
use meshgate_core::object::ObjectKind;
use meshgate_core::snapshot::{Filter, HeaderModifier, PathRewrite, Redirect, Rewrite};

use super::check::{Checker, check_group_kind, quote};
use super::cors::cors;
use super::external_auth::external_auth;
use super::mirror::mirror;
use super::{code, pattern};
use crate::types::{
    FilterType, HeaderFilter, HttpHeader, HttpRouteFilter, ListenerFilter, ListenerFilters, LocalReference,
    PathModifier, PathModifierType, RedirectFilter, RewriteFilter,
};

/// Headers that control framing or routing. Header modifiers never change them (see
/// `meshgate_core::filter::modify_headers`).
const FRAMING: [&str; 7] = ["Connection", "Content-Length", "Host", "TE", "Trailer", "Transfer-Encoding", "Upgrade"];

/// The field path of the rule or backend that owns a filter list, relative to the object and to the rule.
pub(super) struct FilterOwner<'a> {
    /// `spec.rules[0]` or `spec.rules[0].backendRefs[1]`.
    pub(super) at: &'a str,
    /// Empty, or `backendRefs[1].`.
    pub(super) within_rule: &'a str,
}

/// Translates filters in order. Unsupported ones are added to `unsupported`.
pub(super) fn filters(
    place: &FilterOwner<'_>,
    filters: Vec<HttpRouteFilter>,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> Vec<intent::Filter> {
    let list = format!("{}.filters", place.at);
    check.count(&list, filters.len(), 0, 16);
    check_combination(&list, &filters, check);
    let mut out = Vec::with_capacity(filters.len());
    for (i, item) in filters.into_iter().enumerate() {
        let mut note =
            |field: &str, value| unsupported.push((format!("{}filters[{i}].{field}", place.within_rule), value));
        match filter(&format!("{list}[{i}]"), i, item, check) {
            Ok(Some(intent::Filter::Policy { .. })) if !place.within_rule.is_empty() => {
                note("extensionRef", "a RoutePolicy on a backendRef".to_owned());
            }
            Ok(filter) => out.extend(filter),
            Err((field, value)) => note(&field, value),
        }
    }
    out
}

/// Translates the filters of the listener at `at`. Unsupported ones are added to `unsupported`.
pub(super) fn listener_filters(
    at: &str,
    filters: ListenerFilters,
    unsupported: &mut Vec<(String, String)>,
    check: &mut Checker,
) -> Vec<intent::Filter> {
    check.count(&format!("{at}.filters.requests"), filters.requests.len(), 0, 16);
    let mut out = Vec::with_capacity(filters.requests.len());
    for (i, ListenerFilter { kind, extension_ref, external_auth }) in filters.requests.into_iter().enumerate() {
        let within = format!(".filters.requests[{i}]");
        let translated = match kind {
            None | Some(FilterType::ExternalAuth | FilterType::ExtensionRef) => {
                let item = HttpRouteFilter {
                    kind,
                    extension: extension_ref,
                    auth: external_auth,
                    ..HttpRouteFilter::default()
                };
                filter(&format!("{at}{within}"), i, item, check)
            }
            Some(other) => Err(("type".to_owned(), other.as_str().to_owned())),
        };
        match translated {
            Ok(filter) => out.extend(filter),
            Err((field, value)) => {
                unsupported.push((format!("{within}.{field}"), format!("{value} is not supported here; remove it")));
            }
        }
    }
    out
}

/// Translates one filter; `None` if it has no type. An error is an unsupported setting: its field in the filter, and its
/// value.
fn filter(
    at: &str,
    index: usize,
    item: HttpRouteFilter,
    check: &mut Checker,
) -> Result<Option<intent::Filter>, (String, String)> {
    let Some(kind) = item.kind.clone() else {
        let message = format!("is required: one of {}", FilterType::KNOWN.join(", "));
        check.refuse(code::REQUIRED, &format!("{at}.type"), message);
        return Ok(None);
    };
    check_members(at, &kind, &item, check);
    let plain = intent::Filter::Plain;
    Ok(Some(match kind {
        FilterType::RequestHeaderModifier => {
            let modifier = item.request_header_modifier.unwrap_or_default();
            plain(Filter::RequestHeaders(headers(&format!("{at}.requestHeaderModifier"), modifier, check)))
        }
        FilterType::ResponseHeaderModifier => {
            let modifier = item.response_header_modifier.unwrap_or_default();
            plain(Filter::ResponseHeaders(headers(&format!("{at}.responseHeaderModifier"), modifier, check)))
        }
        FilterType::RequestRedirect => {
            let filter = item.request_redirect.unwrap_or_default();
            plain(Filter::Redirect(redirect(&format!("{at}.requestRedirect"), filter, check)))
        }
        FilterType::URLRewrite => {
            plain(Filter::Rewrite(rewrite(&format!("{at}.urlRewrite"), item.url_rewrite.unwrap_or_default(), check)))
        }
        FilterType::RequestMirror => {
            mirror(&format!("{at}.requestMirror"), index, item.request_mirror.unwrap_or_default(), check)
        }
        FilterType::CORS => plain(Filter::Cors(cors(&format!("{at}.cors"), item.cors.unwrap_or_default(), check))),
        FilterType::ExternalAuth => {
            let Some(filter) = item.auth else { return Ok(None) };
            external_auth(&format!("{at}.externalAuth"), index, filter, check)
                .map_err(|(field, value)| (format!("externalAuth.{field}"), value))?
        }
        FilterType::ExtensionRef => {
            let Some(reference) = item.extension else { return Ok(None) };
            extension(&format!("{at}.extensionRef"), index, reference, check)?
        }
        FilterType::Unsupported(other) => return Err(("type".to_owned(), other)),
    }))
}

fn extension(
    at: &str,
    index: usize,
    LocalReference { group, kind, name }: LocalReference,
    check: &mut Checker,
) -> Result<intent::Filter, (String, String)> {
    check_group_kind(at, &group, &kind, check);
    check.text(&format!("{at}.name"), &name, &pattern::OBJECT_NAME);
    let policy = ObjectKind::RoutePolicy;
    if group == policy.group() && kind == policy.name() {
        return Ok(intent::Filter::Policy { index, name });
    }
    let value = format!("{} of the group {} (not a RoutePolicy of {})", quote(&kind), quote(&group), policy.group());
    Err(("extensionRef".to_owned(), value))
}

fn check_combination(list: &str, filters: &[HttpRouteFilter], check: &mut Checker) {
    let count = |kind: &FilterType| filters.iter().filter(|item| item.kind.as_ref() == Some(kind)).count();
    if count(&FilterType::RequestRedirect) > 0 && count(&FilterType::URLRewrite) > 0 {
        let message = "either RequestRedirect or URLRewrite is allowed, not both";
        check.refuse(code::CONFLICT, list, message);
    }
    let single = [
        FilterType::RequestHeaderModifier,
        FilterType::ResponseHeaderModifier,
        FilterType::RequestRedirect,
        FilterType::URLRewrite,
        FilterType::CORS,
    ];
    for kind in single.iter().filter(|kind| count(kind) > 1) {
        check.refuse(code::CONFLICT, list, format!("{} occurs more than once: one is allowed", kind.as_str()));
    }
}

/// Checks that the field for the filter's type is set, and no field of another type.
fn check_members(at: &str, kind: &FilterType, item: &HttpRouteFilter, check: &mut Checker) {
    let members = [
        (FilterType::RequestHeaderModifier, "requestHeaderModifier", item.request_header_modifier.is_some()),
        (FilterType::ResponseHeaderModifier, "responseHeaderModifier", item.response_header_modifier.is_some()),
        (FilterType::RequestMirror, "requestMirror", item.request_mirror.is_some()),
        (FilterType::RequestRedirect, "requestRedirect", item.request_redirect.is_some()),
        (FilterType::URLRewrite, "urlRewrite", item.url_rewrite.is_some()),
        (FilterType::ExtensionRef, "extensionRef", item.extension.is_some()),
        (FilterType::CORS, "cors", item.cors.is_some()),
        (FilterType::ExternalAuth, "externalAuth", item.auth.is_some()),
    ];
    for (owner, field, present) in members {
        if owner == *kind && !present {
            let message = format!("is required for the filter type {}", kind.as_str());
            check.refuse(code::REQUIRED, &format!("{at}.{field}"), message);
        } else if owner != *kind && present {
            let message = format!("is not allowed for the filter type {}", kind.as_str());
            check.refuse(code::CONFLICT, &format!("{at}.{field}"), message);
        }
    }
}

fn headers(at: &str, filter: HeaderFilter, check: &mut Checker) -> HeaderModifier {
    check.count(&format!("{at}.remove"), filter.remove.len(), 0, 16);
    let mut removed = HashSet::new();
    for (i, name) in filter.remove.iter().enumerate() {
        if !removed.insert(name) {
            check.refuse(code::CONFLICT, &format!("{at}.remove[{i}]"), format!("{} occurs twice", quote(name)));
        }
    }
    let set = filter.set.iter().enumerate().map(|(i, header)| (format!("{at}.set[{i}].name"), &header.name));
    let add = filter.add.iter().enumerate().map(|(i, header)| (format!("{at}.add[{i}].name"), &header.name));
    let remove = filter.remove.iter().enumerate().map(|(i, name)| (format!("{at}.remove[{i}]"), name));
    for (field, name) in set.chain(add).chain(remove) {
        if FRAMING.iter().any(|framing| name.eq_ignore_ascii_case(framing)) {
            let message =
                format!("{} is ignored: meshgate manages this header (use URLRewrite to change the host)", quote(name));
            check.warn(code::UNSUPPORTED, &field, message);
        }
    }
    HeaderModifier {
        set: pairs(&format!("{at}.set"), filter.set, check),
        add: pairs(&format!("{at}.add"), filter.add, check),
        remove: filter.remove,
    }
}

fn pairs(at: &str, headers: Vec<HttpHeader>, check: &mut Checker) -> Vec<(String, String)> {
    check.count(at, headers.len(), 0, 16);
    let mut names = HashSet::new();
    for (i, header) in headers.iter().enumerate() {
        check.text(&format!("{at}[{i}].name"), &header.name, &pattern::HEADER_NAME);
        check.text(&format!("{at}[{i}].value"), &header.value, &pattern::HEADER_VALUE);
        if !names.insert(&header.name) {
            let message = format!("{} occurs twice: names must be unique", quote(&header.name));
            check.refuse(code::CONFLICT, &format!("{at}[{i}].name"), message);
        }
    }
    headers.into_iter().map(|header| (header.name, header.value)).collect()
}

fn redirect(at: &str, filter: RedirectFilter, check: &mut Checker) -> Redirect {
    if let Some(scheme) = filter.scheme.as_deref().filter(|scheme| !matches!(*scheme, "http" | "https")) {
        check.unknown_value(&format!("{at}.scheme"), scheme, &["http", "https"]);
    }
    check.optional(&format!("{at}.hostname"), filter.hostname.as_deref(), &pattern::PRECISE_HOSTNAME);
    let status = filter.status_code.unwrap_or(302);
    if !matches!(status, 301 | 302 | 303 | 307 | 308) {
        check.unknown_value(&format!("{at}.statusCode"), &status.to_string(), &["301", "302", "303", "307", "308"]);
    }
    Redirect {
        scheme: filter.scheme,
        hostname: filter.hostname,
        path: filter.path.and_then(|item| path(&format!("{at}.path"), item, check)),
        port: filter.port.map(|port| check.port(&format!("{at}.port"), port)),
        status: u16::try_from(status).unwrap_or(302),
        location: None,
        unless_tls: false,
    }
}

fn rewrite(at: &str, filter: RewriteFilter, check: &mut Checker) -> Rewrite {
    check.optional(&format!("{at}.hostname"), filter.hostname.as_deref(), &pattern::PRECISE_HOSTNAME);
    let path = filter.path.and_then(|item| path(&format!("{at}.path"), item, check));
    Rewrite { hostname: filter.hostname, path }
}

fn path(at: &str, item: PathModifier, check: &mut Checker) -> Option<PathRewrite> {
    let Some(kind) = item.kind else {
        let message = format!("is required: one of {}", PathModifierType::KNOWN.join(", "));
        check.refuse(code::REQUIRED, &format!("{at}.type"), message);
        return None;
    };
    let (wanted, unwanted, value, other) = match &kind {
        PathModifierType::ReplaceFullPath => {
            ("replaceFullPath", "replacePrefixMatch", item.replace_full_path, item.replace_prefix_match)
        }
        PathModifierType::ReplacePrefixMatch => {
            ("replacePrefixMatch", "replaceFullPath", item.replace_prefix_match, item.replace_full_path)
        }
        PathModifierType::Unsupported(other) => {
            check.unknown_value(&format!("{at}.type"), other, PathModifierType::KNOWN);
            return None;
        }
    };
    if other.is_some() {
        let message = format!("is not allowed with type: {}", kind.as_str());
        check.refuse(code::CONFLICT, &format!("{at}.{unwanted}"), message);
    }
    let field = format!("{at}.{wanted}");
    let Some(value) = value else {
        check.refuse(code::REQUIRED, &field, format!("is required with type: {}", kind.as_str()));
        return None;
    };
    if value.chars().count() > 1024 {
        check.refuse(code::VALUE, &field, "is too long: at most 1024 characters are allowed");
    }
    Some(match kind {
        PathModifierType::ReplaceFullPath => PathRewrite::Full(value),
        _ => PathRewrite::Prefix(value),
    })
}
