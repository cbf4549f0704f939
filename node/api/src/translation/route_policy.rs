//! Translates meshgate's RoutePolicy.
//!
//! An invalid policy that may restrict its targets is not rejected, because its previous version could admit more. It
//! is marked as broken, which closes them. One that has nothing but settings, or whose targets cannot be recognized, is
//! rejected like any other object.

mod access;
mod authentication;
mod backend;
mod changes;
mod external_auth;
mod fields;
mod jwks;
mod limits;
mod login;
mod responses;
mod session_cookie;
mod targets;

use meshgate_core::intent::HttpsRedirect;
use meshgate_core::object::{NewerFields, RoutePolicy};
use meshgate_core::snapshot::{Filter, RetrySettings, Timeouts, feature};
use serde_json::Value;

use super::check::Checker;
use super::duration::timeout;
use super::probe::{self, Failure, UnknownField};
use super::{code, newer_fields, route, spelling};
use crate::types::route_policy::{self as types, RoutePolicySpec};
use crate::types::{HttpTimeouts, RetryPolicy};

/// The fields of `spec` that can keep a request, or a part of it, from its backend.
const RESTRICTIONS: [&str; 15] = [
    "addresses",
    "maxBodySize",
    "defaultMaxBodySize",
    "basicAuth",
    "apiKeys",
    "jwt",
    "oidc",
    "externalAuth",
    "rateLimits",
    "maxConcurrentRequests",
    "directResponse",
    "redirect",
    "rewrite",
    "requestHeaders",
    "refuseTrace",
];

/// The fields within a restriction that admit more if they are missing.
const CONDITIONS: [&str; 10] =
    ["allow", "deny", "audiences", "require", "values", "prefixes", "suffixes", "hosts", "paths", "methods"];

/// The other fields of `spec`.
const SETTINGS: [&str; 19] = [
    "targetRefs",
    "targetSelectors",
    "compression",
    "errorPages",
    "hideErrors",
    "requestBuffering",
    "sessionCookie",
    "timeouts",
    "retry",
    "responseHeaders",
    "successHeaders",
    "responseBody",
    "maxHeadSize",
    "underscoresInHeaders",
    "corsHandling",
    "https",
    "rateLimitResponse",
    "accessLog",
    "backend",
];

pub(super) fn policy(value: &Value, check: &mut Checker) -> RoutePolicy {
    // Field names are checked on a cluster too, where a newer CRD may have a restriction that this version lacks.
    let (decoded, mut unknown) = probe::decode::<types::RoutePolicy>(value, "");
    unknown.retain(|it| !it.parent.is_empty() || !matches!(it.name, "apiVersion" | "kind" | "metadata" | "status"));
    unknown.iter().for_each(|field| reject_unknown(field, check));
    if value["spec"].is_null() {
        check.refuse(code::REQUIRED, "spec", "is required: the policy's targets, restrictions and settings");
    }
    reject_empty("spec", &value["spec"], check);
    let mut policy = match decoded {
        Ok(object) => declared(object.spec, check),
        Err(failure) => {
            reject_type(&failure, check);
            RoutePolicy::default()
        }
    };
    let what = "https.redirect, defaultMaxBodySize or maxConcurrentRequests";
    let newer_fields = newer_fields::check(value, has_newer_fields(&value["spec"]), "spec", what, check);
    if check.refused {
        let is_harmless = unknown.is_empty() && newer_fields != NewerFields::Lost && has_only_settings(&value["spec"]);
        policy = invalid(value, is_harmless, check);
    } else {
        policy.misleading = check.advice();
    }
    policy.newer_fields = newer_fields;
    policy
}

/// Whether a `spec` restricts by a field that the CRD of 0.3.0 drops. It reads the JSON, to cover invalid policies too.
fn has_newer_fields(spec: &Value) -> bool {
    let (redirect, size) = (&spec["https"]["redirect"], &spec["defaultMaxBodySize"]);
    !spec["maxConcurrentRequests"].is_null()
        || !redirect.is_null() && redirect != HttpsRedirect::Never.name()
        || !size.is_null() && *size != 0 && size != "0"
}

