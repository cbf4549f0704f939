//! Turns the filters that the Gateway API lacks into fields of a RoutePolicy.

use std::time::Duration;

use meshgate_core::intent::BasicAuthOptions;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{
    AuthOptions, Balancing, BasicAuth, ClientLimits, ClientRanges, CookieAttributes, CookieFormat, ErrorPages,
    ExternalAuth, Failover, FailoverConditions, SameSite, SessionCookie,
};
use meshgate_core::template::{Template, Variable};
use serde_json::{Map, Value, json};

use super::obstacle::{Caveats, Obstacle, unsupported_if};
use super::source::Source;
use crate::migrate::inventory::items;

/// The `spec` of a RoutePolicy, without targets.
pub type PolicySpec = Map<String, Value>;

/// A duration as the Gateway API writes it.
pub fn duration(span: Duration) -> String {
    let seconds = span.as_secs();
    let millis = u64::from(span.subsec_millis());
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s"), (millis, "ms")];
    let text: String =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// A size in the largest unit that divides it.
pub fn size(bytes: u64) -> Value {
    let unit = [(30, "Gi"), (20, "Mi"), (10, "Ki")].into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    unit.filter(|_| bytes > 0).map_or(json!(bytes), |(bits, unit)| json!(format!("{}{unit}", bytes >> bits)))
}

/// A list of address ranges.
pub fn ranges(ranges: &[Cidr]) -> Value {
    ranges.iter().map(ToString::to_string).collect()
}

/// Removes the fields that are `null` or an empty list.
pub fn compact(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty()));
    }
    object
}

/// `addresses`.
pub fn addresses(clients: &ClientRanges) -> Value {
    compact(json!({"allow": ranges(&clients.allow), "deny": ranges(&clients.deny)}))
}

/// `basicAuth`, for a policy in the namespace `own`.
pub fn basic_auth(auth: &BasicAuth, declared: Option<&BasicAuthOptions>, own: &str) -> Result<Value, Obstacle> {
    let secret = &declared.ok_or_else(|| Obstacle::no_equivalent("passwords without a Secret"))?.secret;
    let namespace = secret.namespace.as_ref().filter(|namespace| *namespace != own);
    let realm = Some(&auth.realm).filter(|realm| !realm.is_empty());
    Ok(compact(json!({"secretRef": compact(json!({"name": secret.name, "namespace": namespace})), "realm": realm})))
}

/// `externalAuth`, for a policy in the namespace `own`.
pub fn external_auth(source: &Source<'_>, auth: &ExternalAuth, own: &str) -> Result<Value, Obstacle> {
    let ExternalAuth { target, host, path, method, headers, sign_in, options } = auth;
    // Only statements read the variables, and those are refused where they stand. `any_of` concerns the whole policy.
    let AuthOptions {
        path: path_template,
        tls,
        local,
        redirect,
        set_headers: _,
        variables: _,
        always_set_cookie,
        cache,
        any_of: _,
        rules,
        standard,
    } = &**options;
    let target = target.as_ref().filter(|_| local.is_none());
    let target = target.ok_or_else(|| Obstacle::no_equivalent("an auth-url that names a host and not a Service"))?;
    unsupported_if(*tls, "an auth-url with https")?;
    unsupported_if(path_template.is_some(), "an auth-url with variables")?;
    unsupported_if(method.as_ref().is_some_and(|method| method != "GET"), "an auth-method other than GET")?;
    unsupported_if(redirect.is_some(), "auth-request-redirect")?;
    unsupported_if(cache.is_some(), "auth-cache-key")?;
    unsupported_if(!rules.is_empty() || standard.is_some(), "conditions in auth-snippet")?;
    let is_unsupported = |(name, value): &(String, Template)| {
        name == "host" || value.as_literal() == Some("") || !value.reads_only_request()
    };
    let set_headers = crate::diff::auth_headers(auth);
    unsupported_if(set_headers.iter().any(is_unsupported), "these headers of the request for the auth-url")?;
    Ok(compact(json!({
        "protocol": "IngressNginx",
        "backendRef": source.backend_ref(target, own)?,
        "host": Some(host).filter(|host| !host.is_empty()),
        "path": path,
        "responseHeaders": headers,
        "setHeaders": Vec::from_iter(set_headers.iter().map(|(name, value)| super::headers::header(name, value))),
        "cookiesOnErrors": always_set_cookie.then_some(true),
        "signInURL": sign_in,
    })))
}

/// Sets `anyOf` for `satisfy: any`. `allowed` are the clients that need no credentials.
pub fn satisfy_any(spec: &mut PolicySpec, allowed: &[Cidr]) -> Result<(), Obstacle> {
    if !allowed.is_empty() {
        unsupported_if(spec.contains_key("addresses"), "satisfy: any together with a deny list")?;
        spec.insert("addresses".to_owned(), json!({"allow": ranges(allowed)}));
    }
    let addresses = (!allowed.is_empty()).then_some("addresses");
    let credentials = ["basicAuth", "externalAuth"].into_iter().filter(|field| spec.contains_key(*field));
    let methods = Vec::from_iter(addresses.into_iter().chain(credentials));
    if methods.len() > 1 {
        spec.insert("anyOf".to_owned(), json!(methods));
    }
    Ok(())
}

