//! The `exemptions` and `anyOf` of a RoutePolicy.

use meshgate_core::misleading;
use meshgate_core::sanitize::path;
use meshgate_core::snapshot::{AccessMethod, Exemption};

use crate::translation::check::{Checker, quote};
use crate::translation::code;
use crate::translation::pattern::{self, StringConstraints};
use crate::types::MAX_LABEL;
use crate::types::route_policy::{self as types, MAX_CONDITIONS, RoutePolicySpec};

const METHOD: StringConstraints = StringConstraints {
    test: |text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_uppercase()),
    max: MAX_LABEL,
    allowed: "a method in upper case, such as OPTIONS, is allowed",
};

pub(super) fn exemptions(items: Vec<types::Exemption>, check: &mut Checker) -> Vec<Exemption> {
    check.count("spec.exemptions", items.len(), 0, types::MAX_EXEMPTIONS);
    items.into_iter().enumerate().map(|(i, item)| exemption(&format!("spec.exemptions[{i}]"), item, check)).collect()
}

fn exemption(at: &str, item: types::Exemption, check: &mut Checker) -> Exemption {
    if item.hosts.is_none() && item.paths.is_none() && item.methods.is_none() {
        check.refuse(code::REQUIRED, at, "needs hosts, paths or methods");
    }
    let mut exemption = Exemption::default();
    exemption.hosts = condition(&format!("{at}.hosts"), item.hosts, check);
    for (i, host) in exemption.hosts.iter().enumerate() {
        check.text(&format!("{at}.hosts[{i}]"), host, &pattern::HOSTNAME);
    }
    exemption.methods = condition(&format!("{at}.methods"), item.methods, check);
    for (i, method) in exemption.methods.iter().enumerate() {
        check.text(&format!("{at}.methods[{i}]"), method, &METHOD);
    }
    let [prefix, exact] = types::PATH_TYPES;
    let listed = condition(&format!("{at}.paths"), item.paths, check);
    let may_mean_all_paths = listed.len() == 1 && !(exemption.hosts.is_empty() && exemption.methods.is_empty());
    for (i, item) in listed.into_iter().enumerate() {
        let problem = pattern::path_problem(&item.value).map(|problem| problem.to_string());
        let wildcard =
            || item.value.contains('*').then(|| "has a *, which is no wildcard here; use a prefix".to_owned());
        if let Some(problem) = problem.or_else(wildcard) {
            check.refuse(code::VALUE, &format!("{at}.paths[{i}].value"), format!("{} {problem}", quote(&item.value)));
        }
        let is_exact =
            check.choice(&format!("{at}.paths[{i}].type"), item.kind.as_deref(), &[(prefix, false), (exact, true)]);
        let is_home_page = item.value == "/" && is_exact != Some(true) && !may_mean_all_paths;
        let advice = if is_home_page { Some(pattern::ROOT_PREFIX.to_owned()) } else { misleading::path(&item.value) };
        check.advise(&format!("{at}.paths[{i}].value"), &item.value, advice.filter(|_| !item.value.contains('*')));
        let paths = if is_exact == Some(true) { &mut exemption.exact_paths } else { &mut exemption.path_prefixes };
        paths.push(path::pattern(&item.value));
    }
    exemption
}

/// An empty list, as a template may leave it, would exempt every request.
fn condition<T>(field: &str, items: Option<Vec<T>>, check: &mut Checker) -> Vec<T> {
    items.inspect(|items| check.count(field, items.len(), 1, MAX_CONDITIONS)).unwrap_or_default()
}

pub(super) fn any_of(spec: &RoutePolicySpec, check: &mut Checker) -> Vec<AccessMethod> {
    const AT: &str = "spec.anyOf";
    let Some(fields) = &spec.any_of else { return Vec::new() };
    let mut methods = Vec::new();
    for (i, field) in fields.iter().enumerate() {
        let at = format!("{AT}[{i}]");
        let Some(method) = check.required_choice(&at, Some(field), AccessMethod::FIELDS) else { continue };
        let problem = match method {
            _ if methods.contains(&method) => Some("occurs twice"),
            AccessMethod::Addresses if spec.addresses.as_ref().is_some_and(|it| it.allow.is_empty()) => {
                Some("has no allow list, so it would admit nearly everyone")
            }
            AccessMethod::Token if spec.jwt.as_ref().is_some_and(|jwt| jwt.optional) => {
                Some("is optional, so it would admit everyone")
            }
            _ => (!is_declared(spec, method)).then_some("is not set in this policy"),
        };
        if let Some(problem) = problem {
            check.refuse(code::CONFLICT, &at, format!("{field} {problem}"));
        }
        methods.push(method);
    }
    if fields.len() < 2 {
        check.refuse(code::VALUE, AT, "needs at least two entries");
    }
    let are_one_filter = spec.jwt.is_some() && spec.oidc.is_some();
    if are_one_filter && methods.contains(&AccessMethod::Token) != methods.contains(&AccessMethod::Login) {
        check.refuse(
            code::CONFLICT,
            AT,
            "must list both jwt and oidc or neither, because they are always alternatives",
        );
    }
    methods
}

fn is_declared(spec: &RoutePolicySpec, method: AccessMethod) -> bool {
    match method {
        AccessMethod::Addresses => spec.addresses.is_some(),
        AccessMethod::Password => spec.basic_auth.is_some(),
        AccessMethod::ApiKey => spec.api_keys.is_some(),
        AccessMethod::Token => spec.jwt.is_some(),
        AccessMethod::Login => spec.oidc.is_some(),
        AccessMethod::ExternalAuth => spec.external_auth.is_some(),
        _ => false,
    }
}

/// Reports fields that are valid, but do not work together as they seem to.
pub(super) fn check_combinations(spec: &RoutePolicySpec, check: &mut Checker) {
    let is_alternative = |field: &str| spec.any_of.iter().flatten().any(|listed| listed == field);
    let [_, _, http, grpc] = types::AUTH_PROTOCOLS;
    let sets_any_header = spec.external_auth.as_ref().is_some_and(|auth| {
        auth.response_headers.is_empty() && auth.protocol.as_deref().is_some_and(|it| it == http || it == grpc)
    });
    if sets_any_header && (is_alternative("externalAuth") || !spec.exemptions.is_empty()) {
        let message = "is required with exemptions or anyOf, or a client that passes without the service could send the headers \
             that it sets. If it sets none, list any unused name";
        check.refuse(code::CONFLICT, "spec.externalAuth.responseHeaders", message);
    }
    let needs_bearer = spec.jwt.as_ref().is_some_and(|jwt| jwt.from.is_none() && !jwt.optional) && spec.oidc.is_none();
    if needs_bearer && spec.basic_auth.is_some() && !is_alternative("jwt") && !is_alternative("basicAuth") {
        let message = "and jwt both need the header Authorization, so no request passes; list them in anyOf";
        check.warn(code::CONFLICT, "spec.basicAuth", message);
    }
}