/// A policy with the errors that `check` has. Unless it is harmless, it is broken and no longer rejected.
pub(super) fn invalid(value: &Value, is_harmless: bool, check: &mut Checker) -> RoutePolicy {
    let mut policy = RoutePolicy::default();
    policy.targets = targets::intended(value);
    policy.selectors = targets::intended_selectors(value, check);
    // If its targets are lost, a broken policy would close nothing, while its previous version still protects them.
    let expects_targets = !value["spec"].is_object() || check.has_error_in("target");
    if is_harmless || (policy.targets.is_empty() && policy.selectors.is_empty() && expects_targets) {
        return policy;
    }
    check.refused = false;
    policy.broken = Some(check.errors());
    check.error(code::DENIES, "", "cannot be enforced as written, so all requests that it covers get 500");
    policy
}

/// Rejects the restrictions and conditions without a value, which a template or a wrong indentation leaves behind.
fn reject_empty(at: &str, value: &Value, check: &mut Checker) {
    for (i, item) in value.as_array().into_iter().flatten().enumerate() {
        reject_empty(&format!("{at}[{i}]"), item, check);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{at}.{}", name.escape_debug());
        // `externalAuth` has a list of the same name, whose absence admits no more.
        let is_list = name == "requestHeaders" && at != "spec";
        if field.is_null() && !is_list && RESTRICTIONS.iter().chain(&CONDITIONS).any(|known| known == name) {
            check.refuse(code::REQUIRED, &path, "is empty: give it a value, or remove it");
        }
        reject_empty(&path, field, check);
    }
}

/// Whether a `spec` has no restriction, not even one that is indented under a setting.
fn has_only_settings(spec: &Value) -> bool {
    let is_setting = |(name, value): (&String, &Value)| {
        SETTINGS.contains(&name.as_str()) && !RESTRICTIONS.iter().any(|it| super::unknown_fields::has_key(value, it))
    };
    // Without it, backends would get plain text.
    spec["backend"]["unverifiedTLS"].is_null() && spec.as_object().is_some_and(|fields| fields.iter().all(is_setting))
}

fn reject_unknown(field: &UnknownField<'_>, check: &mut Checker) {
    let UnknownField { parent, name, known, .. } = field;
    let hint = match spelling::nearest(name, known.iter().copied()) {
        _ if RESTRICTIONS.contains(name) || SETTINGS.contains(name) => format!("`{name}` belongs in spec"),
        Some(meant) => format!("did you mean `{meant}`?"),
        None => format!("the fields here are {}", known.join(", ")),
    };
    let name = name.escape_debug();
    let path = if parent.is_empty() { name.to_string() } else { format!("{parent}.{name}") };
    check.refuse(code::UNKNOWN_FIELD, &path, format!("is not a field here ({hint})"));
}

/// Reports a value of the wrong type without quoting it, because it may be a secret in the wrong place.
fn reject_type(failure: &Failure, check: &mut Checker) {
    let expected = failure.expected().unwrap_or("a mapping");
    check.refuse(code::TYPE, failure.path(), format!("must be {expected}"));
}

