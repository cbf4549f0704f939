//! The fields of a RoutePolicy that change URLs, headers and bodies.

use http::header::HOST;
use http::{HeaderName, HeaderValue};
use meshgate_core::object::{ObjectKind, RoutePolicy};
use meshgate_core::resource::PolicySettings;
use meshgate_core::route_regex::{RegexCache, RegexContext};
use meshgate_core::sanitize::LARGEST_HEAD;
use meshgate_core::snapshot::{BodyChanges, HeaderTemplate, TextReplacement, UrlChange};
use meshgate_core::template::{Template, Variable};
use serde_json::Value;

use super::fields;
use super::responses::MEDIA_TYPE;
use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::pattern::StringConstraints;
use crate::types::route_policy::{self as types, MAX_HEADERS, TemplatedHeader};

const REQUEST_HEADERS: &str = "spec.requestHeaders";

const REGEX: StringConstraints =
    StringConstraints { test: fields::is_plain_text, max: types::MAX_PATH, allowed: "a regular expression is allowed" };

const NEW_PATH: StringConstraints = StringConstraints {
    test: |text| is_url_text(text) && text.starts_with(['/', '$']) && !text.starts_with("//") && !text.contains('#'),
    max: types::MAX_URL,
    allowed: "a path with an optional query is allowed, such as /v2/$1",
};

const LOCATION: StringConstraints = StringConstraints {
    test: |text| is_url_text(text) && ["https://", "http://", "$scheme://", "/"].iter().any(|it| text.starts_with(it)),
    max: types::MAX_URL,
    allowed: "a path, or a URL that starts with https://, http:// or $scheme://, is allowed",
};