/// `rateLimits` and `maxConcurrentRequests`. `status` is that for a request above a rate limit.
pub fn limits(limits: &ClientLimits, status: u16) -> Result<impl Iterator<Item = (String, Value)>, Obstacle> {
    let ClientLimits { per_second, per_minute, burst, concurrent, exempt } = limits;
    unsupported_if(!exempt.is_empty(), "limit-allowlist")?;
    let limit = |(requests, per): (u32, &str)| {
        let burst = requests.saturating_mul((*burst).max(1));
        json!({"requests": requests, "per": per, "burst": burst, "scope": "Peer"})
    };
    let rates = [(*per_second, "1s"), (*per_minute, "1m")].into_iter().filter(|(requests, _)| *requests > 0);
    let rates = Vec::from_iter(rates.map(limit));
    let response = compact(json!({"statusCode": (status != 429).then_some(status), "headers": false}));
    let fields = [
        ("rateLimits", json!(rates), !rates.is_empty()),
        ("rateLimitResponse", response, !rates.is_empty()),
        ("maxConcurrentRequests", json!(concurrent), *concurrent > 0),
    ];
    Ok(fields.into_iter().filter_map(|(field, value, is_set)| is_set.then(|| (field.to_owned(), value))))
}

/// Notes that an existing policy's limit for each route gets looser when an Ingress becomes several routes.
pub fn check_limits_per_route(source: &Source<'_>, namespace: &str, name: &str, caveats: &mut Caveats) {
    let policy = ObjectRef::new(ObjectKind::RoutePolicy, namespace, name);
    if items(&source.manifest(&policy)["spec"]["rateLimits"]).iter().any(|limit| limit["perRoute"] == true) {
        caveats.insert(format!(
            "the perRoute limit of {policy} counts for each HTTPRoute, and an Ingress may become several"
        ));
    }
}

/// `sessionCookie`, unless the cookie has the Gateway API's defaults.
pub fn session_cookie(cookie: &SessionCookie, format: CookieFormat) -> Option<Value> {
    let SessionCookie { path, permanent: _, same_site, secure, domain } = cookie;
    let same_site = (!format.omits_same_site).then_some(*same_site);
    let name = CookieAttributes::SAME_SITE.into_iter().find(|(_, value)| *value == same_site).map(|(name, _)| name);
    let attributes = compact(json!({
        "path": Some(path).filter(|path| *path != "/"),
        "domain": domain,
        "sameSite": name.filter(|_| same_site != Some(SameSite::Lax)),
        "secure": secure,
        "expires": format.has_expires.then_some(true),
    }));
    Some(attributes).filter(|attributes| *attributes != json!({}))
}

/// `backend.loadBalancing`.
pub fn balancing(balancing: &Balancing) -> Result<Value, Obstacle> {
    let (key, subset) = match balancing {
        Balancing::LeastLoaded => return Ok(json!({"type": "LeastLoaded"})),
        Balancing::RoundRobin => return Ok(json!({"type": "RoundRobin"})),
        Balancing::Hash { key, subset } => (key, *subset),
    };
    unsupported_if(subset > 1, "upstream-hash-by-subset")?;
    let key = match Vec::from_iter(key.variables())[..] {
        [Variable::Client] => json!({"type": "Address"}),
        [Variable::Host] => json!({"type": "Host"}),
        [Variable::RequestUri] => json!({"type": "URI"}),
        [Variable::Header(name)] => json!({"type": "Header", "name": name.replace('_', "-")}),
        [Variable::Cookie(name)] => json!({"type": "Cookie", "name": name}),
        [Variable::Argument(name)] => json!({"type": "Query", "name": name}),
        _ => {
            return Err(Obstacle::no_equivalent(
                "a hash key other than one address, host, URI, header, cookie or parameter",
            ));
        }
    };
    Ok(json!({"type": "ConsistentHash", "hashKey": key}))
}

/// Sets one field of a group, unless the value is `null`.
pub fn set(spec: &mut PolicySpec, [group, field]: [&str; 2], value: Value) {
    if !value.is_null() {
        spec.entry(group).or_insert_with(|| json!({}))[field] = value;
    }
}

/// `retry`.
pub fn retry(failover: &Failover, caveats: &mut Caveats) -> Result<Value, Obstacle> {
    let Failover { on, tries, within } = failover;
    let FailoverConditions { error, timeout, invalid_response, codes, non_idempotent } = on;
    unsupported_if(!codes.is_empty() || *non_idempotent, "proxy-next-upstream with statuses or non_idempotent")?;
    if !(*error || *timeout || *invalid_response) || *tries == 1 {
        return Ok(json!({"attempts": 0}));
    }
    let limit = if within.is_zero() { "" } else { " and without a time limit" };
    caveats.insert(format!("proxy-next-upstream becomes retry, with the Gateway API's conditions{limit}"));
    Ok(compact(json!({"attempts": tries.checked_sub(1)})))
}

/// `errorPages`, for a policy in the namespace `own`.
pub fn error_pages(source: &Source<'_>, errors: &ErrorPages, own: &str) -> Result<Value, Obstacle> {
    let ErrorPages { codes, intercept, pages } = errors;
    let backend = source.default_backend_ref(&pages.target, own)?;
    Ok(json!([{"codes": codes, "interceptBackend": intercept, "backendRef": backend}]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_use_the_largest_units() {
        assert_eq!([0, 60, 90, 604_800].map(Duration::from_secs).map(duration), ["0s", "1m", "1m30s", "168h"]);
        assert_eq!([0, 1000, 8 << 20, 1025 << 10].map(size), [json!(0), json!(1000), json!("8Mi"), json!("1025Ki")]);
    }
}