fn declared(mut spec: RoutePolicySpec, check: &mut Checker) -> RoutePolicy {
    access::check_combinations(&spec, check);
    let mut policy = RoutePolicy::default();
    policy.access.any_of = access::any_of(&spec, check);
    policy.access.exemptions = access::exemptions(spec.exemptions, check);
    policy.access.claims = authentication::claim_rules("spec", spec.require, check);
    policy.selectors = targets::selectors(spec.target_selectors, check);
    policy.settings.request_buffering = spec.request_buffering;
    policy.settings.session_cookie = spec.session_cookie.map(|it| session_cookie::attributes(it, check));
    policy.settings.rewrite = spec.rewrite.map(|item| changes::rewrite(item, check));
    policy.settings.redirect = spec.redirect.map(|item| changes::redirect(item, check));
    policy.settings.request_headers = changes::request_headers(&spec.request_headers, check);
    policy.settings.success_headers = spec.success_headers.map(|items| changes::success_headers(&items, check));
    policy.settings.response_body = spec.response_body.map(|item| changes::response_body(item, check));
    policy.settings.max_head_size = spec.max_head_size.and_then(|size| changes::head_size(&size, check));
    policy.settings.keeps_underscores = spec.underscores_in_headers;
    policy.settings.refuses_trace = spec.refuse_trace.filter(|refuses| *refuses);
    policy.settings.has_nginx_cors =
        check.choice("spec.corsHandling", spec.cors_handling.as_deref(), &types::CORS_HANDLING);
    policy.settings.uses_unverified_tls = spec.backend.unverified_tls;
    policy.settings.backend_protocol =
        check.choice("spec.backend.protocol", spec.backend.protocol.as_deref(), &types::BACKEND_PROTOCOLS);
    policy.settings.is_logged = spec.access_log;
    changes::add_https(spec.https, &mut policy.settings, check);
    limits::add_settings(spec.default_max_body_size.as_ref(), &spec.rate_limit_response, &mut policy.settings, check);
    policy.settings.standby = spec.backend.standby.take().map(|items| backend::standbys(items, check));
    policy.settings.hidden_errors = spec.hide_errors.map(|item| responses::hidden_errors(&item, check));
    policy.targets = targets::targets(spec.target_refs, check);
    changes::check_targets(&policy, check);
    policy.filters.extend(limits::concurrency(spec.max_concurrent_requests, check));
    policy.filters.extend(limits::filters(spec.addresses, spec.max_body_size.as_ref(), spec.rate_limits, check));
    policy.filters.extend(spec.direct_response.map(|item| responses::direct_response(item, check)));
    if let Some(item) = spec.external_auth {
        external_auth::add(item, &mut policy, check);
    }
    policy.basic_auth = spec.basic_auth.map(|item| authentication::basic_auth(item, &mut policy.access, check));
    policy.api_keys = spec.api_keys.and_then(|item| authentication::api_keys(item, check));
    policy.jwt = spec.jwt.map(|item| authentication::jwt(item, &mut policy.access, check));
    policy.oidc = spec.oidc.map(|item| login::oidc(item, &mut policy.access, check));
    policy.settings.timeouts = timeouts(spec.timeouts, check);
    policy.settings.retry = retry(spec.retry, check);
    policy.settings.compression = spec.compression.map(|item| responses::compression(item, check)).unwrap_or_default();
    changes::add_response_headers(&spec.response_headers, &mut policy.settings, check);
    policy.settings.backend = backend::settings(spec.backend, check);
    policy.error_pages = responses::error_pages(spec.error_pages, check);
    add_needs(&mut policy);
    policy
}

/// Adds the features without which a peer must close what the policy covers.
fn add_needs(policy: &mut RoutePolicy) {
    let limits_concurrency = policy.filters.iter().any(|filter| matches!(filter, Filter::Limits(_)));
    if policy.access.are_binding() || policy.auth_backend.is_some() || limits_concurrency {
        policy.needs.insert(feature::ACCESS_RULES);
    }
    let settings = &policy.settings;
    if settings.are_binding() {
        policy.needs.insert(feature::BINDING_SETTINGS);
    }
    let redirects = settings.https_redirect.is_some_and(|when| when != HttpsRedirect::Never);
    if redirects || settings.default_body_size.is_some_and(|bytes| bytes > 0) {
        policy.needs.insert(feature::RESTRICTING_DEFAULTS);
    }
}

fn timeouts(
    types::Timeouts { request, backend_request, idle, send }: types::Timeouts,
    check: &mut Checker,
) -> Timeouts {
    let idle = timeout("spec.timeouts.idle", idle.as_deref(), check);
    let send = timeout("spec.timeouts.send", send.as_deref(), check);
    Timeouts { idle, send, ..route::timeouts("spec.timeouts", &HttpTimeouts { request, backend_request }, check) }
}

fn retry(types::Retry { attempts, codes, backoff }: types::Retry, check: &mut Checker) -> RetrySettings {
    let has_codes = codes.is_some();
    let retry = route::retry("spec.retry", RetryPolicy { codes: codes.unwrap_or_default(), attempts, backoff }, check);
    RetrySettings {
        attempts: attempts.map(|_| retry.attempts),
        codes: has_codes.then_some(retry.codes),
        backoff: retry.backoff,
    }
}