fn is_url_text(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

pub(super) fn rewrite(item: types::Rewrite, check: &mut Checker) -> UrlChange {
    check.text("spec.rewrite.to", &item.to, &NEW_PATH);
    let mut change = url_change("spec.rewrite", item.regex, item.to, check);
    change.drops_query = item.keep_query == Some(false);
    change
}

/// Rejects a `rewrite` for Ingresses.
pub(super) fn check_targets(policy: &RoutePolicy, check: &mut Checker) {
    let has_ingress = policy.targets.iter().any(|it| it.kind == ObjectKind::Ingress.name())
        || policy.selectors.iter().any(|it| it.kind == ObjectKind::Ingress);
    if has_ingress && policy.settings.rewrite.is_some() {
        check.refuse(code::CONFLICT, "spec.rewrite", "does not apply to an Ingress; use its rewrite-target annotation");
    }
}

pub(super) fn redirect(item: types::Redirect, check: &mut Checker) -> UrlChange {
    check.text("spec.redirect.to", &item.to, &LOCATION);
    let includes_query = |it: &Variable| matches!(it, Variable::RequestUri | Variable::EscapedRequestUri);
    let has_query = Template::parse(&item.to).is_ok_and(|to| to.variables().any(includes_query));
    let keeps_query = item.keep_query.unwrap_or(!has_query);
    if keeps_query && item.to.contains('#') {
        check.refuse(code::CONFLICT, "spec.redirect.to", "has a fragment, so keepQuery must be false");
    }
    let status = redirect_status("spec.redirect.statusCode", item.status_code.unwrap_or(302), check);
    let mut change = url_change("spec.redirect", item.regex, item.to, check);
    change.drops_query = !keeps_query;
    change.status = status;
    change
}

fn redirect_status(field: &str, status: i64, check: &mut Checker) -> Option<u16> {
    if !matches!(status, 301..=303 | 307 | 308) {
        check.refuse(code::VALUE, field, "must be 301, 302, 303, 307 or 308");
    }
    u16::try_from(status).ok()
}

pub(super) fn add_https(item: types::Https, settings: &mut PolicySettings, check: &mut Checker) {
    const HSTS: StringConstraints = StringConstraints {
        test: |text| {
            let is_max_age = |directive: &str| {
                let seconds = directive.trim().to_ascii_lowercase().strip_prefix("max-age=").map(str::to_owned);
                seconds.is_some_and(|seconds| seconds.trim_matches('"').parse::<u64>().is_ok())
            };
            text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') && text.split(';').any(is_max_age)
        },
        max: types::MAX_TEXT,
        allowed: "browsers need max-age in seconds, as in max-age=31536000; includeSubDomains",
    };
    settings.https_redirect = check.choice("spec.https.redirect", item.redirect.as_deref(), &types::HTTPS_REDIRECTS);
    settings.https_redirect_status =
        item.redirect_status_code.and_then(|status| redirect_status("spec.https.redirectStatusCode", status, check));
    settings.hsts = item.strict_transport_security.map(|value| value.trim().to_owned());
    check.optional("spec.https.strictTransportSecurity", settings.hsts.as_deref().filter(|it| !it.is_empty()), &HSTS);
}

fn url_change(at: &str, regex: Option<String>, to: String, check: &mut Checker) -> UrlChange {
    let groups = regex.as_deref().and_then(|regex| path_regex(&format!("{at}.regex"), regex, check));
    let field = format!("{at}.to");
    let is_known =
        |it: &Variable| !matches!(it, Variable::Custom(_) | Variable::ResponseHeader(_) | Variable::Group(0));
    let parsed = template(&field, &to, |template| template.variables().all(is_known), check);
    let is_missing = |number: u8| groups.is_some_and(|groups| usize::from(number) > groups);
    let missing = parsed.iter().flat_map(Template::variables).find_map(|variable| match variable {
        Variable::Group(number) if is_missing(*number) => Some(number),
        _ => None,
    });
    if let Some(number) = missing {
        check.refuse(code::VALUE, &field, format!("has ${number}, but the regex has no such group"));
    }
    if to.contains('\\') {
        check.refuse(code::VALUE, &field, "has a backslash; write a group as $1");
    }
    let mut change = UrlChange::default();
    change.regex = regex;
    change.to = to;
    change
}

/// Returns the number of its groups, if it is valid.
fn path_regex(field: &str, regex: &str, check: &mut Checker) -> Option<usize> {
    check.text(field, regex, &REGEX);
    if regex.starts_with("^http") {
        check.refuse(code::VALUE, field, "never matches: it is searched in the path, which has no scheme or host");
    }
    let compiled = RegexCache::default().compile(regex, RegexContext::Search);
    let refuse = |problem| check.refuse(code::VALUE, field, format!("is not a valid regular expression: {problem}"));
    compiled.map(|regex| regex.group_count()).map_err(refuse).ok()
}

fn template(
    field: &str,
    text: &str,
    is_supported: impl Fn(&Template) -> bool,
    check: &mut Checker,
) -> Option<Template> {
    let problem = match Template::parse(text) {
        Ok(template) if is_supported(&template) => return Some(template),
        Ok(_) => "it has an unknown variable; for a dollar sign, write ${literal_dollar}".to_owned(),
        Err(problem) => problem,
    };
    check.refuse(code::VALUE, field, format!("{} is not allowed: {problem}", quote(text)));
    None
}

/// What a policy does to one header.
pub(super) enum HeaderChange {
    Fixed(HeaderValue),
    Template(Template),
    Removed,
}

impl HeaderChange {
    pub(super) fn into_template(self) -> Template {
        match self {
            HeaderChange::Fixed(value) => Template::literal(&String::from_utf8_lossy(value.as_bytes())),
            HeaderChange::Template(template) => template,
            HeaderChange::Removed => Template::default(),
        }
    }
}

pub(super) fn set_headers(at: &str, items: &[TemplatedHeader], check: &mut Checker) -> Vec<(HeaderName, HeaderChange)> {
    check.count(at, items.len(), 0, MAX_HEADERS);
    let header = |(i, item): (usize, &TemplatedHeader)| {
        let is_host = at.starts_with(REQUEST_HEADERS) && item.name.eq_ignore_ascii_case("host");
        let name = match &item.value {
            Some(host) if is_host => {
                check.text(&format!("{at}[{i}].value"), host, &fields::HOST);
                Some(HOST)
            }
            None if is_host => {
                check.refuse(code::VALUE, &format!("{at}[{i}].name"), "Host needs a fixed value, and not a template");
                None
            }
            _ => fields::writable_header(&format!("{at}[{i}].name"), &item.name, check),
        };
        let change = match (&item.value, &item.template) {
            (value, None) => {
                let value = value.as_deref().unwrap_or_default();
                HeaderChange::Fixed(fields::header_value(&format!("{at}[{i}].value"), value, check)?)
            }
            (None, Some(text)) => {
                let field = format!("{at}[{i}].template");
                fields::header_value(&field, text, check)?;
                HeaderChange::Template(template(&field, text.trim(), Template::reads_only_request, check)?)
            }
            (Some(_), Some(_)) => {
                check.refuse(code::CONFLICT, &format!("{at}[{i}]"), "needs either value or template, and not both");
                return None;
            }
        };
        Some((name?, change))
    };
    items.iter().enumerate().filter_map(header).collect()
}

fn headers(at: &str, item: &types::HeaderChanges, check: &mut Checker) -> Vec<(HeaderName, HeaderChange)> {
    let mut all = set_headers(&format!("{at}.set"), &item.set, check);
    check.count(&format!("{at}.remove"), item.remove.len(), 0, MAX_HEADERS);
    for (i, name) in item.remove.iter().enumerate() {
        let name = fields::writable_header(&format!("{at}.remove[{i}]"), name, check);
        all.extend(name.map(|name| (name, HeaderChange::Removed)));
    }
    for (i, (name, _)) in all.iter().enumerate().take(2 * MAX_HEADERS) {
        fields::check_unique(at, name.as_str(), all[..i].iter().map(|(name, _)| name.as_str()), check);
    }
    all
}

pub(super) fn request_headers(item: &types::HeaderChanges, check: &mut Checker) -> Vec<HeaderTemplate> {
    templates(headers(REQUEST_HEADERS, item, check))
}

pub(super) fn success_headers(items: &[TemplatedHeader], check: &mut Checker) -> Vec<HeaderTemplate> {
    templates(set_headers("spec.successHeaders", items, check))
}

fn templates(headers: Vec<(HeaderName, HeaderChange)>) -> Vec<HeaderTemplate> {
    let template = |(name, change): (HeaderName, HeaderChange)| {
        HeaderTemplate::new(name.to_string(), change.into_template().to_string())
    };
    headers.into_iter().map(template).collect()
}

pub(super) fn add_response_headers(item: &types::HeaderChanges, settings: &mut PolicySettings, check: &mut Checker) {
    for (name, change) in headers("spec.responseHeaders", item, check) {
        match change {
            HeaderChange::Fixed(value) => settings.response_headers.push((name, Some(value))),
            HeaderChange::Removed => settings.response_headers.push((name, None)),
            HeaderChange::Template(template) => {
                let header = HeaderTemplate::new(name.to_string(), template.to_string());
                settings.response_templates.push(header);
            }
        }
    }
}

pub(super) fn response_body(item: types::ResponseBody, check: &mut Checker) -> BodyChanges {
    const AT: &str = "spec.responseBody";
    const TEXT: StringConstraints = StringConstraints {
        test: |text| !text.contains(|c: char| c.is_control() && c != '\t' && c != '\n'),
        max: types::MAX_REPLACED_TEXT,
        allowed: "text without other control characters than tabs and line feeds is allowed",
    };
    check.count(&format!("{AT}.replace"), item.replace.len(), 1, types::MAX_REPLACEMENTS);
    check.count(&format!("{AT}.types"), item.types.len(), 0, types::MAX_MEDIA_TYPES);
    for (i, name) in item.types.iter().enumerate() {
        check.text(&format!("{AT}.types[{i}]"), name, &MEDIA_TYPE);
    }
    let mut changes = BodyChanges::default();
    for (i, types::TextReplacement { text, with }) in item.replace.into_iter().enumerate() {
        check.text(&format!("{AT}.replace[{i}].text"), &text, &TEXT);
        check.optional(&format!("{AT}.replace[{i}].with"), Some(&*with).filter(|it| !it.is_empty()), &TEXT);
        changes.replace.push(TextReplacement::new(text, with));
    }
    changes.only_first = item.only_first;
    changes.types = item.types;
    changes
}

pub(super) fn head_size(value: &Value, check: &mut Checker) -> Option<u64> {
    const FIELD: &str = "spec.maxHeadSize";
    let size = fields::size(FIELD, value, check)?;
    if !(1..=LARGEST_HEAD as u64).contains(&size) {
        check.refuse(code::VALUE, FIELD, format!("must be from 1 to {LARGEST_HEAD} bytes"));
    }
    Some(size)
}
